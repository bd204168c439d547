//! Turns records into the elements of `$records`, and groups them in batches.

use serde_json::{Map, Value, json};
use tiebeam_bridge::{Outbound, Rejection};

use crate::limits::{BATCH_BYTES_MAX, DEPTH_MAX};
use crate::query::{ParameterError, check_value};

/// A record whose value is JSON.
pub(super) struct Parsed<'a> {
    /// Its index in the write.
    pub(super) index: usize,
    pub(super) outbound: &'a Outbound,
    pub(super) element: Value,
}

/// Why the value of a record can't be sent to the database.
#[derive(Debug, thiserror::Error)]
enum InvalidValue {
    #[error("value isn't JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("value can't be a parameter: {0}")]
    Parameter(ParameterError),
}

/// Returns the records that can be sent, and the rejections of the others.
pub(super) fn parse(records: &[Outbound]) -> (Vec<Parsed<'_>>, Vec<Rejection>) {
    let mut parsed = Vec::new();
    let mut rejections = Vec::new();
    for (index, outbound) in records.iter().enumerate() {
        match element(outbound) {
            Ok(element) => parsed.push(Parsed { index, outbound, element }),
            Err(error) => rejections.push(Rejection { index, reason: error.to_string() }),
        }
    }
    (parsed, rejections)
}

fn element(Outbound { origin, record }: &Outbound) -> Result<Value, InvalidValue> {
    let value = record.value.as_deref().map(serde_json::from_slice::<Value>).transpose();
    let value = value.map_err(InvalidValue::NotJson)?.unwrap_or_default();
    // The list and the element take two levels.
    check_value(&value, DEPTH_MAX - 2).map_err(InvalidValue::Parameter)?;

    let headers: Map<_, _> =
        record.headers.iter().map(|header| (header.key.clone(), text(header.value.as_deref()))).collect();
    Ok(json!({
        "value": value,
        "key": text(record.key.as_deref()),
        "headers": headers,
        "timestamp": Some(record.timestamp_ms).filter(|timestamp| *timestamp >= 0),
        "partition": origin.as_ref().map(|origin| origin.partition),
        "offset": origin.as_ref().map(|_| record.offset.get()),
    }))
}

/// Bytes that aren't UTF-8 become a list of numbers, so that different keys stay different.
fn text(bytes: Option<&[u8]>) -> Value {
    bytes.map_or(Value::Null, |bytes| str::from_utf8(bytes).map_or_else(|_| bytes.into(), Value::from))
}

/// Splits `records` into batches of at most `records_max`, in order.
pub(super) fn batches<'a, 'r>(mut records: &'a [Parsed<'r>], records_max: usize) -> Vec<&'a [Parsed<'r>]> {
    let mut batches = Vec::new();
    while !records.is_empty() {
        let mut bytes = 0;
        let fitting = records.iter().take(records_max).take_while(|parsed| {
            bytes += parsed.outbound.record.value.as_ref().map_or(0, |value| value.len());
            bytes <= BATCH_BYTES_MAX
        });
        let (batch, rest) = records.split_at(fitting.count().max(1));
        batches.push(batch);
        records = rest;
    }
    batches
}
