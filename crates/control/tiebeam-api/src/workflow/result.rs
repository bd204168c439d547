//! Writes the result of an instance twice: as text, and as a value if that text is JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::nesting::has_depth_within;

/// The deepest nesting of a result that is given as a value. A deeper one could make the whole answer unreadable. It is
/// given only as text.
const DEPTH_MAX: usize = 100;

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct ResultMembers<Json = Value> {
    /// Its result as text if it completed, else empty.
    result: String,
    /// The same result as a value, if it is JSON. Lists leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    result_json: Option<Json>,
}

pub(super) fn serialize<S: Serializer>(result: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let is_readable = serde_json::from_str::<Value>(result).is_ok_and(|value| has_depth_within(&value, DEPTH_MAX));
    // The text keeps long numbers, which a `Value` rounds. JSON has line breaks only between its tokens.
    let result_json = is_readable.then(|| RawValue::from_string(result.replace(['\r', '\n'], "")).ok()).flatten();
    ResultMembers { result: result.to_owned(), result_json }.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(ResultMembers::<Value>::deserialize(deserializer)?.result)
}
