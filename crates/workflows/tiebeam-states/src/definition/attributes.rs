//! The field `SearchAttributes` of a state machine, which names the parts of its input by which executions are found.

use std::collections::BTreeMap;

use super::fields::{Fields, Problems};
use super::problem::Location;
use super::template::Source;
use crate::path::{Path, Scope};
use crate::value::{self, Value};

/// The name of the field.
pub const SEARCH_ATTRIBUTES: &str = "SearchAttributes";

/// The maximum number of attributes that a definition declares. An execution may have more. A definition that declares
/// more is refused.
const ATTRIBUTES_MAX: usize = 32;
/// The longest name of an attribute.
const NAME_BYTES_MAX: usize = 128;

/// Returns the attributes that a valid `definition` declares for an execution with `input`. A path that finds nothing,
/// null or an empty string gives none.
///
/// # Errors
/// A message, if a path finds an array or an object.
pub fn search_attributes(definition: &Value, input: &Value) -> Result<BTreeMap<String, String>, String> {
    let mut problems = Problems::default();
    let fields = Fields::new(definition, &Location::default(), &mut problems);
    let declared = fields.map(|fields| parse(&fields, &mut problems)).unwrap_or_default();
    let scope = Scope { input, context: &Value::Null, variables: &value::Fields::default() };
    let each = declared.into_iter().filter_map(|(name, path)| match path.find(scope).ok()? {
        Value::Null => None,
        Value::String(text) => (!text.is_empty()).then(|| Ok((name, text.to_string()))),
        value if value.levels() > 0 => Some(Err(format!(
            "{} must be a string, a number or a boolean, since it is the attribute {name}",
            path.text()
        ))),
        other => Some(Ok((name, other.to_string()))),
    });
    each.collect()
}

/// Returns the names and the paths that a state machine declares.
pub(super) fn parse(machine: &Fields<'_>, problems: &mut Problems) -> Vec<(String, Path)> {
    let location = machine.at(SEARCH_ATTRIBUTES);
    let declared = match machine.get(SEARCH_ATTRIBUTES) {
        None => return Vec::new(),
        Some(Value::Object(declared)) if !declared.is_number() && declared.len() <= ATTRIBUTES_MAX => declared,
        Some(_) => {
            let example = r#"{"customer": "$.customer.id"}"#;
            problems
                .schema(&location, format!("Expected at most {ATTRIBUTES_MAX} names with paths, such as {example}"));
            return Vec::new();
        }
    };

    let attributes = declared.iter().filter_map(|(name, path)| {
        let location = location.field(name);
        let is_legal = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_legal) {
            let message = format!("A name has 1 to {NAME_BYTES_MAX} bytes of letters, digits, hyphens or underscores");
            problems.schema(&location, message);
        }

        let Some(path) = path.as_str() else {
            problems.schema(&location, "Expected a path into the input, such as $.customer.id");
            return None;
        };
        let Source::Path(path) = Source::parse_reference(path, &location, problems)? else { return None };
        Some((name.to_string(), path))
    });
    attributes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::StateMachine;

    fn definition(attributes: &str) -> Value {
        let text = format!(
            r#"{{"SearchAttributes": {attributes}, "StartAt": "A", "States": {{"A": {{"Type": "Succeed"}}}}}}"#
        );
        Value::parse(&text).unwrap()
    }

    #[test]
    fn scalars_of_the_input_become_texts() {
        let definition = definition(r#"{"a": "$.a[0]", "b": "$.b", "c": "$.c", "d": "$.d", "e": "$.e"}"#);
        StateMachine::new(&definition).unwrap();
        let of = |input| search_attributes(&definition, &Value::parse(input).unwrap()).map(|all| format!("{all:?}"));
        assert_eq!(
            of(r#"{"a": ["x y"], "b": 7, "c": true, "d": null}"#).unwrap(),
            r#"{"a": "x y", "b": "7", "c": "true"}"#
        );
        assert!(of(r#"{"b": {}}"#).unwrap_err().starts_with("$.b must be a string"));
    }

    #[test]
    fn invalid_declarations_are_refused() {
        for attributes in ["[]", r#"{"a": 1}"#, r#"{"a": "id"}"#, r#"{"a": "$.a[*]"}"#, r#"{"aws.a": "$.a"}"#] {
            let problems = StateMachine::new(&definition(attributes)).unwrap_err();
            assert!(problems[0].location.to_string().starts_with("/SearchAttributes"), "{attributes}: {problems:?}");
        }
    }
}
