//! Fills the written part of a page, a file `PAGE.md.in` beside this one, with tables of declarations.
//!
//! A line `{{ a b }}` becomes a table of the rows whose key begins with `a` or `b`. Each row belongs to exactly one
//! table, so that none is left out.

use anyhow::{Context, ensure};

use super::declarations::{Location, ensure_no_errors};
use crate::Tree;

/// One declaration in a table.
#[derive(Debug)]
pub(super) struct Row {
    /// Selects the table, and the place in it.
    pub(super) key: String,
    pub(super) cells: Vec<String>,
    pub(super) location: Location,
}

/// Returns the text of the file at `path` with its tables.
pub(super) fn fill(tree: &Tree, path: &str, columns: &[&str], mut rows: Vec<Row>) -> anyhow::Result<String> {
    let layout = tree.text(path).with_context(|| format!("{path} is missing"))?;
    rows.sort_by(|a, b| a.key.cmp(&b.key));

    let mut page = String::new();
    for (index, line) in layout.lines().enumerate() {
        let Some(prefixes) = line.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")) else {
            page += line;
            page.push('\n');
            continue;
        };

        page += &format!("| {} |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len()));
        for prefix in prefixes.split_whitespace() {
            let selected: String = rows.extract_if(.., |row| row.key.starts_with(prefix)).map(format_row).collect();
            ensure!(!selected.is_empty(), "{path}:{}: nothing that begins with {prefix} is left to list", index + 1);
            page += &selected;
        }
    }

    let describe = |row: &Row| format!("{}: no table of {path} selects {}", row.location, row.key);
    let errors: Vec<String> = rows.iter().map(describe).collect();
    ensure_no_errors(&errors)?;
    Ok(page)
}

fn format_row(row: Row) -> String {
    let cells: Vec<String> = row.cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

#[cfg(test)]
mod tests {
    use proc_macro2::Span;

    use super::*;

    fn fill_with(layout: &str, keys: &[&str]) -> anyhow::Result<String> {
        let location = Location::new("a.rs", Span::call_site());
        let row = |key: &&str| Row { key: key.to_string(), cells: vec![key.to_string()], location: location.clone() };
        fill(&Tree::of(&[("page.md.in", layout)]), "page.md.in", &["Name"], keys.iter().map(row).collect())
    }

    #[test]
    fn rows_are_ordered_by_prefix_and_then_by_key() {
        let page = fill_with("# Page\n{{ b a }}\nText\n{{ c }}", &["a2", "c|d", "b", "a1"]).unwrap();
        assert_eq!(page, "# Page\n| Name |\n|---|\n| b |\n| a1 |\n| a2 |\nText\n| Name |\n|---|\n| c\\|d |\n");
    }

    #[test]
    fn row_without_a_table_and_prefix_without_a_row_are_errors() {
        let error = fill_with("{{ a }}", &["a", "b"]).unwrap_err();
        assert_eq!(error.to_string(), "a.rs:1: no table of page.md.in selects b");

        let error = fill_with("\n{{ a b }}", &["a"]).unwrap_err();
        assert_eq!(error.to_string(), "page.md.in:2: nothing that begins with b is left to list");
    }
}
