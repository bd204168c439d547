use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the controller of replicas does and plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RebalanceView {
    /// Whether the controller has done all that it can without a command or the return of a node. For one topic: whether
    /// all its replicas are in place.
    pub is_done: bool,
    /// How many groups are moving.
    pub moves_running: u64,
    /// How many further groups would move in a rebalancing.
    pub moves_planned: u64,
    /// The size of the replicas that both kinds of moves add.
    pub bytes_left: u64,
    /// How many transfers would even out the leaders, with the replicas where they are.
    pub leader_transfers: u64,
    /// The first 1,000 moves, beginning with those that are under way.
    pub moves: Vec<MoveView>,
    /// Sentences about the nodes, and about up to ten groups, that the controller waits for.
    pub waits_for: Vec<String>,
    /// The cores and the nodes that are leaving, in order of id.
    pub cores: Vec<CoreLoadView>,
}

/// A change of the nodes that hold a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MoveView {
    /// What the group holds: `flights/3`, `workflow/12`.
    pub name: String,
    /// The nodes that hold it before.
    pub from: Vec<u64>,
    /// The nodes that hold it afterwards.
    pub to: Vec<u64>,
    /// The size of a replica; 0 if it is unknown.
    pub bytes: u64,
    /// Why it is to move, or `under way`, or `stalled` if it is under way and makes no progress.
    pub reason: String,
}

impl MoveView {
    /// Describes a move.
    #[must_use]
    pub const fn new(name: String, from: Vec<u64>, to: Vec<u64>, bytes: u64, reason: String) -> Self {
        Self { name, from, to, bytes, reason }
    }
}

/// A core with the partitions of topics and workflows that it holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CoreLoadView {
    /// The id of the core as a node of the cluster.
    pub id: u64,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// `up`, `down`, `lost`, `draining` or `leaving`.
    pub state: String,
    /// Whether it votes in the group `meta`.
    pub votes: bool,
    /// How many replicas it holds, including those that are moving to it or off it.
    pub replicas: u64,
    /// How many of them lead.
    pub leaders: u64,
    /// The size of their records.
    pub bytes: u64,
    /// Why it can't be emptied without an operator's help, if it is draining or leaving.
    pub obstacle: Option<String>,
}
