//! Reads the settings of a topic in the files of an application.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// The `settings` of a [`TopicSpec`](tiebeam_api::declared::TopicSpec) alone. Unlike the whole spec, they can be read
/// also if another field is invalid.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct DeclaredSettings {
    settings: BTreeMap<String, Value>,
}

impl DeclaredSettings {
    /// Reads the settings of `spec`. There are none if it has no such table.
    pub(crate) fn of(spec: &Value) -> Self {
        // Serde would also take a list for a struct.
        if spec.is_object() { Self::deserialize(spec).unwrap_or_default() } else { Self::default() }
    }

    /// Returns whether the setting `name` is the text `value`.
    pub(crate) fn has(&self, name: &str, value: &str) -> bool {
        self.settings.get(name).and_then(Value::as_str) == Some(value)
    }
}
