//! Validates settings against a subset of JSON Schema (ADR 0021).
//!
//! These keywords are checked: `type`, `enum`, `const`; `minimum`, `maximum`; `minLength`, `maxLength` (in characters);
//! `items`, `minItems`, `maxItems`; `properties`, `required`, `additionalProperties` (true or false). These are
//! ignored: `title`, `description`, `default`, `examples` and `$schema`. A schema with any other keyword is refused,
//! since it would look as if that keyword were checked.

use std::cmp::Ordering;

use serde_json::{Map, Number, Value};

/// What is wrong with a schema, or with a value by its schema. The text may quote the value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("a schema must be an object")]
    NotAnObject,
    #[error("keyword {0:?} is not supported")]
    UnsupportedKeyword(String),
    #[error("{keyword} can't be {bound}")]
    InvalidBound { keyword: String, bound: Value },
    #[error("{value} doesn't fit {keyword} {bound}")]
    Unfit { value: Box<Value>, keyword: String, bound: Box<Value> },
    #[error("{0:?} is not among its properties")]
    UnknownProperty(String),
    /// The violation is in the property, item or keyword `part`.
    #[error("{part}: {cause}")]
    Within { part: String, cause: Box<Self> },
}

/// Checks that a schema is valid. Otherwise returns what is wrong, and where.
pub(super) fn check_schema(schema: &Value) -> Result<(), Violation> {
    let Value::Object(keywords) = schema else { return Err(Violation::NotAnObject) };

    for (keyword, value) in keywords {
        let is_valid = match keyword.as_str() {
            "type" => one_or_many(value).iter().all(|name| name.as_str().is_some_and(|name| TYPES.contains(&name))),
            "enum" => value.is_array(),
            "minimum" | "maximum" => value.is_number(),
            "minLength" | "maxLength" | "minItems" | "maxItems" => value.is_u64(),
            "required" => value.as_array().is_some_and(|names| names.iter().all(Value::is_string)),
            "additionalProperties" => value.is_boolean(),
            "items" => with_context(keyword, check_schema(value)).map(|()| true)?,
            "properties" => match value {
                Value::Object(parts) => {
                    parts.iter().try_for_each(|(name, part)| with_context(name, check_schema(part)))?;
                    true
                }
                _ => false,
            },
            "const" | "title" | "description" | "default" | "examples" | "$schema" => true,
            _ => return Err(Violation::UnsupportedKeyword(keyword.clone())),
        };

        if !is_valid {
            return Err(Violation::InvalidBound { keyword: keyword.clone(), bound: value.clone() });
        }
    }
    Ok(())
}

/// Checks `value` against a valid schema. Otherwise returns what doesn't fit, and where.
pub(super) fn check_value(schema: &Value, value: &Value) -> Result<(), Violation> {
    let Value::Object(keywords) = schema else { return Ok(()) };
    for (keyword, bound) in keywords {
        if !satisfies(keyword, bound, value) {
            return Err(Violation::Unfit {
                value: Box::new(value.clone()),
                keyword: keyword.clone(),
                bound: Box::new(bound.clone()),
            });
        }
    }

    if let (Some(schema), Value::Array(items)) = (keywords.get("items"), value) {
        for (index, item) in items.iter().enumerate() {
            with_context(&index.to_string(), check_value(schema, item))?;
        }
    }

    let Value::Object(parts) = value else { return Ok(()) };
    let known = keywords.get("properties").and_then(Value::as_object);
    for (name, part) in parts {
        match known.and_then(|known| known.get(name)) {
            Some(schema) => with_context(name, check_value(schema, part))?,
            None if keywords.get("additionalProperties") == Some(&Value::Bool(false)) => {
                return Err(Violation::UnknownProperty(name.clone()));
            }
            None => {}
        }
    }
    Ok(())
}

