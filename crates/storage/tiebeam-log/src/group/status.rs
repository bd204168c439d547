//! What a replica knows about its group: its leader, its voters, and the nodes that are to hold it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId};

/// The status of a replica on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The group that the replica belongs to.
    pub group: GroupId,
    /// The voters that the replica knows of. During a change, these are the old and the new ones.
    pub members: Vec<NodeId>,
    /// The nodes that are to vote. They differ from the voters while replicas move.
    pub holders: Vec<NodeId>,
    /// The newest term that this replica knows.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The number of entries applied by this replica.
    pub applied: u64,
    /// Why the replica is stopped for good, if it is.
    pub stopped: Option<String>,
    /// Whether it is quiesced: it sends and expects no heartbeats, because the group is idle.
    pub rests: bool,
}

/// The nodes that are to hold a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// The nodes that are to vote.
    pub voters: BTreeSet<NodeId>,
    /// Other nodes that may still have a replica.
    pub before: BTreeSet<NodeId>,
}

/// A group that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LedGroup {
    /// A group whose replica on this node believes that it leads.
    pub group: GroupId,
    /// The term in which it leads.
    pub term: u64,
    /// The voters, in order; during a change, the new ones.
    pub voters: Vec<NodeId>,
    /// Whether a change of the members isn't complete, so that the group may still depend on its earlier voters.
    pub is_changing: bool,
}

/// A term in which this replica leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub u64);

/// The leadership that this replica knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) leader: Option<NodeId>,
    /// Why the replica is stopped for good, if it is.
    pub(crate) stopped: Option<String>,
}
