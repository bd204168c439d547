//! Blobs whose syncs take long, fail or find no space, and the writes beside them.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_storage::disk::{Disk, DiskFile, DiskLock};
use tiebeam_storage::fault::{MemDisk, Operation};
use tiebeam_storage::{Blob, Config, Driver, GroupLog, Wal, WriteError};
use tiebeam_wire::GroupId;

use crate::support::{GROUP, append, entry, open, payloads, wait};

const KEYS: GroupId = GroupId(1000);
const LARGE: &str = "a:--------1111";
/// Only a test that fails waits this long.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A sync of a blob file that waits. It continues when this is dropped.
type WaitingSync = Sender<io::Error>;
type Answer = Result<(), WriteError>;

/// A disk that hands each sync of a blob file to the test.
#[derive(Clone, Debug)]
struct GatedDisk {
    disk: MemDisk,
    syncs: Sender<WaitingSync>,
}

#[derive(Debug)]
struct GatedFile {
    file: Arc<dyn DiskFile>,
    syncs: Sender<WaitingSync>,
}

impl GatedDisk {
    fn wrap(&self, file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        if path.extension().is_some_and(|end| end == "blob") {
            return Arc::new(GatedFile { file, syncs: self.syncs.clone() });
        }
        file
    }
}

impl Disk for GatedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.create(path)?, path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.open(path)?, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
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

impl DiskFile for GatedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(bytes, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let (waiting, outcome) = channel();
        drop(self.syncs.send(waiting));
        match outcome.recv() {
            Ok(error) => Err(error),
            Err(_) => self.file.sync_data(),
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.reserve(len)
    }
}

/// A log on a [`GatedDisk`].
struct Gated {
    /// Dropped first, so that the log can close.
    syncs: Receiver<WaitingSync>,
    wal: Wal,
    disk: MemDisk,
}

impl Gated {
    fn open(config: Config) -> Self {
        let disk = MemDisk::new();
        let (sender, syncs) = channel();
        let (wal, _) = Wal::open(config, Arc::new(GatedDisk { disk: disk.clone(), syncs: sender })).unwrap();
        Self { syncs, wal, disk }
    }

    fn next_sync(&self) -> WaitingSync {
        self.syncs.recv_timeout(TIMEOUT).expect("a blob is synced")
    }

    /// Appends a small entry to another group, and waits for it.
    fn write_key(&self) {
        answer(&start_small(&self.wal.group(KEYS))).unwrap();
    }

    /// Returns the entries of `group` after a power loss at this moment.
    fn durable(&self, group: GroupId) -> Vec<String> {
        payloads(&open(&self.disk.crash(1)).group(group))
    }
}

fn config() -> Config {
    Config::new("/node")
}

fn start_blob(log: &GroupLog, payload: impl Into<Bytes>) -> Receiver<Answer> {
    let (done, answers) = channel();
    let entry = entry(log.last_index() + 1, payload);
    let blob = Blob { bytes: entry.payload.len() - 2, begins_file: false };
    log.append_with_blobs(vec![entry], |_| Some(blob), move |answer| drop(done.send(answer))).unwrap();
    answers
}

fn start_small(log: &GroupLog) -> Receiver<Answer> {
    let (done, answers) = channel();
    log.append(vec![entry(log.last_index() + 1, "small")], move |answer| drop(done.send(answer))).unwrap();
    answers
}

fn answer(answers: &Receiver<Answer>) -> Answer {
    answers.recv_timeout(TIMEOUT).expect("the write is answered")
}

fn open_driven(config: Config, disk: &MemDisk) -> (Wal, Driver) {
    let (wal, driver, _) = Wal::open_driven(config, Arc::new(disk.clone()), || ()).unwrap();
    (wal, driver)
}

