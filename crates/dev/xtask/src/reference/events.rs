//! Generates `events.md` from the constants that name the kinds of cluster events.
//!
//! Such a constant stands beside the code that records the event. The first paragraph of its doc comment says what has
//! happened. A paragraph that begins with `Data:` lists the fields, or with `Gathered data:` if the event is gathered.
//!
//! A text constant is one of these if its name ends in `EVENT`, or if the router knows its value as a kind.

use std::collections::BTreeMap;

use anyhow::Context;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Ident};

use super::Sources;
use super::declarations::{Location, doc_paragraphs, ensure_no_errors, parse_product, path_names, string_literal};
use super::layout::{self, Row};

const LAYOUT: &str = "crates/dev/xtask/src/reference/events.md.in";
const COLUMNS: [&str; 3] = ["Kind", "Meaning", "Data"];

/// The router's list of all kinds, with which it refuses misspelt ones.
const KINDS: &str = "CLUSTER_KINDS";

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let mut reader = Reader::default();
    let words = [KINDS, "EVENT", "_KIND", "Event::new", "Occurrence::new"];
    for (path, file) in parse_product(sources.tree, &words)? {
        reader.path = path;
        reader.visit_file(&file);
    }

    let mut rows = Vec::new();
    let mut errors = reader.errors;
    let mut undeclared = reader.kinds;
    for constant in reader.constants {
        let Constant { name, value, location, .. } = &constant;
        if undeclared.remove(value).is_some() {
            match constant.to_row() {
                Ok(row) => rows.push(row),
                Err(error) => errors.push(format!("{location}: the doc comment of {value} {error}")),
            }
        } else if name.ends_with("EVENT") {
            errors.push(format!("{location}: {value} is missing in {KINDS}, or has a second constant"));
        }
    }

    for (kind, location) in undeclared {
        errors.push(format!("{location}: {kind} needs a documented constant `..._EVENT` where it is recorded"));
    }
    ensure_no_errors(&errors)?;
    layout::fill(sources.tree, LAYOUT, &COLUMNS, rows)
}

/// A constant whose value is a text.
struct Constant {
    name: String,
    value: String,
    paragraphs: Vec<String>,
    location: Location,
}

impl Constant {
    fn to_row(&self) -> anyhow::Result<Row> {
        let (meaning, others) = self.paragraphs.split_first().context("must say what has happened")?;
        let find = |label: &str| others.iter().find_map(|paragraph| paragraph.strip_prefix(label));
        let gathered = find("Gathered data: ");
        let data = gathered.or_else(|| find("Data: ")).context("needs a paragraph `Data: ` or `Gathered data: `")?;

        let mark = if gathered.is_some() { " *" } else { "" };
        let cells = vec![format!("`{}`{mark}", self.value), meaning.clone(), data.trim_end_matches('.').to_owned()];
        Ok(Row { key: self.value.clone(), cells, location: self.location.clone() })
    }
}

#[derive(Default)]
struct Reader<'a> {
    path: &'a str,
    constants: Vec<Constant>,
    /// The entries of [`KINDS`].
    kinds: BTreeMap<String, Location>,
    errors: Vec<String>,
}

impl Reader<'_> {
    fn read_constant(&mut self, name: &Ident, attributes: &[Attribute], value: &Expr) {
        if let Some(value) = string_literal(value) {
            let location = Location::new(self.path, name.span());
            let paragraphs = doc_paragraphs(attributes);
            self.constants.push(Constant { name: name.to_string(), value, paragraphs, location });
        }
    }

    fn read_kinds(&mut self, list: &Expr) {
        let Expr::Reference(reference) = list else { return };
        let Expr::Array(array) = &*reference.expr else { return };
        for element in &array.elems {
            if let Some(kind) = string_literal(element) {
                self.kinds.insert(kind, Location::new(self.path, element.span()));
            }
        }
    }
}

impl Visit<'_> for Reader<'_> {
    fn visit_item_const(&mut self, constant: &syn::ItemConst) {
        if constant.ident == KINDS {
            self.read_kinds(&constant.expr);
        } else {
            self.read_constant(&constant.ident, &constant.attrs, &constant.expr);
        }
    }

    fn visit_impl_item_const(&mut self, constant: &syn::ImplItemConst) {
        self.read_constant(&constant.ident, &constant.attrs, &constant.expr);
    }

    /// Finds events that are recorded without a constant, which the page would miss.
    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        let function = path_names(&call.func).join("::");
        if ["Event::new", "Occurrence::new"].contains(&function.as_str())
            && let Some(kind) = call.args.first().and_then(string_literal)
        {
            let location = Location::new(self.path, call.span());
            self.errors.push(format!("{location}: name {kind} by a documented constant `..._EVENT`"));
        }
        visit::visit_expr_call(self, call);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Tree;

    fn render_source(source: &str) -> anyhow::Result<String> {
        let tree = Tree::of(&[("crates/a/src/lib.rs", source), (LAYOUT, "{{ node. }}")]);
        render(&Sources { tree: &tree, program: Path::new("") })
    }

    #[test]
    fn doc_comments_give_meaning_data_and_the_mark_of_gathered_events() {
        let source = r#"
            const CLUSTER_KINDS: &[&str] = &["node.left", "node.started"];
            const FILE: &str = "node.toml";
            /// The node has started.
            ///
            /// A remark for developers.
            ///
            /// Data: `role`.
            const STARTED_EVENT: &str = "node.started";
            impl Notice {
                /// A node has left.
                ///
                /// Gathered data: `nodes`.
                const LEFT_KIND: &str = "node.left";
            }"#;
        let expected = "| Kind | Meaning | Data |\n|---|---|---|\n\
            | `node.left` * | A node has left. | `nodes` |\n\
            | `node.started` | The node has started. | `role` |\n";
        assert_eq!(render_source(source).unwrap(), expected);
    }

    #[test]
    fn undescribed_undeclared_and_unlisted_kinds_are_errors() {
        let source = r#"const CLUSTER_KINDS: &[&str] = &["node.a", "node.b", "node.c"];
            const A_EVENT: &str = "node.a";
            /// Something has happened.
            const B_EVENT: &str = "node.b";
            const D_EVENT: &str = "node.d";
            fn e() { record(Event::new("node.e")); }"#;
        let expected = [
            "crates/a/src/lib.rs:6: name node.e by a documented constant `..._EVENT`",
            "crates/a/src/lib.rs:2: the doc comment of node.a must say what has happened",
            "crates/a/src/lib.rs:4: the doc comment of node.b needs a paragraph `Data: ` or `Gathered data: `",
            "crates/a/src/lib.rs:5: node.d is missing in CLUSTER_KINDS, or has a second constant",
            "crates/a/src/lib.rs:1: node.c needs a documented constant `..._EVENT` where it is recorded",
        ];
        assert_eq!(render_source(source).unwrap_err().to_string(), expected.join("\n"));
    }
}