/// Returns whether `value` satisfies one keyword. Keywords for other types are always satisfied.
fn satisfies(keyword: &str, bound: &Value, value: &Value) -> bool {
    let length = |text: &str| text.chars().count() as u64;
    match (keyword, value) {
        ("type", _) => one_or_many(bound).iter().any(|name| name.as_str().is_some_and(|name| has_type(name, value))),
        ("enum", _) => bound.as_array().is_some_and(|all| all.iter().any(|one| are_equal(one, value))),
        ("const", _) => are_equal(bound, value),
        ("minimum", Value::Number(number)) => {
            bound.as_number().is_some_and(|bound| compare_numbers(number, bound).is_ge())
        }
        ("maximum", Value::Number(number)) => {
            bound.as_number().is_some_and(|bound| compare_numbers(number, bound).is_le())
        }
        ("minLength", Value::String(text)) => bound.as_u64().is_none_or(|min| length(text) >= min),
        ("maxLength", Value::String(text)) => bound.as_u64().is_some_and(|max| length(text) <= max),
        ("minItems", Value::Array(items)) => bound.as_u64().is_none_or(|min| items.len() as u64 >= min),
        ("maxItems", Value::Array(items)) => bound.as_u64().is_some_and(|max| items.len() as u64 <= max),
        ("required", Value::Object(parts)) => has_all(bound, parts),
        _ => true,
    }
}

/// Returns whether two values are equal by JSON Schema Core, 4.2.2. Numbers are compared by value, so 1 equals 1.0.
fn are_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => compare_numbers(one, other).is_eq(),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| are_equal(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(name, part)| other.get(name).is_some_and(|other| are_equal(part, other)))
        }
        _ => one == other,
    }
}

/// Compares numbers exactly. Floating-point numbers can't represent all integers above 2^53.
fn compare_numbers(one: &Number, other: &Number) -> Ordering {
    match (one.as_i128(), other.as_i128()) {
        (Some(one), Some(other)) => one.cmp(&other),
        (Some(one), None) => compare_integer_to_float(one, float(other)),
        (None, Some(other)) => compare_integer_to_float(other, float(one)).reverse(),
        (None, None) => compare_floats(float(one), float(other)),
    }
}

fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or_default()
}

fn compare_integer_to_float(integer: i128, float: f64) -> Ordering {
    // The cast is exact for every integer in JSON. Larger floats saturate, and still compare correctly.
    let whole = float.trunc() as i128;
    integer.cmp(&whole).then_with(|| compare_floats(0.0, float.fract()))
}

/// JSON has no NaN, so two numbers always have an order.
fn compare_floats(one: f64, other: f64) -> Ordering {
    one.partial_cmp(&other).unwrap_or(Ordering::Equal)
}

fn has_all(names: &Value, parts: &Map<String, Value>) -> bool {
    one_or_many(names).iter().all(|name| name.as_str().is_some_and(|name| parts.contains_key(name)))
}

fn has_type(name: &str, value: &Value) -> bool {
    match name {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        "number" => value.is_number(),
        // By the standard, 1.0 is an integer too.
        "integer" => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        _ => false,
    }
}

/// Returns the elements of a list, or the single value as a list of one.
fn one_or_many(value: &Value) -> &[Value] {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
}

fn with_context(name: &str, result: Result<(), Violation>) -> Result<(), Violation> {
    result.map_err(|cause| Violation::Within { part: name.to_owned(), cause: Box::new(cause) })
}

