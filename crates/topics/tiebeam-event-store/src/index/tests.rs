use tiebeam_storage::fault::MemDisk;
use tiebeam_topics::Offset;

use super::*;

/// The events fill two runs and begin a third.
const EVENTS: u64 = 2 * 65_536 + 1_000;

fn record(offset: u64) -> Record {
    let kind = if offset == 70_000 { "rare.one" } else { "often" };
    let json = format!(r#"{{"kind":"{kind}","at_ms":{offset},"node":"n","correlation":"c{}"}}"#, offset % 131_000);
    Record { offset: Offset::ZERO.advance(offset), ..Record::new(json) }
}

fn open(disk: &MemDisk) -> Index {
    Index::new(Arc::new(disk.clone()), "/index".into())
}

/// Returns the starts of all candidates.
fn starts(index: &Index, filter: &Filter, order: EventOrder) -> Vec<u64> {
    let mut all = Vec::new();
    let mut rest = 0..EVENTS;
    while !rest.is_empty() {
        let found = index.candidates(filter, rest, order).unwrap();
        all.extend(found.ranges.iter().map(|range| range.start));
        rest = found.rest;
    }
    all
}

/// Data directories contain these bytes.
#[test]
fn run_matches_golden_bytes() {
    let mut run = OpenRun::new(7);
    run.add(7, br#"{"kind":"a.b","at_ms":5,"node":"n","correlation":"c","trace":"t"}"#);
    let bytes = run.encode();
    let header = hex::encode(&bytes[..14]);
    let postings = hex::encode(&bytes[bytes.len() - 25..]);
    assert_eq!(header, "1d020000d65a0579010107080a0a");
    assert_eq!(postings, "1cd5e90900796b9a1b00d19aef1d00c4ff6e7100ddbf10b700");
}

#[test]
fn index_names_few_blocks_through_a_restart_retention_damage_and_a_full_disk() {
    let disk = MemDisk::new();
    let index = open(&disk);
    disk.limit_bytes(0);
    assert!(index.add(0, (0..EVENTS).map(record)).is_err());
    disk.limit_bytes(u64::MAX);
    index.add(index.retain(0..EVENTS), (65_000..EVENTS).map(record)).unwrap();

    let by_id = Filter { correlation: Some("c300".into()), ..Filter::default() };
    let by_kind = Filter { kind: Some("none,rare".into()), node: Some("n".into()), ..Filter::default() };
    let by_time = Filter { since_ms: Some(65_535), until_ms: Some(65_537), ..Filter::default() };
    assert_eq!(starts(&index, &by_id, EventOrder::Newest), [131_072, 256]);
    assert_eq!(starts(&index, &by_kind, EventOrder::Oldest), [69_888]);
    assert_eq!(starts(&index, &by_time, EventOrder::Oldest), [65_280, 65_536]);

    // After a restart only the newest events are scanned.
    assert_eq!(index.newest(), Some(Fingerprint::of(&record(EVENTS - 1))));
    let index = open(&disk);
    assert_eq!(index.newest(), Some(Fingerprint::of(&record(131_071))));
    assert_eq!(index.retain(0..EVENTS), 131_072);
    assert_eq!(starts(&index, &by_kind, EventOrder::Oldest), [69_888, 131_072]);

    disk.flip_bit(&disk.paths()[1], 100);
    assert_eq!(starts(&index, &by_kind, EventOrder::Oldest), Vec::from_iter((65_536..EVENTS).step_by(2_048)));
    assert_eq!((index.retain(0..EVENTS), disk.paths().len()), (65_536, 1));
    assert_eq!((index.retain(70_000..EVENTS), disk.paths().len()), (70_000, 0));

    // A recovery has shortened the topic.
    index.add(70_000, (70_000..70_010).map(record)).unwrap();
    assert_eq!(index.retain(70_000..70_005), 70_000);
}

#[test]
fn steps_without_an_index_cover_all_offsets_in_their_order() {
    let step = |rest, order| {
        let Candidates { mut ranges, rest } = Candidates::unindexed(rest, order);
        (ranges.remove(0), rest)
    };
    assert_eq!(step(5..3_000, EventOrder::Oldest), (5..2_053, 2_053..3_000));
    assert_eq!(step(5..3_000, EventOrder::Newest), (952..3_000, 5..952));
    assert_eq!(step(5..952, EventOrder::Newest), (5..952, 5..5));
}
