//! What the caller has decided about the replicas of a node, beside the voters of each group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use tiebeam_wire::{GroupId, Instant, NodeId};

/// Shared by all replicas of a node.
#[derive(Debug, Default)]
pub(crate) struct PlacementRules {
    /// The members that get a group's log and never vote.
    pub(crate) learners: Mutex<BTreeMap<GroupId, BTreeSet<NodeId>>>,
    /// Whether the caller spreads the leaders of all groups but `meta`.
    pub(crate) caller_spreads_leaders: AtomicBool,
    /// Whether the node accepts no leadership and no new vote, because a call of its disk hangs.
    pub(crate) has_hung_disk: AtomicBool,
    /// See [`Groups::set_nodes_with_files`](crate::Groups::set_nodes_with_files).
    pub(crate) nodes_with_files: Mutex<Option<BTreeSet<NodeId>>>,
    /// When the node last gave up all its leaderships.
    pub(crate) stepped_down_at: Mutex<Option<Instant>>,
}
