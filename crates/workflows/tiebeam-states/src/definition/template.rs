//! Values with expressions in them.

use std::sync::Arc;

use super::fields::{Fields, Problems};
use super::problem::{Location, ProblemCode};
use crate::intrinsic::Call;
use crate::jsonata::Expression;
use crate::path::{Path, Root};
use crate::value::Value;

/// The language of a state's expressions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueryLanguage {
    /// JSONPath and intrinsic functions.
    #[default]
    JsonPath,
    /// JSONata.
    Jsonata,
}

/// An expression of the language JSONPath: a path or an intrinsic function.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// `$.a`, `$$.Execution.Id` or `$variable`
    Path(Path),
    /// `States.Format('{}', $.a)`
    Call(Call),
}

impl Source {
    /// The expression as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Path(path) => path.text(),
            Self::Call(call) => call.text(),
        }
    }

    pub(super) fn parse(text: &str, location: &Location, problems: &mut Problems) -> Option<Self> {
        if !problems.may_parse() {
            return None;
        }
        let mut bytes = 0;
        let parsed = if Call::is_call(text) {
            Call::parse_counted(text, &mut bytes).map(Self::Call)
        } else {
            Path::parse_counted(text, &mut bytes).map(Self::Path)
        };
        problems.count_expression(bytes, location);
        parsed.map_err(|error| problems.syntax(location, text, &error)).ok()
    }

    /// Parses a reference path, which identifies exactly one location of the input, and so can be written to.
    pub(super) fn parse_reference(text: &str, location: &Location, problems: &mut Problems) -> Option<Self> {
        let source = Self::parse(text, location, problems)?;
        if matches!(&source, Self::Path(path) if path.is_reference() && *path.root() == Root::Input) {
            return Some(source);
        }
        let message = format!("'{text}' is not valid: it must be a reference path such as $.a.b[0]");
        problems.add(ProblemCode::InvalidJsonPath, location, message);
        None
    }
}

/// A value with parts that are evaluated when the state runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Template {
    /// A constant value.
    Literal(Value),
    /// The value of a field `name.$`.
    Source {
        /// The field's name with `.$`, for messages.
        field: Arc<str>,
        /// Where the value comes from.
        source: Source,
    },
    /// `{% expression %}`
    Jsonata(Expression),
    /// An array with at least one part that isn't literal.
    Array(Vec<Self>),
    /// An object with at least one part that isn't literal.
    Object(Vec<(Arc<str>, Self)>),
}

impl Template {
    pub(super) fn parse(value: &Value, language: QueryLanguage, location: &Location, problems: &mut Problems) -> Self {
        match value {
            Value::String(text) if language == QueryLanguage::Jsonata => {
                jsonata(text, location, problems).map_or_else(|| Self::Literal(value.clone()), Self::Jsonata)
            }
            Value::Array(items) => {
                let parts = items.iter().enumerate();
                let parts: Vec<Self> =
                    parts.map(|(at, item)| Self::parse(item, language, &location.index(at), problems)).collect();
                if parts.iter().all(Self::is_literal) { Self::Literal(value.clone()) } else { Self::Array(parts) }
            }
            Value::Object(fields) if !fields.is_number() => {
                let mut parts = Vec::with_capacity(fields.len());
                for (name, item) in fields.iter() {
                    let location = location.field(name);
                    let plain = name.strip_suffix(".$").filter(|_| language == QueryLanguage::JsonPath);
                    let Some(plain) = plain else {
                        parts.push((Arc::clone(name), Self::parse(item, language, &location, problems)));
                        continue;
                    };

                    if fields.contains_key(plain) {
                        problems.schema(&location, format!("The field '{plain}' appears twice, with and without `.$`"));
                    }
                    let Some(text) = item.as_str() else {
                        problems.schema(
                            &location,
                            format!(
                                "The value for the field '{name}' must be a string with a JSONPath or an \
                                 intrinsic function"
                            ),
                        );
                        continue;
                    };

                    if let Some(source) = Source::parse(text, &location, problems) {
                        parts.push((plain.into(), Self::Source { field: Arc::clone(name), source }));
                    }
                }

                if parts.iter().all(|(_, part)| part.is_literal()) {
                    Self::Literal(value.clone())
                } else {
                    Self::Object(parts)
                }
            }
            other => Self::Literal(other.clone()),
        }
    }

    const fn is_literal(&self) -> bool {
        matches!(self, Self::Literal(_))
    }

