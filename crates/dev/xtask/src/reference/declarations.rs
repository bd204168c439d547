//! Reads the product's sources for the pages that list what the code declares: metrics, events and problems.

use std::fmt;

use anyhow::Context;
use proc_macro2::Span;
use syn::{Attribute, Expr, ExprLit, Item, Lit, Meta};

use super::rustdoc;
use crate::Tree;

/// A line of a source file, for error messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    path: String,
    line: usize,
}

impl Location {
    pub(super) fn new(path: &str, span: Span) -> Self {
        Self { path: path.to_owned(), line: span.start().line }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.path, self.line)
    }
}

/// Parses the product's source files that contain one of `words`, and leaves out their tests.
///
/// The words only save time: parsing all files takes many seconds.
pub(super) fn parse_product<'a>(tree: &'a Tree, words: &[&str]) -> anyhow::Result<Vec<(&'a str, syn::File)>> {
    let test_modules = test_modules(tree);
    let is_test = |path: &str| test_modules.iter().any(|module| path.starts_with(module));

    let mut files = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| is_product(path) && !is_test(path)) {
        if words.iter().any(|word| text.contains(word)) {
            let mut file = syn::parse_file(text).with_context(|| format!("cannot parse {path}"))?;
            file.items.retain(|item| !is_test_module(item));
            files.push((path, file));
        }
    }
    Ok(files)
}

fn is_product(path: &str) -> bool {
    path.starts_with("crates/") && !path.starts_with("crates/dev/") && path.contains("/src/")
}

/// Returns the file and the folder of each module that is declared as `#[cfg(test)] mod name;`.
fn test_modules(tree: &Tree) -> Vec<String> {
    let mut paths = Vec::new();
    for (path, text) in tree.sources() {
        let folder = path.strip_suffix("/lib.rs").unwrap_or_else(|| path.trim_end_matches(".rs"));
        for (attribute, item) in text.lines().zip(text.lines().skip(1)) {
            if attribute.strip_prefix("#[cfg(").is_some_and(is_test_condition)
                && let Some((_, name)) = item.strip_suffix(';').and_then(|item| item.split_once("mod "))
            {
                paths.push(format!("{folder}/{name}.rs"));
                paths.push(format!("{folder}/{name}/"));
            }
        }
    }
    paths
}

/// Returns whether the text behind `cfg(` requires a test build.
fn is_test_condition(condition: &str) -> bool {
    condition.trim_start_matches("all(").starts_with("test")
}

fn is_test_module(item: &Item) -> bool {
    let Item::Mod(module) = item else { return false };
    module.attrs.iter().any(|attribute| {
        let Meta::List(list) = &attribute.meta else { return false };
        list.path.is_ident("cfg") && is_test_condition(&list.tokens.to_string().replace(' ', ""))
    })
}

/// Returns the paragraphs of a doc comment, each as one line.
pub(super) fn doc_paragraphs(attributes: &[Attribute]) -> Vec<String> {
    let comment = rustdoc::comment(attributes);
    let lines: Vec<&str> = comment.lines().map(str::trim).collect();

    let paragraphs = lines.split(|line| line.is_empty()).filter(|paragraph| !paragraph.is_empty());
    paragraphs.map(|paragraph| paragraph.join(" ")).collect()
}

pub(super) fn string_literal(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(ExprLit { lit: Lit::Str(literal), .. }) => Some(literal.value()),
        _ => None,
    }
}

/// Returns the names in a path such as `Area::Nodes`, and none for any other expression.
pub(super) fn path_names(expression: &Expr) -> Vec<String> {
    let Expr::Path(path) = expression else { return Vec::new() };
    path.path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

/// Fails with all of `errors`, one a line, so that one run shows everything that needs a fix.
pub(super) fn ensure_no_errors(errors: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_and_tools_are_not_part_of_the_product() {
        let source = "const A: u8 = 1;\n#[cfg(test)]\nmod a;\n#[cfg(all(test, unix))] mod b {} #[cfg(unix)] mod c {}";
        let tree = Tree::of(&[
            ("crates/a/src/lib.rs", source),
            ("crates/a/src/other.rs", "fn other() {}"),
            ("crates/a/src/a.rs", source),
            ("crates/a/src/a/more.rs", source),
            ("crates/a/tests/it/main.rs", source),
            ("crates/dev/b/src/lib.rs", source),
        ]);

        let files = parse_product(&tree, &["const A"]).unwrap();
        let items: Vec<_> = files.iter().map(|(path, file)| (*path, file.items.len())).collect();
        assert_eq!(items, [("crates/a/src/lib.rs", 2)]);
    }

    #[test]
    fn lines_of_a_paragraph_are_joined() {
        let item: syn::ItemConst = syn::parse_str("/// One\n/// two.\n///\n/// Three.\nconst A: u8 = 1;").unwrap();
        assert_eq!(doc_paragraphs(&item.attrs), ["One two.", "Three."]);
    }

    #[test]
    fn paragraphs_have_no_links_to_items() {
        let item: syn::ItemConst = syn::parse_str("/// See [`B`] and\n/// [c](Self::c).\nconst A: u8 = 1;").unwrap();
        assert_eq!(doc_paragraphs(&item.attrs), ["See `B` and c."]);
    }
}
