//! Files that are deleted or replaced while the log is open.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_storage::disk::{Disk, GuardedDisk};
use tiebeam_storage::{Config, SnapshotStore, Wal};

use crate::support::{GROUP, append, wait};

/// Opens a log in `dir`, and fills several segments.
fn open(dir: &Path) -> (Wal, Arc<GuardedDisk>) {
    let disk = Arc::new(GuardedDisk::default());
    let (wal, _) = Wal::open(Config { segment_bytes_max: 500, ..Config::new(dir) }, disk.clone()).unwrap();
    SnapshotStore::open(dir, disk.clone()).unwrap();
    disk.guard_log(dir).unwrap();

    for _ in 0..20 {
        append(&wal.group(GROUP), &["tie", "beam"]).unwrap();
    }
    (wal, disk)
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir.join("wal")).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn each_part_is_missed_until_it_is_back() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("node");
    let away = root.path().join("away");
    let (_wal, disk) = open(&dir);
    assert!(segments(&dir).len() > 1);

    let parts = ["lock", "wal", "snapshots"].map(|name| dir.join(name));
    for part in parts.into_iter().chain(segments(&dir)) {
        fs::rename(&part, &away).unwrap();
        assert_eq!(disk.find_lost_file().as_ref(), Some(&part));

        fs::rename(&away, &part).unwrap();
        assert_eq!(disk.find_lost_file(), None);
    }
}

#[test]
fn lost_directory_is_not_made_anew_before_its_loss_is_noticed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("node");
    let away = root.path().join("away");
    let (_wal, disk) = open(&dir);

    fs::rename(&dir, &away).unwrap();
    let error = disk.create_dir(&dir.join("states/7")).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull, "{error}");
    assert!(!dir.exists());

    fs::rename(&away, &dir).unwrap();
    disk.create_dir(&dir.join("states/7")).unwrap();
    assert!(dir.join("states/7").is_dir());
}

#[test]
fn copy_of_the_current_segment_is_not_that_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (_wal, disk) = open(dir.path());
    let current = segments(dir.path()).pop().unwrap();

    let copy = dir.path().join("copy");
    fs::copy(&current, &copy).unwrap();
    fs::rename(&copy, &current).unwrap();
    assert_eq!(disk.find_lost_file(), Some(current));
}

#[test]
fn segments_that_the_log_removes_are_not_missed() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, disk) = open(dir.path());
    let first = segments(dir.path()).remove(0);

    wait(|done| wal.group(GROUP).purge(40, Bytes::new(), done)).unwrap();
    wal.close();
    assert!(!first.exists());
    assert_eq!(disk.find_lost_file(), None);
}

/// Fails if the log stopped at its next segment, since its entries couldn't be read any more.
#[test]
fn log_goes_on_without_writing_into_the_directory_that_has_taken_its_place() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("node");
    let (wal, disk) = open(&dir);

    fs::remove_dir_all(&dir).unwrap();
    fs::create_dir_all(dir.join("wal")).unwrap();
    assert!(disk.find_lost_file().is_some());

    for _ in 0..20 {
        append(&wal.group(GROUP), &["tie", "beam"]).unwrap();
    }
    wait(|done| wal.group(GROUP).purge(80, Bytes::new(), done)).unwrap();
    append(&wal.group(GROUP), &["last"]).unwrap();
    assert_eq!(segments(&dir), Vec::<PathBuf>::new());
}
