//! Checks a value against a shape of an API model. The messages follow those of AWS, where they are known.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use serde::Deserialize;

use crate::value::{Fields, Value};

/// The model of what one operation returns.
pub(crate) struct Reply {
    /// `None` if the operation returns nothing.
    output: Option<Reference>,
    shapes: BTreeMap<String, Shape>,
}

#[derive(Deserialize)]
struct Model {
    operations: BTreeMap<String, Operation>,
    shapes: BTreeMap<String, Shape>,
}

#[derive(Deserialize)]
struct Operation {
    output: Option<Reference>,
}

#[derive(Deserialize)]
struct Reference {
    shape: String,
    /// Whether this is a text with JSON, which SDKs parse.
    #[serde(default, rename = "jsonvalue")]
    is_json: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Shape {
    #[serde(rename = "type")]
    kind: String,
    /// Whether any JSON is allowed.
    #[serde(rename = "document")]
    is_document: bool,
    members: BTreeMap<String, Reference>,
    required: Vec<String>,
    /// The member that is the body of the HTTP response.
    payload: Option<String>,
    /// The items of a list, or the values of a map.
    #[serde(alias = "value")]
    member: Option<Reference>,
    /// The keys of a map.
    key: Option<Reference>,
    #[serde(rename = "enum")]
    allowed: Option<Vec<String>>,
    /// The bounds of a number, or of a length.
    min: Option<f64>,
    max: Option<f64>,
}

impl Reply {
    /// Reads the model of a service. Returns `None` if it has no such operation.
    pub(super) fn read(model: impl Read, operation: &str) -> serde_json::Result<Option<Self>> {
        let Model { operations, shapes } = serde_json::from_reader(model)?;
        let found = operations.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(operation));
        Ok(found.map(|(_, Operation { output })| Self { output, shapes }))
    }

    /// Allows any JSON as the body, such as the `Payload` of a function, and as `members`. Optimized integrations parse
    /// these.
    pub(super) fn allow_json(&mut self, members: &[&str]) {
        let Some(shape) = self.output.as_ref().and_then(|output| self.shapes.get_mut(&output.shape)) else { return };
        for (name, member) in &mut shape.members {
            member.is_json |= shape.payload.as_ref() == Some(name) || members.contains(&name.as_str());
        }
    }

    /// Returns the first mismatch. Fields that the model doesn't have are allowed.
    pub(crate) fn check(&self, result: &Value, needs_required: bool) -> Result<(), Mismatch> {
        let check = Check { shapes: &self.shapes, needs_required };
        self.output.as_ref().map_or(Ok(()), |output| check.value("result", result, output))
    }
}

/// A part of a result that doesn't fit the model.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("Field '{field}' {problem}")]
    Invalid { field: String, problem: &'static str },
    #[error("Required field '{field}' is missing")]
    Missing { field: String },
}

struct Check<'a> {
    shapes: &'a BTreeMap<String, Shape>,
    needs_required: bool,
}

impl Check<'_> {
    /// `field` is the name of the innermost field, followed by the keys and positions within it.
    fn value(&self, field: &str, value: &Value, reference: &Reference) -> Result<(), Mismatch> {
        let shape = self.shapes.get(&reference.shape).filter(|shape| !shape.is_document && !reference.is_json);
        let Some(shape) = shape else { return Ok(()) };
        let part = |name: String, part: &Value, reference: &Option<Reference>| {
            reference.as_ref().map_or(Ok(()), |reference| self.value(&name, part, reference))
        };

        let problem = match (&*shape.kind, value) {
            ("structure", Value::Object(fields)) if !fields.is_number() => return self.structure(fields, shape),
            ("map", Value::Object(fields)) if !fields.is_number() => {
                for (key, item) in fields.iter() {
                    part(format!("{field}.{key}"), &Arc::clone(key).into(), &shape.key)?;
                    part(format!("{field}.{key}"), item, &shape.member)?;
                }
                shape.length(fields.len())
            }
            ("list", Value::Array(items)) => {
                for (at, item) in items.iter().enumerate() {
                    part(format!("{field}[{at}]"), item, &shape.member)?;
                }
                shape.length(items.len())
            }
            ("string", Value::String(text)) => shape.text(text),
            ("blob", Value::String(text)) => shape.blob(text),
            ("integer" | "long", _) if value.as_f64().is_some_and(|number| number.fract() != 0.0) => {
                Some("must be an integer")
            }
            ("integer" | "long" | "float" | "double", _) if value.as_f64().is_some() => {
                shape.number(value.as_f64().unwrap_or(0.0))
            }
            ("timestamp", Value::String(_)) | ("boolean", Value::Bool(_)) => None,
            ("structure" | "map", _) => Some("must be an object"),
            ("list", _) => Some("must be an array"),
            ("string" | "blob" | "timestamp", _) => Some("must be a string"),
            ("integer" | "long" | "float" | "double", _) => Some("must be a number"),
            ("boolean", _) => Some("must be a boolean"),
            _ => None,
        };

        problem.map_or(Ok(()), |problem| Err(Mismatch::Invalid { field: field.to_owned(), problem }))
    }

    /// A field that is `null` counts as missing.
    fn structure(&self, fields: &Fields, shape: &Shape) -> Result<(), Mismatch> {
        let present = || fields.iter().filter(|(_, value)| !matches!(value, Value::Null));
        let is_missing = |member: &&String| !present().any(|(field, _)| is_field_of(field, member));
        if let Some(member) = shape.required.iter().filter(|_| self.needs_required).find(is_missing) {
            let (first, rest) = member.split_at_checked(1).unwrap_or(("", member));
            return Err(Mismatch::Missing { field: format!("{}{rest}", first.to_ascii_uppercase()) });
        }
        present().try_for_each(|(field, value)| {
            let member = shape.members.iter().find(|(member, _)| is_field_of(field, member));
            member.map_or(Ok(()), |(_, reference)| self.value(field, value, reference))
        })
    }
}

/// Step Functions begins a field with a capital letter, and may change the case within it: `DBInstance` is
/// `DbInstance`.
fn is_field_of(field: &str, member: &str) -> bool {
    field.eq_ignore_ascii_case(member) && !field.starts_with(|first: char| first.is_ascii_lowercase())
}

impl Shape {
    fn text(&self, text: &str) -> Option<&'static str> {
        let is_allowed = self.allowed.as_ref().is_none_or(|allowed| allowed.iter().any(|one| one == text));
        if is_allowed { self.length(text.chars().count()) } else { Some("is not an expected value") }
    }

    /// A blob may be given as it is or as Base64, so it must only have a fitting length in one of these forms.
    fn blob(&self, text: &str) -> Option<&'static str> {
        self.length(text.trim_end_matches('=').len() * 3 / 4).and_then(|_| self.length(text.len()))
    }

    fn length(&self, length: usize) -> Option<&'static str> {
        #[expect(clippy::cast_precision_loss, reason = "only compared with a limit")]
        self.outside(length as f64, ["is smaller than the minimum length", "exceeds the maximum length"])
    }

    fn number(&self, number: f64) -> Option<&'static str> {
        self.outside(number, ["is less than the minimum value", "exceeds the maximum value"])
    }

    fn outside(&self, number: f64, [below, above]: [&'static str; 2]) -> Option<&'static str> {
        let below = self.min.filter(|min| number < *min).map(|_| below);
        below.or_else(|| self.max.filter(|max| number > *max).map(|_| above))
    }
}
