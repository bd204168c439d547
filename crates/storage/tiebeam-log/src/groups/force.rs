//! Reports what the replicas of a node have, and continues groups that have lost their majority for good.

use std::collections::BTreeSet;
use std::io;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::blocking_io;

use super::Groups;
use crate::group::{ForceError, ForceVoter, LogPosition};
use crate::store::Store;

/// What a node has of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLog {
    /// The group that the log belongs to. Its replica needn't be open.
    pub group: GroupId,
    /// The last entry; none if the replica is empty.
    pub last: Option<LogPosition>,
    /// The last entry that the replica knows to be committed.
    pub committed: Option<LogPosition>,
    /// The sets of voters that each need a majority: two while the voters change, and none if they are unknown.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Whether the replica works.
    pub state: ReplicaLogState,
}

/// Whether the replica of a [`ReplicaLog`] works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplicaLogState {
    /// It runs, or hibernates.
    Open,
    /// It runs, but its log is an older copy, or a copy that isn't admitted, so it doesn't vote.
    Outdated,
    /// It is on the disk, but the node hasn't opened it.
    Closed,
    /// It has stopped until the node restarts.
    Stopped,
}

impl Groups {
    /// Returns what this node has of each group that is open or on its disk, in the order of the groups. This reads the
    /// last entry of each log, and wakes no replica.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn logs(&self) -> BoxFuture<'_, io::Result<Vec<ReplicaLog>>> {
        Box::pin(async move {
            let outdated = match &self.inner.starts {
                Some(starts) => starts.outdated().await,
                None => BTreeSet::new(),
            };
            let open = self.inner.open.read().clone();
            let all: BTreeSet<GroupId> = self.stored().into_iter().chain(open.keys().copied()).collect();

            let groups = self.clone();
            let log = move |group: GroupId| {
                let (wal, _) = groups.inner.storage(group);
                let store = Store::new(wal.group(group), 1);
                let (last, committed) = store.last_and_committed()?;

                let is_unadmitted =
                    groups.inner.starts.as_ref().is_some_and(|starts| starts.admission.is_pending(group));
                let state = match open.get(&group) {
                    None => ReplicaLogState::Closed,
                    Some(replica) if replica.leadership().stopped.is_some() => ReplicaLogState::Stopped,
                    Some(replica)
                        if is_unadmitted
                            || outdated.contains(&group)
                            || replica.may_have_old_membership()
                            || replica.lacks_required_entry() =>
                    {
                        ReplicaLogState::Outdated
                    }
                    Some(_) => ReplicaLogState::Open,
                };

                let voters = open.get(&group).map(|replica| replica.voter_sets()).unwrap_or_default();
                let last = last.map(LogPosition::of);
                let committed = committed.map(LogPosition::of);
                Ok(ReplicaLog { group, last, committed, voters, state })
            };

            blocking_io(move || all.into_iter().map(log).collect()).await
        })
    }

    /// Makes this node's replica the only voter of its group, without asking a majority, and returns when it leads. All
    /// entries of its log count as committed then. An empty replica begins the group again. The call can be repeated.
    ///
    /// **This loses the entries that only other replicas have.** Call it for the most advanced surviving replica, and
    /// only after the nodes of the lost replicas are refused by all others for good.
    ///
    /// # Errors
    /// [`ForceError`].
    pub fn force_voter(&self, order: ForceVoter) -> BoxFuture<'_, Result<(), ForceError>> {
        let replica = self.inner.open.read().get(&order.group).cloned();
        Box::pin(async move {
            let closed = || ForceError::NotYet { group: order.group, reason: "its replica isn't open".to_owned() };
            replica.ok_or_else(closed)?.force_voter(order).await
        })
    }
}
