//! Converts the values of workflows for the views of the admin API.

use tiebeam_states::value::{LongNumbers, Value};

/// Returns the value with its long numbers as strings, since `serde_json` would round them.
pub(super) fn view_value(value: &Value) -> serde_json::Value {
    // All keys are text, so a value can always be serialized.
    serde_json::to_value(LongNumbers::Quoted.apply(value.clone())).unwrap_or_default()
}
