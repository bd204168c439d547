//! Generates `events.md` from the constants that name the kinds of cluster events.
//!
//! Such a constant stands beside the code that records the event. The first paragraph of its doc comment says what has
//! happened. A paragraph that begins with `Data:` lists the fields, or with `Gathered data:` if the event is gathered.
//!
//! A text constant is one of these if its name ends in `EVENT`, or if the router knows its value as a kind.
//! In a file that records events, any other text that looks like a kind is an error, because the page would miss it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Ident, Lit};

use super::Sources;
use super::declarations::{Location, doc_paragraphs, ensure_no_errors, parse_product, path_names, string_literal};
use super::layout::{self, Row};

const LAYOUT: &str = "crates/dev/xtask/src/reference/events.md.in";
const COLUMNS: [&str; 3] = ["Kind", "Meaning", "Data"];

/// The router's list of all kinds, with which it refuses misspelt ones.
const KINDS: &str = "CLUSTER_KINDS";

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let mut reader = Reader::default();
    let words = [KINDS, "EVENT", "_KIND", "Event::new", "Occurrence::new", ".record"];
    for (path, file) in parse_product(sources.tree, &words)? {
        reader.path = path;
        reader.visit_file(&file);
    }

    let mut errors = reader.unknown_kinds();
    errors.append(&mut reader.errors);

    let mut rows = Vec::new();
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
    /// The string literals that have the form of a kind.
    candidates: Vec<Candidate<'a>>,
    /// The files that create an event, call a method `record..`, or have a constant `..EVENT`.
    recording_files: BTreeSet<&'a str>,
    errors: Vec<String>,
}

/// A string literal that may be the kind of an event.
struct Candidate<'a> {
    text: String,
    path: &'a str,
    location: Location,
}

/// Returns whether `text` is lower-case words with dots between them, and not the name of a file such as `node.toml`.
fn has_form_of_kind(text: &str) -> bool {
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    text.contains('.') && text.split('.').all(is_word) && text.rsplit('.').next() != Some("toml")
}

fn first_word(kind: &str) -> &str {
    kind.split('.').next().unwrap_or_default()
}

impl Reader<'_> {
    /// Returns an error for each text in a recording file that begins like a known kind, but isn't one.
    fn unknown_kinds(&self) -> Vec<String> {
        let first_words: BTreeSet<&str> = self.kinds.keys().map(|kind| first_word(kind)).collect();

        let mut errors = Vec::new();
        for Candidate { text, path, location } in &self.candidates {
            let is_unknown = first_words.contains(first_word(text)) && !self.kinds.contains_key(text);
            if is_unknown && self.recording_files.contains(path) {
                errors.push(format!(
                    "{location}: {text} looks like a kind of event; name it by a documented constant `..._EVENT`"
                ));
            }
        }
        errors
    }

    fn read_constant(&mut self, name: &Ident, attributes: &[Attribute], expression: &Expr) {
        let Some(value) = string_literal(expression) else {
            self.visit_expr(expression);
            return;
        };

        // `render` checks the value of a constant `..EVENT`, with a more exact message.
        if name.to_string().ends_with("EVENT") {
            self.recording_files.insert(self.path);
        } else {
            self.visit_expr(expression);
        }

        let location = Location::new(self.path, name.span());
        let paragraphs = doc_paragraphs(attributes);
        self.constants.push(Constant { name: name.to_string(), value, paragraphs, location });
    }

    /// Reads the literals in the arguments of a macro, which `syn` doesn't parse.
    fn read_tokens(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Group(group) => self.read_tokens(group.stream()),
                TokenTree::Literal(literal) => self.visit_lit(&Lit::new(literal)),
                TokenTree::Ident(_) | TokenTree::Punct(_) => {}
            }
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
        let names = path_names(&call.func);
        let creates_event = names == ["Event", "new"] || names == ["Occurrence", "new"];
        let spawns_task = names.last().is_some_and(|name| name == "spawn");
        if creates_event {
            self.recording_files.insert(self.path);
        }

        self.visit_expr(&call.func);
        for (index, argument) in call.args.iter().enumerate() {
            match string_literal(argument) {
                Some(kind) if creates_event && index == 0 => {
                    let location = Location::new(self.path, call.span());
                    self.errors.push(format!("{location}: name {kind} by a documented constant `..._EVENT`"));
                }
                // The names of tasks, such as `node.joining`, have the same form as kinds.
                Some(_) if spawns_task => {}
                _ => self.visit_expr(argument),
            }
        }
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        if call.method.to_string().starts_with("record") {
            self.recording_files.insert(self.path);
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_macro(&mut self, invocation: &syn::Macro) {
        self.read_tokens(invocation.tokens.clone());
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        let text = literal.value();
        if has_form_of_kind(&text) {
            let location = Location::new(self.path, literal.span());
            self.candidates.push(Candidate { text, path: self.path, location });
        }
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

    #[test]
    fn unknown_kinds_are_errors_wherever_a_recording_file_has_them() {
        let source = r#"const CLUSTER_KINDS: &[&str] = &["node.a"];
            #[doc = "A.\n\nData: none."] const A_KIND: &str = "node.a";
            const B_KIND: &str = "node.b";
            fn c(&self) { self.record("node.c-d", data); }
            fn e() { let kinds = vec![("node.e.f", 1)]; }"#;
        let expected = [(3, "node.b"), (4, "node.c-d"), (5, "node.e.f")].map(|(line, kind)| {
            let hint = "name it by a documented constant `..._EVENT`";
            format!("crates/a/src/lib.rs:{line}: {kind} looks like a kind of event; {hint}")
        });
        assert_eq!(render_source(source).unwrap_err().to_string(), expected.join("\n"));
    }

    #[test]
    fn tasks_files_tests_and_files_that_record_nothing_may_have_texts_like_kinds() {
        let recording = r#"const CLUSTER_KINDS: &[&str] = &["node.a"];
            #[doc = "A.\n\nData: none."] const A_EVENT: &str = "node.a";
            fn b() { spawn("node.task", read(["node.a", "node.toml", "node.", "node.b is wrong", "other.b"])); }
            #[cfg(test)] mod tests { fn c() { events.record("node.c"); } }"#;
        let other = r#"const EVENTS_MAX: u8 = 1; const KEY: &str = "node.dir";"#;

        let files = [("crates/a/src/lib.rs", recording), ("crates/a/src/other.rs", other), (LAYOUT, "{{ node. }}")];
        render(&Sources { tree: &Tree::of(&files), program: Path::new("") }).unwrap();
    }
}
