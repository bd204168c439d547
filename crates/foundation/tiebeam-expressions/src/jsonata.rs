//! JSONata, evaluated with counted steps and memory.
//!
//! This is an implementation of our own, because an expression of a replicated workflow must have the same result on
//! every node and in every replay. So it uses no clock and no entropy, and its limits count steps and not time. It
//! follows the reference implementation, jsonata-js 2, with three differences: patterns have no look-around and no
//! back-references, arithmetic fails instead of giving an infinite number, and `$eval` can't be partially applied. As
//! in AWS Step Functions, there are also `$partition`, `$range`, `$hash`, `$uuid` and `$parse`, and the states of a
//! workflow have no `$eval`.

mod builtins;
mod calls;
mod data;
mod error;
mod eval;
mod evaluator;
mod expressions;
mod fit;
mod function;
mod input;
mod lexer;
mod limits;
mod node;
mod operators;
mod pattern;
mod ranges;
mod references;
mod relax;
mod resolve;
mod signature;
mod steps;
mod syntax;
mod text;

use std::sync::Arc;

use self::data::Data;
pub use self::error::Error;
pub use self::evaluator::Environment;
use self::evaluator::{Dialect, Evaluator};
pub use self::limits::Limits;
#[doc(hidden)]
pub use self::relax::Relaxed;
use self::resolve::Resolved;
use crate::limits::JSONATA_NESTING_MAX;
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
    #[doc(hidden)]
    pub fn parse_counted(text: &str, bytes: &mut usize) -> Result<Self, Error> {
        let tree = resolve::resolve(syntax::parse(text, JSONATA_NESTING_MAX, bytes)?, 0)?;
        Ok(Self { text: text.into(), tree: Arc::new(tree) })
    }

    /// The expression as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the beginnings of the paths at its top level, such as `$states.input`.
    #[doc(hidden)]
    #[must_use]
    pub fn references(&self) -> Vec<String> {
        let mut found = Vec::new();
        references::collect(&self.tree.root, &mut found);
        found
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
        self.evaluate_within(Limits::default(), input, variables, environment)
    }

    /// Evaluates the expression as [`Expression::evaluate`] does, with other limits.
    ///
    /// # Errors
    /// [`Error`] if a function or operator doesn't accept its arguments, or a limit is reached.
    pub fn evaluate_within(
        &self,
        limits: Limits,
        input: Option<&Value>,
        variables: &Fields,
        environment: Environment<'_>,
    ) -> Result<Option<Value>, Error> {
        let mut work = Work::new(limits.work_bytes_max);
        let mut evaluator = self.evaluator(variables, environment, &mut work, Dialect::Standard, limits)?;
        if let Some(input) = input {
            evaluator.bind("$".into(), input.clone().into(), 0);
        }
        let context = input.cloned().map_or(Data::Undefined, Data::input);
        match evaluator.evaluate(&self.tree.root, &context, 0)?.into_json()? {
            Some(result) if result.expanded_bytes() > limits.memory_bytes_max => Err(evaluator.too_large()),
            result => Ok(result),
        }
    }

    /// Evaluates the expression of a state, and adds the work of that to `work`. The result can have any size, because
    /// its parts may be shared.
    #[doc(hidden)]
    pub fn evaluate_in_state(
        &self,
        variables: &Fields,
        environment: Environment<'_>,
        work: &mut Work,
    ) -> Result<Option<Value>, Error> {
        let mut evaluator = self.evaluator(variables, environment, work, Dialect::States, Limits::default())?;
        evaluator.evaluate(&self.tree.root, &Data::Undefined, 0)?.into_json()
    }

    fn evaluator<'e>(
        &'e self,
        variables: &Fields,
        environment: Environment<'e>,
        work: &'e mut Work,
        dialect: Dialect,
        limits: Limits,
    ) -> Result<Evaluator<'e>, Error> {
        work.add(variables.keys().map(|name| FIELD_BYTES + name.len()).sum()).map_err(Error::too_much_work)?;
        Ok(Evaluator::new(environment, &self.tree.labels, builtins::find, variables, work, dialect, limits))
    }
}
