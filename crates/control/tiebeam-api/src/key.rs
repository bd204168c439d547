use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::setting::{MASK, SECRETS_PREFIX};
use crate::topic::Data;

/// The prefix of the keys that hold the schemas of records.
#[doc(hidden)]
pub const SCHEMAS_PREFIX: &str = "tiebeam/schemas/";

/// The prefixes of keys that only the cluster itself changes. Backups leave most out, since a new cluster has its own.
pub const RESERVED_PREFIXES: &[&str] = &[
    "topics/",
    "groups/",
    "kafka/offsets/",
    "kafka/transactions/",
    "layout",
    "tiebeam/backup/",
    "tiebeam/bindings/",
    "tiebeam/bridge-state/",
    "tiebeam/bridges/",
    tiebeam_views::reserved::CACHES_PREFIX,
    crate::certificate::CERTIFICATES_PREFIX,
    "tiebeam/deployments/",
    "tiebeam/flows/",
    "tiebeam/join/",
    "tiebeam/kafka/groups/",
    crate::model::MODELS_PREFIX,
    "tiebeam/rights/",
    "tiebeam/routes/",
    "tiebeam/schedules/",
    SCHEMAS_PREFIX,
    "tiebeam/settings/",
];

/// Returns whether an entry of [`RESERVED_PREFIXES`] reserves `key`. An entry without a slash at its end, such as
/// `layout`, reserves that key and those below it, but not `layouts/home`.
#[doc(hidden)]
#[must_use]
pub fn reserves(entry: &str, key: &str) -> bool {
    key.strip_prefix(entry).is_some_and(|rest| entry.ends_with('/') || rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether `key` stores the current or a former version of a secret.
#[doc(hidden)]
#[must_use]
pub fn holds_secret(key: &str) -> bool {
    let row = key.strip_prefix("tables/settings/rows/").or_else(|| key.strip_prefix("tables/settings-former/rows/"));
    // Tables escape the slashes in the keys of their rows.
    row.is_some_and(|row| row.replace("%2F", "/").contains(&format!("/{SECRETS_PREFIX}")))
}

/// A key with its value. In a watch, a key without `value` and `hex` was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyView {
    /// The whole key, including the prefix by which it was listed or watched.
    pub key: String,
    /// The value if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Otherwise the value as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
    /// The revision of its last change.
    pub revision: u64,
    /// The revision at which it was created; none in a watch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The lease to which it is attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
}

impl KeyView {
    /// Returns the value, whether it is text or not; none if there is no valid one.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        let data = self.value.clone().map(Data::Text).or_else(|| Some(Data::Binary { hex: self.hex.clone()? }));
        data?.into_bytes().ok()
    }

    /// Replaces the value with asterisks if the key stores a secret.
    #[must_use]
    pub fn masked(self) -> Self {
        let has_value = self.value.is_some() || self.hex.is_some();
        if has_value && holds_secret(&self.key) {
            Self { value: Some(MASK.to_owned()), hex: None, ..self }
        } else {
            self
        }
    }
}

/// Keys in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyPage {
    /// The revision at which they were read.
    pub revision: u64,
    /// The keys with their values.
    pub pairs: Vec<KeyView>,
    /// Whether more keys may follow, which a request with the last key as `after` returns.
    #[serde(default = "unknown_is_more")]
    pub more: bool,
}

/// Earlier versions don't say whether more keys follow.
const fn unknown_is_more() -> bool {
    true
}

/// The revision of a change of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionView {
    /// Its number, which grows with each change.
    pub revision: u64,
}

/// A lease. Keys that are attached to it are deleted when it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseView {
    /// The number by which keys are attached to the lease, as the parameter `lease` of a write.
    pub lease: u64,
}

/// Changes of keys that happen together, and depend on comparisons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// The comparisons, all of which must hold for `then` to be applied. Default: none.
    #[serde(default)]
    pub compare: Vec<TransactionCondition>,
    /// What is done if all of them hold.
    #[serde(default)]
    pub then: Vec<TransactionOperation>,
    /// What is done otherwise.
    #[serde(default, rename = "else")]
    pub or_else: Vec<TransactionOperation>,
}

/// A comparison of a key, with exactly one of `revision`, `created`, `value` and `hex`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionCondition {
    /// The key whose revision or value is compared.
    pub key: String,
    /// The revision of its last change; 0 requires that it doesn't exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The revision at which it was created; 0 requires that it doesn't exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The value that the key must have, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Its value as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// A change in a transaction, with exactly one of `put`, `delete` and `delete_prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionOperation {
    /// The key to set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put: Option<String>,
    /// The value for `put`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value for `put` as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
    /// The lease to which `put` attaches the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// The key to delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<String>,
    /// The prefix of all keys to delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_prefix: Option<String>,
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionResult {
    /// Whether all comparisons held.
    pub held: bool,
    /// The revision of the change, if they held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Otherwise the compared keys that exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pairs: Option<Vec<KeyView>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_only_begins_like_the_layout_is_free() {
        let keys = ["layout", "layout/assignments/3", "topics/a", "layouts/home", "layout-2", "topics"];
        let reserved = keys.map(|key| RESERVED_PREFIXES.iter().any(|entry| reserves(entry, key)));
        assert_eq!(reserved, [true, true, true, false, false, false]);
    }

    #[test]
    fn all_versions_of_a_secret_are_recognized() {
        assert!(holds_secret("tables/settings/rows/all%2Ftiebeam%2Fsecrets%2Fpin"));
        assert!(holds_secret("tables/settings-former/rows/node%2Fa%2Ftiebeam%2Fsecrets%2Fpin%2F1"));
        assert!(!holds_secret("tables/settings/rows/all%2Flimits"));
    }

    #[test]
    fn invalidations_of_caches_are_reserved() {
        assert!(RESERVED_PREFIXES.contains(&"tiebeam/caches/"));
    }
}
