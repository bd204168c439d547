//! Extracts the parts of a predicate that depend only on one field, as predicate pushdown does.

use std::sync::Arc;

use super::syntax::{self, Term, TermKind};
use super::{Environment, Expression, resolve};
use crate::limits::JSONATA_NESTING_MAX;
use crate::value::{Fields, Value};

/// Functions that depend only on their arguments. Once they have one, they take only a text from the context.
const PURE_FUNCTIONS: &[&str] = &[
    "boolean",
    "contains",
    "count",
    "exists",
    "length",
    "lowercase",
    "match",
    "not",
    "number",
    "replace",
    "split",
    "string",
    "substring",
    "substringAfter",
    "substringBefore",
    "trim",
    "uppercase",
];

/// A condition that holds whenever the one that it was made from can hold.
#[doc(hidden)]
#[derive(Debug)]
pub struct Relaxed(Expression);

/// The path `$variable.field`, whose value is all that is known.
struct Known<'a> {
    variable: &'a str,
    field: &'a str,
}

impl Expression {
    /// Returns the conditions on `$variable.field`; `None` if the syntax doesn't show them.
    #[doc(hidden)]
    #[must_use]
    pub fn relax(&self, variable: &str, field: &str) -> Option<Relaxed> {
        // These two can give the variable or a function another meaning.
        if self.text().contains(":=") || self.text().contains("$eval") {
            return None;
        }
        let mut term = syntax::parse(self.text(), JSONATA_NESTING_MAX, &mut 0).ok()?;
        Known { variable, field }.replace_unknown(&mut term, true);
        let condition = Box::new(term.clone());
        let mut then = condition.clone();
        then.kind = TermKind::Literal(Value::Bool(true));
        // The result is undefined exactly if the condition doesn't hold.
        term.kind = TermKind::Condition(condition, then, None);
        let tree = Arc::new(resolve::resolve(term, 0).ok()?);
        Some(Relaxed(Self { text: Arc::clone(&self.text), tree }))
    }
}

impl Relaxed {
    /// Returns false only if no input can fulfil the original condition with this value of the field.
    #[must_use]
    pub fn may_hold(&self, variables: &Fields, environment: Environment<'_>) -> bool {
        // A function that takes the input in place of a text fails with this one, and a failure rules nothing out.
        !matches!(self.0.evaluate(Some(&Value::Bool(false)), variables, environment), Ok(None))
    }
}

impl Known<'_> {
    /// Replaces the parts of a condition that can't be evaluated, so that it tends to the result `assumed`.
    fn replace_unknown(&self, term: &mut Term, assumed: bool) {
        if self.determines(term) {
            return;
        }

        match &mut term.kind {
            TermKind::Binary("and" | "or", left, right) => {
                self.replace_unknown(left, assumed);
                self.replace_unknown(right, assumed);
            }
            TermKind::Block(terms) if terms.len() == 1 => self.replace_unknown(&mut terms[0], assumed),
            TermKind::Call(function, arguments) if is_variable(function, "not") && !arguments.is_empty() => {
                for argument in arguments.iter_mut().flatten() {
                    self.replace_unknown(argument, !assumed);
                }
            }
            TermKind::Condition(condition, then, otherwise) if self.determines(condition) => {
                self.replace_unknown(then, assumed);
                if let Some(otherwise) = otherwise {
                    self.replace_unknown(otherwise, assumed);
                }
            }
            unknown => *unknown = TermKind::Literal(Value::Bool(assumed)),
        }
    }

    /// Returns whether the term depends on nothing but the known field.
    fn determines(&self, term: &Term) -> bool {
        match &term.kind {
            TermKind::Text(_) | TermKind::Literal(_) | TermKind::Pattern(_) => true,
            TermKind::Binary(".", left, right) => {
                is_variable(left, self.variable) && matches!(&right.kind, TermKind::Name(name) if &**name == self.field)
            }
            TermKind::Binary(_, left, right) | TermKind::Filter(left, right) => {
                self.determines(left) && self.determines(right)
            }
            TermKind::Negate(inner) => self.determines(inner),
            TermKind::Array(terms) | TermKind::Block(terms) => terms.iter().all(|item| self.determines(item)),
            TermKind::Call(function, arguments) => {
                PURE_FUNCTIONS.iter().any(|name| is_variable(function, name))
                    && !arguments.is_empty()
                    && arguments.iter().flatten().all(|argument| self.determines(argument))
            }
            _ => false,
        }
    }
}

fn is_variable(term: &Term, name: &str) -> bool {
    matches!(&term.kind, TermKind::Variable(found) if &**found == name)
}
