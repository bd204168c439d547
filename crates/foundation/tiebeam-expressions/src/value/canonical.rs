//! One text for all spellings of a value.

use std::collections::BTreeMap;

use super::Value;

/// Returns JSON text that doesn't depend on the order of fields. Long numbers keep all their digits.
#[must_use]
pub fn canonical(value: &Value) -> String {
    sorted(value).to_string()
}

fn sorted(value: &Value) -> Value {
    if let Some(items) = value.as_array() {
        return items.iter().map(sorted).collect::<Vec<_>>().into();
    }

    let Some(fields) = value.as_object() else { return value.clone() };
    let by_name: BTreeMap<_, _> = fields.iter().map(|(name, field)| (name.clone(), sorted(field))).collect();
    Value::object(by_name)
}

/// Returns the [`canonical`] text of JSON, and other bytes as they are.
#[must_use]
pub fn canonical_bytes(bytes: &[u8]) -> Vec<u8> {
    let value = str::from_utf8(bytes).ok().and_then(|text| Value::parse(text).ok());
    value.map_or_else(|| bytes.to_vec(), |value| canonical(&value).into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_and_the_order_of_fields_do_not_count_but_each_digit_does() {
        let json = br#"{ "wei": 25000000000000000001, "of": [{"b": 1, "a": 2}] }"#;
        assert_eq!(canonical_bytes(json), br#"{"of":[{"a":2,"b":1}],"wei":25000000000000000001}"#);
        assert_eq!(canonical_bytes(b"no \xff JSON"), b"no \xff JSON");
    }
}
