//! Nodes that make their own configuration in a directory: an embedded core, and the edges that join it.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_storage::disk::{Disk, RealDisk, Space};
use tiebeam_wire::ClusterVersion;

use crate::app::Application;
use crate::config::Config;
use crate::error::StartError;
use crate::local::{self, LocalError, LocalNode, Ports};
use crate::node::Node;

/// The largest number of nodes that can join an embedded one.
pub(crate) const PEERS_MAX: usize = 16;

/// How long a start waits until the socket of a previously stopped node is closed.
const SOCKET_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first edge that no process uses, and the lock that reserves it. Free ports don't show that, since a node
/// binds them late in its start and closes them early in its stop.
pub(crate) fn reserve_edge(dir: &Path) -> Result<(LocalNode, File), StartError> {
    if local::laid_out(dir).is_none() {
        return Err(StartError::NoNode { dir: dir.to_owned() });
    }

    let _files_lock = lock_files(dir)?;
    for number in 1..=PEERS_MAX {
        let path = dir.join(format!("edge-{number}.lock"));
        let lock = File::create(&path).map_err(local::file_error(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => continue,
            Err(TryLockError::Error(source)) => return Err(LocalError::File { path, source }.into()),
        }

        let edge = local::lay_out_edge(dir, number)?;
        // A node that was started in another way holds no lock.
        if edge.check_ports().is_ok() {
            return Ok((edge, lock));
        }
        tracing::debug!(edge = edge.name, "ports of this edge are in use, trying the next one");
    }
    Err(StartError::TooMany { dir: dir.to_owned(), limit: PEERS_MAX })
}

/// Waits until no other process writes certificates and configurations in `dir`. This blocks the thread, so the lock
/// must not be held across an `await`.
fn lock_files(dir: &Path) -> Result<File, LocalError> {
    fs::create_dir_all(dir).map_err(local::file_error(dir))?;
    let path = dir.join("files.lock");
    let lock = File::create(&path).map_err(local::file_error(&path))?;
    lock.lock().map_err(local::file_error(&path))?;
    Ok(lock)
}

/// Writes the files of the embedded core in `dir`, unless they exist, and returns its configuration.
pub(crate) fn lay_out_core(dir: &Path) -> Result<PathBuf, LocalError> {
    let _files_lock = lock_files(dir)?;
    let mut nodes = local::lay_out(dir, 1, 0, Ports::Free, |_| local::SERVICES_ON_CORE.to_owned())?;
    Ok(nodes.swap_remove(0).config)
}

/// Starts an embedded core, or an edge that joins one.
pub(crate) async fn start(config: Config, apps: Vec<Arc<dyn Application>>) -> Result<Node, StartError> {
    let began = tiebeam_world::now();
    loop {
        match Node::start_embedded(config.clone(), apps.clone()).await {
            // If this process has just stopped a node there, its socket may not be closed yet.
            Err(error @ (StartError::Http(_) | StartError::Cluster(tiebeam_cluster::StartError::Listen(_))))
                if tiebeam_world::now().since(began) < SOCKET_CLOSE_TIMEOUT =>
            {
                tracing::debug!(%error, "address of the embedded node is still in use, starting again");
                tiebeam_world::sleep(Duration::from_millis(20)).await;
            }
            started => {
                let node = started?;
                raise_version(&node, &config.node.dir).await;
                return Ok(node);
            }
        }
    }
}

/// Raises the cluster version at once, unless there may be no room to move old records to segments. The probes then
/// raise it later, when the partitions are loaded and have the room that they need.
async fn raise_version(node: &Node, dir: &Path) {
    if node.handle().cluster().version() < ClusterVersion::V3 {
        let lacking_bytes = lack_for_copy_of_log(dir, RealDisk.space(dir).map_or(u64::MAX, Space::spare_bytes));
        if lacking_bytes > 0 {
            let dir = dir.display();
            tracing::warn!(%dir, lacking_bytes, "cluster version stays until there is free space to convert the records");
            return;
        }
    }
    node.backend.probes().raise_if_alone().await;
}

/// Returns by how many bytes the log in a data directory exceeds `spare_bytes`.
fn lack_for_copy_of_log(dir: &Path, spare_bytes: u64) -> u64 {
    let files = fs::read_dir(dir.join("wal")).into_iter().flatten().flatten();
    let log_bytes: u64 = files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum();
    log_bytes.saturating_sub(spare_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_needs_room_for_all_files_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("wal");
        fs::create_dir(&log).unwrap();
        for name in ["1", "2"] {
            fs::write(log.join(name), [0; 50]).unwrap();
        }
        assert_eq!([70, 100].map(|spare_bytes| lack_for_copy_of_log(dir.path(), spare_bytes)), [30, 0]);
    }
}
