//! Reads the files that hold the spec of one resource, in TOML or JSON.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use tiebeam_api::deployment::InvalidSpec;
use tiebeam_net::input;
use tiebeam_units::syntax::toml_hint;

use crate::arguments::{file_name, parse_json, read_file};

/// Reads a file, or standard input for `-`. Errors say that it isn't a valid `noun`.
pub(crate) fn read<T>(path: &Path, noun: &str, parse: impl FnOnce(&[u8]) -> Result<T>) -> Result<T> {
    let name = file_name(path);
    parse(&read_file(path)?).with_context(|| format!("{name} is not a valid {noun}{}", application_hint(path)))
}

/// Like [`read`], for a spec whose type checks its own JSON.
pub(crate) fn read_spec<T>(
    path: &Path,
    noun: &str,
    from_json: fn(&serde_json::Value) -> Result<T, InvalidSpec>,
) -> Result<T> {
    read(path, noun, |bytes| Ok(from_json(&json(bytes)?)?))
}

/// Returns a hint for the error of a file that is named like those of an application, or an empty text.
pub(crate) fn application_hint(path: &Path) -> &'static str {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    if stem == "tiebeam" || stem.ends_with(".tiebeam") {
        " (hint: tiebeam apply takes the files of an application)"
    } else {
        ""
    }
}

/// Returns the content of a file in either format as JSON.
pub(crate) fn json(bytes: &[u8]) -> Result<serde_json::Value> {
    let text = input::text(bytes)?;
    ensure!(!input::value(&text).is_empty(), "it is empty");
    // A slash begins a comment above JSON, and nothing in TOML.
    if input::value(&text).starts_with(['{', '/']) { parse_json(&text) } else { from_toml(&text) }
}

fn from_toml(text: &str) -> Result<serde_json::Value> {
    let table: toml::Table = toml::from_str(text).map_err(|error| {
        // The error's own text quotes the line, which may be private.
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let (line, column) = input::position(before);
        anyhow!("line {line}, column {column}: {}{}", error.message().trim_end(), toml_hint(text, line))
    })?;
    to_json(table.into())
}

/// Converts a value. Serde would turn a date into a table, and a number that JSON lacks into null.
fn to_json(value: toml::Value) -> Result<serde_json::Value> {
    Ok(match value {
        toml::Value::Datetime(date) => date.to_string().into(),
        toml::Value::Float(number) => {
            serde_json::Number::from_f64(number).with_context(|| format!("{number} is not a finite number"))?.into()
        }
        toml::Value::Array(items) => items.into_iter().map(to_json).collect::<Result<_>>()?,
        toml::Value::Table(table) => {
            table.into_iter().map(|(key, value)| Ok((key, to_json(value)?))).collect::<Result<_>>()?
        }
        other => serde_json::to_value(other)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_no_break_spaces_and_comments() {
        for (text, cause) in [
            ("a = 1\nname\u{a0}= 'a'\n", "column 5 has a no-break space"),
            ("{\n\u{a0}\"name\": \"a\"}", "column 1 has a no-break space"),
            ("{\n\"a\": 1, // one\n\"b\": 2}", "has a comment"),
            ("// one\n{}", "has a comment"),
        ] {
            let error = json(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }
}
