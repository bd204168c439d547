//! Lets a controller see where the groups of a node are, and move their leaders.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::lock;

use super::Groups;
use crate::group::{LedGroup, Replica};

/// How often a closed replica is checked for a snapshot that is still being written, and for how long.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(20);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

impl Groups {
    /// Names the nodes that are to get the log of `group` without voting. [`Groups::move_replicas`] adds those that are
    /// up.
    pub fn set_learners(&self, group: GroupId, learners: BTreeSet<NodeId>) {
        lock(&self.inner.rules.learners).insert(group, learners);
    }

    /// Stops the transfers by which the groups spread their leaders themselves, except for [`GroupId::META`]. The
    /// caller does that with [`Groups::transfer_leadership_of`].
    pub fn leave_leaders_to_caller(&self) {
        self.inner.rules.caller_spreads_leaders.store(true, Ordering::Relaxed);
    }

    /// Returns when [`Groups::transfer_leadership`] was last called, or the node was last starved.
    #[must_use]
    pub fn stepped_down_at(&self) -> Option<Instant> {
        *lock(&self.inner.rules.stepped_down_at)
    }

    /// Returns the groups that this node believes to lead. Wakes none of them.
    #[must_use]
    pub fn led(&self) -> Vec<LedGroup> {
        self.inner.open.read().values().filter_map(|replica| replica.led()).collect()
    }

    /// Returns whether this node leads `group`, and a majority has committed that exactly `voters` are its members.
    pub fn is_committed_to(&self, group: GroupId, voters: BTreeSet<NodeId>) -> BoxFuture<'static, bool> {
        let replica = self.find_open(group);
        Box::pin(async move {
            let Some(replica) = replica else { return false };
            replica.is_committed_to(voters).await
        })
    }

    /// Transfers the leadership of `group` to the voter `to`, if this node leads it and that one can take over.
    pub fn transfer_leadership_of(&self, group: GroupId, to: NodeId) -> BoxFuture<'static, ()> {
        let replica = self.find_open(group);
        Box::pin(async move {
            if let Some(replica) = replica {
                replica.transfer_if_possible(to).await;
            }
        })
    }

    /// As [`Groups::is_needed`], for one group.
    pub fn is_needed_by(&self, group: GroupId) -> BoxFuture<'static, bool> {
        let replica = self.find_open(group);
        Box::pin(async move {
            let Some(replica) = replica else { return false };
            replica.is_needed().await
        })
    }

    /// Stops this node's replica of `group`, if it is open. Its data stays, and it can be opened again.
    pub fn close(&self, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let replica = self.inner.open.write().remove(&group);
            let Some(replica) = replica else { return };
            replica.stop().await;
            // A snapshot that appeared after the removal of the log would become the state of a later replica.
            let built = async {
                while replica.shared.snapshots.is_building() {
                    tiebeam_world::sleep(SNAPSHOT_PAUSE).await;
                }
            };
            if tiebeam_world::timeout(SNAPSHOT_TIMEOUT, built).await.is_err() {
                tracing::warn!(%group, "closed replica is still writing a snapshot");
            }
        })
    }

    fn find_open(&self, group: GroupId) -> Option<Arc<Replica>> {
        self.inner.open.read().get(&group).cloned()
    }
}
