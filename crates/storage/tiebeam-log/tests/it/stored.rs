//! State machines whose rows are in files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::testkit::{Cluster, NODES, quick};
use tiebeam_log::{GroupConfig, RestoreError, StateMachine, StoredState, VerifyDepth, find_damage};
use tiebeam_state_store::Store;
use tiebeam_storage::disk::RealDisk;
use tiebeam_storage::{Config, SnapshotStore, Wal};
use tiebeam_wire::NodeId;

use crate::wait::WAIT;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Each command names a row, which it creates. The reply says whether the row was there before. `clear` deletes all.
#[derive(Default)]
struct Rows {
    store: Store,
    count: u64,
}

impl StateMachine for Rows {
    fn apply(&mut self, _: u64, key: &Bytes) -> Bytes {
        if key == "clear" {
            for (key, value) in self.store.scan(b"row").collect::<Vec<_>>() {
                self.store.delete(key);
                self.store.count_garbage(value.len() as u64);
            }
            self.count = 0;
            return Bytes::new();
        }
        if self.store.get(key).is_some() {
            return "old".into();
        }
        self.store.put(key, key.repeat(50));
        self.count += 1;
        "new".into()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn stored(&self) -> Option<&dyn StoredState> {
        Some(self)
    }

    fn stored_mut(&mut self) -> Option<&mut dyn StoredState> {
        Some(self)
    }

    fn snapshot(&self) -> Vec<u8> {
        panic!("the whole state must never be in memory")
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        panic!("no snapshot has the whole state")
    }
}

impl StoredState for Rows {
    fn store(&self) -> &Store {
        &self.store
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    fn uses_files(&self) -> bool {
        true
    }

    fn head(&self) -> Vec<u8> {
        self.count.to_le_bytes().into()
    }

    fn restore_head(&mut self, head: &[u8], store: Store) -> Result<(), RestoreError> {
        *self = Self { store, count: u64::from_le_bytes(head.try_into().unwrap()) };
        Ok(())
    }
}

/// A buffer is flushed after about ten rows, and the log keeps few entries.
async fn start() -> Cluster<Rows> {
    Cluster::start(GroupConfig { snapshot_log_bytes: 64 * 1024, entries_kept: 20, ..quick() }).await
}

async fn write(cluster: &Cluster<Rows>, numbers: std::ops::Range<u32>) {
    let (client, route) = cluster.client();
    for number in numbers {
        client.propose(&route, format!("row {number}").into(), TIMEOUT).await.unwrap();
    }
}

async fn assert_all_have(cluster: &Cluster<Rows>, count: u64) {
    for node in cluster.nodes.values() {
        WAIT.until_true("the replica has all rows", || node.group.read(|rows| rows.count) == count).await;
        assert_eq!(
            node.group.read(|rows| (rows.store.scan(b"row").count() as u64, rows.store.failure().is_none())),
            (count, true)
        );
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir.join("snapshots/rows")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

async fn follower(cluster: &Cluster<Rows>) -> NodeId {
    let leader = cluster.leader().await;
    NODES.into_iter().find(|node| *node != leader).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_survive_restarts_and_reach_a_replica_that_has_lost_its_disk() {
    let mut cluster = start().await;
    write(&cluster, 0..300).await;
    assert_all_have(&cluster, 300).await;
    let lost = follower(&cluster).await;
    WAIT.until_true("the buffer is small", || {
        cluster.nodes[&lost].group.read(|rows| rows.store.buffered_bytes()) <= 4_096
    })
    .await;
    cluster.stop_node(lost).await;
    let kept = files(cluster.dir(lost)).len();
    assert!((1..20).contains(&kept), "{kept} files are left of about 30 flushes");
    cluster.lose_disk(lost);
    write(&cluster, 300..350).await;
    cluster.start_node(lost).await;
    assert_all_have(&cluster, 350).await;
    cluster.everyone_votes().await;

    for node in NODES {
        cluster.stop_node(node).await;
    }
    for node in NODES {
        cluster.start_node(node).await;
    }
    write(&cluster, 340..360).await;
    assert_all_have(&cluster, 360).await;
    let mut checksums = Vec::new();
    for node in cluster.nodes.values() {
        // A replica has the rows of a snapshot before it has installed it, and has no checksum until then.
        let checksum = async {
            loop {
                if let [(_, _, checksum)] = node.groups.checksums().await[..] {
                    return checksum;
                }
                tiebeam_world::sleep(Duration::from_millis(10)).await;
            }
        };
        checksums.push(tiebeam_world::timeout(TIMEOUT, checksum).await.unwrap());
    }
    assert_eq!(checksums, [checksums[0]; 3]);
}

/// Fails if the files that a merge has replaced stay until further entries lead to a snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn idle_replica_frees_the_files_of_deleted_rows() {
    let mut cluster = start().await;
    write(&cluster, 0..100).await;
    let (client, route) = cluster.client();
    client.propose(&route, "clear".into(), TIMEOUT).await.unwrap();
    assert_all_have(&cluster, 0).await;
    let node = follower(&cluster).await;
    WAIT.until_true("the files are gone", || files(cluster.dir(node)).is_empty()).await;
    cluster.stop_node(node).await;
    cluster.start_node(node).await;
    write(&cluster, 0..1).await;
    assert_all_have(&cluster, 1).await;
}

/// Fails if a replica takes a row that it can't read for a missing one, and goes on with another state than the others.
#[tokio::test(flavor = "multi_thread")]
async fn replica_stops_at_a_damaged_row() {
    let mut cluster = start().await;
    write(&cluster, 0..100).await;
    let damaged = follower(&cluster).await;
    WAIT.until_true("all rows are there, some in files", || {
        cluster.nodes[&damaged].group.read(|rows| !rows.store.manifest().0.is_empty() && rows.count == 100)
    })
    .await;
    write(&cluster, 100..150).await;
    assert_all_have(&cluster, 150).await;

    cluster.stop_node(damaged).await;
    let disk = cluster.copy_disk(damaged);
    for file in files(disk.path()) {
        let mut bytes = fs::read(&file).unwrap();
        bytes.iter_mut().take(1).for_each(|byte| *byte ^= 1);
        fs::write(file, bytes).unwrap();
    }
    cluster.replace_disk(damaged, disk);
    cluster.start_node(damaged).await;

    let (client, route) = cluster.client();
    assert_eq!(client.propose(&route, "row 0".into(), TIMEOUT).await.unwrap(), "old");
    let stopped = || cluster.nodes[&damaged].groups.status().remove(0).stopped;
    WAIT.until_true("the replica has stopped", || stopped().is_some()).await;
    assert!(stopped().unwrap().contains(".rows is corrupt; hint: tiebeam storage repair"), "{:?}", stopped());
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_before_a_replica_opens() {
    let mut cluster = start().await;
    write(&cluster, 0..150).await;
    assert_all_have(&cluster, 150).await;
    let node = follower(&cluster).await;
    cluster.stop_node(node).await;

    // Returns whether each depth finds the damage after the first bit of each file in `folder` was flipped.
    let finds = |folder: &str, extension: &str| {
        let disk = cluster.copy_disk(node);
        let paths = fs::read_dir(disk.path().join(folder)).unwrap().map(|entry| entry.unwrap().path());
        for path in paths.filter(|path| path.extension().is_some_and(|found| found == extension)) {
            let mut bytes = fs::read(&path).unwrap();
            bytes.iter_mut().take(1).for_each(|byte| *byte ^= 1);
            fs::write(path, bytes).unwrap();
        }

        let (wal, _) = Wal::open(Config::new(disk.path()), Arc::new(RealDisk)).unwrap();
        let snapshots = SnapshotStore::open(disk.path(), Arc::new(RealDisk)).unwrap();
        [VerifyDepth::Opening, VerifyDepth::Everything].map(|depth| find_damage(&wal, &snapshots, depth).is_some())
    };
    assert_eq!(finds("snapshots", "none"), [false, false]);
    assert_eq!(finds("snapshots", "snap"), [true, true]);
    assert_eq!(finds("snapshots/rows", "rows"), [false, true]);
}