const TYPES: [&str; 7] = ["null", "boolean", "string", "array", "object", "number", "integer"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Cases as in the standard's own test suite, for the supported keywords.
    #[test]
    fn values_are_accepted_or_refused_with_a_reason() {
        let server = json!({
            "type": "object",
            "properties": {
                "port": { "type": "integer", "minimum": 1, "maximum": 65535 },
                "names": { "type": "array", "items": { "type": "string", "minLength": 2, "maxLength": 3 }, "maxItems": 2 },
                "mode": { "enum": ["fast", null] },
            },
            "required": ["port"],
            "additionalProperties": false,
        });
        assert_eq!(check_schema(&server), Ok(()));
        let cases = [
            (json!({ "port": 80, "names": ["äöü"], "mode": null }), None),
            (json!({ "port": 80.0 }), None),
            (json!({ "port": 80.5 }), Some(r#"port: 80.5 doesn't fit type "integer""#)),
            (json!({ "port": 0 }), Some("port: 0 doesn't fit minimum 1")),
            (json!({}), Some(r#"{} doesn't fit required ["port"]"#)),
            (json!({ "port": 1, "names": ["ab", "a"] }), Some(r#"names: 1: "a" doesn't fit minLength 2"#)),
            (
                json!({ "port": 1, "names": ["ab", "ab", "ab"] }),
                Some(r#"names: ["ab","ab","ab"] doesn't fit maxItems 2"#),
            ),
            (json!({ "port": 1, "mode": "slow" }), Some(r#"mode: "slow" doesn't fit enum ["fast",null]"#)),
            (json!({ "port": 1, "host": "x" }), Some(r#""host" is not among its properties"#)),
            (json!("x"), Some(r#""x" doesn't fit type "object""#)),
        ];
        for (value, reason) in cases {
            assert_eq!(
                check_value(&server, &value).map_err(|error| error.to_string()).err().as_deref(),
                reason,
                "{value}"
            );
        }
        // Keywords for other types have no effect.
        assert_eq!(check_value(&json!({ "minLength": 9, "minimum": 9, "required": ["a"] }), &json!(true)), Ok(()));
        assert_eq!(check_value(&json!({ "type": ["string", "null"] }), &Value::Null), Ok(()));
    }

    /// Cases as in the standard's own test suite ("const with 1 does not match true", "float and integers are equal up
    /// to 64-bit").
    #[test]
    fn numbers_are_compared_by_value() {
        let pairs = [
            ("1", "1.0", true),
            ("0", "-0.0", true),
            ("1", "true", false),
            ("1", "1.5", false),
            ("-1", "-1.5", false),
            ("[1, {\"a\": 2.0}]", "[1.0, {\"a\": 2}]", true),
            ("[1]", "[1, 1]", false),
            ("{\"a\": 1}", "{\"b\": 1}", false),
            ("9007199254740992", "9007199254740992.0", true),
            ("9007199254740993", "9007199254740992.0", false),
            ("9007199254740993", "9007199254740992", false),
            ("18446744073709551615", "18446744073709551614", false),
            ("18446744073709551615", "1e300", false),
        ];
        for (one, other, equal) in pairs {
            let [one, other] = [one, other].map(|text| serde_json::from_str::<Value>(text).unwrap());
            for (one, other) in [(&one, &other), (&other, &one)] {
                assert_eq!(check_value(&json!({ "const": one }), other).is_ok(), equal, "{one} and {other}");
                assert_eq!(check_value(&json!({ "enum": ["x", one] }), other).is_ok(), equal, "{one} and {other}");
            }
        }
    }

    #[test]
    fn bounds_are_exact_for_large_integers() {
        let most = json!({ "maximum": 9_007_199_254_740_992_u64 });
        assert!(check_value(&most, &json!(9_007_199_254_740_993_u64)).is_err());
        assert!(check_value(&most, &json!(9_007_199_254_740_992_u64)).is_ok());
        let least = json!({ "minimum": -1.5 });
        assert!(check_value(&least, &json!(-1)).is_ok() && check_value(&least, &json!(-2)).is_err());
        assert!(check_value(&least, &json!(-1.5)).is_ok() && check_value(&least, &json!(-1.6)).is_err());
    }

    /// Fails if a misspelt keyword is accepted, since the schema would then allow every value.
    #[test]
    fn schema_with_an_unsupported_keyword_is_refused() {
        let refused = [
            (json!(true), "a schema must be an object"),
            (json!({ "minimun": 1 }), r#"keyword "minimun" is not supported"#),
            (json!({ "pattern": "a" }), r#"keyword "pattern" is not supported"#),
            (json!({ "type": "text" }), r#"type can't be "text""#),
            (json!({ "properties": { "a": { "items": { "maxItems": -1 } } } }), "a: items: maxItems can't be -1"),
        ];
        for (schema, reason) in refused {
            assert_eq!(check_schema(&schema).map_err(|error| error.to_string()).err().as_deref(), Some(reason));
        }
    }
}