#[test]
fn other_groups_pass_a_blob_and_its_own_group_waits() {
    let gated = Gated::open(config());
    let log = gated.wal.group(GROUP);
    let large = start_blob(&log, LARGE);
    let small = start_small(&log);
    let sync = gated.next_sync();

    gated.write_key();
    assert_eq!(gated.durable(KEYS), ["small"]);
    assert!(gated.durable(GROUP).is_empty());
    assert!(large.try_recv().is_err() && small.try_recv().is_err());

    drop(sync);
    answer(&small).unwrap();
    large.try_recv().unwrap().unwrap();
    assert_eq!(gated.durable(GROUP), [LARGE, "small"]);
}

#[test]
fn blobs_of_eight_groups_are_synced_side_by_side_and_a_ninth_waits() {
    let gated = Gated::open(config());
    let answers: Vec<_> = (1..=9).map(|group| start_blob(&gated.wal.group(GroupId(group)), LARGE)).collect();
    let mut syncs: Vec<_> = (0..8).map(|_| gated.next_sync()).collect();

    gated.write_key();
    assert!(gated.syncs.try_recv().is_err());

    syncs.pop();
    drop(gated.next_sync());
    answer(&answers[8]).unwrap();

    drop(syncs);
    answers[..8].iter().for_each(|answers| answer(answers).unwrap());
}

#[test]
fn blobs_that_arrive_during_a_sync_share_the_next_one() {
    let gated = Gated::open(config());
    let log = gated.wal.group(GROUP);
    start_blob(&log, LARGE);
    let first = gated.next_sync();

    start_blob(&log, LARGE);
    start_small(&log);
    let last = start_blob(&log, LARGE);
    drop(first);
    drop(gated.next_sync());

    answer(&last).unwrap();
    assert_eq!(gated.durable(GROUP), [LARGE, LARGE, "small", LARGE]);
}

#[test]
fn removal_of_a_group_follows_its_blob_and_removes_the_file() {
    let gated = Gated::open(config());
    let log = gated.wal.group(GROUP);
    start_blob(&log, LARGE);
    let sync = gated.next_sync();
    log.remove(drop).unwrap();
    let again = start_small(&log);

    drop(sync);
    answer(&again).unwrap();
    gated.wal.close();
    assert!(!gated.disk.paths().iter().any(|path| path.extension().is_some_and(|end| end == "blob")));
    assert_eq!(gated.durable(GROUP), ["small"]);
}

/// Fails if a blob counts as needed only once its record is written.
#[test]
fn purge_of_the_earlier_blobs_keeps_a_file_that_is_being_continued() {
    let disk = MemDisk::new();
    let (wal, mut driver) = open_driven(config(), &disk);
    let log = wal.group(GROUP);
    start_blob(&log, LARGE);
    assert!(driver.write());

    log.purge(1, Bytes::new(), drop).unwrap();
    let second = start_blob(&log, "b:--------2222");
    assert!(driver.write());
    assert!(second.try_recv().is_err(), "the purge has a batch of its own");

    assert!(driver.write());
    assert_eq!(log.blob(2).unwrap().offset, 12);
    assert_eq!(payloads(&open(&disk.crash(1)).group(GROUP)), ["b:--------2222"]);
}

#[test]
fn records_of_blobs_share_one_batch_however_large_the_blobs_are() {
    let disk = MemDisk::new();
    let (wal, mut driver) = open_driven(Config { batch_bytes_max: 1000, ..config() }, &disk);
    let answers: Vec<_> = (1..=8).map(|group| start_blob(&wal.group(GroupId(group)), vec![1; 900])).collect();
    let before = disk.operations().len();

    assert!(driver.write());
    answers.iter().for_each(|answers| answers.try_recv().unwrap().unwrap());
    assert_eq!(disk.operations()[before..].iter().filter(|done| **done == Operation::SyncDir).count(), 1);
}

#[test]
fn group_that_waits_for_blobs_leaves_room_in_the_queue_to_others() {
    let (wal, mut driver) = open_driven(Config { batch_bytes_max: 1000, ..config() }, &MemDisk::new());
    let has_room = |group| wal.group(group).poll_room(&Context::from_waker(Waker::noop())).is_ready();
    for _ in 0..13 {
        assert!(has_room(GROUP));
        start_blob(&wal.group(GROUP), vec![1; 900]);
    }
    assert!(!has_room(GROUP));
    assert!(has_room(KEYS));

    assert!(driver.write());
    assert!(has_room(GROUP));
}

