//! Starts nodes inside a program, without a configuration.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_storage::disk::{Disk, RealDisk, Space};
use tiebeam_wire::ClusterVersion;

use crate::app::Application;
use crate::config::{Config, ConfigError, ConfigSource};
use crate::error::StartError;
use crate::local::{self, LocalError, LocalNode, Ports};
use crate::node::Node;
use crate::temporary_dir::TemporaryDir;

/// The largest number of nodes that can join an embedded one.
const PEERS_MAX: usize = 16;

/// How long a start waits until the socket of a previously stopped node is closed.
const SOCKET_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node that joins tries to connect to the embedded one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an embedded node can't start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// The node's certificate or configuration can't be made.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The node's configuration can't be read, or the environment overrides it with an invalid value.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node can't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// There is no embedded node to join.
    #[error("directory {} holds no embedded node to join", dir.display())]
    NoNode {
        /// The directory that was given to join, in which no embedded node has left its files.
        dir: PathBuf,
    },
    /// The embedded node doesn't run, or can't be reached.
    #[error("the node in {} can't be reached; hint: start the program that embeds it", dir.display())]
    Unreachable {
        /// The directory of the embedded node that doesn't answer.
        dir: PathBuf,
    },
    /// As many nodes as possible have joined.
    #[error("{PEERS_MAX} nodes have already joined the node in {}, which is the limit", dir.display())]
    TooMany {
        /// The directory of the embedded node that has no id left for another one.
        dir: PathBuf,
    },
}

impl Node {
    /// Starts a node for this program, which keeps its data in `dir`.
    ///
    /// The first start creates the directory with everything that a node needs: certificates, a secret, a configuration
    /// and free addresses on this machine. Keys, topics and workflows are still there at the next start.
    ///
    /// If a deployment runs this process with `process.node`, the node is an edge of that cluster, and `dir` isn't used.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// use tiebeam_node::Node;
    ///
    /// let node = Node::embedded(dir.path()).await?;
    /// node.handle().kv().put("greeting", "hello").await?;
    /// node.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`EmbeddedError`], for instance if another process runs a node on `dir`.
    pub async fn embedded(dir: impl AsRef<Path>) -> Result<Self, EmbeddedError> {
        Self::embedded_with(dir, Vec::new()).await
    }

    /// Starts a node as [`Node::embedded`] does, and runs `apps` on it, without settings.
    ///
    /// # Errors
    /// Fails as [`Node::embedded`] does.
    pub async fn embedded_with(dir: impl AsRef<Path>, apps: Vec<Arc<dyn Application>>) -> Result<Self, EmbeddedError> {
        if ConfigSource::is_hosted() { start_hosted(apps).await } else { start_core(dir.as_ref(), apps).await }
    }

    /// Starts a node that keeps its data in memory and loses it when it stops. Use it for tests and examples.
    ///
    /// # Errors
    /// Fails as [`Node::embedded`] does.
    pub async fn in_memory() -> Result<Self, EmbeddedError> {
        Self::in_memory_with(Vec::new()).await
    }

    /// Starts a node as [`Node::in_memory`] does, and runs `apps` on it, without settings.
    ///
    /// # Errors
    /// Fails as [`Node::embedded`] does.
    pub async fn in_memory_with(apps: Vec<Arc<dyn Application>>) -> Result<Self, EmbeddedError> {
        let dir = TemporaryDir::new()?;
        let mut node = start_core(dir.path(), apps).await?;
        node.temporary = Some(dir);
        Ok(node)
    }

    /// Starts a node that joins the embedded node in `dir`, which another process on this machine runs. Both see the
    /// same keys, topics, workflows and actors. Returns when both are connected. Up to 16 nodes can join, also at once.
    ///
    /// # Errors
    /// [`EmbeddedError`], for instance if no node was ever embedded in `dir`, or if it doesn't run.
    pub async fn join_embedded(dir: impl AsRef<Path>) -> Result<Self, EmbeddedError> {
        if ConfigSource::is_hosted() {
            return start_hosted(Vec::new()).await;
        }

        let dir = dir.as_ref();
        if local::laid_out(dir).is_none() {
            return Err(EmbeddedError::NoNode { dir: dir.to_owned() });
        }

        let (edge, edge_lock) = reserve_edge(dir)?;
        let mut node = Box::pin(async { wait_until_connected(start(&edge, Vec::new()).await?, dir).await }).await?;
        node.edge_lock = Some(edge_lock);
        Ok(node)
    }
}

/// Returns the first edge that no process uses, and the lock that reserves it. Free ports don't show that, since a node
/// binds them late in its start and closes them early in its stop.
fn reserve_edge(dir: &Path) -> Result<(LocalNode, File), EmbeddedError> {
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
    Err(EmbeddedError::TooMany { dir: dir.to_owned() })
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

async fn start_core(dir: &Path, apps: Vec<Arc<dyn Application>>) -> Result<Node, EmbeddedError> {
    let files_lock = lock_files(dir)?;
    let nodes = local::lay_out(dir, 1, 0, Ports::Free, |_| sections(&apps) + local::SERVICES_ON_CORE)?;
    drop(files_lock);
    start(&nodes[0], apps).await
}

async fn start_hosted(apps: Vec<Arc<dyn Application>>) -> Result<Node, EmbeddedError> {
    let mut config = Config::read(None)?;
    config.apps.extend(apps.iter().map(|app| (app.name().to_owned(), toml::Table::new())));
    let node = Node::start(config, apps).await?;
    // The program expects a node that works at once, but it must also restart while the cores are away.
    if tiebeam_world::timeout(CONNECT_TIMEOUT, node.handle().cluster().wait_for_majority()).await.is_err() {
        tracing::debug!(waited = ?CONNECT_TIMEOUT, "hosted node reaches no majority yet, and starts without one");
    }
    Ok(node)
}

async fn start(node: &LocalNode, apps: Vec<Arc<dyn Application>>) -> Result<Node, EmbeddedError> {
    let config = ConfigSource::read(Some(&node.config)).parse()?;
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

/// Waits until `node` is connected, so that calls to actors of other nodes succeed from the beginning.
async fn wait_until_connected(node: Node, dir: &Path) -> Result<Node, EmbeddedError> {
    let mut events = node.handle().cluster().subscribe();
    if let Ok(Some(_)) = tiebeam_world::timeout(CONNECT_TIMEOUT, events.next()).await {
        return Ok(node);
    }

    tracing::debug!(waited = ?CONNECT_TIMEOUT, "embedded node doesn't answer, so the joining one stops");
    node.stop().await;
    Err(EmbeddedError::Unreachable { dir: dir.to_owned() })
}

/// Returns an empty section of the configuration for each application, without which it doesn't run.
fn sections(apps: &[Arc<dyn Application>]) -> String {
    apps.iter().map(|app| format!("[apps.{}]\n", app.name())).collect()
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
