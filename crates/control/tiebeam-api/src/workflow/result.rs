//! Writes the result of an instance twice: as text, and as a value if that text is JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::nesting::has_depth_within;

/// The deepest nesting of a result that is given as a value. A deeper one could make the whole answer unreadable. It is
/// given only as text.
const DEPTH_MAX: usize = 100;

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct ResultMembers {
    /// Its result as text if it completed, else empty.
    result: String,
    /// The same result as a value, if it is JSON. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    result_json: Option<Value>,
}

pub(super) fn serialize<S: Serializer>(result: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let result_json = serde_json::from_str::<Value>(result).ok().filter(|value| has_depth_within(value, DEPTH_MAX));
    ResultMembers { result: result.to_owned(), result_json }.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(ResultMembers::deserialize(deserializer)?.result)
}
