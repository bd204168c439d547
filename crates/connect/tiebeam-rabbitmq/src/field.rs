//! Writes the typed values of AMQP's headers as text, and reads them back.
//!
//! A value becomes readable text or JSON, and its type is kept apart. The type of a table or an array has its shape:
//! `[{"count":2,"queue":"q"}]` has the type `[{"count":"i64","queue":"string"}]`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use lapin::types::{AMQPValue, DecimalValue, FieldTable};
use serde_json::{Map, Value};

use crate::message::short_string;

/// Returns the value of a record's header, and its type unless the value tells it.
pub(crate) fn encode(value: &AMQPValue) -> (Option<Bytes>, Option<Value>) {
    match value {
        AMQPValue::Void => (None, None),
        AMQPValue::LongString(text) => (Some(Bytes::copy_from_slice(text.as_bytes())), None),
        AMQPValue::ByteArray(bytes) => (Some(Bytes::copy_from_slice(bytes.as_slice())), Some("bytes".into())),
        _ => match to_json(value) {
            (Value::String(text), kind) => (Some(text.into()), Some(kind)),
            (json, kind) => (Some(json.to_string().into()), Some(kind)),
        },
    }
}

/// Reverses [`encode`]. Returns `None` if the value doesn't have that type.
pub(crate) fn decode(value: Option<&[u8]>, kind: Option<&Value>) -> Option<AMQPValue> {
    match (value, kind) {
        (None, _) => Some(AMQPValue::Void),
        (Some(text), None) => Some(AMQPValue::LongString(text.into())),
        (Some(bytes), Some(kind)) if kind == "bytes" => Some(AMQPValue::ByteArray(bytes.into())),
        (Some(text), Some(Value::String(kind))) => parse(str::from_utf8(text).ok()?, kind),
        (Some(json), Some(kind)) => from_json(&serde_json::from_slice(json).ok()?, kind),
    }
}

/// Returns a value and its type. The client limits the depth.
fn to_json(value: &AMQPValue) -> (Value, Value) {
    let (json, kind) = match value {
        AMQPValue::Void => (Value::Null, "void"),
        AMQPValue::Boolean(value) => ((*value).into(), "bool"),
        AMQPValue::ShortShortInt(value) => ((*value).into(), "i8"),
        AMQPValue::ShortShortUInt(value) => ((*value).into(), "u8"),
        AMQPValue::ShortInt(value) => ((*value).into(), "i16"),
        AMQPValue::ShortUInt(value) => ((*value).into(), "u16"),
        AMQPValue::LongInt(value) => ((*value).into(), "i32"),
        AMQPValue::LongUInt(value) => ((*value).into(), "u32"),
        AMQPValue::LongLongInt(value) => ((*value).into(), "i64"),
        AMQPValue::Timestamp(seconds) => ((*seconds).into(), "timestamp"),
        AMQPValue::Float(value) => (float(format!("{value:?}")), "f32"),
        AMQPValue::Double(value) => (float(format!("{value:?}")), "f64"),
        AMQPValue::DecimalValue(value) => (decimal(*value).into(), "decimal"),
        AMQPValue::ByteArray(bytes) => (BASE64.encode(bytes.as_slice()).into(), "bytes"),
        AMQPValue::ShortString(text) => (text.as_str().into(), "string"),
        AMQPValue::LongString(text) => match str::from_utf8(text.as_bytes()) {
            Ok(text) => (text.into(), "string"),
            Err(_) => (BASE64.encode(text.as_bytes()).into(), "binary-string"),
        },
        AMQPValue::FieldArray(array) => {
            let (values, kinds): (Vec<_>, Vec<_>) = array.into_iter().map(to_json).unzip();
            return (values.into(), kinds.into());
        }
        AMQPValue::FieldTable(table) => {
            let mut values = Map::new();
            let mut kinds = Map::new();
            for (name, (value, kind)) in table.into_iter().map(|(name, value)| (name, to_json(value))) {
                values.insert(name.to_string(), value);
                kinds.insert(name.to_string(), kind);
            }
            return (values.into(), kinds.into());
        }
    };

    (json, kind.into())
}

