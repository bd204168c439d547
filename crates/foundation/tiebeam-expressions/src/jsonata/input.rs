//! Finds out from its syntax whether an expression reads its input.

use super::signature::Signature;
use super::syntax::{self, Term, TermKind};
use super::{Expression, builtins};
use crate::limits::JSONATA_NESTING_MAX;

impl Expression {
    /// Returns false if the expression refers only to variables and constants.
    #[doc(hidden)]
    #[must_use]
    pub fn may_read_input(&self) -> bool {
        let Ok(term) = syntax::parse(self.text(), JSONATA_NESTING_MAX, &mut 0) else { return true };
        // These two reach the input from any context.
        self.text().contains("$$") || self.text().contains("$eval") || reads_context(&term)
    }
}

/// Returns whether `term` may read the context in which it is evaluated. In doubt, it does.
fn reads_context(term: &Term) -> bool {
    match &term.kind {
        TermKind::Text(_) | TermKind::Literal(_) | TermKind::Pattern(_) => false,
        // A function that is passed on may be called with any number of arguments.
        TermKind::Variable(_) => call_reads_context(term, 0),
        TermKind::Lambda(_, Some(signature), _) if may_take_context(signature, 0) => true,
        // The left side is the first argument.
        TermKind::Binary("~>", left, right) => {
            reads_context(left)
                || match &right.kind {
                    TermKind::Call(function, arguments) => {
                        call_reads_context(function, arguments.len() + 1)
                            || arguments.iter().flatten().any(reads_context)
                    }
                    _ => call_reads_context(right, 1),
                }
        }
        // The left side is the context of the right one. In a path, a text is a name.
        TermKind::Binary(".", left, _)
        | TermKind::Filter(left, _)
        | TermKind::Group(left, _)
        | TermKind::Sort(left, _) => matches!(left.kind, TermKind::Text(_)) || reads_context(left),
        TermKind::Binary(_, left, right) => reads_context(left) || reads_context(right),
        TermKind::Bind(_, inner) | TermKind::Negate(inner) | TermKind::Lambda(_, _, inner) => reads_context(inner),
        TermKind::Array(terms) | TermKind::Block(terms) => terms.iter().any(reads_context),
        TermKind::Object(pairs) => pairs.iter().any(|(key, value)| reads_context(key) || reads_context(value)),
        // A function may take the context in place of an argument.
        TermKind::Call(function, arguments) => {
            arguments.is_empty()
                || call_reads_context(function, arguments.len())
                || arguments.iter().flatten().any(reads_context)
        }
        TermKind::Condition(condition, then, otherwise) => {
            reads_context(condition) || reads_context(then) || otherwise.as_deref().is_some_and(reads_context)
        }
        TermKind::Name(_) | TermKind::Wildcard | TermKind::Descendants | TermKind::Parent | TermKind::Transform(..) => {
            true
        }
    }
}

fn call_reads_context(function: &Term, argument_count: usize) -> bool {
    let TermKind::Variable(name) = &function.kind else { return reads_context(function) };
    let signature = builtins::find(name).and_then(|native| native.signature.as_deref());
    name.is_empty() || signature.is_some_and(|signature| may_take_context(signature, argument_count))
}

/// The types of the arguments decide which parameter is left out, and the syntax doesn't show them.
fn may_take_context(signature: &Signature, argument_count: usize) -> bool {
    argument_count < signature.parameters.len()
        && signature.parameters.iter().any(|parameter| parameter.context.is_some())
}
