//! Evaluates the fields of a state: paths, functions and expressions.

use std::cmp::Ordering;
use std::sync::Arc;

use tiebeam_expressions::work::Work;
use tiebeam_units::timestamp;

use crate::definition::{Comparison, Condition, Operand, OperandValue, Selector, Source, Template, Test};
use crate::failure::{Failure, names};
use crate::intrinsic::CallError;
use crate::jsonata;
use crate::limits::{PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX};
use crate::path::{Path, PathError, Scope};
use crate::random::Random;
use crate::value::{FIELD_BYTES, Fields, Value};

/// The values that the expressions of one state can read.
pub(crate) struct ExpressionScope<'a> {
    /// `$$` or `$states.context`
    pub(crate) context: &'a Value,
    /// Variables in scope.
    pub(crate) variables: &'a Fields,
    /// `$states.input`
    pub(crate) input: &'a Value,
    /// `$states.result`
    pub(crate) result: Option<&'a Value>,
    /// `$states.errorOutput`
    pub(crate) error: Option<&'a Value>,
    pub(crate) now_ms: i64,
    pub(crate) random: &'a mut Random,
    pub(crate) work: Work,
    /// An upper bound of the memory that the results have taken.
    pub(crate) created_bytes: usize,
}

impl ExpressionScope<'_> {
    /// Finds a value by JSONPath, with `input` as `$`. `field` is for the message.
    pub(crate) fn source(&mut self, source: &Source, input: &Value, field: &str) -> Result<Value, Failure> {
        let scope = Scope { input, context: self.context, variables: self.variables };
        let missing = |path: &str| {
            let message =
                format!("The JSONPath '{path}' specified for the field '{field}' could not be found in the input");
            Failure::runtime(format!("{message} '{}'", quoted(input)))
        };
        let failed = |path: &str, error| {
            if error == PathError::TooManySteps { invalid_path(path, &error) } else { missing(path) }
        };

        let before = self.work.bytes();
        let value = match source {
            Source::Path(path) => path.find_counted(scope, &mut self.work).map_err(|error| failed(path.text(), error)),
            Source::Call(call) => {
                call.evaluate_counted(scope, self.random, &mut self.work).map_err(|error| match error {
                    CallError::Path { path, error } => failed(&path, error),
                    refused => Failure::new(names::INTRINSIC_FAILURE, refused.to_string()),
                })
            }
        }?;
        Ok(self.created(value, before))
    }

    fn count_work(&mut self, bytes: usize) -> Result<(), Failure> {
        self.work.add(bytes).map_err(|error| Failure::runtime(error.to_string()))
    }

    /// Counts the memory of a result. What it shares with older values took no work, and what was only temporary isn't
    /// in its size.
    fn created(&mut self, value: Value, work_before: usize) -> Value {
        self.created_bytes += value.expanded_bytes().min(self.work.bytes() - work_before);
        value
    }

    /// Applies `InputPath` or `OutputPath`.
    pub(crate) fn select(&mut self, selector: &Selector, input: &Value) -> Result<Value, Failure> {
        match selector {
            Selector::All => Ok(input.clone()),
            Selector::Nothing => Ok(Value::empty_object()),
            Selector::Source(Source::Path(path)) => {
                let scope = Scope { input, context: self.context, variables: self.variables };
                let before = self.work.bytes();
                let found =
                    path.find_counted(scope, &mut self.work).map_err(|error| invalid_path(path.text(), &error))?;
                Ok(self.created(found, before))
            }
            Selector::Source(call) => self.source(call, input, "InputPath"),
        }
    }

    /// Fills in a template. `input` is `$` of JSONPath, `field` the name that messages begin with.
    pub(crate) fn template(&mut self, template: &Template, input: &Value, field: &str) -> Result<Value, Failure> {
        self.count_work(FIELD_BYTES + field.len())?;
        self.created_bytes += FIELD_BYTES;

        let value = match template {
            Template::Literal(value) => self.work.long_numbers.apply(value.clone()),
            Template::Source { field, source } => self.source(source, input, field)?,
            Template::Jsonata(expression) => self.jsonata(expression, field)?,
            Template::Array(parts) => {
                let parts = parts.iter().enumerate();
                let parts = parts.map(|(at, part)| self.template(part, input, &format!("{field}[{at}]")));
                parts.collect::<Result<Vec<_>, _>>()?.into()
            }
            Template::Object(parts) => {
                let mut fields = Fields::with_capacity(parts.len());
                for (name, part) in parts {
                    fields.insert(Arc::clone(name), self.template(part, input, &format!("{field}/{name}"))?);
                }
                fields.into()
            }
        };

        check_size(value, field)
    }

    pub(crate) fn jsonata(&mut self, expression: &jsonata::Expression, field: &str) -> Result<Value, Failure> {
        let text = expression.text();
        let error_prefix = || format!("The JSONata expression '{text}' specified for the field '{field}'");

        let mut states = Fields::new();
        states.insert("input".into(), self.input.clone());
        states.insert("context".into(), self.context.clone());
        if let Some(result) = self.result {
            states.insert("result".into(), result.clone());
        }
        if let Some(error) = self.error {
            states.insert("errorOutput".into(), error.clone());
        }

        let mut variables = self.variables.clone();
        variables.insert("states".into(), states.into());
        let environment = jsonata::Environment { now_ms: self.now_ms, random: self.random };
        let before = self.work.bytes();
        match expression.evaluate_in_state(&variables, environment, &mut self.work) {
            Ok(Some(value)) => Ok(self.created(value, before)),
            Ok(None) => {
                Err(Failure::evaluation(format!("{} returned nothing (undefined).", error_prefix()), Some(field)))
            }
            Err(error) => {
                let cause = format!("{} threw an error during evaluation. {error}", error_prefix());
                Err(Failure::evaluation(cause, Some(field)))
            }
        }
    }

    /// The value of a single field. `input` is `$` of JSONPath.
    pub(crate) fn operand(&mut self, operand: &Operand, input: &Value) -> Result<Value, Failure> {
        check_size(self.operand_of_any_size(operand, input)?, operand.field)
    }

    /// As [`ExpressionScope::operand`], for a caller that limits the parts of the value itself.
    pub(crate) fn operand_of_any_size(&mut self, operand: &Operand, input: &Value) -> Result<Value, Failure> {
        match &operand.value {
            OperandValue::Literal(value) => Ok(self.work.long_numbers.apply(value.clone())),
            OperandValue::Source(source) => self.source(source, input, operand.field),
            OperandValue::Jsonata(expression) => self.jsonata(expression, operand.field),
        }
    }

    /// Evaluates a field to an integer.
    pub(crate) fn integer(&mut self, operand: &Operand, input: &Value) -> Result<i64, Failure> {
        let value = self.operand(operand, input)?;
        let number = match &value {
            // Variables are often strings, which AWS Step Functions parses as integers.
            Value::String(text) => text.trim().parse().ok(),
            other => other.as_i64(),
        };
        number.ok_or_else(|| match &operand.value {
            OperandValue::Source(source) => Failure::runtime(format!(
                "The {} field refers to value \"{}\" which is not a valid integer: {}",
                operand.field,
                quoted(&value),
                source.text()
            )),
            _ => unexpected(operand, "number", &value),
        })
    }

    /// Whether a condition holds. `input` is `$` of JSONPath.
    pub(crate) fn holds(&mut self, condition: &Condition, input: &Value, field: &str) -> Result<bool, Failure> {
        match condition {
            Condition::And(all) => {
                for condition in all {
                    if !self.holds(condition, input, field)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Condition::Or(any) => {
                for condition in any {
                    if self.holds(condition, input, field)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Condition::Not(condition) => Ok(!self.holds(condition, input, field)?),
            Condition::Test { variable, test } => self.test(variable, test, input),
            Condition::Expression(operand) => {
                let value = match &operand.value {
                    OperandValue::Jsonata(expression) => self.jsonata(expression, field)?,
                    _ => self.operand(operand, input)?,
                };

                value.as_bool().ok_or_else(|| unexpected_in(operand, field, "boolean", &value))
            }
        }
    }

    fn test(&mut self, variable: &Source, test: &Test, input: &Value) -> Result<bool, Failure> {
        let scope = Scope { input, context: self.context, variables: self.variables };
        let found = match variable {
            Source::Path(path) => match path.find_counted(scope, &mut self.work) {
                Err(error @ PathError::TooManySteps) => return Err(invalid_path(path.text(), &error)),
                found => found.ok().filter(|found| !is_empty_search(path, found)),
            },
            Source::Call(_) => Some(self.source(variable, input, "Variable")?),
        };

        let found = match (found, test) {
            (found, Test::Is { kind: "Present", expected }) => return Ok(found.is_some() == *expected),
            (Some(found), _) => found,
            (None, _) => {
                let path = variable.text();
                let cause =
                    format!("Invalid path '{path}': The choice state's condition path references an invalid value.");
                return Err(Failure::runtime(cause));
            }
        };

        self.count_work(found.as_str().map_or(0, str::len))?;
        match test {
            Test::Is { kind, expected } => {
                let is_of_kind = match *kind {
                    "Boolean" => found.as_bool().is_some(),
                    "Null" => found == Value::Null,
                    "Numeric" => found.as_f64().is_some(),
                    "String" => found.as_str().is_some(),
                    _ => found.as_str().and_then(timestamp::parse).is_some(),
                };
                Ok(is_of_kind == *expected)
            }
            Test::Compare { kind, comparison, operand } => {
                let other = self.operand(operand, input)?;
                if *comparison == Comparison::Matches {
                    self.count_work(other.as_str().map_or(0, str::len) * size_of::<String>())?;
                    let texts = found.as_str().zip(other.as_str());
                    return Ok(texts.is_some_and(|(text, pattern)| matches(text, pattern)));
                }

                let order = match *kind {
                    "Boolean" => found.as_bool().zip(other.as_bool()).map(|(a, b)| a.cmp(&b)),
                    "Numeric" => numeric_order(&found, &other),
                    "String" => found.as_str().zip(other.as_str()).map(|(a, b)| a.cmp(b)),
                    _ => {
                        let time = |value: &Value| value.as_str().and_then(timestamp::parse);
                        time(&found).zip(time(&other)).map(|(a, b)| a.cmp(&b))
                    }
                };

                Ok(order.is_some_and(|order| match comparison {
                    Comparison::Equals | Comparison::Matches => order.is_eq(),
                    Comparison::LessThan => order.is_lt(),
                    Comparison::GreaterThan => order.is_gt(),
                    Comparison::LessThanEquals => order.is_le(),
                    Comparison::GreaterThanEquals => order.is_ge(),
                }))
            }
        }
    }
}

/// Returns the JSON of a value for a message, shortened if it is longer than a payload.
pub(crate) fn quoted(value: &Value) -> String {
    value.abbreviated(PAYLOAD_BYTES_MAX)
}

fn invalid_path(path: &str, error: &PathError) -> Failure {
    Failure::runtime(format!("Invalid path '{path}' : {error}"))
}

/// Returns whether a path with several possible results has found none.
fn is_empty_search(path: &Path, found: &Value) -> bool {
    !path.is_reference() && found.as_array().is_some_and(<[Value]>::is_empty)
}

fn numeric_order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left.as_i64(), right.as_i64()) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

/// Whether `text` matches `pattern`, where `*` matches any characters and `\` escapes the next one.
fn matches(text: &str, pattern: &str) -> bool {
    // Each part must follow the one before; the first and last are at the ends. Greedy matching needs no backtracking.
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut escaped = false;
    for next in pattern.chars() {
        match next {
            _ if escaped => {
                part.push(next);
                escaped = false;
            }
            '\\' => escaped = true,
            '*' => parts.push(std::mem::take(&mut part)),
            _ => part.push(next),
        }
    }

    let Some((first, between)) = parts.split_first() else { return text == part };
    let Some(rest) = text.strip_prefix(&**first) else { return false };
    let Some(mut rest) = rest.strip_suffix(&*part) else { return false };

    for part in between {
        let Some(at) = rest.find(&**part) else { return false };
        rest = &rest[at + part.len()..];
    }
    true
}

/// The failure of an expression that returned a value of another type.
pub(crate) fn unexpected(operand: &Operand, wanted: &str, value: &Value) -> Failure {
    unexpected_in(operand, operand.field, wanted, value)
}

fn unexpected_in(operand: &Operand, field: &str, wanted: &str, value: &Value) -> Failure {
    let found = value.kind();
    let value = quoted(value);
    match &operand.value {
        OperandValue::Jsonata(expression) => Failure::evaluation(
            format!(
                "The JSONata expression '{}' specified for the field '{field}' returned an unexpected result type. \
                 Expected '{wanted}', but was '{found}' for value: {value}",
                expression.text()
            ),
            Some(field),
        ),
        _ => Failure::runtime(format!("The field '{field}' must be a {wanted}, not {found}: {value}")),
    }
}

/// Reads how many seconds to wait.
pub(crate) fn wait_seconds(operand: &Operand, value: &Value) -> Result<u64, Failure> {
    let path = match &operand.value {
        OperandValue::Source(source) => source.text(),
        _ => {
            let seconds = value.as_i64().and_then(|seconds| u64::try_from(seconds).ok());
            return seconds.ok_or_else(|| unexpected(operand, "non-negative integer", value));
        }
    };
    let fault =
        |what: &str| Failure::runtime(format!("The {} parameter {what}: {path} == {}", operand.field, quoted(value)));
    let seconds = match value {
        Value::String(text) => text.parse().ok(),
        other => other.as_i64(),
    };
    let seconds = seconds.ok_or_else(|| fault("cannot be parsed as a long value"))?;
    u64::try_from(seconds).map_err(|_| fault("references a negative value"))
}

/// Reads until when to wait, in milliseconds since 1970.
pub(crate) fn wait_timestamp(operand: &Operand, value: &Value) -> Result<i64, Failure> {
    let text = value.as_str().map_or_else(|| quoted(value), |text| text.chars().take(PAYLOAD_BYTES_MAX).collect());
    timestamp::parse(&text).ok_or_else(|| match &operand.value {
        OperandValue::Source(source) => Failure::runtime(format!(
            "The {} parameter does not reference a valid ISO-8601 extended offset date-time format string: \
             {} == {text}",
            operand.field,
            source.text()
        )),
        _ => Failure::evaluation(
            format!(
                "The {} field cannot be parsed as an ISO-8601 extended offset date-time format \
                 string: {text}",
                operand.field
            ),
            Some(operand.field),
        ),
    })
}

/// Refuses a value that is too large to visit all its parts.
fn check_size(value: Value, field: &str) -> Result<Value, Failure> {
    if value.expanded_bytes() > VALUE_BYTES_MAX {
        let cause =
            format!("The field '{field}' has a size exceeding the maximum of {VALUE_BYTES_MAX} bytes in memory.");
        return Err(Failure::new(names::DATA_LIMIT_EXCEEDED, cause));
    }
    Ok(value)
}
