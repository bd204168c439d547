//! Helps replicas whose disks may have gone back in time, and reports those of this node.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::{GroupId, NodeId, codec};
use tiebeam_world::blocking_io;

use super::{Groups, Inner};
use crate::group::Replica;
use crate::message::WIRE_VERSION;
use crate::peer_log::PeerLog;
use crate::store::Store;
use crate::term_starts::TermStarts;

/// Why a peer's question about this node's log has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogQueryError {
    #[error("index can't be decoded: {0}")]
    Undecodable(DecodeError),
    #[error("log of group {group} can't be read: {cause}")]
    Unreadable { group: GroupId, cause: io::Error },
}

impl Groups {
    /// Returns the groups whose replicas here lack entries that they have acknowledged, because the disk has gone back
    /// in time. Each gets them from its leader. Wakes none of them.
    #[must_use]
    pub fn outdated(&self) -> Vec<GroupId> {
        self.select(Replica::has_outdated_disk)
    }

    /// Returns the groups of which this node was the only voter, if its disk has gone back in time. Nothing can tell
    /// what they have lost. `held` are the groups that the disk had at the node's start.
    #[must_use]
    pub fn outdated_without_peers(&self, held: &[GroupId]) -> Vec<GroupId> {
        let held: BTreeSet<GroupId> = held.iter().copied().collect();
        let has_lost_entries = self.select(Replica::has_lost_entries).iter().any(|group| held.contains(group));
        let is_restored = self.inner.starts.as_ref().is_some_and(|starts| starts.is_restored());
        if !has_lost_entries && !is_restored {
            return Vec::new();
        }

        let mut groups = self.select(Replica::has_only_disk);
        groups.retain(|group| held.contains(group));
        groups
    }

    /// Returns the groups whose replicas here have stopped, because they have committed entries that their leader
    /// lacks.
    #[must_use]
    pub fn in_conflict(&self) -> Vec<GroupId> {
        self.select(Replica::is_in_conflict)
    }

    /// Returns whether this node's replica of `group` has committed entries that the group has lost, and must be kept
    /// although the group has moved to other nodes. It is then [in conflict](Groups::in_conflict).
    pub fn has_last_copy(&self, group: GroupId) -> BoxFuture<'static, bool> {
        let replica = self.inner.open.read().get(&group).cloned();
        Box::pin(async move {
            let Some(replica) = replica else { return false };
            replica.has_last_copy().await
        })
    }

    fn select(&self, is_selected: fn(&Replica) -> bool) -> Vec<GroupId> {
        self.inner.replicas().iter().filter(|replica| is_selected(replica)).map(|replica| replica.id).collect()
    }
}

impl Inner {
    /// Tells `asker` what this node knows about `group`. The replica needn't be open yet.
    pub(super) fn describe_log(&self, group: GroupId, asker: NodeId) -> Result<Bytes, LogQueryError> {
        let (wal, _) = self.storage(group);
        let store = Store::new(wal.group(group), 1);

        // A disk that hangs would not return the last entry.
        let ends = if wal.is_hung() {
            store.committed().map(|committed| (committed, committed))
        } else {
            store.last_and_committed()
        };
        let (last, committed) = ends.map_err(|cause| LogQueryError::Unreadable { group, cause })?;

        let acknowledged = self.open.read().get(&group).and_then(|replica| replica.acknowledged_by(asker));
        Ok(codec::encode(WIRE_VERSION, &PeerLog { last, committed, acknowledged }).into())
    }

    /// Answers [`Kind::CommittedUpTo`](crate::message::Kind::CommittedUpTo). The replica needn't be open yet.
    pub(super) fn find_committed(
        &self,
        group: GroupId,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, LogQueryError>> {
        let (wal, snapshots) = self.storage(group);
        let store = Store::new(wal.group(group), 1);
        let starts = TermStarts { group, snapshots };

        Box::pin(async move {
            let index = codec::decode(WIRE_VERSION, &body).map_err(LogQueryError::Undecodable)?;
            let entry = blocking_io(move || starts.committed_up_to(&store, index)).await;
            let entry = entry.map_err(|cause| LogQueryError::Unreadable { group, cause })?;
            Ok(codec::encode(WIRE_VERSION, &entry).into())
        })
    }
}
