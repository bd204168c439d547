//! Lets a node that may have lost its disk keep its replicas from founding groups.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

/// Whether the replicas of a node must wait before they found a group, or agree that another one does.
///
/// A replica only asks the members of its group, and these may all be empty although the group exists elsewhere. Its
/// node knows more. The hold doesn't keep a replica from rejoining a group that has a leader.
#[derive(Debug, Default)]
pub struct FoundingHold {
    is_held: AtomicBool,
    /// Cores that have the log of `meta`. The replica of `meta` may not have been opened with them.
    cores_with_log: Mutex<BTreeSet<NodeId>>,
}

impl FoundingHold {
    /// Stops the founding of groups.
    pub fn hold(&self) {
        self.is_held.store(true, Ordering::Release);
    }

    /// Lets groups be founded again, which is the default.
    pub fn release(&self) {
        lock(&self.cores_with_log).clear();
        self.is_held.store(false, Ordering::Release);
    }

    /// Returns whether the founding of groups is stopped.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    /// Makes the replica of `meta` also ask `cores` to let it in, until the hold is released.
    pub fn rejoin_through(&self, cores: BTreeSet<NodeId>) {
        *lock(&self.cores_with_log) = cores;
    }

    /// Returns the nodes that the replica of `group` asks beside its members.
    pub(crate) fn further_members(&self, group: GroupId) -> BTreeSet<NodeId> {
        if group == GroupId::META { lock(&self.cores_with_log).clone() } else { BTreeSet::new() }
    }
}
