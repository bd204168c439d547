//! Marks the steps that use the entry of a `for` loop or a `join_all`, so that a node can stop loops in hash order.
//!
//! A replay can't look into a closure, so only the source tells such a loop from one that sorts first. The source in
//! turn lacks the type of the collection, which the mark therefore passes on. Whatever is in doubt stays unmarked,
//! because a node must run all correct code.

mod lookups;
mod source;
mod steps;
mod variables;

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::visit::Visit;
use syn::{Block, Expr, ExprForLoop, FnArg, Ident, ItemFn, Local, Pat, PatIdent, Stmt, parse_quote};

use self::lookups::{branches, branches_by_key, ends_loop, filters_by_key, key_of, skips_other_keys};
use self::source::{collected, collection, entry_variables};
use self::steps::{awaited_step, joined_futures, mapped_step};
use self::variables::{Variables, bound_by, bound_by_choice, uses, variable};

/// Returns the function with its marks, or `None` if it needs none.
pub(super) fn marked(item: TokenStream) -> Option<TokenStream> {
    let mut function: ItemFn = syn::parse2(item).ok()?;
    let FnArg::Typed(first) = function.sig.inputs.first()? else { return None };
    let Pat::Ident(PatIdent { ident: wf, .. }) = &*first.pat else { return None };
    let rebound = Variables::of(|found| found.visit_item_fn(&function)).rebound;
    if rebound.contains(wf) {
        return None;
    }

    let mut marker =
        Marker { wf: wf.clone(), rebound, copies: BTreeMap::new(), loops: 0, counters: Vec::new(), has_marks: false };
    marker.mark_loops(&mut function.block);
    marker.has_marks.then(|| function.into_token_stream())
}

struct Marker {
    wf: Ident,
    /// The names that stand for several variables of the function.
    rebound: BTreeSet<Ident>,
    /// For each variable with the collected entries of another one, the variable that has the other one's type name.
    copies: BTreeMap<Ident, Ident>,
    /// The number of loops and copies so far, which makes the names of their variables distinct.
    loops: usize,
    /// For each marked step, the variable that counts the entries for which its loop has reached it.
    counters: Vec<Ident>,
    has_marks: bool,
}

/// The variables that describe one loop at run time.
struct LoopVariables {
    type_names: Ident,
    length: Ident,
    /// The variable of the loop's pattern that has the key.
    key: Option<Ident>,
}

/// Says for which entries a loop reaches a statement.
#[derive(Clone, Copy)]
enum Reach {
    /// A condition may skip some, but nothing shows that it leaves only one.
    AnyEntry,
    /// The loop seems to look up one entry. It is stopped only if it reaches the statement again.
    OneEntry,
}

impl Marker {
    fn mark_loops(&mut self, block: &mut Block) {
        for mut statement in std::mem::take(&mut block.stmts) {
            if let Some(futures) = joined_futures(&mut statement) {
                self.mark_join(futures);
            }

            match &mut statement {
                marked if has_attribute(marked) => {}
                Stmt::Local(local) => block.stmts.extend(self.mark_copy(local)),
                Stmt::Expr(expression, _) => {
                    if let Expr::ForLoop(for_loop) = expression {
                        block.stmts.extend(self.mark_loop(for_loop));
                    }
                    for inner in inner_blocks(expression) {
                        self.mark_loops(inner);
                    }
                }
                _ => {}
            }
            block.stmts.push(statement);
        }
    }

