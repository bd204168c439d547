//! Reads doc comments as Markdown for the manual.

use syn::{Attribute, Expr, ExprLit, Lit, Meta};

/// Returns the doc comment among `attributes`.
pub(super) fn comment(attributes: &[Attribute]) -> String {
    let mut lines = Vec::new();
    for attribute in attributes {
        if let Meta::NameValue(pair) = &attribute.meta
            && pair.path.is_ident("doc")
            && let Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) = &pair.value
        {
            let line = line.value();
            lines.push(line.strip_prefix(' ').unwrap_or(&line).to_owned());
        }
    }
    without_links(&lines.join("\n"))
}

/// Replaces links to Rust items, which lead nowhere in the manual, with their labels.
pub(super) fn without_links(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('[') {
        plain.push_str(before);
        let is_in_code = plain.matches('`').count() % 2 == 1;

        match split_link(after).filter(|_| !is_in_code) {
            Some((label, after_link)) => {
                plain.push_str(label);
                rest = after_link;
            }
            None => {
                plain.push('[');
                rest = after;
            }
        }
    }
    plain + rest
}

/// Returns the label of a link to an item, and the text after the link. `text` follows the opening bracket.
fn split_link(text: &str) -> Option<(&str, &str)> {
    let (label, rest) = text.split_once(']')?;
    match rest.strip_prefix('(') {
        Some(rest) => {
            let (target, rest) = rest.split_once(')')?;
            (!target.contains("://")).then_some((label, rest))
        }
        None => label.starts_with('`').then_some((label, rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_items_become_their_labels() {
        assert_eq!(without_links("A [`B`], [c](Self::c)."), "A `B`, c.");
    }

    #[test]
    fn other_brackets_stay() {
        let text = "`[a](b)`, [1, 2] and [c](https://example.com)";
        assert_eq!(without_links(text), text);
    }
}