    /// Returns the template of the field `name` of the resulting object, or `None` if it has no such field. If the
    /// object is the result of one expression, its fields aren't known, and this returns that expression.
    #[must_use]
    pub fn part(&self, name: &str) -> Option<Self> {
        match self {
            Self::Literal(value) => value.get(name).cloned().map(Self::Literal),
            Self::Object(parts) => parts.iter().find(|(field, _)| **field == *name).map(|(_, part)| part.clone()),
            Self::Array(_) => None,
            Self::Source { .. } | Self::Jsonata(_) => Some(self.clone()),
        }
    }

    /// Returns the names of the fields of the resulting object, as far as they are known before the state runs.
    #[must_use]
    pub fn field_names(&self) -> Vec<&str> {
        match self {
            Self::Literal(Value::Object(fields)) => fields.keys().map(|name| &**name).collect(),
            Self::Object(parts) => parts.iter().map(|(name, _)| &**name).collect(),
            _ => Vec::new(),
        }
    }

    /// The template of a field.
    pub(super) fn field(
        fields: &Fields<'_>,
        name: &str,
        language: QueryLanguage,
        problems: &mut Problems,
    ) -> Option<Self> {
        fields.get(name).map(|value| Self::parse(value, language, &fields.at(name), problems))
    }
}

/// Parses `{% expression %}`. Returns `None` if the text isn't an expression or is an invalid one.
fn jsonata(text: &str, location: &Location, problems: &mut Problems) -> Option<Expression> {
    let open = text.starts_with("{%");
    let close = text.ends_with("%}") && text.len() >= 4;
    if !open || !close {
        if open != close {
            let message = format!("'{text}' is not valid: a JSONata expression begins with `{{%` and ends with `%}}`");
            problems.add(ProblemCode::InvalidJsonata, location, message);
        }
        return None;
    }

    let inner = text[2..text.len() - 2].trim();
    if !problems.may_parse() {
        return None;
    }

    let mut bytes = 0;
    let parsed = Expression::parse_counted(inner, &mut bytes);
    problems.count_expression(bytes, location);
    match parsed {
        Ok(expression) => Some(expression),
        Err(error) => {
            let at = error.at.map(|at| format!(" at character {}", at + 1)).unwrap_or_default();
            let message = format!("The JSONata expression '{inner}' is not valid: {error}{at}");
            problems.add(ProblemCode::InvalidJsonata, location, message);
            None
        }
    }
}

/// A single value that can come from several fields: `Seconds` or `SecondsPath`.
#[derive(Clone, Debug, PartialEq)]
pub struct Operand {
    /// The field it was written in.
    pub field: &'static str,
    /// The value, or where it comes from.
    pub value: OperandValue,
}

/// The value of an [`Operand`], or where it comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum OperandValue {
    /// A constant value.
    Literal(Value),
    /// A field that ends with `Path`.
    Source(Source),
    /// `{% expression %}`
    Jsonata(Expression),
}

/// What the literal of an [`Operand`] should have been. The text follows "must be".
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Expected {
    #[error("a boolean")]
    Boolean,
    #[error("a boolean or a JSONata expression")]
    Condition,
    #[error("a number")]
    Number,
    #[error("a number from 0 to 100")]
    Percentage,
    #[error("an integer of at least 0")]
    NonNegative,
    #[error("an integer from {min} to {max}")]
    Integer { min: i64, max: u64 },
    #[error("a string")]
    Text,
    #[error("a timestamp such as 2016-03-14T01:59:00Z")]
    Timestamp,
    #[error("an array, an object or a JSONata expression")]
    Items,
}

impl Operand {
    /// Reads `field` or `path_field`, of which only one may exist. `check` returns the expected type if a literal is
    /// invalid.
    pub(super) fn parse(
        fields: &Fields<'_>,
        (field, path_field): (&'static str, &'static str),
        language: QueryLanguage,
        problems: &mut Problems,
        check: impl Fn(&Value) -> Result<(), Expected>,
    ) -> Option<Self> {
        fields.require_at_most_one(&[field, path_field], problems);

        if let Some(value) = fields.get(path_field) {
            let location = fields.at(path_field);
            let Some(text) = value.as_str() else {
                problems.schema(&location, format!("The field '{path_field}' must be a string with a path"));
                return None;
            };
            let source = Source::parse(text, &location, problems)?;
            return Some(Self { field: path_field, value: OperandValue::Source(source) });
        }

        let value = fields.get(field)?;
        if let (QueryLanguage::Jsonata, Value::String(text)) = (language, value)
            && text.starts_with("{%")
        {
            let expression = jsonata(text, &fields.at(field), problems)?;
            return Some(Self { field, value: OperandValue::Jsonata(expression) });
        }

        if let Err(wanted) = check(value) {
            problems.schema(&fields.at(field), format!("The field '{field}' must be {wanted}"));
        }
        Some(Self { field, value: OperandValue::Literal(value.clone()) })
    }
}
