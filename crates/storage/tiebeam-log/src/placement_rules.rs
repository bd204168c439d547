//! What the caller has decided about the replicas of a node, beside the voters of each group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::{ReadMostly, lock};

use crate::founding_hold::FoundingHold;

/// How long a node refuses leaderships after it was starved. A processor's quota may suffice for a follower, so the
/// node looks healthy as soon as it no longer leads.
const STARVATION_MEMORY: Duration = Duration::from_mins(5);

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
    pub(crate) nodes_with_files: ReadMostly<Option<BTreeSet<NodeId>>>,
    /// When the node last gave up all its leaderships.
    pub(crate) stepped_down_at: Mutex<Option<Instant>>,
    /// Whether the replicas must wait before they found a group.
    pub(crate) founding_hold: FoundingHold,
    /// When the node was last starved of processor time.
    starved_at: Mutex<Option<Instant>>,
}

impl PlacementRules {
    /// Records that the node is starved. It counts as stepped down, so that the caller plans no leaders for it.
    pub(crate) fn note_starvation(&self, now: Instant) {
        *lock(&self.starved_at) = Some(now);
        *lock(&self.stepped_down_at) = Some(now);
    }

    /// Returns whether the node was starved lately. It then takes a leadership only from a node that must give it up.
    pub(crate) fn was_starved(&self, now: Instant) -> bool {
        lock(&self.starved_at).is_some_and(|starved| now.since(starved) < STARVATION_MEMORY)
    }
}
