//! JSONata, evaluated with counted steps and memory.
//!
//! This is an implementation of our own, because an expression of a replicated workflow must have the same result on
//! every node and in every replay. So it uses no clock and no entropy, and its limits count steps and not time. It
//! follows the reference implementation, jsonata-js 2, with three differences: arrays and objects can't contain
//! functions, patterns have no look-around and no back-references, and `$eval` is missing. As in AWS Step Functions,
//! there are also `$partition`, `$range`, `$hash`, `$uuid` and `$parse`.

mod builtins;
mod calls;
mod data;
mod error;
mod evaluator;
mod expressions;
mod fit;
mod function;
mod lexer;
mod node;
mod operators;
mod pattern;
mod resolve;
mod signature;
mod steps;
mod syntax;
mod text;

use std::sync::Arc;

use self::data::{Data, Sequence};
pub use self::error::Error;
pub use self::evaluator::Environment;
use self::evaluator::{Evaluator, too_large};
use self::resolve::Resolved;
use crate::limits::VALUE_BYTES_MAX;
use crate::value::{FIELD_BYTES, Fields, Value};
use crate::work::Work;

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Expression {
    text: Arc<str>,
    tree: Arc<Resolved>,
}

/// Two expressions are equal if their texts are.
impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Expression {
    /// Parses an expression.
    ///
    /// # Errors
    /// [`Error`] if the text isn't a valid expression.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::parse_counted(text, &mut 0)
    }

    /// Parses an expression, and adds the memory that this takes to `bytes`.
    pub(crate) fn parse_counted(text: &str, bytes: &mut usize) -> Result<Self, Error> {
        let tree = resolve::resolve(syntax::parse(text, bytes)?)?;
        Ok(Self { text: text.into(), tree: Arc::new(tree) })
    }

    /// The expression as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Evaluates the expression with `variables`, and with `input` as its context if there is one. Returns `None` if
    /// the result is undefined.
    ///
    /// # Errors
    /// [`Error`] if a function or operator doesn't accept its arguments, or a limit is reached.
    pub fn evaluate(
        &self,
        input: Option<&Value>,
        variables: &Fields,
        environment: Environment<'_>,
    ) -> Result<Option<Value>, Error> {
        match self.evaluate_counted(input, variables, environment, &mut Work::default())? {
            Some(result) if result.expanded_bytes() > VALUE_BYTES_MAX => Err(too_large()),
            result => Ok(result),
        }
    }

    /// Evaluates the expression, and adds the work of that to `work`. The result can have any size, because its parts may
    /// be shared.
    pub(crate) fn evaluate_counted(
        &self,
        input: Option<&Value>,
        variables: &Fields,
        environment: Environment<'_>,
        work: &mut Work,
    ) -> Result<Option<Value>, Error> {
        work.add(variables.keys().map(|name| FIELD_BYTES + name.len()).sum()).map_err(Error::too_much_work)?;
        let environment = Environment { now_ms: environment.now_ms, random: environment.random };
        let mut evaluator = Evaluator::new(environment, &self.tree.labels, builtins::find, variables, work);
        let context = match input {
            None => Data::Undefined,
            // An array is a single input, not a sequence of inputs.
            Some(array @ Value::Array(_)) => {
                Data::Sequence(Sequence { items: vec![array.clone()], keep_single: false, wraps_input: true })
            }
            Some(value) => value.clone().into(),
        };
        if let Some(input) = input {
            evaluator.bind("$".into(), input.clone().into(), 0);
        }
        evaluator.evaluate(&self.tree.root, &context, 0)?.into_json()
    }
}
