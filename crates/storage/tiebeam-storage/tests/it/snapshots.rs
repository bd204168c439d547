use std::sync::Arc;

use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_storage::{SnapshotError, SnapshotStore};
use tiebeam_wire::GroupId;

use crate::support::GROUP;

fn open(disk: &MemDisk) -> SnapshotStore {
    SnapshotStore::open("/node", Arc::new(disk.clone())).expect("the disk works")
}

fn latest(disk: &MemDisk) -> Option<String> {
    let snapshot = open(disk).latest(GROUP).expect("a whole snapshot or none")?;
    assert_eq!(&snapshot.meta[..], b"meta");
    Some(String::from_utf8_lossy(&snapshot.data).into_owned())
}

#[test]
fn newest_of_each_group_is_returned_and_two_are_kept() {
    let disk = MemDisk::new();
    let store = open(&disk);
    assert_eq!(store.latest(GROUP).unwrap(), None);
    for data in ["one", "two", "three"] {
        store.save(GROUP, b"meta", data.as_bytes()).unwrap();
    }
    store.save(GroupId(70), b"meta", b"other").unwrap();
    assert_eq!(latest(&disk).as_deref(), Some("three"));
    assert_eq!(disk.paths().len(), 3);
    store.remove(GROUP).unwrap();
    assert_eq!(latest(&disk), None);
    assert!(store.latest(GroupId(70)).unwrap().is_some());
}

#[test]
fn power_loss_during_a_save_leaves_the_old_snapshot_or_the_new() {
    lose_power_during_a_save_of("new", 32);
}

/// The snapshot is written and synced in several parts.
#[test]
fn power_loss_during_a_large_save_leaves_the_old_snapshot_or_the_new() {
    lose_power_during_a_save_of(&"new".repeat(3 * 1024 * 1024), 4);
}

/// Cuts the power at every operation, with many outcomes. Either snapshot may remain, but only the new one after `save`
/// has returned.
#[expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
fn lose_power_during_a_save_of(new: &str, outcomes: u64) {
    for cut in 0.. {
        let mut reached = false;
        for moment in [Moment::Before, Moment::After] {
            let disk = MemDisk::new();
            let store = open(&disk);
            for data in ["oldest", "old"] {
                store.save(GROUP, b"meta", data.as_bytes()).unwrap();
            }

            disk.cut_power_at(disk.operations().len() + cut, moment);
            let saved = store.save(GROUP, b"meta", new.as_bytes()).is_ok();
            reached |= disk.is_off();

            for seed in 0..outcomes {
                let left = latest(&disk.crash(seed));
                let allowed: &[Option<&str>] = if saved { &[Some(new)] } else { &[Some("old"), Some(new)] };
                let left_prefix = left.as_deref().map(|left| left.get(..3).unwrap_or(left));
                assert!(allowed.contains(&left.as_deref()), "cut {cut} {moment:?} seed {seed}: {left_prefix:?}..");
            }
        }
        if !reached {
            break;
        }
    }
}

/// The previous snapshot is intact but must not be used, since the log between the two may have been purged.
#[test]
fn any_flipped_bit_is_found_and_no_older_snapshot_is_used() {
    let disk = MemDisk::new();
    let store = open(&disk);
    store.save(GROUP, b"meta", b"old").unwrap();
    store.save(GROUP, b"meta", b"new").unwrap();
    let path = disk.paths().pop().expect("two snapshots");

    for bit in 0..disk.contents(&path).expect("listed").len() * 8 {
        disk.flip_bit(&path, bit);
        match store.latest(GROUP) {
            Err(SnapshotError::Corrupt { path: named, .. }) => assert_eq!(named, path),
            other => panic!("bit {bit}: {other:?}"),
        }
        disk.flip_bit(&path, bit);
    }

    for len in 0..disk.contents(&path).expect("listed").len() {
        let short = disk.kill();
        short.put(&path, &disk.contents(&path).expect("listed")[..len]);
        assert!(open(&short).latest(GROUP).is_err(), "length {len}");
    }
}

/// Fails if concurrent saves share a file or a number. A replica can write its own snapshot while one from the leader
/// arrives.
#[test]
fn snapshots_of_one_group_can_be_saved_at_the_same_time() {
    let disk = MemDisk::new();
    let store = open(&disk);
    for round in 0..20 {
        let data: Vec<Vec<u8>> = (0..4).map(|writer| vec![round * 4 + writer; 5 * 1024 * 1024]).collect();
        std::thread::scope(|scope| {
            let saves: Vec<_> = data.iter().map(|data| scope.spawn(|| store.save(GROUP, b"meta", data))).collect();
            saves.into_iter().for_each(|save| save.join().expect("no save panics").expect("no save disturbs another"));
        });
        let newest = store.latest(GROUP).expect("the newest is whole").expect("there are some");
        assert!(data.iter().any(|data| newest.data == data), "it was saved in this round");
        assert_eq!(disk.paths().len(), 2, "nothing is left over");
    }
}

