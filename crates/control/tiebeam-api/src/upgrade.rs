use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster's version, and what its nodes support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeView {
    /// The cluster version that is in use.
    pub version: u32,
    /// The newest cluster version that the asked node's program supports.
    pub newest: u32,
    /// All cores of the layout and all members that are up, in order of id.
    pub nodes: Vec<NodeVersionView>,
    /// What prevents raising the version to `newest`; empty if nothing does.
    pub obstacles: Vec<String>,
}

/// The versions and the clock of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeVersionView {
    /// The id of the node, as the list of members has it.
    pub id: u64,
    /// Its name; empty if unknown.
    pub name: String,
    /// `core` or `edge`.
    pub role: String,
    /// The cluster version that it uses; none if it didn't answer.
    pub version: Option<u32>,
    /// The newest cluster version that its program supports; none if it didn't answer.
    pub supported: Option<u32>,
    /// By how much its clock is ahead of the majority's time, in milliseconds; none if it didn't tell.
    pub clock_skew_ms: Option<i64>,
    /// Whether it knows no time on which a majority agrees, so that its timers and retention wait.
    pub waits_for_time: bool,
}

/// The checksum of one replica's state. Replicas of a group that have applied equally many entries have equal ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateChecksum {
    /// The group's id.
    pub group: u64,
    /// Entries applied by this replica.
    pub applied: u64,
    /// The CRC-32C of the encoded state.
    pub checksum: u32,
}
