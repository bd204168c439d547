//! Entries whose ends are in files of their own. The tests with random operations cover them, too.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tiebeam_storage::disk::Disk;
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Blob, GroupLog, OpenError, ReadError};

use crate::support::{GROUP, entry, open, payloads, try_open, wait};

fn append(log: &GroupLog, payload: &'static str, begins_file: bool) {
    let entries = vec![entry(log.last_index() + 1, payload)];
    let blob = Blob { bytes: 12, begins_file };
    wait(|done| log.append_with_blobs(entries, |_| Some(blob), done)).expect("the disk works");
}

fn blob_files(disk: &MemDisk) -> Vec<PathBuf> {
    disk.paths().into_iter().filter(|path| path.extension().is_some_and(|end| end == "blob")).collect()
}

#[test]
fn owner_keeps_a_file_by_a_second_name_and_may_fill_its_own_bytes() {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GROUP);
    append(&log, "a:--------1111", true);
    append(&log, "b:--------2222", false);
    append(&log, "c:--------3333", true);
    let second = log.blob(2).unwrap();
    disk.link(&second.path, Path::new("/kept")).unwrap();
    disk.open(&second.path).unwrap().write_at(b"OWNBYTES", second.offset).unwrap();
    assert_eq!(payloads(&log), ["a:--------1111", "b:--------2222", "c:--------3333"]);
    assert_eq!((log.last_blob_before(Duration::from_secs(60)), log.last_blob_before(Duration::ZERO)), (None, Some(3)));

    let third = log.blob(3).unwrap().path;
    wait(|done| log.purge(2, "".into(), done)).unwrap();
    drop(wal);
    assert_eq!(blob_files(&disk), [third]);
    assert_eq!(disk.contents("/kept").unwrap(), b"\xff\xff\xff\xff\xff\xff\xff\xff1111OWNBYTES2222");
}

#[test]
fn damaged_blob_is_not_read_and_a_missing_file_is_named() {
    let disk = MemDisk::new();
    append(&open(&disk).group(GROUP), "a:--------1111", true);
    let file = blob_files(&disk).remove(0);
    disk.flip_bit(&file, 70);
    let read = open(&disk).group(GROUP).read(1..2, usize::MAX);
    assert!(matches!(&read, Err(ReadError::Corrupt { path, index: 1, .. }) if *path == file), "{read:?}");
    disk.lose(&file);
    assert!(matches!(try_open(&disk), Err(OpenError::MissingSegment { path }) if path == file));
}

#[test]
fn start_removes_a_file_that_no_entry_needs() {
    let disk = MemDisk::new();
    disk.put("/node/wal/00000000000000000001.blob", b"of a batch that was never acknowledged");
    drop(open(&disk));
    assert_eq!(blob_files(&disk), Vec::<PathBuf>::new());
}
