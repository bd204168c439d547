//! Finds the step that a statement awaits for the entry of a loop.

use std::collections::BTreeSet;

use syn::{BinOp, Expr, ExprLit, ExprMethodCall, Ident, Lit, Stmt, parse_quote};

use super::source::entry_variables;
use super::variables::{uses, variable};

/// The methods that get the name of a step or its work.
const STEP_METHODS: [&str; 6] = ["call", "call_child_bytes", "call_with", "child", "run", "step"];

/// The methods that get a workflow, whose name the step has.
const CHILD_METHODS: [&str; 2] = ["call_child", "run_child"];

/// Returns an expression for the name of a step of `wf` that `statement` always awaits, if that name is fixed and the
/// step uses one of the variables in `entry`.
pub(super) fn awaited_step(statement: &Stmt, wf: &Ident, entry: &BTreeSet<Ident>) -> Option<Expr> {
    let mut unvisited = match statement {
        Stmt::Local(local) => vec![&*local.init.as_ref()?.expr],
        Stmt::Expr(expression, _) => vec![expression],
        _ => return None,
    };

    while let Some(expression) = unvisited.pop() {
        if let Expr::Await(awaited) = expression
            && let Some(name) = step_name(&awaited.base, wf, entry)
        {
            return Some(name);
        }
        unvisited.extend(operands(expression));
    }
    None
}

/// Returns the argument of the `join_all` or `try_join_all` that `statement` begins with.
pub(super) fn joined_futures(statement: &mut Stmt) -> Option<&mut Expr> {
    let mut expression = match statement {
        Stmt::Local(local) => &mut *local.init.as_mut()?.expr,
        Stmt::Expr(expression, _) => expression,
        _ => return None,
    };

    loop {
        expression = match expression {
            Expr::Await(awaited) => &mut awaited.base,
            Expr::Call(call) => {
                let argument = call.args.first_mut()?;
                if is_join(&call.func) {
                    return Some(argument);
                }
                argument
            }
            Expr::ForLoop(results) => &mut results.expr,
            Expr::MethodCall(call) => &mut call.receiver,
            Expr::Try(tried) => &mut tried.expr,
            _ => return None,
        };
    }
}

fn is_join(function: &Expr) -> bool {
    let Expr::Path(function) = function else { return false };
    function.path.segments.last().is_some_and(|name| name.ident == "join_all" || name.ident == "try_join_all")
}

/// As [`awaited_step`], for `futures` that are like `entries.map(|entry| wf.call_with("pay", entry, pay))`.
pub(super) fn mapped_step(futures: &Expr, wf: &Ident) -> Option<Expr> {
    let Expr::MethodCall(map) = futures else { return None };
    let Expr::Closure(closure) = map.args.first().filter(|_| map.method == "map")? else { return None };
    let entry = entry_variables(closure.inputs.first()?, &map.receiver);

    let mut future = &*closure.body;
    if let Expr::Block(body) = future
        && let [Stmt::Expr(only, None)] = &body.block.stmts[..]
    {
        future = only;
    }
    match future {
        Expr::Async(work) => awaited_step(work.block.stmts.first()?, wf, &entry),
        step => step_name(step, wf, &entry),
    }
}

/// Returns the parts of an expression that are evaluated whenever it is.
fn operands(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Assign(assignment) => vec![&assignment.right],
        Expr::Await(awaited) => vec![&awaited.base],
        Expr::Binary(binary) if matches!(binary.op, BinOp::And(_) | BinOp::Or(_)) => vec![&binary.left],
        Expr::Binary(binary) => vec![&binary.left, &binary.right],
        Expr::Call(call) => call.args.iter().collect(),
        Expr::If(choice) => vec![&choice.cond],
        Expr::Let(binding) => vec![&binding.expr],
        Expr::Match(choice) => vec![&choice.expr],
        Expr::MethodCall(call) => call.args.iter().chain([&*call.receiver]).collect(),
        Expr::Paren(inner) => vec![&inner.expr],
        Expr::Try(tried) => vec![&tried.expr],
        Expr::Tuple(tuple) => tuple.elems.iter().collect(),
        Expr::Unary(unary) => vec![&unary.expr],
        _ => Vec::new(),
    }
}

/// Follows a chain of calls such as `wf.step("pay").retry(twice).run(work)` back to `wf`.
fn step_name(mut future: &Expr, wf: &Ident, entry: &BTreeSet<Ident>) -> Option<Expr> {
    let mut uses_entry = false;
    while let Expr::MethodCall(call) = future {
        let is_step = is_one_of(call, &STEP_METHODS) || is_one_of(call, &CHILD_METHODS);
        uses_entry |= is_step && call.args.iter().any(|argument| uses(argument, entry));
        if variable(&call.receiver) == Some(wf) {
            return fixed_name(call, entry).filter(|_| is_step && uses_entry);
        }
        future = &call.receiver;
    }
    None
}

fn fixed_name(call: &ExprMethodCall, entry: &BTreeSet<Ident>) -> Option<Expr> {
    match call.args.first()? {
        name @ Expr::Lit(ExprLit { lit: Lit::Str(_), .. }) => Some(name.clone()),
        Expr::Reference(reference) if is_one_of(call, &CHILD_METHODS) => {
            let workflow = &*reference.expr;
            let is_fixed = matches!(workflow, Expr::Path(_)) && !uses(workflow, entry);
            is_fixed.then(|| parse_quote!(#workflow.name()))
        }
        _ => None,
    }
}

fn is_one_of(call: &ExprMethodCall, methods: &[&str]) -> bool {
    methods.iter().any(|method| call.method == method)
}
