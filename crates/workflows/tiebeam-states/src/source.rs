//! Definitions as text: JSON or YAML, in which each value has a line and a column.

mod json;
mod yaml;

use std::fmt;

use tiebeam_units::syntax::toml_hint;

use crate::definition::{Location, Step};
use crate::limits::DEFINITION_BYTES_MAX;
use crate::value::Value;

/// A document and where its parts are.
#[derive(Clone, Debug)]
pub struct Document {
    /// The document's content as JSON, whether it was written in JSON or in YAML.
    pub value: Value,
    positions: Positions,
}

/// A line and a column, both from 1; columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The line, counted from 1.
    pub line: usize,
    /// The character within the line, counted from 1.
    pub column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// Describes why a text can't be parsed as a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DocumentError {
    /// What is wrong.
    pub message: String,
    /// The position of the error, if it has one.
    pub position: Option<Position>,
}

impl DocumentError {
    fn new(message: impl Into<String>, position: Option<Position>) -> Self {
        Self { message: message.into(), position }
    }
}

/// Where a value begins, and the values within it.
#[derive(Clone, Debug)]
struct Positions {
    position: Position,
    children: Vec<(Step, Self)>,
}

impl Document {
    /// Reads a text: JSON if it begins with a brace or bracket, YAML otherwise.
    ///
    /// # Errors
    /// If it is neither, or larger than [`DEFINITION_BYTES_MAX`].
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        if text.len() > DEFINITION_BYTES_MAX {
            let size = text.len();
            let message = format!("the document has {size} bytes, more than the limit of {DEFINITION_BYTES_MAX}");
            return Err(DocumentError::new(message, None));
        }

        if text.trim_start().starts_with(['{', '[']) {
            return json::read(text);
        }
        yaml::read(text).map_err(|mut error| {
            // Such a text was meant as JSON with a comment above it.
            if text.trim_start().starts_with('/') {
                return json::read(text).err().unwrap_or(error);
            }

            if let Some(position) = error.position {
                // The parser takes such a space for text, and may fail only in a later line.
                let line = text.lines().take(position.line).position(|line| !toml_hint(line, 1).is_empty());
                if let Some(line) = line.map(|index| index + 1) {
                    error.message += &format!("{} in line {line}", toml_hint(text, line));
                }
            }
            error
        })
    }

    /// Returns the names of the fields of an object as they are written, so a name can occur twice.
    pub(crate) fn field_names(&self, location: &Location) -> Vec<&str> {
        let object = location.0.iter().try_fold(&self.positions, |positions, step| {
            positions.children.iter().find(|(child_step, _)| child_step == step).map(|(_, child)| child)
        });
        let children = object.into_iter().flat_map(|object| &object.children);
        children.filter_map(|(step, _)| if let Step::Field(name) = step { Some(&**name) } else { None }).collect()
    }

    /// Returns the position of a part of the document. For a missing part, returns that of its nearest ancestor.
    #[must_use]
    pub fn position(&self, location: &Location) -> Position {
        let mut positions = &self.positions;
        for step in &location.0 {
            match positions.children.iter().find(|(child_step, _)| child_step == step) {
                Some((_, children)) => positions = children,
                None => break,
            }
        }
        positions.position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = "{\r\n  \"a\": {\r\n    \"b\": [1,\r\n\t2]\r\n  }\r\n}\r\n";
    const YAML: &str = "a:\n  b:\n  - 1\n  - 2\n";

    #[test]
    fn json_and_yaml_parse_to_the_same_value() {
        assert_eq!(Document::parse(JSON).unwrap().value, Document::parse(YAML).unwrap().value);
    }

    #[test]
    fn locations_have_a_line_and_a_column() {
        let location = Location::default().field("a").field("b").index(1);
        assert_eq!(Document::parse(JSON).unwrap().position(&location).to_string(), "4:2");
        assert_eq!(Document::parse(YAML).unwrap().position(&location).to_string(), "4:5");
        let missing = Location::default().field("a").field("no").field("such");
        assert_eq!(Document::parse(JSON).unwrap().position(&missing).to_string(), "2:3");
    }

    #[test]
    fn errors_have_a_position() {
        let error = Document::parse("{\"a\":\n1,}").unwrap_err();
        assert_eq!(error.position.map(|position| position.line), Some(2));
        assert!(Document::parse("a: [1\nb: 2").unwrap_err().position.is_some());
    }

    #[test]
    fn aliases_are_expanded_up_to_a_limit() {
        let read = |text: &str| Document::parse(text).map(|document| document.value.to_string());
        let merged = read("x: &x {p: 1, q: 2}\ny:\n  <<: *x\n  q: 3\nz: *x").unwrap();
        assert_eq!(merged, r#"{"x":{"p":1,"q":2},"y":{"p":1,"q":3},"z":{"p":1,"q":2}}"#);
        let lines = (1..40).map(|n| format!("a{n}: &a{n} [*a{0},*a{0}]\n", n - 1));
        let bomb: String = std::iter::once("a0: &a0 [1,1]\n".to_owned()).chain(lines).collect();
        assert!(read(&bomb).unwrap_err().message.contains("values"));
    }

    #[test]
    fn plain_scalars_have_the_types_of_yaml() {
        let document = Document::parse("[x]\n").unwrap_err();
        assert!(document.position.is_some());
        let text =
            "- 1\n- -2.5\n- 0x1F\n- true\n- ~\n- null\n- '1'\n- 2016-03-14T01:59:00Z\n- !!str 5\n- .5\n- 1e3\n- 01\n";
        let read = Document::parse(text).unwrap().value.to_string();
        assert_eq!(read, r#"[1,-2.5,31,true,null,null,"1","2016-03-14T01:59:00Z","5",0.5,1000,1]"#);
    }

    #[test]
    fn deep_nesting_is_refused_in_both_formats() {
        for text in
            ["[".repeat(100_000), format!("a: {}", "[".repeat(100_000)), "- ".repeat(50_000), "? ".repeat(50_000)]
        {
            assert!(Document::parse(&text).is_err());
        }
    }
}
