use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Asks for the plan of a recovery from a lost majority, or carries it out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RecoveryRequest {
    /// The cores that are lost permanently. A plan without any takes those that are down or have lost their data.
    pub lost: Vec<u64>,
    /// Whether to recover. Otherwise nothing changes.
    pub confirm: bool,
    /// Whether groups without a surviving replica begin again, empty. Otherwise they stay offline.
    pub accept_empty: bool,
}

/// The plan of a recovery, and how far it has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecoveryView {
    /// The cores that are removed permanently.
    pub lost: Vec<u64>,
    /// The cores that continue.
    pub survivors: Vec<u64>,
    /// The groups that had no majority when the request came: `meta`, then those without a surviving replica, then the
    /// others. At most 10,000 are listed.
    pub groups: Vec<RecoveredGroup>,
    /// How many such groups there are.
    pub group_count: u64,
    /// How many of them have no surviving replica.
    pub without_replica_count: u64,
    /// Whether the recovery is complete. If a confirmed one isn't, send the request again.
    pub is_complete: bool,
    /// What a confirmed recovery waits for, if it isn't complete.
    pub waits_for: Option<String>,
}

/// A group that has lost its majority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecoveredGroup {
    /// The id of the Raft group, as the cluster's status shows it.
    pub group: u64,
    /// What it holds: `meta`, `workflow/NUMBER` or `TOPIC/PARTITION`.
    pub name: String,
    /// Its topic, if it is a partition.
    pub topic: Option<String>,
    /// Its voters, as far as a surviving replica knows them.
    pub voters: Vec<u64>,
    /// The core with the most advanced surviving replica; none if no replica has survived.
    pub source: Option<u64>,
    /// How many log entries that replica has had.
    pub entries: u64,
    /// Up to where the data is certainly kept: the revision of the keys, or the end offset of a partition.
    pub kept_until: Option<u64>,
}
