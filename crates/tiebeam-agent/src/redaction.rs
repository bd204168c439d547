//! Hides secrets in the output of an instance, and in the reasons why it fails.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Shorter secrets aren't hidden: they would match ordinary text, which gives them away.
const HIDDEN_BYTES_MIN: usize = 4;

/// Returns a function that replaces each of `secrets` in a text.
pub(crate) fn hide(secrets: &BTreeMap<String, String>) -> impl Fn(String) -> String + Send + Sync + use<> {
    // Output arrives in lines, so each line of a secret is hidden by itself.
    let lines = secrets.values().flat_map(|secret| secret.lines()).filter(|line| line.len() >= HIDDEN_BYTES_MIN);
    let mut parts: Vec<_> = lines.flat_map(spellings).collect();
    parts.dedup();
    // One secret may contain another.
    parts.sort_by_key(|part| Reverse(part.len()));
    move |text| parts.iter().fold(text, |text, part| text.replace(part, "(secret)"))
}

/// Returns `text` as it is, as JSON loggers quote it, and as Rust's errors quote it.
fn spellings(text: &str) -> [String; 3] {
    let unquote = |quoted: String| quoted[1..quoted.len() - 1].to_owned();
    [text.to_owned(), unquote(serde_json::Value::from(text).to_string()), unquote(format!("{text:?}"))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_hidden_line_by_line_and_when_it_is_quoted() {
        let secrets = [("A", "a\"b\\c"), ("B", "first\r\nfirst two"), ("C", "key")];
        let hide = hide(&secrets.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        assert_eq!(hide(r#"key a"b\c "a\"b\\c" first two"#.to_owned()), r#"key (secret) "(secret)" (secret)"#);
    }
}
