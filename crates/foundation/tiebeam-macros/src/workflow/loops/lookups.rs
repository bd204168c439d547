//! Recognises loops that look up a single entry. They have no order, however many entries the collection has.

use std::iter::repeat_n;

use syn::{BinOp, Block, Expr, ExprMatch, Ident, Pat, Stmt};

use super::variables::variable;

/// Returns the variable of a pattern that has the key of an entry.
pub(super) fn key_of(pattern: &Pat) -> Option<&Ident> {
    match pattern {
        Pat::Ident(whole) => Some(&whole.ident),
        Pat::Reference(reference) => key_of(&reference.pat),
        Pat::Tuple(pair) => key_of(pair.elems.first()?),
        _ => None,
    }
}

/// Returns whether `iterated` has a filter that lets only one key pass.
pub(super) fn filters_by_key(iterated: &Expr) -> bool {
    let Expr::MethodCall(call) = iterated else { return false };
    if let Some(Expr::Closure(test)) = call.args.first()
        && call.method == "filter"
        && holds_for_one_key(&test.body, test.inputs.first().and_then(key_of))
    {
        return true;
    }
    filters_by_key(&call.receiver)
}

/// Returns the blocks of an `if` or a `match`, of which one runs.
pub(super) fn branches(expression: &mut Expr) -> Vec<&mut Block> {
    match expression {
        Expr::Block(inner) => vec![&mut inner.block],
        Expr::Match(choice) => choice.arms.iter_mut().flat_map(|arm| branches(&mut arm.body)).collect(),
        Expr::If(choice) => {
            let mut blocks = vec![&mut choice.then_branch];
            if let Some((_, otherwise)) = &mut choice.else_branch {
                blocks.extend(branches(otherwise));
            }
            blocks
        }
        _ => Vec::new(),
    }
}

/// Returns whether only one key reaches the branch with this `index` of an `if` or a `match`.
pub(super) fn branches_by_key(choice: &Expr, index: usize, key: Option<&Ident>) -> bool {
    match choice {
        Expr::If(choice) if index == 0 => holds_for_one_key(&choice.cond, key),
        Expr::If(choice) => choice.else_branch.as_ref().is_some_and(|(_, rest)| branches_by_key(rest, index - 1, key)),
        Expr::Match(choice) => is_key(&choice.expr, key) && pattern_of_branch(choice, index).is_some_and(is_one_value),
        _ => false,
    }
}

/// Returns the pattern of the arm that has the branch with this `index`. An arm can have any number of branches.
fn pattern_of_branch(choice: &ExprMatch, index: usize) -> Option<&Pat> {
    let mut patterns = choice.arms.iter().flat_map(|arm| repeat_n(&arm.pat, branches(&mut arm.body.clone()).len()));
    patterns.nth(index)
}

fn is_one_value(pattern: &Pat) -> bool {
    match pattern {
        Pat::Lit(_) | Pat::Path(_) => true,
        // A constant looks like a variable, which matches all keys, except for its case.
        Pat::Ident(name) => name.ident.to_string().starts_with(char::is_uppercase),
        Pat::Reference(reference) => is_one_value(&reference.pat),
        Pat::Guard(guarded) => is_one_value(&guarded.pat),
        _ => false,
    }
}

/// Returns whether `statement` is like `if key != wanted { continue }`.
pub(super) fn skips_other_keys(statement: &Stmt, key: Option<&Ident>) -> bool {
    let Stmt::Expr(Expr::If(choice), _) = statement else { return false };
    let Expr::Binary(test) = &*choice.cond else { return false };
    let compares_key = matches!(test.op, BinOp::Ne(_)) && (is_key(&test.left, key) || is_key(&test.right, key));
    compares_key && matches!(choice.then_branch.stmts.last(), Some(Stmt::Expr(Expr::Continue(_), _)))
}

/// Returns whether no entry follows the one for which `block` runs.
pub(super) fn ends_loop(block: &Block) -> bool {
    matches!(block.stmts.last(), Some(Stmt::Expr(Expr::Break(_) | Expr::Return(_), _)))
}

fn holds_for_one_key(condition: &Expr, key: Option<&Ident>) -> bool {
    let Expr::Binary(test) = condition else { return false };
    match test.op {
        BinOp::Eq(_) => is_key(&test.left, key) || is_key(&test.right, key),
        BinOp::And(_) => holds_for_one_key(&test.left, key) || holds_for_one_key(&test.right, key),
        _ => false,
    }
}

fn is_key(expression: &Expr, key: Option<&Ident>) -> bool {
    match expression {
        Expr::MethodCall(call) => call.method == "as_str" && is_key(&call.receiver, key),
        Expr::Reference(reference) => is_key(&reference.expr, key),
        Expr::Unary(dereferenced) => is_key(&dereferenced.expr, key),
        other => key.is_some() && variable(other) == key,
    }
}
