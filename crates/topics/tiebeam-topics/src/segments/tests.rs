use std::collections::BTreeMap;

use tiebeam_storage::disk::MemoryDisk;
use tiebeam_storage::fault::{MemDisk, Moment};

use super::*;
use crate::batch::{BatchBuilder, Record};
use crate::settings::TopicSettings;

const DIR: &str = "/node/topics/t/0";

fn at(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

/// Returns a batch of 168 bytes with one record, whose timestamp is ten times its offset.
fn batch(offset: u64) -> StoredBatch {
    let mut batch = BatchBuilder::default();
    batch.push(&Record { timestamp_ms: 10 * offset.cast_signed(), ..Record::new(vec![offset as u8; 98]) }).unwrap();
    StoredBatch { base: at(offset), bytes: batch.build(None).unwrap().with_base_offset(at(offset)).bytes().clone() }
}

fn batches(offsets: Range<u64>) -> Vec<StoredBatch> {
    offsets.map(batch).collect()
}

/// Opens segments of ten batches, in blocks of three.
fn open(disk: &MemDisk) -> io::Result<Arc<Segments>> {
    open_with(disk, TopicSettings { segment_bytes_max: 1_700, index_interval_bytes: 500, ..TopicSettings::default() })
}

fn open_with(disk: &MemDisk, values: TopicSettings) -> io::Result<Arc<Segments>> {
    let settings = SharedSettings::default();
    settings.set(values);
    Segments::open(Arc::new(disk.clone()), DIR.into(), GroupId(7), settings).map(Arc::new)
}

fn filled(offsets: Range<u64>) -> (MemDisk, Arc<Segments>) {
    let disk = MemDisk::new();
    let segments = open(&disk).unwrap();
    segments.append(&batches(offsets)).unwrap();
    (disk, segments)
}

fn read_all(segments: &Segments, offsets: Range<u64>) -> Vec<StoredBatch> {
    let mut all = Vec::new();
    let mut next = at(offsets.start);
    while next < at(offsets.end) {
        all.extend(segments.read(next, 1_000).unwrap());
        next = all.last().unwrap().end();
    }
    all.retain(|batch| batch.base < at(offsets.end));
    all
}

fn bases(segments: &Segments, from: u64) -> Vec<u64> {
    segments.consecutive_from(at(from)).iter().map(|segment| segment.offsets.start.get()).collect()
}

fn path(base: u64, generation: u64, extension: &str) -> String {
    format!("{DIR}/{base:020}-7-{generation}.{extension}")
}

/// Replaces the segments at `offsets` by one that has only the records with even offsets.
fn compact(segments: &Arc<Segments>, offsets: Range<u64>) -> io::Result<()> {
    let mut draft = Draft::begin(Arc::clone(segments), at(offsets.start), at(offsets.end))?;
    offsets.map(compacted).try_for_each(|batch| draft.push(batch))?;
    draft.commit()
}

fn compacted(offset: u64) -> StoredBatch {
    if offset.is_multiple_of(2) { batch(offset) } else { StoredBatch::empty(at(offset)..at(offset + 1)).unwrap() }
}

#[test]
fn every_offset_and_every_time_is_found_also_after_a_restart() {
    let (disk, segments) = filled(0..13);
    segments.append(&batches(8..25)).unwrap();
    for segments in [segments, open(&disk).unwrap()] {
        assert_eq!(bases(&segments, 0), [0, 10, 20]);
        assert_eq!(read_all(&segments, 0..25), batches(0..25));
        for offset in 0..25 {
            assert_eq!(segments.read(at(offset), 1).unwrap(), [batch(offset)]);
            let found = segments.skip_before(Offset::ZERO, 10 * offset.cast_signed()).get();
            assert!((found..found + 3).contains(&offset), "{found} for {offset}");
        }
        assert_eq!(segments.skip_before(Offset::ZERO, 999), at(25));
        assert!(matches!(segments.read(at(25), 1), Err(SegmentError::Missing { .. })));
    }
}

/// The files are stored: a change needs a new format of the index.
#[test]
fn files_have_golden_names_and_bytes() {
    let (disk, _) = filled(5..6);
    assert_eq!(disk.paths(), ["index", "log"].map(|extension| PathBuf::from(path(5, 0, extension))));
    assert_eq!(disk.contents(path(5, 0, "log")).unwrap(), batch(5).bytes);
    let mut header = Vec::new();
    Header { created_ms: 258, compacted_to: at(3) }.write_to(&mut header);
    let index = disk.contents(path(5, 0, "index")).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(hex(&header), "01000000000000000201000000000000030000000000000005398a63");
    assert_eq!(hex(&index[28..]), "0600000000000000a80000000000000032000000000000001b55f918");
}

/// Fails if a start reads the batches: one that did would notice that they are damaged.
#[test]
fn start_trusts_the_index_and_a_read_finds_the_damage() {
    let (disk, _) = filled(0..25);
    disk.flip_bit(path(10, 1, "log"), 8 * (4 * 168 + 100));
    let segments = open(&disk).unwrap();
    assert_eq!(segments.first_missing(at(0)..at(25)), None);
    assert_eq!(segments.read(at(13), 1_000).unwrap(), [batch(13)], "the batch before the damage is served");
    assert!(matches!(segments.read(at(14), 1_000), Err(SegmentError::Unreadable { .. })));
    assert_eq!(segments.read(at(16), 1).unwrap(), [batch(16)], "so is the next block");
    assert_eq!(segments.first_missing(at(0)..at(25)), Some(Missing::Damaged(at(10)..at(20))));
}

/// Fails if any damage to a segment or its index gives a reader other records than those that were written.
#[test]
fn no_flipped_bit_changes_what_is_read() {
    let (intact, _) = filled(0..6);
    for extension in ["log", "index"] {
        for byte in 0..intact.contents(path(0, 0, extension)).unwrap().len() {
            let disk = intact.kill();
            disk.flip_bit(path(0, 0, extension), 8 * byte + byte % 8);
            let segments = open(&disk).unwrap();
            for offset in 0..6 {
                // Readers get the leader epoch from `write_to`.
                let sent = |batch: &StoredBatch| {
                    let mut bytes = Vec::new();
                    batch.write_to(&mut bytes);
                    bytes
                };
                match segments.read(at(offset), 1) {
                    Ok(read) => assert_eq!(sent(&read[0]), batch(offset).bytes, "{extension} {byte}"),
                    Err(_) => assert!(extension == "log" && segments.first_missing(at(0)..at(6)).is_some(), "{byte}"),
                }
            }
        }
    }
}

#[test]
fn lost_segment_is_a_gap_and_a_lost_index_is_rebuilt() {
    let (disk, _) = filled(0..25);
    disk.lose(path(0, 0, "index"));
    disk.lose(path(10, 1, "log"));
    let segments = open(&disk).unwrap();
    assert_eq!(read_all(&segments, 0..10), batches(0..10));
    assert_eq!(segments.first_missing(at(0)..at(30)), Some(Missing::Gap(at(10)..at(20))));
    assert_eq!(segments.first_missing(at(20)..at(30)), Some(Missing::Gap(at(25)..at(30))));
    assert_eq!(segments.skip_before(Offset::ZERO, 999), at(10), "a search by time doesn't skip the gap");
}

#[test]
fn only_segments_without_a_kept_record_are_removed() {
    let (disk, segments) = filled(0..25);
    segments.remove_before(at(19)).unwrap();
    assert_eq!((bases(&segments, 10), disk.paths().len()), (vec![10, 20], 4));
    segments.remove_before(at(25)).unwrap();
    assert_eq!(disk.paths().len(), 0);
}

/// Lowers the size of segments to three batches, and frees the records before offset 3.
fn split(segments: &Arc<Segments>) -> io::Result<()> {
    segments.settings.set(TopicSettings {
        segment_bytes_max: 500,
        index_interval_bytes: 500,
        ..TopicSettings::default()
    });
    segments.split_at(at(3)).and_then(|()| segments.remove_before(at(3)))
}

/// Fails if a lowered limit frees nothing until newer records have filled the segment.
#[test]
fn segment_from_before_a_lower_limit_is_split_into_small_ones() {
    let (disk, segments) = filled(0..10);
    assert!(!segments.has_oversized(at(7)));
    segments.settings.set(TopicSettings { segment_bytes_max: 500, ..TopicSettings::default() });
    assert!(segments.has_oversized(at(7)));
    split(&segments).unwrap();
    assert_eq!((bases(&segments, 3), segments.bytes(), segments.has_oversized(at(7))), (vec![3, 6], 1_176, false));
    segments.remove_before(at(7)).unwrap();
    assert_eq!((read_all(&open(&disk.crash(1)).unwrap(), 7..10), segments.bytes()), (batches(7..10), 672));
}

#[test]
fn split_continues_after_a_power_loss_at_every_operation() {
    let (before, _) = filled(0..10);
    for cut in 0.. {
        let disk = before.kill();
        let segments = open(&disk).unwrap();
        disk.cut_power_at(cut, Moment::After);
        let is_done = split(&segments).is_ok();
        for seed in 0..8 {
            let segments = open(&disk.crash(seed)).unwrap();
            assert_eq!(segments.bytes_within(at(3)..at(10)), 1_176, "cut {cut}, seed {seed}");
            split(&segments).unwrap();
            assert_eq!(
                (read_all(&segments, 3..10), segments.bytes()),
                (batches(3..10), 1_176),
                "cut {cut}, seed {seed}"
            );
        }
        if is_done {
            return assert!(cut > 5, "only {cut} operations");
        }
    }
}

/// Opens segments with the default limits, on a volume that then takes ten batches in each.
fn open_small(disk: &Arc<MemoryDisk>) -> Arc<Segments> {
    let settings = SharedSettings::default();
    settings.set(TopicSettings { index_interval_bytes: 500, ..TopicSettings::default() });
    Arc::new(Segments::open(disk.clone(), DIR.into(), GroupId(7), settings).unwrap())
}

/// Returns a volume with 25 batches, whose free space is less than half of its reserve of 3,400 bytes.
fn nearly_full() -> Arc<MemoryDisk> {
    let disk = Arc::new(MemoryDisk::new(13_600));
    open_small(&disk).append(&batches(0..25)).unwrap();
    let free = disk.space("/".as_ref()).unwrap().free_bytes;
    disk.create("/other".as_ref()).unwrap().truncate(free - 1_600).unwrap();
    disk
}

#[test]
fn start_completes_an_index_on_a_volume_that_takes_no_batches() {
    let disk = nearly_full();
    disk.open(path(20, 2, "index").as_ref()).unwrap().truncate(2 * 28).unwrap();
    disk.remove(path(0, 0, "index").as_ref()).unwrap();
    let segments = open_small(&disk);
    assert_eq!(read_all(&segments, 0..25), batches(0..25));
    assert_eq!(segments.append(&batches(25..26)).unwrap_err().kind(), io::ErrorKind::StorageFull);
}

/// Fails if a segment is too large for the reserve, or if its split can't use the reserve or uses all of it.
#[test]
fn deleted_records_are_freed_on_a_volume_that_takes_no_batches() {
    let segments = open_small(&nearly_full());
    assert_eq!(bases(&segments, 0), [0, 10, 20]);
    assert_eq!(segments.split_at(at(3)).unwrap_err().kind(), io::ErrorKind::StorageFull);
    segments.split_at(at(6)).unwrap();
    segments.remove_before(at(6)).unwrap();
    assert_eq!((read_all(&segments, 6..25), segments.bytes()), (batches(6..25), 19 * 168));
}

/// Fails if a compaction can bring back the records of a segment that a copy has replaced meanwhile.
#[test]
fn draft_replaces_no_segment_that_was_committed_after_it_began() {
    let (_, segments) = filled(0..10);
    let [first, second] = [(); 2].map(|()| {
        let mut draft = Draft::begin(Arc::clone(&segments), at(0), at(0)).unwrap();
        batches(0..10).into_iter().for_each(|batch| draft.push(batch).unwrap());
        draft
    });
    first.commit().unwrap();
    assert!(second.commit().is_err());
}

#[test]
fn each_limit_begins_a_new_segment() {
    let defaults = TopicSettings { index_interval_bytes: 1, ..TopicSettings::default() };
    for (settings, expected) in [
        (defaults.clone(), &[0][..]),
        (TopicSettings { segment_bytes_max: 1, ..defaults.clone() }, &[0, 1, 2, 3]),
        (TopicSettings { index_bytes_max: 4 * 28, ..defaults.clone() }, &[0, 3]),
        (TopicSettings { segment_age_max: std::time::Duration::ZERO, ..defaults }, &[0, 2]),
    ] {
        let segments = open_with(&MemDisk::new(), settings).unwrap();
        [0..2, 2..4].into_iter().for_each(|offsets| segments.append(&batches(offsets)).unwrap());
        assert_eq!(bases(&segments, 0), expected);
    }
}

#[test]
fn batches_without_records_are_joined() {
    let (_, segments) = filled(0..10);
    let mut draft = Draft::begin(Arc::clone(&segments), at(0), at(9)).unwrap();
    (0..9).for_each(|offset| draft.push(StoredBatch::empty(at(offset)..at(offset + 1)).unwrap()).unwrap());
    draft.push(batch(9)).unwrap();
    draft.commit().unwrap();
    assert_eq!(read_all(&segments, 0..10), [StoredBatch::empty(at(0)..at(9)).unwrap(), batch(9)]);
    assert_eq!(segments.compacted_to(at(0)), at(9));
}

/// Appends, compacts and removes, until the disk fails. Returns the end of what was reported as durable.
fn work(disk: &MemDisk) -> u64 {
    let mut durable = 0;
    let _ = open(disk).and_then(|segments| {
        for end in [4, 17, 33] {
            segments.append(&batches(durable..end))?;
            durable = end;
        }
        compact(&segments, 10..30)?;
        segments.remove_before(at(10))
    });
    durable
}

/// Fails if a batch that was reported as durable is lost, if a compaction is visible in part, or if the segments don't
/// take the batches again that the log still has.
#[test]
fn power_loss_at_every_operation_keeps_the_batches_that_were_moved() {
    let whole = MemDisk::new();
    assert_eq!(work(&whole), 33);
    let mut outcomes = BTreeMap::new();
    for (cut, moment) in (0..whole.operations().len()).flat_map(|cut| [(cut, Moment::Before), (cut, Moment::After)]) {
        let disk = MemDisk::new();
        disk.cut_power_at(cut, moment);
        let durable = work(&disk);
        for seed in 0..12 {
            // A killed process leaves writes that a later power loss can still take.
            let first = if seed < 2 { disk.kill() } else { disk.crash(seed) };
            let seen = open(&first).unwrap().end();
            let segments = open(&first.crash(seed)).unwrap();
            let what = format!("cut {cut} {moment:?}, seed {seed}");
            assert!(segments.end() >= at(durable).max(seen), "{what}");
            segments.append(&batches(durable..40)).unwrap();
            let read = read_all(&segments, 10..40);
            let is_compacted = read[1].is_empty();
            let expected =
                (10..40).map(|offset| if is_compacted && offset < 30 { compacted(offset) } else { batch(offset) });
            assert_eq!(read, expected.collect::<Vec<_>>(), "{what}");
            assert!(is_compacted || read_all(&segments, 0..10) == batches(0..10), "{what}");
            *outcomes.entry(is_compacted).or_insert(0) += 1;
        }
    }
    assert_eq!(outcomes.len(), 2, "the power must fail before and after the compaction");
}

/// Fails if batches count as durable after their sync has failed once, because a second sync succeeds without them.
#[test]
fn append_can_be_repeated_after_any_failure() {
    let (before, _) = filled(0..4);
    for failing in 0.. {
        let disk = before.kill();
        let segments = open(&disk).unwrap();
        disk.fail_at(failing);
        if segments.append(&batches(4..17)).is_ok() {
            return assert!(failing > 5, "only {failing} operations");
        }
        segments.append(&batches(4..17)).unwrap();
        for seed in 0..8 {
            assert_eq!(read_all(&open(&disk.crash(seed)).unwrap(), 0..17), batches(0..17), "{failing}, seed {seed}");
        }
    }
}
