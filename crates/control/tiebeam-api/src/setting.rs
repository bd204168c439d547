use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The prefix of the paths of secrets. Only administrators may read or change these settings through the admin API.
pub const SECRETS_PREFIX: &str = "tiebeam/secrets/";

/// The text that tables and pages show in place of a secret, whatever its length.
#[doc(hidden)]
pub const MASK: &str = "********";

/// One version of a setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingView {
    /// The whole path of the setting, with slashes between its parts.
    pub path: String,
    /// The name of the node to which it applies; none if it applies to all nodes.
    pub node: Option<String>,
    /// Numbers the versions, from 1.
    pub version: u64,
    /// Its value; none if the setting was removed.
    pub value: Option<Value>,
    /// Who changed it.
    pub by: String,
    /// When it was changed, in milliseconds since 1970.
    pub at_ms: i64,
}

impl SettingView {
    /// Replaces the value with asterisks if the setting is a secret.
    #[must_use]
    pub fn masked(mut self) -> Self {
        if self.value.is_some() && self.path.starts_with(SECRETS_PREFIX) {
            self.value = Some(MASK.into());
        }
        self
    }
}

/// The version that a change of a setting has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingVersion {
    /// The number of the version, from 1, as the history of the setting lists it.
    pub version: u64,
}

/// The result of setting a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredSetting {
    /// The number of the new version.
    pub version: u64,
    /// The value that was stored.
    pub value: Option<Value>,
}
