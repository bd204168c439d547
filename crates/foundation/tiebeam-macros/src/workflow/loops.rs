//! Marks the steps that capture the entry of a `for` loop, so that a test kit can refuse loops in hash order.
//!
//! A replay can't look into a closure, so only the source tells such a loop from one that sorts first. The source in
//! turn lacks the type of the collection, which the mark therefore passes on. Whatever is in doubt stays unmarked,
//! because a kit must accept all correct code.

use std::collections::BTreeSet;

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::visit::{self, Visit};
use syn::{Block, Expr, ExprLit, ExprPath, FnArg, Ident, ItemFn, Lit, LitStr, Pat, PatIdent, Stmt, parse_quote};

/// The methods that yield entries in the order of their receiver.
const ORDER_PRESERVING: [&str; 13] = [
    "clone",
    "cloned",
    "copied",
    "drain",
    "filter",
    "into_iter",
    "into_keys",
    "into_values",
    "iter",
    "iter_mut",
    "keys",
    "values",
    "values_mut",
];

/// The methods of `Wf` that begin a step without a fingerprint.
const STEP_METHODS: [&str; 3] = ["call", "run", "step"];

/// Returns the function with its marks, or `None` if it needs none.
pub(super) fn marked(item: TokenStream) -> Option<TokenStream> {
    let mut function: ItemFn = syn::parse2(item).ok()?;
    let FnArg::Typed(first) = function.sig.inputs.first()? else { return None };
    let Pat::Ident(PatIdent { ident: wf, .. }) = &*first.pat else { return None };
    if Variables::of(|found| found.visit_block(&function.block)).bound.contains(wf) {
        return None;
    }
    let mut marker = Marker { wf: wf.clone(), counters: Vec::new() };
    marker.mark_loops(&mut function.block);
    (!marker.counters.is_empty()).then(|| function.into_token_stream())
}

struct Marker {
    wf: Ident,
    /// For each marked step, the variable that counts the entries for which its loop has reached it.
    counters: Vec<Ident>,
}

impl Marker {
    fn mark_loops(&mut self, block: &mut Block) {
        for mut statement in std::mem::take(&mut block.stmts) {
            if !has_attribute(&statement)
                && let Stmt::Expr(expression, _) = &mut statement
            {
                block.stmts.extend(self.mark_loop(expression));
                for inner in inner_blocks(expression) {
                    self.mark_loops(inner);
                }
            }
            block.stmts.push(statement);
        }
    }

    /// Marks the steps of a `for` loop, and returns the declarations that must precede it.
    fn mark_loop(&mut self, expression: &mut Expr) -> Vec<Stmt> {
        let Expr::ForLoop(for_loop) = expression else { return Vec::new() };
        let Some(collection) = collection(&for_loop.expr) else { return Vec::new() };
        let first = self.counters.len();
        let type_name = format_ident!("type_name_{}", first, span = Span::mixed_site());
        let entry = Variables::of(|found| found.visit_pat(&for_loop.pat)).bound;
        self.mark_steps(&mut for_loop.body, entry, &type_name);
        let counters = &self.counters[first..];
        if counters.is_empty() {
            return Vec::new();
        }
        parse_quote! {
            let #type_name = ::core::any::type_name_of_val(&#collection);
            #(let mut #counters = 0_usize;)*
        }
    }