/// Fails if the last commit wins. That would restore an older state, and the log between the two was purged.
#[test]
fn outdated_draft_is_not_committed() {
    let disk = MemDisk::new();
    let store = open(&disk);
    let is_newer = |new: &'static [u8]| move |stored: &[u8]| stored < new;
    store.save(GROUP, b"1", b"first").unwrap();
    let mut older = store.begin(GROUP, b"2").unwrap();
    older.write(b"older").unwrap();
    let mut newer = store.begin(GROUP, b"3").unwrap();
    newer.write(b"newer").unwrap();
    assert!(newer.commit(is_newer(b"3")).unwrap());
    assert!(!older.commit(is_newer(b"2")).unwrap());
    drop(older);
    assert_eq!(&store.latest(GROUP).unwrap().unwrap().data[..], b"newer");
    assert_eq!(disk.paths().len(), 2);
}

/// Fails if a save that finds the disk full leaves its file there, or if the same save can't succeed later.
#[test]
fn failed_save_on_a_full_disk_leaves_no_file() {
    let disk = MemDisk::new();
    let store = open(&disk);
    store.save(GROUP, b"meta", b"old").unwrap();
    disk.limit_bytes(1_000);
    let error = store.save(GROUP, b"meta", &[7; 2_000]).expect_err("there is no room");
    assert!(error.is_shortage(), "{error}");
    assert_eq!(disk.paths().len(), 1);
    disk.limit_bytes(10_000);
    disk.lack_handles(true);
    assert!(store.save(GROUP, b"meta", b"new").expect_err("there is no file handle").is_shortage());
    disk.lack_handles(false);
    assert_eq!(latest(&disk).as_deref(), Some("old"));
    store.save(GROUP, b"meta", b"new").unwrap();
    assert_eq!(latest(&disk).as_deref(), Some("new"));
}

/// Fails if a commit can't be repeated after it lacked a file handle, or if the snapshot then gets a second name.
#[test]
fn commit_can_be_repeated_after_a_shortage() {
    let disk = MemDisk::new();
    let store = open(&disk);
    let mut draft = store.begin(GROUP, b"meta").unwrap();
    draft.write(b"new").unwrap();
    disk.lack_handles(true);
    assert!(draft.commit(|_| true).expect_err("the directory can't be opened").is_shortage());
    disk.lack_handles(false);
    assert!(draft.commit(|_| panic!("there is no other")).unwrap());
    assert_eq!(latest(&disk.crash(1)).as_deref(), Some("new"));
    assert_eq!(disk.paths().len(), 1);
}

/// Fails if parts are lost, or if newer snapshots remove a file that is being read.
#[test]
fn snapshot_is_read_in_parts_while_others_replace_it() {
    let disk = MemDisk::new();
    let store = open(&disk);
    store.save(GROUP, b"meta", b"0123456789").unwrap();
    let mut reader = store.read_latest(GROUP).unwrap().unwrap();
    let mut data = Vec::new();
    let mut part = [0; 4];
    loop {
        store.save(GROUP, b"meta", b"newer").unwrap();
        match reader.read(&mut part).unwrap() {
            0 => break,
            bytes => data.extend_from_slice(&part[..bytes]),
        }
    }
    reader.finish().unwrap();
    assert_eq!((reader.len(), &data[..]), (10, &b"0123456789"[..]));
}

/// Fails if the directory is listed for each call, which takes longer with each group: a file that appears behind the
/// store's back would be found then.
#[test]
fn directory_is_listed_only_when_the_store_is_opened() {
    let disk = MemDisk::new();
    let store = open(&disk);
    open(&disk).save(GROUP, b"meta", b"unseen").unwrap();
    assert_eq!(store.latest(GROUP).unwrap(), None);
    assert_eq!(latest(&disk).as_deref(), Some("unseen"));
}

/// Fails if opening the checkpoints for one group removes the file that another one is writing, or if a group without
/// snapshots costs a sync.
#[test]
fn checkpoints_are_opened_once() {
    let disk = MemDisk::new();
    let store = open(&disk);
    let mut draft = store.checkpoints().unwrap().begin(GROUP, b"meta").unwrap();
    let operations = disk.operations().len();
    store.checkpoints().unwrap().remove(GroupId(70)).unwrap();
    assert_eq!(disk.operations().len(), operations);
    assert!(draft.commit(|_| true).unwrap());
    assert!(store.checkpoints().unwrap().latest(GROUP).unwrap().is_some());
}
