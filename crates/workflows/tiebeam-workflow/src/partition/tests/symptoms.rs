//! What a partition tells of work that has gone wrong.

use tiebeam_log::StoredState;

use super::deployed::{append, awaited, copy, start_version};
use super::*;

/// Returns a partition of cluster version 4 with instances of the definition `d`.
fn with_instances(ids: &[&str]) -> Partition {
    let mut partition = Partition::new();
    partition.apply(1, &Operation::encode_for_version_4(&[]));
    partition.execute(copy("d", 1, "source"));
    for (at_ms, id) in (1..).zip(ids) {
        assert_eq!(partition.execute(start_version(id, "d", 1, at_ms)), Reply::Started);
    }
    partition
}

fn write(partition: &mut Partition, id: &str, at_ms: i64, event: Event) {
    let position = partition.journal_size(id).unwrap().events;
    let sleep = (!event.is_end()).then_some(Sleep { until_ms: i64::MAX, seen: 0 });
    let reply = partition.execute(Command::Append(Append { sleep, ..append(id, position, at_ms, vec![event]) }));
    assert!(matches!(reply, Reply::Recorded { .. }), "{reply:?}");
}

fn with_each_end() -> Partition {
    let mut partition = with_instances(&["failed", "stuck", "undone", "done", "cancelled", "running"]);
    write(&mut partition, "failed", 9, Event::Failed { error: "no".into() });
    write(&mut partition, "stuck", 9, Event::Stuck { reason: "bug".into() });
    write(&mut partition, "undone", 9, Event::Compensated { error: "no".into() });
    write(&mut partition, "done", 9, Event::Completed { result: Bytes::new() });
    write(&mut partition, "cancelled", 9, Event::Compensated { error: "cancelled: stop".into() });
    partition
}

#[test]
fn each_failure_has_a_notice_until_it_is_forgotten() {
    let ids = |partition: &Partition| Vec::from_iter(partition.failures(9).into_iter().map(|(_, notice)| notice.id));
    let mut partition = with_each_end();
    partition.restore(&partition.snapshot()).unwrap();
    assert_eq!(ids(&partition), ["failed", "stuck", "undone"]);
    partition.operate(Operation::ForgetFailures { before: 3 });
    write(&mut partition, "running", 9, Event::Failed { error: "no".into() });
    partition.operate(Operation::ForgetFailures { before: 3 });
    assert_eq!(ids(&partition), ["running"]);
    partition.check();
}

#[test]
fn bytes_of_notices_are_golden_and_need_version_4() {
    let partition = with_each_end();
    assert_eq!(partition.store().get(b"\x09").unwrap(), b"\x01\0\x03"[..]);
    assert_eq!(partition.store().get(b"\x09\0\0\0\0\0\0\0\0").unwrap(), b"\x01\x06failed\x01d\x05\x02no\x12\0"[..]);
    assert_eq!(Operation::encode_all(&[Operation::ForgetFailures { before: 3 }]), b"\x07\x01\x07\x03"[..]);
    let (older, _) = run([start("i"), record("i", 0, vec![Event::Failed { error: "no".into() }])]);
    assert_eq!(older.store().get(b"\x09"), None);
}

#[test]
fn dead_letters_count_until_they_are_retried_or_resolved() {
    let found = |partition: &Partition| {
        partition.dead_letters().remove("d").map(|letters| (letters.count, letters.newest.unwrap().view.id))
    };
    let mut partition = with_each_end();
    assert_eq!(found(&partition), Some((2, "stuck".to_owned())));
    partition.execute(Command::Resume { id: "stuck".into() });
    assert_eq!(found(&partition), Some((1, "failed".to_owned())));
    partition.execute(Command::Resolve { id: "failed".into(), note: String::new() });
    assert_eq!(found(&partition), None);
}

#[test]
fn compensation_of_a_definition_is_failing_after_three_of_its_own_attempts() {
    let failure = |task| Event::TaskFailed { task, error: format!("E{task}"), cause: String::new() };
    let mut partition = with_instances(&["i"]);
    write(&mut partition, "i", 2, failure(1));
    write(&mut partition, "i", 2, Event::CompensationStarted { step: step("s"), term: 1 });
    for task in 2..5 {
        assert!(partition.failing_compensations(i64::MAX).is_empty());
        write(&mut partition, "i", 2, failure(task));
    }
    assert_eq!(partition.failing_compensations(2)["d"].error, "E4");
}

#[test]
fn compensation_in_code_is_failing_after_a_minute() {
    let begun = vec![Event::CompensationStarted { step: step("s"), term: 1 }];
    let (partition, _) = run([start("i"), Command::Append(append("i", 0, 1_000, begun))]);
    assert!(partition.failing_compensations(60_999).is_empty());
    assert_eq!(partition.failing_compensations(61_000)["rebook"].id, "i");
}

#[test]
fn compensation_in_code_is_failing_with_the_error_of_its_eighth_attempt() {
    let begun = vec![Event::CompensationStarted { step: step("s"), term: 1 }];
    let (mut partition, _) = run([start("i"), record("i", 0, begun)]);
    for attempt in 1..=8 {
        assert!(partition.failing_compensations(2).is_empty());
        let error = crate::StepError::Transient(format!("E{attempt}"));
        write(&mut partition, "i", 2, crate::compensation::failure(&step("s"), attempt, &error, false));
    }
    assert_eq!(partition.failing_compensations(2)["rebook"].error, "E8");
}

#[test]
fn backlog_of_tasks_is_unattended_since_a_worker_has_last_taken_one() {
    let mut partition = with_instances(&["i"]);
    write(&mut partition, "i", 10, awaited(1, "count"));
    write(&mut partition, "i", 20, awaited(2, "count"));
    let backlog = partition.task_backlogs()["count"];
    assert_eq!((backlog.count, backlog.unattended_since_ms()), (2, 10));
    write(&mut partition, "i", 30, Event::TaskStarted { task: 2, worker: "w".into() });
    let backlog = partition.task_backlogs()["count"];
    assert_eq!((backlog.count, backlog.unattended_since_ms()), (1, 30));
}
