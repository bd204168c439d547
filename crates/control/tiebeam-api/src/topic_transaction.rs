use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A transaction in topics that hasn't ended yet. Readers of its partitions wait at its first record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TopicTransactionView {
    /// The transactional id of its producer, by which the transaction can be aborted.
    pub id: String,
    /// Whether its outcome is decided.
    pub state: TopicTransactionState,
    /// The time since it began, in milliseconds.
    pub age_ms: u64,
    /// The age at which it is aborted if it is still open, in milliseconds.
    pub timeout_ms: u64,
    /// The partitions in which it may have records, by topic.
    pub partitions: BTreeMap<String, Vec<u32>>,
}

/// The state of a [`TopicTransactionView`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TopicTransactionState {
    /// It takes records and offsets.
    #[default]
    Open,
    /// It is committed, and some partitions may not know that yet.
    Committing,
    /// It is aborted, and some partitions may not know that yet.
    Aborting,
}

impl TopicTransactionState {
    /// Returns its name in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Committing => "committing",
            Self::Aborting => "aborting",
        }
    }
}
