//! A disk without room for snapshots.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_log::{CommandsError, GroupConfig, Snapshots};
use tiebeam_storage::disk::{Disk, DiskFile, DiskLock, RealDisk};

use crate::cluster::{Cluster, NODES, command, quick, states};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A real disk that refuses to create snapshots while it is full.
#[derive(Debug)]
struct FullDisk {
    is_full: AtomicBool,
    refusals: AtomicU64,
}

impl Disk for FullDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let is_snapshot = path.parent().is_some_and(|dir| dir.ends_with("snapshots"));
        if is_snapshot && self.is_full.load(Ordering::SeqCst) {
            self.refusals.fetch_add(1, Ordering::SeqCst);
            return Err(io::ErrorKind::StorageFull.into());
        }
        RealDisk.create(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }
}

/// Fails if a snapshot that can't be written stops the replica, or if the log is never purged afterwards.
#[tokio::test]
async fn replica_continues_after_a_snapshot_that_found_the_disk_full() {
    let config = GroupConfig { snapshots: Snapshots::Every(40), entries_kept: 5, ..quick() };
    let mut cluster = Cluster::start(config).await;
    let disk = Arc::new(FullDisk { is_full: AtomicBool::new(true), refusals: AtomicU64::new(0) });
    let node = NODES[0];
    cluster.stop_node(node).await;
    cluster.start_node_on(node, disk.clone()).await;

    let (client, route) = cluster.client();
    for value in 0..200 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }
    while disk.refusals.load(Ordering::SeqCst) == 0 {
        tiebeam_world::sleep(Duration::from_millis(5)).await;
    }

    disk.is_full.store(false, Ordering::SeqCst);
    for value in 200..300 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }

    let settled = tiebeam_world::timeout(TIMEOUT, cluster.settled()).await;
    assert!(settled.is_ok(), "node {node} has stopped: it applied {}", cluster.nodes[&node].group.applied());
    assert!(states(&cluster).iter().all(|state| *state == (0..300).collect::<Vec<u64>>()));
    while !matches!(cluster.nodes[&node].group.commands(0, 1), Err(CommandsError::Purged { .. })) {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }
}
