//! Removes the replicas of deleted groups from a node.

use std::io;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use tiebeam_storage::Wal;
use tiebeam_wire::GroupId;
use tiebeam_world::write_lock;
use tokio::sync::oneshot;

use super::Groups;

impl Groups {
    /// Returns the groups that have data on this node's disk, open or not, in order.
    #[must_use]
    pub fn stored(&self) -> Vec<GroupId> {
        self.inner.wal.groups()
    }

    /// Stops this node's replica of `group`, if it is open, and removes its log, snapshots and checkpoints from the
    /// disk.
    ///
    /// Call this only for a group that was deleted on all nodes or has removed this member, because the other replicas
    /// aren't asked whether they need this one.
    ///
    /// # Errors
    /// The error of the disk. The replica is stopped then; a repeated call continues where this one failed.
    pub fn remove(&self, group: GroupId) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.inner.has_all_logs.store(false, Ordering::Release);
            let replica = write_lock(&self.inner.open).remove(&group);
            if let Some(replica) = replica {
                replica.stop().await;
            }
            // Snapshots first: a log without its snapshots is still found by `stored`, and removed the next time.
            let (wal, snapshots) = self.inner.storage(group);
            let removed = tiebeam_world::blocking(move || {
                snapshots.checkpoints()?.remove(group)?;
                snapshots.remove(group)
            })
            .await;
            removed.map_err(io::Error::other)?.map_err(io::Error::other)?;
            remove_log(&wal, group).await?;
            if self.inner.memory.of(group).is_some() {
                // The mark on the disk.
                remove_log(&self.inner.wal, group).await?;
                self.inner.memory.forget(group);
            }
            Ok(())
        })
    }
}

async fn remove_log(wal: &Wal, group: GroupId) -> io::Result<()> {
    let (done, removed) = oneshot::channel();
    // An error of `send` means that the caller has stopped waiting.
    wal.group(group).remove(move |result| drop(done.send(result))).map_err(io::Error::other)?;
    match removed.await {
        Ok(result) => result.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("write-ahead log was closed before the group was removed")),
    }
}
