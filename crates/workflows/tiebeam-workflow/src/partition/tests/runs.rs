//! Instances that continue as new, and signals that start theirs.

use tiebeam_log::StoredState;

use super::deployed::{append, send, signal};
use super::*;
use crate::continuation::RUN_ATTRIBUTE;
use crate::operation::SignalWithStart;

fn upgraded() -> Partition {
    let mut partition = Partition::new();
    partition.apply(1, &Operation::encode_for_version_4(&[]));
    partition
}

fn end_of_first_run(position: u32) -> Operation {
    Operation::append(1, append("i", position, 2, vec![continuation::event(2, "next".into())]))
}

fn with_start(definition: &str, name: &str, key: &str) -> Operation {
    Operation::SignalWithStart(Box::new(SignalWithStart {
        start: StartInstance { id: "i".into(), definition: definition.into(), version: 0, input: "x".into(), at_ms: 1 },
        attributes: Attributes::new(),
        message_id: key.len() as u64,
        name: name.into(),
        payload: "1".into(),
        key: Some(key.into()),
    }))
}

#[test]
fn next_run_has_the_unread_signals_and_no_rows_of_the_old_journal() {
    let mut partition = upgraded();
    partition.execute(start("i"));
    let sleep = Some(Sleep { until_ms: 50, seen: 0 });
    partition.execute(Command::Append(Append { sleep, ..append("i", 0, 1, vec![started("s", 1), completed("s")]) }));
    partition.execute(send("i", 1, signal("go")));
    assert_eq!(partition.operate(end_of_first_run(2)), Reply::Recorded { position: 3 });
    partition.restore(&partition.snapshot()).unwrap();
    partition.check();

    let load = partition.load("i").unwrap();
    assert_eq!(load.start.input, "next");
    assert_eq!(load.journal.events(), [continuation::event(2, Bytes::new())]);
    assert_eq!(load.inbox.messages(), [Received { number: 1, message: signal("go"), sent_ms: None }]);
}

/// Both journals have one event, so only the number of the run tells the records apart.
#[test]
fn late_and_repeated_records_of_an_earlier_run_change_nothing() {
    let mut partition = upgraded();
    partition.execute(start("i"));
    partition.execute(record("i", 0, vec![started("s", 1)]));
    partition.operate(end_of_first_run(1));
    partition
        .operate(Operation::SetAttributes { id: "i".into(), attributes: [(RUN_ATTRIBUTE.into(), "1".into())].into() });
    assert_eq!(partition.operate(end_of_first_run(1)), Reply::Conflict { position: 1 });
    assert_eq!(partition.execute(record("i", 1, vec![completed("s")])), Reply::Conflict { position: 1 });
    let next = Operation::append(2, append("i", 1, 3, vec![started("s", 1)]));
    assert_eq!(partition.operate(next), Reply::Recorded { position: 2 });
}

#[test]
fn idle_runs_keep_answers_and_forget_keys_after_a_day() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
    let mut partition = upgraded();
    for length in 1..=9 {
        partition.operate(with_start("w", "go", &"k".repeat(length)));
    }
    partition.execute(record("i", 0, vec![completed("answer total")]));
    let mut run_number = 1;
    // One further row has the place at which the expiry continues.
    for (at_ms, rows) in [(1, 10), (DAY_MS, 10), (DAY_MS + 1, 1)] {
        for _ in 0..5 {
            let position = partition.journal_size("i").unwrap().events;
            let events = vec![continuation::event(run_number + 1, Bytes::new())];
            partition.operate(Operation::append(run_number, append("i", position, at_ms, events)));
            run_number += 1;
        }
        assert_eq!(partition.store().scan(&[6]).count(), rows);
    }
    let answer = partition.answer(Query::StepResult { id: "i".into(), step: "answer total".into() });
    assert_eq!(answer, Answer::StepResult(Some("r".into())));
}

#[test]
fn signal_with_start_does_both_or_nothing() {
    let mut partition = upgraded();
    for invalid in [with_start("w", "", "k"), with_start("w", "go", "")] {
        assert!(matches!(partition.operate(invalid), Reply::Refused(Refusal::Size { .. })));
    }
    assert_eq!(partition.operate(with_start("w", "go", "k")), Reply::Started);
    for key in ["k", "second"] {
        assert_eq!(partition.operate(with_start("w", "go", key)), Reply::AlreadyStarted { status: Status::Running });
    }
    assert!(matches!(partition.operate(with_start("other", "go", "third")), Reply::Refused(Refusal::IdTaken { .. })));
    assert_eq!(partition.unread_signals("i").unwrap().len(), 2);

    partition.execute(record("i", 0, vec![Event::Completed { result: Bytes::new() }]));
    assert_eq!(partition.operate(with_start("w", "go", "k")), Reply::AlreadyStarted { status: Status::Completed });
    assert_eq!(partition.operate(with_start("w", "go", "late")), Reply::Refused(Refusal::Finished(Status::Completed)));
    partition.check();
}

#[test]
fn bytes_are_golden_and_need_cluster_version_4() {
    let entries =
        [end_of_first_run(5), with_start("w", "go", "k")].map(|operation| Operation::encode_all(&[operation]));
    assert_eq!(entries[0], b"\x07\x01\x08\x01\x01i\x05\x01\x03\x04\x01\x02\x10tiebeam.continue\x02\0\x04next\0\0"[..]);
    assert_eq!(entries[1], b"\x07\x01\x09\x01i\x01w\0\x01x\x02\0\x01\x02go\x011\x01\x01k"[..]);
    for entry in &entries {
        assert_eq!(
            Partition::new().admit(entry, ClusterVersion::V3),
            Err(Reply::Refused(Refusal::NeedsVersion4).encode())
        );
    }
    assert_eq!(codec::encode(1, &Refusal::Finished(Status::Failed)), [1, 17, 5]);
}
