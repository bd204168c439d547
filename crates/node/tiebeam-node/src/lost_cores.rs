//! Keeps out the cores that a recovery has given up.
//!
//! With their disks, such cores may still be a majority of their former groups, and their logs have diverged from those
//! of the survivors. So a node must refuse them from its first packet on, before it can read the layout. It lists them
//! in a file of its data directory, one id a line. A second file names the cluster, since a later one may use the ids
//! again.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tiebeam_cluster::Cluster;
use tiebeam_storage::disk::Disk;
use tiebeam_wire::NodeId;
use tokio::sync::{Mutex, watch};

use crate::data_dir::{self, DataDirError, LOST_EPOCH_FILE, LOST_FILE};
use crate::first_epoch_file;

/// The lost cores that a node refuses.
#[derive(Debug)]
pub(crate) struct LostCores {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    cluster: Cluster,
    stored: watch::Sender<BTreeSet<NodeId>>,
    /// The content of [`LOST_EPOCH_FILE`]. It is locked while either file is written.
    first_epoch: Mutex<Option<u64>>,
}

impl LostCores {
    /// Reads the list in `dir`, and makes `cluster` refuse these cores whatever its configuration says later.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, cluster: Cluster) -> Result<Self, DataDirError> {
        let stored = data_dir::read_ids_on(&*disk, dir, LOST_FILE)?;
        let damaged = |error: io::Error| DataDirError::Damaged { path: dir.join(LOST_FILE), reason: error.to_string() };
        // Not `forget`: gossip may have named a core of a later cluster by now, whose registrations must stay.
        for core in &stored {
            cluster.ban(*core).map_err(|error| damaged(io::Error::other(error)))?;
        }

        // Without this file the list counts for the cluster that the node meets next, which is the safe side.
        let text = data_dir::read_text(&*disk, &dir.join(LOST_EPOCH_FILE)).unwrap_or_default();
        let first_epoch = Mutex::new(first_epoch_file::decode(&text));
        Ok(Self { disk, dir: dir.to_owned(), cluster, stored: watch::Sender::new(stored), first_epoch })
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.stored.subscribe()
    }

    /// Adds `cores` to the list durably, and closes their connections.
    pub(crate) async fn add(&self, cores: &BTreeSet<NodeId>) -> io::Result<()> {
        let _writing = self.first_epoch.lock().await;
        let all = &*self.stored.borrow() | cores;
        if all == *self.stored.borrow() {
            return Ok(());
        }
        refuse(&self.cluster, cores)?;
        self.store(all).await?;
        tracing::warn!(?cores, "a recovery has given up these cores: they are refused for good");
        Ok(())
    }

    /// Returns the first epoch of the cluster that has lost the cores, if it is recorded.
    pub(crate) async fn first_epoch(&self) -> Option<u64> {
        *self.first_epoch.lock().await
    }

    /// Records the first epoch of the cluster. It also shows, after a restart, that the cluster was founded.
    pub(crate) async fn set_first_epoch(&self, first: u64) -> io::Result<()> {
        let mut recorded = self.first_epoch.lock().await;
        if *recorded != Some(first) {
            self.write(LOST_EPOCH_FILE, first_epoch_file::encode(first)).await?;
            *recorded = Some(first);
        }
        Ok(())
    }

    /// Removes all cores but `kept` from the list. The caller lets them connect again.
    pub(crate) async fn retain(&self, kept: &BTreeSet<NodeId>) -> io::Result<()> {
        let _writing = self.first_epoch.lock().await;
        let rest = &*self.stored.borrow() & kept;
        self.store(rest).await
    }

    async fn store(&self, cores: BTreeSet<NodeId>) -> io::Result<()> {
        self.write(LOST_FILE, cores.iter().map(|core| format!("{}\n", core.0)).collect()).await?;
        self.stored.send_replace(cores);
        Ok(())
    }

    async fn write(&self, name: &'static str, text: String) -> io::Result<()> {
        let disk = Arc::clone(&self.disk);
        let dir = self.dir.clone();
        tiebeam_world::blocking_io(move || data_dir::replace_file_on(&*disk, &dir, name, text.as_bytes())).await
    }
}

/// Returns the lost cores that the data directory `dir` lists.
pub(crate) fn read(dir: &Path) -> Result<BTreeSet<NodeId>, DataDirError> {
    data_dir::read_ids(dir, LOST_FILE)
}

fn refuse(cluster: &Cluster, cores: &BTreeSet<NodeId>) -> io::Result<()> {
    for core in cores {
        cluster.forget(*core).map_err(io::Error::other)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a damaged list counted as an empty one, which would let the lost cores in again.
    #[test]
    fn list_is_read_and_a_damaged_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), BTreeSet::new());
        std::fs::write(dir.path().join("lost-cores"), "1\n12\n").unwrap();
        assert_eq!(read(dir.path()).unwrap(), BTreeSet::from([NodeId(1), NodeId(12)]));
        std::fs::write(dir.path().join("lost-cores"), "1\n1x\n").unwrap();
        assert!(matches!(read(dir.path()), Err(DataDirError::Damaged { .. })));
    }
}