    /// Returns the declaration that must precede `local`, if that collects entries and can't be sorted afterwards.
    fn mark_copy(&mut self, local: &Local) -> Option<Stmt> {
        let pattern = if let Pat::Type(typed) = &local.pat { &*typed.pat } else { &local.pat };
        let Pat::Ident(PatIdent { ident: copy, mutability: None, .. }) = pattern else { return None };
        let original = collected(&local.init.as_ref()?.expr).filter(|_| !self.rebound.contains(copy))?;

        self.loops += 1;
        let type_name = self.hidden_variable("_type_name");
        self.copies.insert(copy.clone(), type_name.clone());
        Some(parse_quote!(let #type_name = ::core::any::type_name_of_val(&#original);))
    }

    /// Marks the argument of a `join_all`, if it maps the entries of a collection to steps.
    fn mark_join(&mut self, futures: &mut Expr) {
        let Some(collection) = collection(futures).filter(|_| !filters_by_key(futures)) else { return };
        let Some(name) = mapped_step(futures, &self.wf) else { return };

        let wf = &self.wf;
        let type_names = self.type_names(collection);
        *futures = parse_quote!(#wf.check_join_order(#name, &#type_names, #futures));
        self.has_marks = true;
    }

    /// Returns an array with the name of the type of `collection`, after that of its original if it is a copy.
    fn type_names(&self, collection: &Expr) -> Expr {
        let original = variable(collection).and_then(|copy| self.copies.get(copy)).into_iter();
        parse_quote!([#(#original,)* ::core::any::type_name_of_val(&#collection)])
    }

    /// Marks the steps of a `for` loop, and returns the declarations that must precede it.
    fn mark_loop(&mut self, for_loop: &mut ExprForLoop) -> Vec<Stmt> {
        let Some(collection) = collection(&for_loop.expr).cloned() else { return Vec::new() };
        self.loops += 1;
        let variables = LoopVariables {
            type_names: self.hidden_variable("type_names"),
            length: self.hidden_variable("length"),
            key: key_of(&for_loop.pat).cloned(),
        };

        let first = self.counters.len();
        let entry = entry_variables(&for_loop.pat, &for_loop.expr);
        let reach = if filters_by_key(&for_loop.expr) { Reach::OneEntry } else { Reach::AnyEntry };
        self.mark_steps(&mut for_loop.body, entry, &variables, reach);
        let counters = &self.counters[first..];
        if counters.is_empty() {
            return Vec::new();
        }

        let LoopVariables { type_names, length, .. } = variables;
        let wf = &self.wf;
        let entries = &for_loop.expr;
        *for_loop.expr = parse_quote!(#wf.measure_loop(#entries, &mut #length));

        let names = self.type_names(&collection);
        parse_quote! {
            let #type_names = #names;
            let mut #length = 0_usize;
            #(let mut #counters = 0_usize;)*
        }
    }

    /// Marks the steps that run at most once for each entry, and use one of the variables in `entry`.
    fn mark_steps(&mut self, block: &mut Block, mut entry: BTreeSet<Ident>, of: &LoopVariables, mut reach: Reach) {
        if ends_loop(block) {
            reach = Reach::OneEntry;
        }

        for mut statement in std::mem::take(&mut block.stmts) {
            if !has_attribute(&statement)
                && let Some(step) = awaited_step(&statement, &self.wf, &entry)
            {
                block.stmts.push(self.mark_step(&step, of, reach));
            }
            if skips_other_keys(&statement, of.key.as_ref()) {
                reach = Reach::OneEntry;
            }

            match &mut statement {
                Stmt::Local(local) => {
                    let bound = bound_by(&local.pat);
                    let is_derived = local.init.as_ref().is_some_and(|init| uses(&init.expr, &entry));
                    // Of a tuple, only a part may come from the entry.
                    entry = if is_derived && bound.len() == 1 { &entry | &bound } else { &entry - &bound };
                }
                Stmt::Expr(branching @ (Expr::If(_) | Expr::Match(_) | Expr::Block(_)), _) => {
                    let hidden = bound_by_choice(branching);
                    let choice = branching.clone();
                    for (index, branch) in inner_blocks(branching).into_iter().enumerate() {
                        let is_lookup = branches_by_key(&choice, index, of.key.as_ref());
                        self.mark_steps(branch, &entry - &hidden, of, if is_lookup { Reach::OneEntry } else { reach });
                    }
                }
                _ => {}
            }

            block.stmts.push(statement);
        }
    }

    /// Returns the statement that must precede a step.
    fn mark_step(&mut self, name: &Expr, of: &LoopVariables, reach: Reach) -> Stmt {
        let counter = format_ident!("entries_{}", self.counters.len(), span = Span::mixed_site());
        self.counters.push(counter.clone());
        self.has_marks = true;

        let wf = &self.wf;
        let LoopVariables { type_names, length, .. } = of;
        let expected: Expr = match reach {
            Reach::AnyEntry => parse_quote!(#length),
            Reach::OneEntry => parse_quote!(1),
        };
        parse_quote!(#wf.check_loop_order(#name, &#type_names, #expected, &mut #counter);)
    }

    fn hidden_variable(&self, name: &str) -> Ident {
        format_ident!("{}_{}", name, self.loops, span = Span::mixed_site())
    }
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
            "for (position, name) in wages.keys().enumerate() { PAY }",
            "for name in wages.iter().map(|(name, _)| name).skip(1) { PAY }",
            r#"for name in names { total += wf.call_with("pay", name, pay).await?; }"#,
            "for name in names { receipts.push(wf.call_child(&TRANSFER, name).await?); }",
            "for entry in wages { let name = entry.0.clone(); PAY }",
            r#"for name in names { let paid = wf.step("pay").retry(twice).run(|_| pay(name)).await.is_ok(); }"#,
            r#"join_all(names.iter().map(|name| wf.call_with("pay", name, pay))).await;"#,
            "let all = futures::future::try_join_all(wages.keys().map(|name| async move { PAY Ok(()) })).await?;",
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
            r#"join_all(names.iter().sorted().map(|name| wf.call_with("pay", name, pay))).await;"#,
            r#"join_all(names.iter().map(|name| wf.call_with(name, name, pay))).await;"#,
            "for name in wages.keys().map(|_| 1) { PAY }",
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
