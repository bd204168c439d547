//! Removes the replicas of deleted and moved groups from a node.
//!
//! A log can't be opened without its snapshots, and snapshots without their log would become the state of a later
//! replica. So a removal first replaces the vote by a tombstone, then removes the snapshots, and then the log with the
//! tombstone. The node's next start finishes the removal of each log that has one.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_state_store::Files;
use tiebeam_storage::{SnapshotStore, StateSlot, Wal, WriteError};
use tiebeam_wire::GroupId;
use tiebeam_world::{blocking_io, error_chain};
use tokio::sync::oneshot;

use super::Groups;
use crate::term_starts::TermStarts;

/// Takes the place of the vote. No vote has this version.
const TOMBSTONE: Bytes = Bytes::from_static(&[0]);

impl Groups {
    /// Returns the groups that have data on this node's disk, open or not, in order.
    #[must_use]
    pub fn stored(&self) -> Vec<GroupId> {
        self.inner.wal.groups()
    }

    /// Stops this node's replica of `group`, if it is open, and removes its log, snapshots and checkpoints from the
    /// disk. After a crash the node has all of them or none.
    ///
    /// Call this only for a group that was deleted on all nodes or has removed this member, because the other replicas
    /// aren't asked whether they need this one.
    ///
    /// # Errors
    /// The error of the disk. The replica is stopped then; a repeated call continues where this one failed.
    pub fn remove(&self, group: GroupId) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.inner.has_all_logs.store(false, Ordering::Release);
            let replica = self.inner.open.write().remove(&group);
            if let Some(replica) = replica {
                replica.stop().await;
            }
            let (wal, snapshots) = self.inner.storage(group);
            write(|done| wal.group(group).put_state(StateSlot::Vote, TOMBSTONE, done)).await?;
            blocking_io(move || remove_snapshots(&snapshots, group)).await?;
            write(|done| wal.group(group).remove(done)).await?;
            if self.inner.memory.of(group).is_some() {
                // The mark on the disk.
                write(|done| self.inner.wal.group(group).remove(done)).await?;
                self.inner.memory.forget(group);
            }
            Ok(())
        })
    }

    /// Removes the rest of a replica whose removal has failed, so that a new one begins empty.
    pub(super) async fn finish_failed_removal(&self, group: GroupId) -> io::Result<()> {
        let (wal, snapshots) = self.inner.storage(group);
        if !has_tombstone(&wal, group) {
            return Ok(());
        }
        blocking_io(move || remove_snapshots(&snapshots, group)).await?;
        write(|done| wal.group(group).remove(done)).await
    }
}

/// Finishes the removals that a crash has interrupted. This blocks, so that [`Groups::stored`] never lists these
/// groups.
pub(super) fn finish_interrupted(wal: &Wal, snapshots: &SnapshotStore) {
    for group in wal.groups().into_iter().filter(|group| has_tombstone(wal, *group)) {
        // The write isn't awaited: if it is lost, so are all later ones, and the next start repeats it.
        let remove_log = |()| wal.group(group).remove(drop).map_err(io::Error::other);
        if let Err(error) = remove_snapshots(snapshots, group).and_then(remove_log) {
            tracing::warn!(
                %group,
                error = error_chain(&error),
                "interrupted removal of a replica can't be finished yet"
            );
        }
    }
}

fn has_tombstone(wal: &Wal, group: GroupId) -> bool {
    wal.group(group).state(StateSlot::Vote) == Some(TOMBSTONE)
}

fn remove_snapshots(snapshots: &SnapshotStore, group: GroupId) -> io::Result<()> {
    let removed = snapshots.checkpoints().and_then(|checkpoints| checkpoints.remove(group));
    removed.and_then(|()| snapshots.remove(group)).map_err(io::Error::other)?;
    TermStarts { group, snapshots: snapshots.clone() }.remove()?;
    Files::new(snapshots, group).remove_unused()
}

type Done = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// Begins a write to a log, and waits until it is durable.
async fn write(begin: impl FnOnce(Done) -> Result<(), WriteError>) -> io::Result<()> {
    let (done, written) = oneshot::channel();
    // An error of `send` means that the caller has stopped waiting.
    begin(Box::new(move |result| drop(done.send(result)))).map_err(io::Error::other)?;
    match written.await {
        Ok(result) => result.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("write-ahead log was closed before the group was removed")),
    }
}
