//! The counters, sets and maps that all nodes change at once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Data;
use crate::operation::choices;

choices! {
    /// The kind of a collection of shared data. Collections of different kinds may have the same name.
    #[non_exhaustive]
    pub enum SharedKind {
        /// A number.
        Counter = "counter",
        /// A set of strings.
        Set = "set",
        /// A map from strings to bytes.
        Map = "map",
    }
}

/// A counter, a set or a map, as the answering node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SharedCollection {
    /// Whether it is a counter, a set or a map.
    pub kind: SharedKind,
    /// The name that programs use for it.
    pub name: String,
    /// The value of a counter, or the number of entries of a set or a map.
    pub count: i64,
}

/// A key of a map with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SharedEntry {
    /// The key within the map.
    pub key: String,
    /// The bytes that were put last.
    pub value: Data,
}

/// The result of a change of shared data, which is in effect on the answering node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SharedChange {
    /// Whether a majority of the voting cores has the change on their disks. If not, it reaches them later, unless
    /// the answering node dies first.
    pub is_stored: bool,
    /// The value of a counter after an addition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
}

impl SharedCollection {
    /// Describes a collection.
    #[must_use]
    pub const fn new(kind: SharedKind, name: String, count: i64) -> Self {
        Self { kind, name, count }
    }
}

impl SharedEntry {
    /// Describes an entry.
    #[must_use]
    pub const fn new(key: String, value: Data) -> Self {
        Self { key, value }
    }
}

impl SharedChange {
    /// Describes a change.
    #[must_use]
    pub const fn new(is_stored: bool, count: Option<i64>) -> Self {
        Self { is_stored, count }
    }
}
