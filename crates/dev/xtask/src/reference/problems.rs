//! Generates `problems.md` from the constants of the type `ProblemType`.
//!
//! The first paragraph of a constant's doc comment tells users when the problem is reported. A constant that lists
//! several types, `ProblemKind::TYPES`, has its descriptions at the variants of `ProblemKind`.

use std::collections::BTreeMap;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, ExprCall};

use super::Sources;
use super::declarations::{Location, doc_paragraphs, ensure_no_errors, parse_product, path_names, string_literal};
use super::layout::{self, Row};

const LAYOUT: &str = "crates/dev/xtask/src/reference/problems.md.in";
const COLUMNS: [&str; 4] = ["Kind", "Object", "Severity", "When"];

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let mut reader = Reader::default();
    for (path, file) in parse_product(sources.tree, &["ProblemType", "enum ProblemKind"])? {
        reader.path = path;
        reader.visit_file(&file);
    }

    let mut rows = Vec::new();
    let mut errors = reader.errors;
    for Problem { kind, object, area, severity, description, location } in reader.problems {
        let Some(description) = description.or_else(|| reader.variants.remove(&kind.replace('_', ""))) else {
            errors.push(format!("{location}: the problem {kind} needs a doc comment that says when it is reported"));
            continue;
        };

        let key = format!("{area}/{kind}");
        rows.push(Row { key, cells: vec![format!("`{kind}`"), object, severity, description], location });
    }

    ensure_no_errors(&errors)?;
    layout::fill(sources.tree, LAYOUT, &COLUMNS, rows)
}

struct Problem {
    kind: String,
    object: String,
    area: String,
    severity: String,
    description: Option<String>,
    location: Location,
}

#[derive(Default)]
struct Reader<'a> {
    path: &'a str,
    problems: Vec<Problem>,
    /// The descriptions of the variants of `ProblemKind`, by their names in lower case.
    variants: BTreeMap<String, String>,
    errors: Vec<String>,
}

impl Reader<'_> {
    /// Reads a call such as `ProblemType::warning("route_behind", "route", Area::Topics)`, and ignores other calls.
    fn read_call(&mut self, call: &ExprCall, description: Option<String>) {
        let function = path_names(&call.func);
        let [.., type_name, severity] = &function[..] else { return };
        if type_name != "ProblemType" {
            return;
        }

        let location = Location::new(self.path, call.span());
        let arguments: Vec<&Expr> = call.args.iter().collect();
        if let [kind, object, area] = arguments[..]
            && let Some(kind) = string_literal(kind)
            && let Some(object) = string_literal(object)
            && let [.., _, area] = &path_names(area)[..]
        {
            let area = area.clone();
            self.problems.push(Problem { kind, object, area, severity: severity.clone(), description, location });
        } else {
            self.errors.push(format!("{location}: declare a problem with two string literals and an `Area`"));
        }
    }
}

impl Visit<'_> for Reader<'_> {
    fn visit_item_const(&mut self, constant: &syn::ItemConst) {
        match &*constant.expr {
            Expr::Call(call) => self.read_call(call, doc_paragraphs(&constant.attrs).into_iter().next()),
            _ => visit::visit_item_const(self, constant),
        }
    }

    fn visit_expr_call(&mut self, call: &ExprCall) {
        self.read_call(call, None);
        visit::visit_expr_call(self, call);
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        if item.ident != "ProblemKind" {
            return;
        }
        for variant in &item.variants {
            if let Some(description) = doc_paragraphs(&variant.attrs).into_iter().next() {
                self.variants.insert(variant.ident.to_string().to_lowercase(), description);
            }
        }
    }

    /// The arguments of a macro aren't parsed, so a declaration among them would be missed.
    fn visit_macro(&mut self, call: &syn::Macro) {
        if call.tokens.to_string().contains("ProblemType ::") {
            let location = Location::new(self.path, call.span());
            self.errors.push(format!("{location}: declare a problem as a constant, outside of macros"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Tree;

    fn render_source(source: &str) -> anyhow::Result<String> {
        let tree = Tree::of(&[("crates/a/src/lib.rs", source), (LAYOUT, "{{ Nodes/ }}")]);
        render(&Sources { tree: &tree, program: Path::new("") })
    }

    #[test]
    fn descriptions_come_from_constants_and_from_variants() {
        let source = r#"
            /// A node is busy.
            ///
            /// A remark for developers.
            const BUSY: ProblemType = ProblemType::warning("node_busy", "node", Area::Nodes);
            enum ProblemKind {
                /// A link is down.
                LinkDown,
            }
            impl ProblemKind {
                /// All types.
                const TYPES: &[ProblemType] = &[ProblemType::critical("link_down", "link", Area::Nodes)];
            }"#;
        let expected = "| Kind | Object | Severity | When |\n|---|---|---|---|\n\
            | `link_down` | link | critical | A link is down. |\n\
            | `node_busy` | node | warning | A node is busy. |\n";
        assert_eq!(render_source(source).unwrap(), expected);
    }

    #[test]
    fn undescribed_and_unreadable_declarations_are_errors() {
        let source = r#"const A: ProblemType = ProblemType::warning("a", "node", Area::Nodes);
            fn b() { ProblemType::warning("b", "node", Area::Nodes).of(); }
            fn c() { ProblemType::warning(kind, "node", Area::Nodes); }
            fn d() { vec![ProblemType::warning("d", "node", Area::Nodes)]; }"#;
        let expected = [
            "crates/a/src/lib.rs:3: declare a problem with two string literals and an `Area`",
            "crates/a/src/lib.rs:4: declare a problem as a constant, outside of macros",
            "crates/a/src/lib.rs:1: the problem a needs a doc comment that says when it is reported",
            "crates/a/src/lib.rs:2: the problem b needs a doc comment that says when it is reported",
        ];
        assert_eq!(render_source(source).unwrap_err().to_string(), expected.join("\n"));
    }
}
