//! What the cluster reports about a bridge.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::LossView;

/// A bridge with its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BridgeView {
    /// The name in the bridge's spec, by which other operations select it.
    pub name: String,
    /// Its source, without credentials.
    pub from: String,
    /// Its target, without credentials.
    pub to: String,
    /// Whether it copies records at present. `last_error` tells why it retries or fails.
    pub state: BridgeState,
    /// The node that runs it.
    pub node: Option<String>,
    /// Its version, from 1.
    pub version: u64,
    /// The user who applied that version.
    pub by: String,
    /// The time of that, in milliseconds since 1970.
    pub at_ms: i64,
    /// The consumer group that holds its offsets.
    pub group: String,
    /// The records that wait in its source; none if that is unknown.
    pub lag: Option<u64>,
    /// The records that were deleted before it had finished them, in the partitions that have answered.
    #[serde(default)]
    pub lost: Vec<LossView>,
    /// The records that its present node has copied.
    pub copied: u64,
    /// The records that its present node has left out, because they had arrived before or would go round in a loop.
    pub skipped: u64,
    /// The topic that gets the records which can't be copied.
    pub dead_letter_topic: String,
    /// The letters in that topic that weren't sent again; none if it doesn't answer.
    pub dead_letters: Option<u64>,
    /// The last failure on its present node.
    pub last_error: Option<BridgeFailure>,
}

/// The state of a bridge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BridgeState {
    /// No node runs it: its node has just died, or no node's program has its connector.
    Unplaced,
    /// Its node connects to the other system.
    #[default]
    Starting,
    /// It is connected, and copies records.
    Running,
    /// It has failed, and connects again soon.
    Retrying,
    /// It has failed so often in a row that its circuit breaker is open. It goes on trying at longer intervals.
    Failing,
    /// It is paused.
    Paused,
}

/// A failure of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BridgeFailure {
    /// The time, in milliseconds since 1970.
    pub at_ms: i64,
    /// The name of the node.
    pub node: String,
    /// What has failed and why, as text for people.
    pub error: String,
}

/// The result of applying a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppliedBridge {
    /// Its version, from 1.
    pub version: u64,
    /// Whether that version is new.
    pub changed: bool,
    /// Whether it is paused. Applying a bridge doesn't resume it.
    pub paused: bool,
}

impl BridgeState {
    /// Returns the state's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unplaced => "unplaced",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Failing => "failing",
            Self::Paused => "paused",
        }
    }
}
