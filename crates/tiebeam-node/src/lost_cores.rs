//! Keeps out the cores that a recovery has given up.
//!
//! With their disks, such cores may still be a majority of their former groups, and their logs have diverged from those
//! of the survivors. So a node must refuse them from its first packet on, before it can read the layout. It lists them
//! in a file of its data directory, one id a line.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tiebeam_cluster::Cluster;
use tiebeam_wire::NodeId;
use tokio::sync::{Mutex, watch};

use crate::data_dir::{self, DataDirError, LOST_FILE};

/// The lost cores that a node refuses.
#[derive(Debug)]
pub(crate) struct LostCores {
    dir: PathBuf,
    cluster: Cluster,
    stored: watch::Sender<BTreeSet<NodeId>>,
    writing: Mutex<()>,
}

impl LostCores {
    /// Reads the list in `dir`, and makes `cluster` refuse these cores whatever its configuration says later.
    pub(crate) fn open(dir: &Path, cluster: Cluster) -> Result<Self, DataDirError> {
        let stored = read(dir)?;
        let damaged = |error: io::Error| DataDirError::Damaged { path: dir.join(LOST_FILE), reason: error.to_string() };
        refuse(&cluster, &stored).map_err(damaged)?;
        Ok(Self { dir: dir.to_owned(), cluster, stored: watch::Sender::new(stored), writing: Mutex::default() })
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.stored.subscribe()
    }

    /// Adds `cores` to the list durably, and closes their connections.
    pub(crate) async fn add(&self, cores: &BTreeSet<NodeId>) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let all = &*self.stored.borrow() | cores;
        if all == *self.stored.borrow() {
            return Ok(());
        }
        refuse(&self.cluster, cores)?;
        let (dir, text) = (self.dir.clone(), all.iter().map(|core| format!("{}\n", core.0)).collect::<String>());
        tiebeam_world::blocking_io(move || data_dir::replace_file(&dir, LOST_FILE, text.as_bytes())).await?;
        tracing::warn!(?cores, "a recovery has given up these cores: they are refused for good");
        self.stored.send_replace(all);
        Ok(())
    }
}

/// Returns the lost cores that the data directory `dir` lists.
pub(crate) fn read(dir: &Path) -> Result<BTreeSet<NodeId>, DataDirError> {
    data_dir::read_ids(dir, LOST_FILE)
}

fn refuse(cluster: &Cluster, cores: &BTreeSet<NodeId>) -> io::Result<()> {
    cores.iter().try_for_each(|core| cluster.forget(*core)).map_err(io::Error::other)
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