    /// Marks the steps that run at most once for each entry, and capture one of the variables in `entry`.
    fn mark_steps(&mut self, block: &mut Block, mut entry: BTreeSet<Ident>, type_name: &Ident) {
        for mut statement in std::mem::take(&mut block.stmts) {
            if let Some(step) = self.capturing_step(&statement, &entry) {
                let wf = &self.wf;
                let counter = format_ident!("entries_{}", self.counters.len(), span = Span::mixed_site());
                block.stmts.push(parse_quote!(#wf.check_loop_order(#step, #type_name, &mut #counter);));
                self.counters.push(counter);
            }

            match &mut statement {
                Stmt::Local(local) => {
                    let bound = Variables::of(|found| found.visit_pat(&local.pat)).bound;
                    let is_derived = local.init.as_ref().is_some_and(|init| uses(&init.expr, &entry));
                    // Of a tuple, only a part may come from the entry.
                    entry = if is_derived && bound.len() == 1 { &entry | &bound } else { &entry - &bound };
                }
                Stmt::Expr(branching @ (Expr::If(_) | Expr::Match(_) | Expr::Block(_)), _) => {
                    let hidden = Variables::of(|found| found.visit_expr(branching)).bound;
                    for branch in inner_blocks(branching) {
                        self.mark_steps(branch, &entry - &hidden, type_name);
                    }
                }
                _ => {}
            }

            block.stmts.push(statement);
        }
    }

    /// Returns the name of the step that `statement` awaits, if that name is fixed and the step captures the entry.
    fn capturing_step(&self, statement: &Stmt, entry: &BTreeSet<Ident>) -> Option<LitStr> {
        let mut expression = match statement {
            _ if has_attribute(statement) => return None,
            Stmt::Local(local) => &*local.init.as_ref()?.expr,
            Stmt::Expr(expression, _) => expression,
            _ => return None,
        };

        let mut is_awaited = false;
        let mut captures = false;
        loop {
            match expression {
                Expr::Try(tried) => expression = &tried.expr,
                Expr::Await(awaited) if !is_awaited => {
                    is_awaited = true;
                    expression = &awaited.base;
                }
                Expr::MethodCall(call) => {
                    let is_step = is_awaited && STEP_METHODS.iter().any(|method| call.method == method);
                    captures |= is_step && call.args.last().is_some_and(|work| uses(work, entry));
                    if variable(&call.receiver) == Some(&self.wf) {
                        let Expr::Lit(ExprLit { lit: Lit::Str(name), .. }) = call.args.first()? else { return None };
                        return (is_step && captures).then(|| name.clone());
                    }
                    expression = &call.receiver;
                }
                _ => return None,
            }
        }
    }
}

/// The variables in a piece of code. Those within macros don't count, since they may only be logged.
#[derive(Default)]
struct Variables {
    bound: BTreeSet<Ident>,
    used: BTreeSet<Ident>,
}

impl Variables {
    fn of(visit: impl FnOnce(&mut Self)) -> Self {
        let mut found = Self::default();
        visit(&mut found);
        found
    }
}

impl<'ast> Visit<'ast> for Variables {
    fn visit_pat_ident(&mut self, pattern: &'ast PatIdent) {
        self.bound.insert(pattern.ident.clone());
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_expr_path(&mut self, path: &'ast ExprPath) {
        self.used.extend(path.path.get_ident().cloned());
    }
}

fn uses(expression: &Expr, variables: &BTreeSet<Ident>) -> bool {
    let Variables { bound, used } = Variables::of(|found| found.visit_expr(expression));
    used.difference(&bound).any(|free| variables.contains(free))
}

/// Returns the variable or field in whose order `iterated` yields its entries.
fn collection(iterated: &Expr) -> Option<&Expr> {
    match iterated {
        Expr::Reference(reference) => collection(&reference.expr),
        Expr::MethodCall(call) if ORDER_PRESERVING.iter().any(|method| call.method == method) => {
            collection(&call.receiver)
        }
        place => is_place(place).then_some(place),
    }
}

fn is_place(expression: &Expr) -> bool {
    match expression {
        Expr::Field(field) => is_place(&field.base),
        other => variable(other).is_some(),
    }
}

fn variable(expression: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = expression else { return None };
    path.path.get_ident()
}

/// Returns the body of a loop, or the branches of a choice.
fn inner_blocks(expression: &mut Expr) -> Vec<&mut Block> {
    match expression {
        Expr::ForLoop(repeated) => vec![&mut repeated.body],
        Expr::Loop(repeated) => vec![&mut repeated.body],
        Expr::While(repeated) => vec![&mut repeated.body],
        other => branches(other),
    }
}

fn branches(expression: &mut Expr) -> Vec<&mut Block> {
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

/// An attribute may be a `cfg` that removes the statement.
fn has_attribute(statement: &Stmt) -> bool {
    matches!(statement.to_token_stream().into_iter().next(), Some(TokenTree::Punct(first)) if first.as_char() == '#')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_marked(body: &str) -> bool {
        let body = body.replace("PAY", r#"wf.call("pay", async |_| pay(name)).await?;"#);
        let function: ItemFn = syn::parse_str(&format!("async fn payroll(wf: Wf) {{ {body} }}")).unwrap();
        marked(function.into_token_stream()).is_some()
    }

    #[test]
    fn steps_that_capture_the_entry_are_marked() {
        for body in [
            "for name in wages.keys() { PAY }",
            "for name in input.wages.keys().filter(is_due) { PAY }",
            "loop { for (name, cents) in &wages { if *cents > 0 { PAY } } }",
            "for entry in wages { let name = entry.0.clone(); PAY }",
            r#"for name in names { let paid = wf.step("pay").retry(twice).run(|_| pay(name)).await.is_ok(); }"#,
        ] {
            assert!(is_marked(body), "{body}");
        }
    }

    #[test]
    fn steps_that_may_not_follow_the_order_of_the_collection_are_not_marked() {
        for body in [
            "for name in wages.keys().sorted() { PAY }",
            "for name in BTreeSet::from_iter(names) { PAY }",
            "for _ in &wages { PAY }",
            "for (name, _) in wages.iter().enumerate() { PAY }",
            "for name in names { let name = next(); PAY }",
            "for name in names { if let Some(name) = next() { PAY } }",
            "for name in names { while is_due(name) { PAY } }",
            "for name in names { #[cfg(any())] PAY }",
            "let wf = wrap(wf); for name in names { PAY }",
            "for name in names { wf.call(name, async |_| pay(name)).await?; }",
            r#"for name in names { wf.call("count", async |_| count()).await.map_err(|_| name)?; }"#,
        ] {
            assert!(!is_marked(body), "{body}");
        }
    }
}
