//! Finds the variables that a piece of code binds and uses.

use std::collections::BTreeSet;

use syn::visit::{self, Visit};
use syn::{Expr, ExprPath, Ident, Pat, PatIdent};

/// The variables in a piece of code. Those within macros don't count, since they may only be logged.
#[derive(Default)]
pub(super) struct Variables {
    pub(super) bound: BTreeSet<Ident>,
    /// The names that are bound more than once.
    pub(super) rebound: BTreeSet<Ident>,
    used: BTreeSet<Ident>,
}

impl Variables {
    pub(super) fn of(visit: impl FnOnce(&mut Self)) -> Self {
        let mut found = Self::default();
        visit(&mut found);
        found
    }
}

impl<'ast> Visit<'ast> for Variables {
    fn visit_pat_ident(&mut self, pattern: &'ast PatIdent) {
        self.rebound.extend(self.bound.replace(pattern.ident.clone()));
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_expr_path(&mut self, path: &'ast ExprPath) {
        self.used.extend(path.path.get_ident().cloned());
    }
}

pub(super) fn bound_by(pattern: &Pat) -> BTreeSet<Ident> {
    Variables::of(|found| found.visit_pat(pattern)).bound
}

/// Returns the variables that the conditions and patterns of an `if` or a `match` bind for its branches.
pub(super) fn bound_by_choice(choice: &Expr) -> BTreeSet<Ident> {
    let bound_in = |condition: &Expr| Variables::of(|found| found.visit_expr(condition)).bound;

    let mut bound = BTreeSet::new();
    match choice {
        Expr::If(choice) => {
            bound.extend(bound_in(&choice.cond));
            if let Some((_, otherwise)) = &choice.else_branch {
                bound.extend(bound_by_choice(otherwise));
            }
        }
        Expr::Match(choice) => {
            for arm in &choice.arms {
                bound.extend(bound_by(&arm.pat));
                bound.extend(bound_by_choice(&arm.body));
            }
        }
        _ => {}
    }
    bound
}

/// Returns whether `expression` reads one of `variables`.
pub(super) fn uses(expression: &Expr, variables: &BTreeSet<Ident>) -> bool {
    let Variables { bound, used, .. } = Variables::of(|found| found.visit_expr(expression));
    used.difference(&bound).any(|free| variables.contains(free))
}

/// Returns the variable of which `expression` consists.
pub(super) fn variable(expression: &Expr) -> Option<&Ident> {
    let Expr::Path(path) = expression else { return None };
    path.path.get_ident()
}
