//! Tests `tiebeam storage` on the data of a stopped node.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use tiebeam_node::storage::disk::RealDisk;
use tiebeam_node::storage::{Config, Entry, SnapshotStore, Wal};
use tiebeam_node::wire::GroupId;

fn storage(arguments: &[&str], dir: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_tiebeam")).arg("storage").args(arguments).arg("--dir").arg(dir).output().unwrap()
}

/// A data directory with ten entries of group 7.
fn data_dir_with_entries() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = Wal::open(Config::new(dir.path()), Arc::new(RealDisk)).unwrap();
    let entries = (1..=10).map(|index| Entry { index, payload: format!("entry {index}").into() }).collect();
    wal.group(GroupId(7)).append(entries, |written| written.unwrap()).unwrap();
    drop(wal);
    let snapshots = SnapshotStore::open(dir.path(), Arc::new(RealDisk)).unwrap();
    (1..=2).for_each(|_| snapshots.save(GroupId(7), b"meta", b"state").unwrap());
    dir
}

fn segment(dir: &Path) -> (std::path::PathBuf, Vec<u8>) {
    let path = fs::read_dir(dir.join("wal")).unwrap().next().unwrap().unwrap().path();
    let bytes = fs::read(&path).unwrap();
    (path, bytes)
}

/// Fails if a check changes a byte, since damaged files are needed to find the cause.
#[test]
fn flipped_bit_is_named_and_nothing_is_changed() {
    let dir = data_dir_with_entries();
    let intact = storage(&["check"], dir.path());
    let printed = String::from_utf8(intact.stdout).unwrap();
    assert!(
        intact.status.success() && printed.contains("| 7     | 1           | 10 ") && printed.contains("all intact"),
        "{printed}"
    );
    let (path, mut bytes) = segment(dir.path());
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let refused = storage(&["check"], dir.path());
    let printed = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(printed.contains(path.to_str().unwrap()) && printed.contains("is corrupt at byte"), "{printed}");
    assert_eq!(segment(dir.path()).1, bytes);
}

/// Fails if only the newest snapshot is verified, since the older one is kept for repairs.
#[test]
fn damaged_snapshot_is_reported_whether_old_or_new() {
    let dir = data_dir_with_entries();
    for path in fs::read_dir(dir.path().join("snapshots")).unwrap().map(|entry| entry.unwrap().path()) {
        let intact = fs::read(&path).unwrap();
        let mut bytes = intact.clone();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
        let printed = String::from_utf8(storage(&["check"], dir.path()).stderr).unwrap();
        assert!(printed.contains(path.to_str().unwrap()) && printed.contains("is corrupt"), "{printed}");
        fs::write(&path, intact).unwrap();
    }
}

#[test]
fn entries_are_printed_one_per_line() {
    let dir = data_dir_with_entries();
    let before = segment(dir.path()).1;
    let dumped = storage(&["dump", "--group", "7", "--from", "9"], dir.path());
    let printed = String::from_utf8(dumped.stdout).unwrap();
    let ninth = r#"{"index":9,"bytes":7,"payload":"656e7472792039"}"#;
    assert_eq!(printed.lines().next(), Some(ninth));
    assert_eq!(printed.lines().count(), 2);
    assert_eq!(segment(dir.path()).1, before);
    let missing = storage(&["dump", "--group", "8"], dir.path());
    assert!(String::from_utf8(missing.stderr).unwrap().starts_with("error: group 8 has no log in"));
    let elsewhere = storage(&["check"], &dir.path().join("wal"));
    assert!(String::from_utf8(elsewhere.stderr).unwrap().contains("holds no node's data; hint:"));
}