#[test]
fn failed_sync_of_a_blob_stops_the_log_and_fails_writes_whose_blobs_hang() {
    let gated = Gated::open(config());
    let hanging = start_blob(&gated.wal.group(GroupId(1)), LARGE);
    let hanging_sync = gated.next_sync();
    let log = gated.wal.group(GROUP);
    let large = start_blob(&log, LARGE);
    let small = start_small(&log);

    gated.next_sync().send(io::Error::other("injected failure")).unwrap();
    for answers in [large, small, hanging] {
        assert!(matches!(answer(&answers), Err(WriteError::Failed { operation: "sync", .. })));
    }
    assert!(append(&gated.wal.group(KEYS), &["later"]).is_err());

    drop(hanging_sync);
    gated.wal.close();
    assert_eq!(open(&gated.disk.kill()).groups(), []);
}

#[test]
fn log_hangs_while_a_blob_does_even_if_other_groups_are_written() {
    let gated = Gated::open(config());
    let large = start_blob(&gated.wal.group(GROUP), LARGE);
    let sync = gated.next_sync();
    for _ in 0..10 {
        assert!(!gated.wal.is_hung());
        gated.wal.tick();
        gated.write_key();
    }
    assert!(gated.wal.is_hung());

    drop(sync);
    answer(&large).unwrap();
    assert!(!gated.wal.is_hung());
}

#[test]
fn driven_log_hangs_while_nothing_writes_its_blobs() {
    let (wal, _driver) = open_driven(config(), &MemDisk::new());
    start_blob(&wal.group(GROUP), LARGE);
    (0..10).for_each(|_| wal.tick());
    assert!(wal.is_hung());
}

/// Opens a log on a disk that has room for small entries, and makes a blob wait for space.
fn block_a_blob(disk: &MemDisk) -> (Wal, Receiver<Answer>) {
    let (wal, _) = Wal::open(config(), Arc::new(disk.clone())).unwrap();
    disk.limit_bytes(50_000);
    let large = start_blob(&wal.group(GROUP), vec![b'x'; 60_000]);
    while !wal.is_blocked() {
        std::thread::yield_now();
    }
    (wal, large)
}

#[test]
fn blob_waits_for_space_and_is_reported_while_small_writes_continue() {
    let disk = MemDisk::new();
    let (wal, large) = block_a_blob(&disk);
    answer(&start_small(&wal.group(KEYS))).unwrap();
    assert!(wal.blocked().unwrap().path.extension().is_some_and(|end| end == "blob"));

    disk.limit_bytes(1_000_000);
    answer(&large).unwrap();
    assert!(!wal.is_blocked());
    assert_eq!(payloads(&open(&disk.crash(1)).group(GROUP)), ["x".repeat(60_000)]);
}

#[test]
fn closing_fails_a_blob_that_waits_for_space() {
    let (wal, large) = block_a_blob(&MemDisk::new());
    wal.close();
    assert!(matches!(large.try_recv(), Ok(Err(WriteError::DiskFull { .. }))));
}

#[test]
fn closing_waits_for_blobs_and_the_writes_behind_them() {
    let gated = Gated::open(config());
    let log = gated.wal.group(GROUP);
    start_blob(&log, LARGE);
    let first = gated.next_sync();
    let last = start_blob(&log, LARGE);

    std::thread::scope(|scope| {
        scope.spawn(|| gated.wal.close());
        while !log.is_closed() {
            std::thread::yield_now();
        }
        drop(first);
        drop(gated.next_sync());
    });

    last.try_recv().unwrap().unwrap();
    assert_eq!(gated.durable(GROUP), [LARGE, LARGE]);
    assert!(matches!(wait(|done| log.remove(done)), Err(WriteError::Closed)));
}
