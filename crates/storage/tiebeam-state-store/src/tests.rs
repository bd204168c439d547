use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use tiebeam_storage::SnapshotStore;
use tiebeam_storage::disk::Disk;
use tiebeam_storage::fault::MemDisk;
use tiebeam_wire::GroupId;

use super::*;

const DIR: &str = "/node/snapshots/rows";

fn files(disk: &MemDisk) -> Files {
    Files::new(&SnapshotStore::open("/node", Arc::new(disk.clone())).unwrap(), GroupId(7))
}

fn names(disk: &MemDisk) -> Vec<String> {
    disk.list(Path::new(DIR)).unwrap()
}

fn flush(store: &mut Store, files: &Files) {
    let rewrite = store.seal().flush(files).unwrap();
    store.adopt(&rewrite);
}

fn finish(mut merge: Merge, files: &Files) -> Rewrite {
    loop {
        match merge.step(files).unwrap() {
            ControlFlow::Continue(rest) => merge = rest,
            ControlFlow::Break(rewrite) => return rewrite,
        }
    }
}

fn merge(store: &mut Store, files: &Files) {
    while let Some(merge) = Merge::due(store) {
        store.adopt(&finish(merge, files));
    }
}

fn rows(scan: Scan<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    scan.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

fn random_bytes(count: usize) -> Vec<u8> {
    (0..count).map(|_| tiebeam_world::random() as u8).collect()
}

/// Returns a flushed store of `count` rows that don't compress.
fn filled(files: &Files, count: u32) -> Store {
    let mut store = Store::default();
    for number in 0..count {
        store.put(number.to_be_bytes(), random_bytes(200));
    }
    flush(&mut store, files);
    store
}

#[derive(Clone, Debug)]
enum Action {
    Put(Vec<u8>, usize),
    Delete(Vec<u8>),
    /// Flushes and merges begin and end apart, so that writes and each other come in between.
    BeginFlush,
    EndFlush,
    BeginMerge,
    EndMerge,
    Clear,
}

fn any_key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0), Just(1), Just(200), Just(255)], 1..4)
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        60 => (any_key(), prop_oneof![0..9_usize, Just(7_000), Just(20_000)]).prop_map(|(key, n)| Action::Put(key, n)),
        30 => any_key().prop_map(Action::Delete),
        30 => Just(Action::BeginFlush),
        30 => Just(Action::EndFlush),
        10 => Just(Action::BeginMerge),
        10 => Just(Action::EndMerge),
        1 => Just(Action::Clear),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Fails if a flush or a merge loses a row, or brings back a deleted or an older one.
    #[test]
    fn store_behaves_as_a_map(actions in prop::collection::vec(any_action(), 1..250), key in any_key()) {
        let files = files(&MemDisk::new());
        let mut store = Store::default();
        let mut model = BTreeMap::new();
        let mut flushed = None;
        let mut merged = None;
        for (number, action) in actions.into_iter().enumerate() {
            match action {
                Action::Put(key, bytes) => {
                    store.put(key.clone(), vec![number as u8; bytes]);
                    model.insert(key, vec![number as u8; bytes]);
                }
                Action::Delete(key) => {
                    model.remove(&key);
                    store.delete(key);
                }
                Action::BeginFlush => flushed = Some(store.seal().flush(&files).unwrap()),
                Action::EndFlush => flushed.iter().for_each(|rewrite| store.adopt(rewrite)),
                Action::BeginMerge => merged = Merge::due(&store).map(|merge| finish(merge, &files)),
                Action::EndMerge => merged.iter().for_each(|rewrite| store.adopt(rewrite)),
                Action::Clear => (store.clear(), model.clear()).0,
            }
            files.remove_unused().unwrap();
            prop_assert_eq!(store.get(&key).map(|value| value.to_vec()), model.get(&key).cloned());
        }
        let expected = model.range(key.clone()..).filter(|(of, _)| of[0] == key[0]);
        prop_assert!(rows(store.scan_from(&key[..1], &key)).iter().map(|(key, value)| (key, value)).eq(expected));
        flush(&mut store, &files);
        let reopened = Store::open(&files, &store.manifest()).unwrap();
        prop_assert!(rows(reopened.scan(&[])) == model.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn flushed_rows_survive_a_power_loss_and_other_files_are_removed() {
    let disk = MemDisk::new();
    let before = files(&disk);
    let store = filled(&before, 10_000);
    let _unfinished = filled(&before, 1);
    let disk = disk.crash(1);
    let files = files(&disk);
    let reopened = Store::open(&files, &store.manifest()).unwrap();
    files.remove_unused().unwrap();
    assert!(rows(reopened.scan(&[])) == rows(store.scan(&[])));
    assert_eq!((reopened.scan(&[]).count(), names(&disk).len()), (10_000, 1));
}

/// Fails if the number of files grows with the number of flushes, or if deleted rows keep their space.
#[test]
fn merges_bound_the_files_and_free_the_space_of_deleted_rows() {
    let disk = MemDisk::new();
    let files = files(&disk);
    let mut store = Store::default();
    for round in 0..300_u32 {
        store.put(round.to_be_bytes(), random_bytes(1_000));
        if let Some(old) = round.checked_sub(20) {
            store.delete(old.to_be_bytes());
        }
        flush(&mut store, &files);
        merge(&mut store, &files);
        files.remove_unused().unwrap();
        let bytes: u64 = store.manifest().0.iter().map(|file| file.bytes).sum();
        assert!(names(&disk).len() <= 8 && bytes < 60_000, "{bytes} bytes in {:?}", names(&disk));
    }
}

/// Fails if the space of deleted rows is freed only when as many new ones have arrived.
#[test]
fn garbage_is_freed_without_further_writes() {
    let files = files(&MemDisk::new());
    let mut store = filled(&files, 1_000);
    let full = store.manifest().0[0].bytes;
    for (deleted, files_left) in [(0..300_u32, 2), (300..900, 1)] {
        deleted.clone().for_each(|number| store.delete(number.to_be_bytes()));
        store.count_garbage(200 * deleted.len() as u64);
        flush(&mut store, &files);
        merge(&mut store, &files);
        assert_eq!(store.manifest().0.len(), files_left);
    }
    assert!(store.manifest().0[0].bytes < full / 9 && store.scan(&[]).keys_with_deleted().count() == 100);
}

#[test]
fn flipped_bit_fails_the_store_and_names_the_file() {
    let disk = MemDisk::new();
    let files = files(&disk);
    let manifest = filled(&files, 1_000).manifest();
    let info = manifest.0[0];
    let name = names(&disk).remove(0);
    let file = disk.open(&Path::new(DIR).join(&name)).unwrap();

    for offset in (0..8).map(|part| (info.bytes - 1) * part / 7) {
        let mut byte = [0];
        file.read_at(&mut byte, offset).unwrap();
        file.write_at(&[byte[0] ^ 1], offset).unwrap();
        assert!(files.verify(info).unwrap_err().to_string().contains(&name));

        let reads: [fn(&Store) -> usize; 2] = [
            |store| store.scan(&[]).count(),
            |store| (0..1_000_u32).filter_map(|number| store.get(&number.to_be_bytes())).count(),
        ];
        for read in reads {
            let failure = Store::open(&files, &manifest).map(|store| {
                assert!(read(&store) < 1_000);
                store.failure().unwrap().to_owned()
            });
            assert!(failure.unwrap_or_else(|error| error.to_string()).contains(&format!("{name} is corrupt")));
        }

        file.write_at(&byte, offset).unwrap();
    }
    files.verify(info).unwrap();
}

#[test]
fn download_copies_a_file_once_and_refuses_other_bytes() {
    let source = files(&MemDisk::new());
    let target = files(&MemDisk::new());
    let store = filled(&source, 12_000);
    let info = store.manifest().0[0];
    let copy = |change: u8| {
        let mut download = target.download(info)?;
        while let Some(offset) = download.next_offset() {
            let mut part = source.read_part(info.id, offset)?.to_vec();
            part[0] ^= change;
            download.append(&part)?;
        }
        std::io::Result::Ok(download)
    };
    assert!(copy(1).unwrap_err().to_string().contains("is corrupt"));
    let _download = copy(0).unwrap();
    assert!(rows(Store::open(&target, &store.manifest()).unwrap().scan(&[])) == rows(store.scan(&[])));
    assert_eq!(target.download(info).unwrap().next_offset(), None);
}

#[test]
fn filter_passes_few_missing_keys() {
    let hash = |number: u32| filter::hash(format!("order-{number}").as_bytes()).unwrap();
    let filter = filter::Filter::new(&(0..10_000).map(hash).collect::<Vec<_>>());
    assert!((0..10_000).all(|number| filter.may_contain(hash(number))));
    let passed = (10_000..20_000).filter(|number| filter.may_contain(hash(*number))).count();
    assert!(passed < 150, "{passed}");
}

/// Users' disks have these bytes: a change of the format needs a new version.
#[test]
fn file_and_manifest_are_golden() {
    let files = files(&MemDisk::new());
    let mut store = Store::default();
    store.put(b"gone", []);
    flush(&mut store, &files);
    store.put(b"key", b"value");
    store.delete(b"gone");
    flush(&mut store, &files);
    let golden = "bc29f34d1c0000002204000100f005676f6e6503000000060000006b657976616c7565\
                  f5194b3e10000000f00101036b65790100230003034db2a91c002300000000000000";
    assert_eq!(hex::encode(files.read_part(store.manifest().0[0].id, 0).unwrap()), golden);
    let manifest = Manifest(vec![FileInfo { id: 5, bytes: 6, checksum: 7 }]);
    assert_eq!(manifest.with_head(b"head"), b"\xffTBROWS\x01\x05\0\0\0\x01\x01\x05\x06\x07head");
    assert_eq!(Manifest::split(&manifest.with_head(b"head")).unwrap(), Some((manifest, &b"head"[..])));
    assert_eq!(Manifest::split(b"whole state").unwrap(), None);
}
