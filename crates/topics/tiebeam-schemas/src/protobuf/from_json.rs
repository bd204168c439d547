//! Reads a message from protobuf's JSON, with the names of the `.proto` file or those in camel case.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Map, Value};

use super::outline::type_of;
use crate::error::Mismatch;

pub(super) fn convert(message: &MessageDescriptor, value: &Value) -> Result<DynamicMessage, Mismatch> {
    // The library's errors quote values, which must not reach logs, and name no field.
    DynamicMessage::deserialize(message.clone(), value).map_err(|_| Mismatch::new(explain(message, value)))
}

/// Finds the member for which `value` is refused.
fn explain(message: &MessageDescriptor, value: &Value) -> String {
    let name = message.full_name();
    let Some(members) = value.as_object() else { return format!("message {name} must be an object") };

    for (key, member) in members {
        let alone = Value::Object(Map::from_iter([(key.clone(), member.clone())]));
        if DynamicMessage::deserialize(message.clone(), alone).is_ok() {
            continue;
        }

        let Some(field) = message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key)) else {
            return format!("message {name} has no field {key}");
        };
        return match field.kind() {
            // Google's types have forms of their own.
            Kind::Message(child)
                if member.is_object() && field.supports_presence() && child.package_name() != "google.protobuf" =>
            {
                explain(&child, member)
            }
            _ => format!("field {} has no valid {}", field.full_name(), type_of(&field)),
        };
    }
    format!("message {name} has several fields of one oneof")
}
