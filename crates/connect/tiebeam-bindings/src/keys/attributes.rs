//! Checks the attributes that a task gives, and converts between the two spellings of their types.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiebeam_states::value::{Fields, Value};

use super::decimal::Decimal;
use super::error::AttributeError;
use crate::task::plain_text;

/// Each type as DynamoDB names it, and as tasks of `aws-sdk:dynamodb` do.
const TYPES: [(&str, &str); 10] = [
    ("S", "S"),
    ("N", "N"),
    ("B", "B"),
    ("M", "M"),
    ("L", "L"),
    ("BOOL", "Bool"),
    ("NULL", "Nul"),
    ("SS", "Ss"),
    ("NS", "Ns"),
    ("BS", "Bs"),
];

pub(super) fn is_type(name: &str) -> bool {
    TYPES.iter().any(|(plain, _)| *plain == name)
}

/// Returns attributes as DynamoDB would store them, or says which one it would refuse.
pub(super) fn normalized(attributes: &Fields) -> Result<Fields, AttributeError> {
    let normalize_named = |(name, value): (&Arc<str>, _)| {
        let within = |cause| AttributeError::Within { name: Arc::clone(name), cause: Box::new(cause) };
        Ok((Arc::clone(name), normalize(value).map_err(within)?))
    };
    attributes.iter().map(normalize_named).collect()
}

fn normalize(attribute: &Value) -> Result<Value, AttributeError> {
    if attribute.as_str().is_some() {
        return Ok(Value::object([("S", attribute.clone())]));
    }

    let typed = attribute.as_object().filter(|fields| fields.len() == 1).and_then(Fields::first);
    let typed = typed.and_then(|(name, value)| {
        Some((TYPES.iter().find(|(plain, sdk_name)| **name == **plain || **name == **sdk_name)?.0, value))
    });
    let (kind, value) = typed.ok_or(AttributeError::NoType)?;

    let value = match (kind, value) {
        ("M", Value::Object(fields)) if !fields.is_number() => normalized(fields)?.into(),
        ("L", Value::Array(items)) => items.iter().map(normalize).collect::<Result<Vec<_>, _>>()?.into(),
        ("SS" | "NS" | "BS", Value::Array(members)) => {
            let members = members.iter().map(|member| scalar(&kind[..1], member)).collect::<Result<Vec<_>, _>>()?;
            if members.is_empty() || members.iter().map(Value::as_str).collect::<BTreeSet<_>>().len() < members.len() {
                return Err(AttributeError::InvalidSet);
            }
            members.into()
        }
        _ => scalar(kind, value)?,
    };
    Ok(Value::object([(kind, value)]))
}

fn scalar(kind: &str, value: &Value) -> Result<Value, AttributeError> {
    let valid = match (kind, value) {
        ("S" | "B", Value::String(_)) | ("BOOL" | "NULL", Value::Bool(_)) => Some(value.clone()),
        ("N", _) if matches!(value.kind(), "string" | "number") => {
            let text = plain_text(value);
            // Very large and very small numbers stay as they are.
            let is_finite = text.parse().is_ok_and(f64::is_finite);
            Decimal::parse(&text).map(Decimal::text).or_else(|| is_finite.then_some(text)).map(Value::from)
        }
        _ => None,
    };
    valid.ok_or_else(|| AttributeError::WrongType { found: value.kind(), expected: kind.to_owned() })
}

/// Returns attributes with the names of types that tasks of `aws-sdk:dynamodb` get.
pub(super) fn spelled_for_sdk(attributes: &Fields) -> Fields {
    attributes.iter().map(|(name, attribute)| (Arc::clone(name), spell(attribute))).collect()
}

fn spell(attribute: &Value) -> Value {
    let typed = TYPES.iter().find_map(|(plain, sdk_name)| Some((*sdk_name, attribute.get(plain)?)));
    match typed {
        Some(("M", Value::Object(fields))) => Value::object([("M", spelled_for_sdk(fields).into())]),
        Some(("L", Value::Array(items))) => Value::object([("L", items.iter().map(spell).collect::<Vec<_>>().into())]),
        Some((kind, value)) => Value::object([(kind, value.clone())]),
        None => attribute.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(attribute: &str) -> Result<Fields, AttributeError> {
        normalized(Value::parse(&format!(r#"{{"a":{attribute}}}"#)).unwrap().as_object().unwrap())
    }

    #[test]
    fn both_spellings_are_stored_as_one_and_equal_numbers_are_one_text() {
        let item = stored(r#"{"M":{"SS":{"L":["x",{"Bool":true},{"Ns":["07.0",1e2]},{"NULL":true}]}}}"#).unwrap();
        let expected = r#"{"a":{"M":{"SS":{"L":[{"S":"x"},{"BOOL":true},{"NS":["7","100"]},{"NULL":true}]}}}}"#;
        assert_eq!(Value::from(item.clone()).to_string(), expected);
        let expected = r#"{"a":{"M":{"SS":{"L":[{"S":"x"},{"Bool":true},{"Ns":["7","100"]},{"Nul":true}]}}}}"#;
        assert_eq!(Value::from(spelled_for_sdk(&item)).to_string(), expected);
    }

    #[test]
    fn attribute_that_dynamodb_refuses_is_named() {
        for wrong in [
            "5",
            r#"{"N":"abc"}"#,
            r#"{"N":"inf"}"#,
            r#"{"SS":[]}"#,
            r#"{"NS":[1,"1.0"]}"#,
            r#"{"S":1}"#,
            r#"{"X":"1"}"#,
        ] {
            let problem = stored(&format!(r#"{{"M":{{"b":{wrong}}}}}"#)).unwrap_err().to_string();
            assert!(problem.starts_with("a: b: "), "{wrong}: {problem}");
        }
    }
}
