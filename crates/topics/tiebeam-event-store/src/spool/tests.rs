use futures::FutureExt;
use tiebeam_api::EventView;
use tiebeam_storage::fault::{MemDisk, Moment};

use super::*;

fn open(disk: &MemDisk, stream: u64) -> Spool {
    Spool::open(EventRecorder::default(), Arc::new(disk.clone()), Path::new("/events"), stream)
}

fn record(spool: &Spool, count: usize, data: &str) {
    (0..count).for_each(|_| spool.recorder.record_system(Event::new("node.x").data(data)));
    spool.fill();
}

/// Confirms all events, and returns each with its stream and number.
fn drain(spool: &Spool) -> Vec<(u64, u64, EventView)> {
    let mut all = Vec::new();
    while let Some(Unsent { stream, first, events }) = spool.unsent(100_000).now_or_never() {
        all.extend(
            (first..).zip(&events).map(|(number, json)| (stream, number, serde_json::from_slice(json).unwrap())),
        );
        spool.confirm(events.len());
    }
    all
}

fn numbers(spool: &Spool) -> Vec<(u64, u64)> {
    drain(spool).into_iter().map(|(stream, number, _)| (stream, number)).collect()
}

/// Data directories contain these bytes.
#[test]
fn frame_matches_golden_bytes() {
    let frame = Frame { stream: 2, number: 3, json: "{}".into() };
    let mut bytes = Vec::new();
    frame.write_to(&mut bytes);
    assert_eq!(hex::encode(&bytes), "85cd25140102000000020000000000000003000000000000007b7d");
    assert_eq!(Frame::take_next(&mut bytes.into()), (0, Some(frame)));
}

/// Fails if an event could get another number after a restart, by which its topic would store it twice.
#[test]
fn saved_events_survive_a_power_loss_at_any_step_with_their_numbers() {
    for (step, seed) in (0..20).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
        let disk = MemDisk::new();
        disk.cut_power_at(step, if seed % 2 == 0 { Moment::Before } else { Moment::After });
        let spool = open(&disk, 1);
        let mut saved = 0;
        let mut confirmed = 0;
        for (round, stored) in (1..).zip([1, 3, 0, 1]) {
            record(&spool, 2, "x");
            if spool.save().is_err() {
                break;
            }
            spool.confirm(stored);
            saved = 2 * round;
            confirmed += stored as u64;
        }
        let disk = disk.crash(seed);
        let restarted = open(&disk, 2);
        record(&restarted, 1, "y");
        restarted.save().unwrap();
        let events = drain(&open(&disk.crash(seed), 3));
        let found: Vec<_> = events.iter().map(|(stream, number, _)| (*stream, *number)).collect();
        assert!((confirmed..saved).all(|number| found.contains(&(1, number))), "step {step}: {found:?}");
        // A torn write is reported before the new event.
        let reports = events.iter().filter(|(_, _, event)| event.kind == "events.dropped").count() as u64;
        assert!(found.is_sorted() && found.ends_with(&[(2, reports)]), "step {step}: {found:?}");
    }
}

#[test]
fn flipped_bit_loses_only_its_event_which_is_reported() {
    let disk = MemDisk::new();
    let spool = open(&disk, 1);
    record(&spool, 3, "x");
    spool.save().unwrap();
    let len = disk.contents("/events/spool").unwrap().len();
    for bit in 0..8 * len {
        let damaged = disk.kill();
        damaged.flip_bit("/events/spool", bit);
        let events = drain(&open(&damaged, 2));
        let found: Vec<_> = events.iter().map(|(stream, number, event)| (*stream, *number, &*event.kind)).collect();
        let expected = match bit / 8 / (len / 3) {
            0 => [(1, 1, "node.x"), (1, 2, "node.x"), (2, 0, "events.dropped")],
            1 => [(1, 0, "node.x"), (1, 1, "events.dropped"), (1, 2, "node.x")],
            _ => [(1, 0, "node.x"), (1, 1, "node.x"), (2, 0, "events.dropped")],
        };
        assert_eq!(found, expected, "bit {bit}");
    }
}

#[test]
fn full_spool_keeps_room_for_audit_entries_and_reports_its_drops_after_a_kill() {
    let disk = MemDisk::new();
    let spool = open(&disk, 1);
    let data = "x".repeat(100_000);
    record(&spool, 70, &data);
    spool.recorder.expect_writer();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _entered = runtime.enter();
    let mut audit = Box::pin(spool.recorder.record_audit(Event::new("audit.x").data(&data)));
    assert!(audit.as_mut().now_or_never().is_none());
    spool.fill();
    assert!(audit.as_mut().now_or_never().is_none());
    spool.save().unwrap();
    assert!(audit.now_or_never().is_some());
    assert_eq!(spool.recorder.cluster_buffer().counts().dropped, 8);

    let disk = disk.kill();
    let restarted = open(&disk, 2);
    restarted.save().unwrap();
    let events = drain(&restarted);
    let kinds: Vec<_> = events.iter().map(|(_, _, event)| &*event.kind).collect();
    assert_eq!((kinds.len(), &kinds[62..]), (64, &["audit.x", "events.dropped"][..]));
    assert_eq!(events[63].2.data, serde_json::json!({ "source": "cluster", "count": 8 }));
    restarted.save().unwrap();
    assert_eq!(numbers(&open(&disk, 3)), []);
}

#[test]
fn file_stays_small_while_the_spool_is_never_empty_and_recovers_from_a_full_disk() {
    let disk = MemDisk::new();
    let spool = open(&disk, 1);
    let data = "x".repeat(100_000);
    record(&spool, 1, &data);
    for round in 0..40 {
        record(&spool, 1, &data);
        disk.limit_bytes(if round == 20 { 0 } else { u64::MAX });
        assert_eq!(spool.save().is_err(), round == 20);
        spool.confirm(1);
        assert!(disk.contents("/events/spool").unwrap().len() < OBSOLETE_BYTES_MAX + 4 * data.len());
    }
    assert_eq!(numbers(&open(&disk, 2)).last(), Some(&(1, 40)));
    let counts = spool.recorder.cluster_buffer().counts();
    assert_eq!((counts.recorded, counts.stored, counts.dropped), (41, 40, 0));
}