/// The parser of JSON limits the depth.
fn from_json(json: &Value, kind: &Value) -> Option<AMQPValue> {
    match (json, kind) {
        (Value::Array(values), Value::Array(kinds)) if values.len() == kinds.len() => {
            let values: Option<Vec<_>> = values.iter().zip(kinds).map(|(value, kind)| from_json(value, kind)).collect();
            Some(AMQPValue::FieldArray(values?.into()))
        }
        (Value::Object(values), Value::Object(kinds)) => {
            let mut table = FieldTable::default();
            for (name, value) in values {
                table.insert(short_string("name", name.as_bytes()).ok()?, from_json(value, kinds.get(name)?)?);
            }
            Some(AMQPValue::FieldTable(table))
        }
        (Value::Null, _) => Some(AMQPValue::Void),
        (Value::String(text), Value::String(kind)) => parse(text, kind),
        (Value::Bool(_) | Value::Number(_), Value::String(kind)) => parse(&json.to_string(), kind),
        _ => None,
    }
}

fn parse(text: &str, kind: &str) -> Option<AMQPValue> {
    Some(match kind {
        "bool" => AMQPValue::Boolean(text.parse().ok()?),
        "i8" => AMQPValue::ShortShortInt(text.parse().ok()?),
        "u8" => AMQPValue::ShortShortUInt(text.parse().ok()?),
        "i16" => AMQPValue::ShortInt(text.parse().ok()?),
        "u16" => AMQPValue::ShortUInt(text.parse().ok()?),
        "i32" => AMQPValue::LongInt(text.parse().ok()?),
        "u32" => AMQPValue::LongUInt(text.parse().ok()?),
        "i64" => AMQPValue::LongLongInt(text.parse().ok()?),
        "timestamp" => AMQPValue::Timestamp(text.parse().ok()?),
        // RabbitMQ closes the connection at NaN and at the infinities.
        "f32" => AMQPValue::Float(text.parse().ok().filter(|value: &f32| value.is_finite())?),
        "f64" => AMQPValue::Double(text.parse().ok().filter(|value: &f64| value.is_finite())?),
        "decimal" => {
            let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
            let scale = fraction.len().try_into().ok()?;
            let value = [whole, fraction].concat().parse().ok()?;
            AMQPValue::DecimalValue(DecimalValue { scale, value })
        }
        "bytes" => AMQPValue::ByteArray(BASE64.decode(text).ok()?.into()),
        "string" => AMQPValue::LongString(text.into()),
        "binary-string" => AMQPValue::LongString(BASE64.decode(text).ok()?.into()),
        _ => return None,
    })
}

/// Goes through text, so that the `f32` 0.1 doesn't become 0.10000000149011612.
fn float(text: String) -> Value {
    text.parse().map_or_else(|_| Value::String(text), Value::Number)
}

fn decimal(DecimalValue { scale, value }: DecimalValue) -> String {
    let mut digits = format!("{value:0width$}", width = usize::from(scale) + 1);
    if scale > 0 {
        digits.insert(digits.len() - usize::from(scale), '.');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extreme_values_return_unchanged_alone_and_nested() {
        let decimal = |scale, value| AMQPValue::DecimalValue(DecimalValue { scale, value });
        let values = vec![
            AMQPValue::LongLongInt(i64::MIN),
            AMQPValue::Timestamp(u64::MAX),
            AMQPValue::Float(f32::MAX),
            AMQPValue::Float(f32::from_bits(1)),
            AMQPValue::Double(f64::MIN_POSITIVE),
            AMQPValue::Double(0.1 + 0.2),
            decimal(0, 0),
            decimal(2, u32::MAX),
            decimal(u8::MAX, 1),
            AMQPValue::LongString("null".into()),
            AMQPValue::LongString(vec![0, 255].into()),
            AMQPValue::ByteArray(Vec::new().into()),
            AMQPValue::FieldArray(Vec::new().into()),
            AMQPValue::FieldTable(FieldTable::default()),
            AMQPValue::Void,
        ];
        for value in values.iter().chain([&AMQPValue::FieldArray(values.clone().into())]) {
            let (text, kind) = encode(value);
            assert_eq!(decode(text.as_deref(), kind.as_ref()).as_ref(), Some(value));
        }
    }
}
