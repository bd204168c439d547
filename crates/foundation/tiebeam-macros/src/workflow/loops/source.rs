//! Finds the collection in whose order an expression yields its entries.

use std::collections::BTreeSet;

use syn::{Expr, ExprMethodCall, Ident, Pat};

use super::variables::{bound_by, variable};

/// The methods that yield entries in the order of their receiver.
const ORDER_PRESERVING: [&str; 32] = [
    "by_ref",
    "chain",
    "clone",
    "cloned",
    "copied",
    "difference",
    "drain",
    "enumerate",
    "filter",
    "filter_map",
    "flat_map",
    "flatten",
    "inspect",
    "intersection",
    "into_iter",
    "into_keys",
    "into_values",
    "iter",
    "iter_mut",
    "keys",
    "map",
    "map_while",
    "peekable",
    "skip",
    "skip_while",
    "symmetric_difference",
    "take",
    "take_while",
    "union",
    "values",
    "values_mut",
    "zip",
];

/// Returns the variable or field in whose order `iterated` yields its entries.
pub(super) fn collection(iterated: &Expr) -> Option<&Expr> {
    match iterated {
        Expr::Reference(reference) => collection(&reference.expr),
        Expr::Paren(inner) => collection(&inner.expr),
        Expr::MethodCall(call) if preserves_order(call) => collection(&call.receiver),
        place => is_place(place).then_some(place),
    }
}

/// Returns the variable or field whose entries `value` collects. Only the type of `value` tells whether it keeps their
/// order.
pub(super) fn collected(value: &Expr) -> Option<&Expr> {
    match value {
        Expr::MethodCall(call) if call.method == "collect" => collection(&call.receiver),
        Expr::Call(call) => {
            let Expr::Path(function) = &*call.func else { return None };
            let is_collecting = function.path.segments.last()?.ident == "from_iter";
            collection(call.args.first().filter(|_| is_collecting)?)
        }
        _ => None,
    }
}

/// Returns the variables of a loop's `pattern` that come from the collection, and not from a counter beside it.
pub(super) fn entry_variables(pattern: &Pat, iterated: &Expr) -> BTreeSet<Ident> {
    if let (Pat::Tuple(pair), Expr::MethodCall(call)) = (pattern, iterated)
        && let [first, second] = Vec::from_iter(&pair.elems)[..]
    {
        if call.method == "enumerate" {
            return entry_variables(second, &call.receiver);
        }
        if call.method == "zip" {
            return entry_variables(first, &call.receiver);
        }
    }
    bound_by(pattern)
}

fn preserves_order(call: &ExprMethodCall) -> bool {
    // Such a closure makes all entries alike.
    let ignores_entry = |argument: &Expr| match argument {
        Expr::Closure(closure) => closure.inputs.iter().all(|input| bound_by(input).is_empty()),
        _ => false,
    };
    let erases_entries = call.method == "map" && call.args.iter().any(ignores_entry);
    !erases_entries && ORDER_PRESERVING.iter().any(|method| call.method == method)
}

fn is_place(expression: &Expr) -> bool {
    match expression {
        Expr::Field(field) => is_place(&field.base),
        other => variable(other).is_some(),
    }
}
