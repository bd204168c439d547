//! A node with several logs.

use std::path::Path;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use tiebeam_storage::disk::{Disk, GuardedDisk, RealDisk};
use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_storage::{Config, Entry, LOGS_MAX, OpenError, SnapshotStore, SplitEntry, Wal};
use tiebeam_wire::GroupId;

fn open(disk: &MemDisk, logs: usize) -> Result<Wal, OpenError> {
    Ok(Wal::open_with_logs(Config::new("/node"), logs, Arc::new(disk.clone()))?.0)
}

/// Appends an entry that names its group, and returns whether it was acknowledged.
fn append(wal: &Wal, group: u64) -> bool {
    let log = wal.group(GroupId(group));
    let entry = Entry { index: log.last_index() + 1, payload: format!("of group {group}.").into() };
    let (done, result) = mpsc::channel();
    log.append(vec![entry], move |result| drop(done.send(result))).is_ok()
        && result.recv().expect("each write is answered").is_ok()
}

fn counts(wal: &Wal) -> Vec<(u64, u64)> {
    wal.groups().into_iter().map(|group| (group.0, wal.group(group).last_index())).collect()
}

fn folders_of(disk: &MemDisk, group: u64) -> Vec<String> {
    let text = format!("of group {group}.");
    let has_text =
        |path: &&_| disk.contents(path).unwrap_or_default().windows(text.len()).any(|bytes| bytes == text.as_bytes());
    disk.paths()
        .iter()
        .filter(has_text)
        .map(|path| path.parent().expect("a file has a folder").display().to_string())
        .collect()
}

#[test]
fn new_groups_are_spread_and_existing_ones_stay_whatever_the_number_becomes() {
    let disk = MemDisk::new();
    for (logs, new_group) in [(1, 4), (3, 5), (2, 7), (1, 8)] {
        let wal = open(&disk, logs).unwrap();
        for group in wal.groups().into_iter().map(|group| group.0).chain([new_group]) {
            assert!(append(&wal, group));
        }
    }

    assert_eq!(counts(&open(&disk.crash(1), 1).unwrap()), [(4, 4), (5, 3), (7, 2), (8, 1)]);
    let folders = [4, 5, 7, 8].map(|group| folders_of(&disk, group));
    assert_eq!(folders, [["/node/wal"], ["/node/wal/log-2"], ["/node/wal/log-1"], ["/node/wal"]]);
}

#[test]
fn number_of_logs_is_limited() {
    for logs in [0, LOGS_MAX + 1] {
        assert!(matches!(open(&MemDisk::new(), logs), Err(OpenError::Config { field: "logs" })));
    }

    let disk = MemDisk::new();
    let wal = open(&disk, LOGS_MAX).unwrap();
    assert!((0..160).all(|group| append(&wal, group)));
    assert_eq!(counts(&open(&disk.crash(1), 1).unwrap()).len(), 160);
}

#[test]
fn lost_log_is_damage_and_a_lost_count_is_not() {
    let disk = MemDisk::new();
    let wal = open(&disk, 3).unwrap();
    assert!((0..3).all(|group| append(&wal, group)));
    drop(wal);

    for folder in ["/node/wal", "/node/wal/log-1", "/node/wal/log-2"] {
        let damaged = disk.crash(0);
        damaged.lose(Path::new(folder).join("00000000000000000001.wal"));
        let error = open(&damaged, 3).unwrap_err();
        assert!(
            matches!(&error, OpenError::MissingSegment { path } if path.parent() == Some(Path::new(folder))),
            "{error}"
        );
    }

    let flipped = disk.crash(0);
    flipped.flip_bit("/node/wal/logs", 0);
    assert!(matches!(open(&flipped, 3), Err(OpenError::Corrupt { .. })));

    let without_count = disk.crash(0);
    without_count.lose("/node/wal/logs");
    assert_eq!(counts(&open(&without_count, 1).unwrap()), [(0, 1), (1, 1), (2, 1)]);
}

#[test]
fn acknowledged_entries_survive_a_power_loss_at_each_step_of_adding_logs() {
    for operation in 0.. {
        let disk = MemDisk::new();
        assert!(append(&open(&disk, 1).unwrap(), 1));
        disk.cut_power_at(disk.operations().len() + operation, Moment::After);

        let mut acknowledged = vec![1];
        if let Ok(wal) = open(&disk, 3) {
            acknowledged.extend((3..6).filter(|group| append(&wal, *group)));
        }
        if !disk.is_off() {
            assert!(operation > 10 && acknowledged.len() == 4);
            return;
        }

        for seed in 0..20 {
            let wal = open(&disk.crash(seed), 1 + seed as usize % 3).unwrap();
            let is_kept = |group: &u64| wal.group(GroupId(*group)).last_index() == 1;
            assert!(acknowledged.iter().all(is_kept), "operation {operation}, seed {seed}");
        }
    }
}

#[test]
fn guard_finds_the_deleted_segment_of_a_further_log() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(GuardedDisk::default());
    let _wal = Wal::open_with_logs(Config::new(dir.path()), 2, disk.clone()).unwrap();
    let _snapshots = SnapshotStore::open(dir.path(), disk.clone()).unwrap();
    disk.guard_log(dir.path()).unwrap();
    assert_eq!(disk.find_lost_file(), None);

    let segment = dir.path().join("wal/log-1/00000000000000000001.wal");
    std::fs::remove_file(&segment).unwrap();
    assert_eq!(disk.find_lost_file(), Some(segment));
}

/// One batch has more parts than a system call takes.
#[test]
fn split_entries_are_read_whole_from_memory_and_from_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Wal::open(Config::new(dir.path()), Arc::new(RealDisk)).unwrap().0;
    let entry = |index: u64| {
        let head = Bytes::from(vec![b'h'; index as usize % 3]);
        SplitEntry::new(index, head, vec![index as u8; [0, 100, 5_000, 4_096][index as usize % 4]].into())
    };
    let whole: Vec<Entry> = (1..=2_000).map(entry).map(Entry::from).collect();

    let wal = open();
    wal.group(GroupId(1)).append_split((1..=2_000).map(|index| (entry(index), None)), drop).unwrap();
    assert!(wal.group(GroupId(1)).read(1..u64::MAX, usize::MAX).unwrap() == whole);
    drop(wal);
    assert!(open().group(GroupId(1)).read(1..u64::MAX, usize::MAX).unwrap() == whole);
}

#[test]
fn only_busy_log_may_use_the_whole_cache() {
    let config = Config { cache_bytes_max: 16 * 1024, ..Config::new("/node") };
    let (wal, _) = Wal::open_with_logs(config, LOGS_MAX, Arc::new(MemDisk::new())).unwrap();
    assert!((0..100).all(|_| append(&wal, 0)));
    assert!(wal.group(GroupId(0)).is_cached(1, usize::MAX));

    assert!((0..1_000).all(|_| append(&wal, 0)));
    assert!(!wal.group(GroupId(0)).is_cached(1, usize::MAX));
}
