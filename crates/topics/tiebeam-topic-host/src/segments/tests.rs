use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::testkit::{GROUP, Mesh};
use tiebeam_storage::disk::{Disk, DiskFile, DiskLock, Space};
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Config, SnapshotStore, Wal};
use tiebeam_topics::batch::{BatchBuilder, Record};
use tiebeam_topics::consumer::TopicPartition;
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_topics::hosting::PartitionStore;
use tiebeam_topics::partition::{Command, USE_SEGMENTS, append};
use tiebeam_topics::settings::{SharedSettings, TopicSettings};
use tiebeam_wire::Role;

use super::*;

/// A disk with hard links. While it is full it reports half of its reserve as free, which only a split may use.
#[derive(Debug)]
struct FillingDisk {
    disk: MemDisk,
    is_full: AtomicBool,
}

impl Disk for FillingDisk {
    fn space(&self, _: &Path) -> io::Result<Space> {
        let empty = Space { total_bytes: 1 << 30, free_bytes: 1 << 30 };
        let full = Space { free_bytes: empty.reserve_bytes() / 2, ..empty };
        Ok(if self.is_full.load(Ordering::SeqCst) { full } else { empty })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }
}

struct NoPeers;

impl FetchTransport for NoPeers {
    fn fetch(&self, to: NodeId, _: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::ready(Err(format!("there is no node {to}"))))
    }
}

/// Starts the only replica of a partition, with segments of 100 kB that can be split after any batch.
async fn start(disk: Arc<dyn Disk>) -> (Groups, Group<Partition>) {
    let node = NodeId(1);
    let shared = SharedSettings::default();
    let mut settings = TopicSettings::default();
    settings.segment_bytes_max = 100_000;
    settings.index_interval_bytes = 1;
    shared.set(settings);
    let (wal, _) = Wal::open(Config::new("/node"), Arc::clone(&disk)).unwrap();
    let snapshots = SnapshotStore::open("/node", Arc::clone(&disk)).unwrap();
    let store = PartitionStore::new(disk, "/node/topics", Copier::new(Arc::new(NoPeers), u64::MAX));
    let state = store.open(&TopicPartition { topic: "orders".into(), partition: 0 }, GROUP, shared).unwrap();
    let groups = Groups::start(node, Arc::new(wal), snapshots, Mesh::default().of(node, Role::Core));
    let group = groups.open(GROUP, &[node], Partition::group_config(), move || state.clone()).await.unwrap();
    group.wait_until_leader().await;
    group.propose(USE_SEGMENTS).await.unwrap();
    (groups, group)
}

/// Appends a record of each of these sizes.
async fn publish(group: &Group<Partition>, sizes: &[usize]) {
    for size in sizes {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::new(vec![1; *size])).unwrap();
        group.propose(append(&batch.build(None).unwrap())).await.unwrap();
    }
}

/// Fails if the segment is split before it has adopted the rest of its blob file. A full disk has no room for a copy of
/// those batches, so the log would keep the file, and the deleted records in it.
#[tokio::test]
async fn split_on_a_full_disk_leaves_no_blobs_to_copy() {
    let at = |offset| Offset::ZERO.advance(offset);
    let disk = Arc::new(FillingDisk { disk: MemDisk::new(), is_full: AtomicBool::new(false) });
    let (groups, group) = start(disk.clone()).await;
    // The second record begins a blob file, which takes all later ones.
    publish(&group, &[1, 60_000, 8_000]).await;
    assert!(group.shorten_log().await);
    publish(&group, &[8_000; 3]).await;
    disk.is_full.store(true, Ordering::SeqCst);
    group.propose(Command::DeleteRecords { before: at(2) }.encode()).await.unwrap();

    split_if_due(&group, &[Volume::Data]).await;
    assert!(group.shorten_log().await, "the batches can't leave the log");
    let (segments, _) = group.read(Partition::segments).unwrap();
    segments.remove_before(at(2)).unwrap();
    assert_eq!(segments.verify_all().unwrap(), at(2)..at(6));
    groups.stop().await;
}
