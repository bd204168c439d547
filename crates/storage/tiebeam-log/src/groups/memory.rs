//! Keeps the logs and snapshots of chosen groups in memory.
//!
//! Their replicas share a second log. One that restarts has an empty log, and rejoins as after the loss of a disk. If
//! too many restart at once, nobody can let them in again, and the caller must replace the group by a new one. The same
//! group is never founded twice: replicas and clients that remember its first life would mix up the two.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_storage::disk::Disk;
use tiebeam_storage::{Config, SnapshotStore, StateSlot, Wal};
use tiebeam_wire::GroupId;
use tiebeam_world::{blocking_io, lock};
use tokio::sync::{OnceCell, oneshot};

use super::{Groups, Inner};
use crate::group::Rejoining;

/// The size of the log's files and of its cache. Both are small, because they take the same memory as the data.
const SEGMENT_BYTES: usize = 4 * 1024 * 1024;

/// A log, and the snapshots of its groups.
pub(super) type Storage = (Arc<Wal>, SnapshotStore);

#[derive(Default)]
pub(super) struct Memory {
    storage: OnceCell<Storage>,
    groups: Mutex<BTreeSet<GroupId>>,
}

impl Memory {
    /// Returns the storage of `group`, if it is in memory.
    pub(super) fn of(&self, group: GroupId) -> Option<&Storage> {
        self.storage.get().filter(|_| lock(&self.groups).contains(&group))
    }

    pub(super) fn forget(&self, group: GroupId) {
        lock(&self.groups).remove(&group);
    }
}

impl Inner {
    /// Returns where the replica of `group` keeps its data.
    pub(super) fn storage(&self, group: GroupId) -> Storage {
        self.memory.of(group).cloned().unwrap_or_else(|| (Arc::clone(&self.wal), self.snapshots.clone()))
    }
}

impl Groups {
    /// Makes [`Groups::open`] keep the data of `group` on `memory`, a disk that is empty at each start. The first call
    /// chooses that disk for all groups.
    ///
    /// The node's own disk only gets a mark, so that the group is among [`Groups::stored`] after a restart. It must be
    /// opened with [`Founding::Never`](crate::Founding::Never) then.
    ///
    /// # Errors
    /// The error of either disk.
    pub fn keep_in_memory(&self, group: GroupId, memory: Arc<dyn Disk>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.inner.memory.storage.get_or_try_init(|| blocking_io(move || open(memory))).await?;
            lock(&self.inner.memory.groups).insert(group);
            let (done, written) = oneshot::channel();
            let mark =
                self.inner.wal.group(group).put_state(StateSlot::Vote, Bytes::new(), |result| drop(done.send(result)));
            mark.map_err(io::Error::other)?;
            written.await.map_err(io::Error::other)?.map_err(io::Error::other)
        })
    }

    /// Asks the other replicas whether this node's empty replica of `group` can rejoin. Returns `None` if it has
    /// rejoined or isn't open.
    pub fn rejoining(&self, group: GroupId) -> BoxFuture<'_, Option<Rejoining>> {
        let replica = self.inner.open.read().get(&group).cloned();
        Box::pin(async move { replica?.rejoining().await })
    }
}

fn open(memory: Arc<dyn Disk>) -> io::Result<Storage> {
    let config = Config { segment_bytes_max: SEGMENT_BYTES as u64, cache_bytes_max: SEGMENT_BYTES, ..Config::new("/") };
    let (wal, _) = Wal::open(config, Arc::clone(&memory)).map_err(io::Error::other)?;
    Ok((Arc::new(wal), SnapshotStore::open("/", memory).map_err(io::Error::other)?))
}
