//! Indents JSON as text, since parsing it into values would round long numbers.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// The deepest nesting that is indented. The blanks grow with its square, so deeper JSON stays as it is.
const DEPTH_MAX: usize = 128;

/// Returns `None` if `json` is invalid, or nested too deeply.
pub(crate) fn indent(json: &str) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(json).ok()?;

    let mut indented = String::with_capacity(json.len());
    let mut depth = 0;
    let mut rest = json.trim();
    while let Some(next) = rest.chars().next() {
        let is_first_member = indented.ends_with(['{', '[']);
        let is_end = matches!(next, '}' | ']');
        if is_end {
            depth -= 1;
        }
        if is_first_member != is_end || indented.ends_with(',') {
            indented.push('\n');
            indented.push_str(&"  ".repeat(depth));
        }

        let mut length = next.len_utf8();
        match next {
            '"' => {
                // Escapes such as `\u00e9` are shown as their characters.
                let mut strings = Deserializer::from_str(rest).into_iter::<String>();
                indented.push_str(&serde_json::to_string(&strings.next()?.ok()?).ok()?);
                length = strings.byte_offset();
            }
            ':' => indented.push_str(": "),
            '{' | '[' if depth == DEPTH_MAX => return None,
            '{' | '[' => {
                indented.push(next);
                depth += 1;
            }
            _ => indented.push(next),
        }
        rest = rest[length..].trim_start();
    }
    Some(indented)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_without_rounding_its_numbers() {
        let json = r#" {"z" : [25000000000000000001, { }], "a":"\u00e9,[\""} "#;
        let expected = "{\n  \"z\": [\n    25000000000000000001,\n    {}\n  ],\n  \"a\": \"é,[\\\"\"\n}";
        assert_eq!(indent(json).unwrap(), expected);
        assert_eq!(indent("[1]]"), None);
    }
}
