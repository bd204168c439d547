//! Definitions, times, sleep and histories.

use super::*;
use crate::command::{Definition, Fork, TaskReport};
use crate::limits::{INBOX_MESSAGES_MAX, RESULT_KEPT_BYTES_MAX, VERSIONS_MAX};
use crate::query::{DefinitionSummary, InstanceDetails, InstanceFilter};
use crate::retention::{Retention, RetentionRules};

pub(super) fn deploy(name: &str, source: &str, at_ms: i64) -> Command {
    Command::Deploy { name: name.to_owned(), source: source.to_owned(), at_ms }
}

pub(super) fn copy(name: &str, version: u32, source: &str) -> Command {
    let name = name.to_owned();
    let source = source.to_owned();
    Command::CopyDefinition(Definition { name, version, source, deployed_ms: 5 })
}

pub(super) fn start_version(id: &str, definition: &str, version: u32, at_ms: i64) -> Command {
    let id = id.to_owned();
    let definition = definition.to_owned();
    let input = Bytes::from_static(b"{}");
    Command::StartInstance(StartInstance { id, definition, version, input, at_ms })
}

pub(super) fn append(id: &str, position: u32, at_ms: i64, events: Vec<Event>) -> Append {
    Append { id: id.to_owned(), position, term: 1, node: 3, at_ms, events, received: Vec::new(), sleep: None }
}

pub(super) fn send(id: &str, message_id: u64, message: Message) -> Command {
    Command::Send { id: id.to_owned(), message_id, message }
}

pub(super) fn signal(name: &str) -> Message {
    Message::Signal { name: name.to_owned(), payload: Bytes::from_static(b"1") }
}

pub(super) fn completed_with(bytes: usize) -> Event {
    Event::Completed { result: vec![b'r'; bytes].into() }
}

pub(super) fn details(partition: &Partition, id: &str) -> InstanceDetails {
    match partition.answer(Query::Details { id: id.to_owned() }) {
        Answer::Details(Some(details)) => *details,
        other => panic!("{other:?}"),
    }
}

pub(super) fn history(partition: &Partition, id: &str) -> Vec<RecordedEvent> {
    match partition.answer(Query::History { id: id.to_owned(), from: 0, limit: u32::MAX }) {
        Answer::History(events) => events,
        other => panic!("{other:?}"),
    }
}

/// Golden bytes: the logs of running clusters contain this encoding.
#[test]
fn bytes_of_later_commands_are_golden() {
    let task = Event::TaskSucceeded { task: 2, output: Bytes::from_static(b"1") };
    let failed = Event::TaskFailed { task: 3, error: "E".to_owned(), cause: "c".to_owned() };
    let events = vec![
        Event::ExecutionStarted { seed: [1, 2] },
        task,
        failed,
        Event::TimerFired { timer: 4 },
        Event::TasksRestarted { count: 5 },
        Event::CancelRequested { reason: "a".to_owned() },
        Event::Cancelled { reason: "b".to_owned() },
        Event::Retried { from: 3 },
    ];
    let all = Command::Batch(vec![
        start_version("i", "order", 2, 7),
        Command::Append(Append {
            received: vec![6],
            sleep: Some(Sleep { until_ms: 9, seen: 7 }),
            ..append("i", 0, 8, events)
        }),
        Command::Wake { until_ms: 9 },
        deploy("d", "{}", 10),
        copy("d", 1, "{}"),
        send("i", 1, Message::Cancel { reason: "r".to_owned() }),
        send("i", 2, signal("s")),
        Command::Retry { id: "i".to_owned(), at_ms: 1 },
        Command::Resolve { id: "i".to_owned(), note: "n".to_owned() },
    ]);
    let expected = "\
        01 03 09 04 01 69 05 6f 72 64 65 72 02 02 7b 7d 0e 05 01 69 00 01 03 10 08 0a 01 02 0b 02 01 31 0c 03 01 45 01 \
        63 0d 04 0e 05 0f 01 61 10 01 62 11 03 01 06 01 12 07 06 12 07 01 64 02 7b 7d 14 08 01 64 01 02 7b 7d 0a 09 01 69 \
        01 00 01 72 09 01 69 02 01 01 73 01 31 0a 01 69 02 0b 01 69 01 6e";
    let bytes: Vec<String> = all.encode().iter().map(|b| format!("{b:02x}")).collect();
    assert_eq!(bytes.join(" "), expected);
    assert_eq!(Command::decode(&all.encode()).unwrap(), all);
}

#[test]
fn bytes_of_later_replies_are_golden() {
    let all = Reply::Batch(vec![
        Reply::NotDeployed,
        Reply::Deployed { version: 2, is_new: true },
        Reply::Copied,
        Reply::Woken { count: 3 },
        Reply::Sent,
        Reply::Resolved,
    ]);
    assert_eq!(all.encode().as_ref(), [1, 10, 6, 11, 12, 2, 1, 13, 14, 3, 15, 16]);
}

/// Golden bytes of version 0.1.0: an instance that runs and one that completed.
#[test]
fn snapshot_of_version_1_is_restored() {
    let snapshot = "\
        12 00 00 00 01 02 01 02 01 00 01 00 00 00 00 00 00 00 00 00 01 01 \
        0f 00 00 00 01 01 61 00 06 72 65 62 6f 6f 6b 02 69 6e 00 \
        09 00 00 00 01 01 62 03 01 00 01 72 00";
    let snapshot: Vec<u8> = snapshot.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    let mut partition = Partition::new();
    partition.restore(&snapshot).unwrap();
    partition.check();
    let a = details(&partition, "a");
    let b = details(&partition, "b");
    assert_eq!((a.view.status, &*a.view.definition, a.input.as_ref()), (Status::Running, "rebook", b"in".as_ref()));
    assert_eq!((b.view.status, b.view.result.as_ref(), b.has_history), (Status::Completed, b"r".as_ref(), false));
    assert_eq!(partition.queued(0, 9), [(0, "a".to_owned())]);
    // The restored state is encoded in the newest format, and decoded again.
    let mut again = Partition::new();
    again.restore(&partition.snapshot()).unwrap();
    assert_eq!(again, partition);
}

#[test]
fn definition_gets_a_version_when_its_text_changes() {
    let (partition, replies) =
        run([deploy("d", "one", 1), deploy("d", "one", 2), deploy("d", "two", 3), deploy("c", "x", 4)]);
    let deployed = |version, is_new| Reply::Deployed { version, is_new };
    assert_eq!(replies, [deployed(1, true), deployed(1, false), deployed(2, true), deployed(1, true)]);
    let find = |version| match partition.answer(Query::Definition { name: "d".to_owned(), version }) {
        Answer::Definition(found) => found.map(|found| (found.version, found.source, found.deployed_ms)),
        other => panic!("{other:?}"),
    };
    assert_eq!(find(None), Some((2, "two".to_owned(), 3)));
    assert_eq!(find(Some(1)), Some((1, "one".to_owned(), 1)));
    assert_eq!(find(Some(3)), None);
    let Answer::Definitions(all) = partition.answer(Query::Definitions { after: None, limit: 9 }) else { panic!() };
    let summary = |name: &str, version, deployed_ms| DefinitionSummary { name: name.to_owned(), version, deployed_ms };
    assert_eq!(all, [summary("c", 1, 4), summary("d", 2, 3)]);
}

/// Fails if a running instance loses its definition, or if a version number is used for another text.
#[test]
fn removed_definition_starts_nothing_and_keeps_its_numbers() {
    let remove = || Command::RemoveDefinition { name: "d".to_owned(), at_ms: 5 };
    let (mut partition, replies) = run([deploy("d", "one", 1), start_version("a", "d", 1, 2), remove(), remove()]);
    assert_eq!(replies[2..], [Reply::DefinitionRemoved, Reply::NotDeployed]);
    let find =
        |partition: &Partition, version| match partition.answer(Query::Definition { name: "d".to_owned(), version }) {
            Answer::Definition(found) => found.map(|found| found.source),
            other => panic!("{other:?}"),
        };
    assert_eq!((find(&partition, None), find(&partition, Some(1))), (None, Some("one".to_owned())));
    assert_eq!(partition.answer(Query::Definitions { after: None, limit: 9 }), Answer::Definitions(Vec::new()));
    assert_eq!(partition.execute(start_version("b", "d", 2, 6)), Reply::NotDeployed);
    assert_eq!(partition.load("a").unwrap().source.as_deref(), Some("one"));
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert_eq!(restored, partition);
    assert_eq!(partition.execute(deploy("d", "one", 7)), Reply::Deployed { version: 3, is_new: true });
}

/// Fails if an instance can start without its definition, or loses it while running.
#[test]
fn version_stays_as_long_as_an_instance_runs_it() {
    let (mut partition, replies) = run([
        start_version("a", "d", 1, 1),
        copy("d", 1, "first"),
        start_version("a", "d", 1, 1),
        copy("d", 1, "first"),
    ]);
    assert_eq!(replies, [Reply::NotDeployed, Reply::Copied, Reply::Started, Reply::Copied]);
    for version in 2..=VERSIONS_MAX as u32 + 5 {
        assert_eq!(partition.execute(copy("d", version, "more")), Reply::Copied);
    }
    assert_eq!(partition.load("a").unwrap().source.as_deref(), Some("first"));
    assert_eq!(partition.definitions.names().len(), 1);
    assert!(!partition.definitions.has("d", 2), "the oldest version that no instance runs is removed");
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert_eq!(restored, partition);
}

#[test]
fn definitions_have_limits() {
    let large = "x".repeat(DEFINITION_BYTES_MAX);
    assert_eq!(run([deploy("d", &large, 1)]).1, [Reply::Deployed { version: 1, is_new: true }]);
    let refused =
        [deploy("d", &(large + "x"), 1), deploy("", "x", 1), deploy(&"n".repeat(81), "x", 1), copy("d", 1, "")];
    assert!(run(refused).1.iter().all(|reply| matches!(reply, Reply::Refused(_))));
}

/// Fails if a sleeping instance counts as running, or sleeps forever.
#[test]
fn sleeping_instance_is_not_queued_until_its_time() {
    let (mut partition, _) = run([start("a"), start("b")]);
    let sleep = |id, until_ms| {
        let events = vec![Event::TimerFired { timer: 1 }];
        Command::Append(Append { sleep: Some(Sleep { until_ms, seen: 0 }), ..append(id, 0, 10, events) })
    };
    partition.execute(sleep("a", 30));
    partition.execute(sleep("b", 20));
    assert_eq!((partition.queued(0, 9), partition.next_wake_ms()), (Vec::new(), Some(20)));
    assert_eq!(details(&partition, "a").sleeps_until_ms, Some(30));
    assert_eq!(partition.execute(Command::Wake { until_ms: 19 }), Reply::Woken { count: 0 });
    assert_eq!(partition.execute(Command::Wake { until_ms: 20 }), Reply::Woken { count: 1 });
    assert_eq!((partition.queued(0, 9), partition.next_wake_ms()), (vec![(2, "b".to_owned())], Some(30)));
    partition.check();
}

#[test]
fn history_of_a_finished_instance_has_times() {
    let events = vec![Event::TimerFired { timer: 1 }, Event::TimerFired { timer: 2 }];
    let (partition, _) = run([
        copy("d", 1, "x"),
        start_version("a", "d", 1, 5),
        Command::Append(append("a", 0, 10, events)),
        Command::Append(Append { node: 4, ..append("a", 2, 20, vec![completed_with(RESULT_BYTES_MAX)]) }),
    ]);
    let seen: Vec<_> = history(&partition, "a").iter().map(|event| (event.at_ms, event.node, event.term)).collect();
    assert_eq!(seen, [(10, 3, 1), (10, 3, 1), (20, 4, 1)]);
    let details = details(&partition, "a");
    assert_eq!((details.started_ms, details.finished_ms, details.version), (5, 20, 1));
    assert_eq!((details.view.result.len(), details.input.as_ref()), (RESULT_BYTES_MAX, b"{}".as_ref()));
}

/// Fails if the end of a parallel state is shown as an event of the last step in its branches.
#[test]
fn events_name_the_state_that_they_belong_to() {
    let source = r#"{"StartAt": "Outer", "States": {"Outer": {"Type": "Parallel", "End": true, "Branches": [
        {"StartAt": "Inner", "States": {
            "Inner": {"Type": "Parallel", "Next": "After", "Branches": [
                {"StartAt": "Pass", "States": {"Pass": {"Type": "Pass", "End": true}}}]},
            "After": {"Type": "Pass", "End": true}}}]}}}"#;
    let (partition, _) = run([
        copy("nested", 1, source),
        start_version("a", "nested", 1, 5),
        Command::Append(append("a", 0, 10, vec![Event::ExecutionStarted { seed: [1, 2] }])),
    ]);
    let entries = crate::history::of_execution(source, &details(&partition, "a"), &history(&partition, "a")).unwrap();
    let ends = entries.iter().filter(|entry| entry.event == "ParallelStateSucceeded");
    assert_eq!(ends.map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["Inner", "Outer"]);
}

/// Fails if finished instances can fill the memory, or if an outcome is removed with the history.
#[test]
fn oldest_histories_are_removed_and_outcomes_stay() {
    let finish = |n: usize, bytes| {
        let id = format!("{n:04}");
        let ends = Command::Append(append(&id, 0, n as i64, vec![completed_with(bytes)]));
        [start_version(&id, "code", 0, n as i64), ends]
    };
    let count = HISTORIES_BYTES_MAX / RESULT_KEPT_BYTES_MAX + 10;
    let (partition, _) = run((0..count).flat_map(|n| finish(n, RESULT_KEPT_BYTES_MAX)));
    let oldest = details(&partition, "0000");
    assert_eq!((oldest.has_history, oldest.view.result.len()), (false, RESULT_KEPT_BYTES_MAX));
    assert!(history(&partition, "0000").is_empty());
    assert!(details(&partition, &format!("{:04}", count - 1)).has_history);
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert!(restored == partition);
}

#[test]
fn list_begins_with_the_newest_and_has_pages() {
    let (partition, _) = run([
        copy("d", 1, "x"),
        start_version("a", "d", 1, 1),
        start_version("b", "code", 0, 2),
        start_version("c", "d", 1, 2),
        start_version("e", "d", 1, 3),
        Command::Append(append("c", 0, 9, vec![completed_with(1)])),
    ]);
    let list = |filter: InstanceFilter, limit| match partition.answer(Query::List { filter, limit }) {
        Answer::List(page) => page.into_iter().map(|of| of.view.id).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let all = InstanceFilter::default();
    assert_eq!(list(all.clone(), 3), ["e", "c", "b"]);
    assert_eq!(list(InstanceFilter { before: Some((2, "b".to_owned())), ..all.clone() }, 3), ["a"]);
    assert_eq!(list(InstanceFilter { definition: Some("d".to_owned()), ..all.clone() }, 9), ["e", "c", "a"]);
    assert_eq!(list(InstanceFilter { status: Some(Status::Completed), ..all }, 9), ["c"]);
}

/// Fails if a message is lost or duplicated while the instance falls asleep.
#[test]
fn message_wakes_a_sleeping_instance_once() {
    let asleep = |seen| {
        let sleep = Some(Sleep { until_ms: i64::MAX, seen });
        Command::Append(Append { sleep, ..append("a", 0, 1, Vec::new()) })
    };
    let (mut partition, replies) =
        run([start("a"), asleep(0), send("a", 7, signal("s")), send("a", 7, signal("s")), send("b", 7, signal("s"))]);
    assert_eq!(replies[1..], [Reply::Recorded { position: 0 }, Reply::Sent, Reply::Sent, Reply::Unknown]);
    let numbers = |partition: &Partition| -> Vec<u64> {
        partition.load("a").unwrap().inbox.messages().iter().map(|received| received.number).collect()
    };
    assert_eq!((partition.queued(1, 9).len(), numbers(&partition)), (1, vec![1]));
    // The instance hasn't handled the message yet, so it is queued again and doesn't sleep.
    partition.execute(asleep(0));
    assert_eq!(partition.queued(2, 9), [(2, "a".to_owned())]);
    partition.execute(asleep(1));
    assert!(partition.queued(0, 9).is_empty());
    partition.execute(Command::Append(Append { received: vec![1], ..append("a", 0, 1, vec![Event::Resumed]) }));
    assert_eq!(numbers(&partition), [1], "a refused record takes no message");
    partition.execute(Command::Append(Append { received: vec![1], ..append("a", 0, 1, vec![started("s", 1)]) }));
    assert!(numbers(&partition).is_empty());
    partition.check();
}

#[test]
fn inbox_has_limits() {
    let many = (0..INBOX_MESSAGES_MAX as u64 + 1).map(|id| send("a", id, signal("s")));
    let replies = run(std::iter::once(start("a")).chain(many)).1;
    assert!(replies[1..=INBOX_MESSAGES_MAX].iter().all(|reply| *reply == Reply::Sent));
    assert!(matches!(replies.last(), Some(Reply::Refused(Refusal::InboxFull { .. }))));
}

#[test]
fn retry_continues_before_the_event_that_caused_the_failure() {
    let failure = Event::TaskFailed { task: 1, error: "E".to_owned(), cause: String::new() };
    let events = vec![Event::ExecutionStarted { seed: [0, 0] }];
    let (mut partition, _) = run([
        start_version("a", "code", 0, 1),
        Command::Append(append("a", 0, 2, events)),
        Command::Append(append("a", 1, 3, vec![failure, Event::Failed { error: "E".to_owned() }])),
    ]);
    let dead_letters = |partition: &Partition| {
        let filter = InstanceFilter { dead_letters: true, ..InstanceFilter::default() };
        let Answer::List(page) = partition.answer(Query::List { filter, limit: 9 }) else { panic!() };
        page.len()
    };
    assert_eq!(dead_letters(&partition), 1);
    let retry = Command::Retry { id: "a".to_owned(), at_ms: 4 };
    assert_eq!(partition.execute(retry.clone()), Reply::Resumed);
    assert_eq!(partition.execute(retry.clone()), Reply::NotStuck { status: Status::Running });
    partition.check();
    assert_eq!((partition.counts().failed, partition.counts().running, dead_letters(&partition)), (0, 1, 0));
    let effective: Vec<Event> = partition.load("a").unwrap().journal.effective().into_iter().map(|e| e.event).collect();
    assert_eq!(effective, [Event::ExecutionStarted { seed: [0, 0] }, Event::Retried { from: 1 }]);
    assert_eq!(history(&partition, "a").last().unwrap().at_ms, 4);

    partition.execute(Command::Append(append("a", 4, 5, vec![Event::Failed { error: "again".to_owned() }])));
    let resolve = Command::Resolve { id: "a".to_owned(), note: "paid by hand".to_owned() };
    assert_eq!(partition.execute(resolve), Reply::Resolved);
    assert_eq!((dead_letters(&partition), details(&partition, "a").resolution.as_deref()), (0, Some("paid by hand")));
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert_eq!(restored, partition);
}

#[test]
fn stuck_instance_ends_when_it_is_resolved() {
    let (mut partition, _) =
        run([start("a"), Command::Append(append("a", 0, 1, vec![Event::Stuck { reason: "bug".to_owned() }]))]);
    let cancel = send("a", 1, Message::Cancel { reason: String::new() });
    assert_eq!(partition.execute(cancel), Reply::Ended { status: Status::Stuck });
    let resolve = Command::Resolve { id: "a".to_owned(), note: "refunded".to_owned() };
    assert_eq!(partition.execute(resolve.clone()), Reply::Resolved);
    assert_eq!(partition.execute(resolve), Reply::NotStuck { status: Status::Cancelled });
    partition.check();
    assert_eq!((partition.counts().stuck, partition.counts().failed), (0, 1));
}

fn report(token: &str, report: TaskReport) -> Message {
    Message::ReportTask { token: token.to_owned(), at_ms: 9, report }
}

pub(super) fn awaited(task: u64, activity: &str) -> Event {
    let token = format!("i/{task}");
    Event::TaskAwaited { task, token, activity: activity.to_owned(), input: Bytes::from_static(b"1") }
}

/// Golden bytes: the logs of running clusters contain this encoding.
#[test]
fn bytes_of_commands_about_tasks_and_forks_are_golden() {
    let output = Bytes::from_static(b"2");
    let events = vec![
        awaited(1, "a"),
        Event::TaskDropped { task: 2 },
        Event::TaskStarted { task: 3, worker: "w".to_owned() },
        Event::TaskSubmitted { task: 4, output: output.clone() },
        Event::TaskHeartbeat { task: 5, at_ms: 6 },
    ];
    let start = StartInstance {
        id: "f".to_owned(),
        definition: "d".to_owned(),
        version: 0,
        input: Bytes::from_static(b"x"),
        at_ms: 3,
    };
    let recorded = RecordedEvent { at_ms: 1, node: 2, term: 3, event: Event::TimerFired { timer: 4 } };
    let failed = TaskReport::Failed { error: "E".to_owned(), cause: "c".to_owned() };
    let all = Command::Batch(vec![
        Command::Append(append("i", 0, 8, events)),
        send("i", 1, Message::TakeTask { task: 1, worker: "w".to_owned() }),
        send("i", 2, report("t", TaskReport::Alive)),
        send("i", 3, report("t", TaskReport::Succeeded { output })),
        send("i", 4, report("t", failed)),
        Command::Fork(Fork { start, events: vec![recorded] }),
        Command::Forget { ids: vec!["i".to_owned()] },
    ]);
    let expected = "\
        01 03 07 05 01 69 00 01 03 10 05 12 01 03 69 2f 31 01 61 01 31 13 02 14 03 01 77 15 04 01 32 16 05 0c 00 00 \
        09 01 69 01 02 01 01 77 09 01 69 02 03 01 74 12 00 09 01 69 03 03 01 74 12 01 01 32 09 01 69 04 03 01 74 12 02 01 45 01 63 \
        0c 01 66 01 64 00 01 78 06 01 02 02 03 0d 04 0d 01 01 69";
    let bytes: Vec<String> = all.encode().iter().map(|b| format!("{b:02x}")).collect();
    assert_eq!(bytes.join(" "), expected);
    assert_eq!(Command::decode(&all.encode()).unwrap(), all);
    let replies = Reply::Batch(vec![Reply::NoTask, Reply::Forgotten { count: 2 }, Reply::DefinitionRemoved]);
    assert_eq!(replies.encode().as_ref(), [1, 10, 3, 17, 18, 2, 19]);
    let remove = Command::RemoveDefinition { name: "d".to_owned(), at_ms: 7 };
    assert_eq!(remove.encode().as_ref(), [1, 14, 1, b'd', 14]);
    assert_eq!(Command::decode(&remove.encode()).unwrap(), remove);
}

#[test]
fn many_tasks_of_one_instance_do_not_hide_that_of_another() {
    let (partition, _) = run([
        start("map"),
        start("single"),
        Command::Append(append("map", 0, 4, (1..=100).map(|task| awaited(task, "a")).collect())),
        Command::Append(append("single", 0, 5, vec![awaited(1, "a")])),
    ]);
    let Answer::OpenTasks(tasks) = partition.answer(Query::OpenTasks { activity: "a".to_owned() }) else { panic!() };
    assert_eq!((tasks.len(), &*tasks[0].id, &*tasks[15].id), (16, "map", "single"));
}

/// Tasks are returned oldest first, each to one worker. Fails if a snapshot loses which ones were taken.
#[test]
fn tasks_wait_in_order_until_they_are_taken() {
    let open = |partition: &Partition| match partition.answer(Query::OpenTasks { activity: "a".to_owned() }) {
        Answer::OpenTasks(tasks) => tasks.into_iter().map(|open| (open.id, open.task)).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let take = |id: &str, message_id, task| send(id, message_id, Message::TakeTask { task, worker: String::new() });
    let (mut partition, _) = run([
        start("j"),
        start("i"),
        Command::Append(append("j", 0, 5, vec![awaited(1, "a"), awaited(2, "b")])),
        Command::Append(append("i", 0, 4, vec![awaited(1, "a"), awaited(2, "a")])),
    ]);
    let all = [("i".to_owned(), 1), ("i".to_owned(), 2), ("j".to_owned(), 1)];
    assert_eq!(open(&partition), all);
    assert_eq!(partition.execute(take("i", 1, 1)), Reply::Sent);
    assert_eq!(partition.execute(take("i", 1, 1)), Reply::Sent, "a repetition of the same request");
    assert_eq!(partition.execute(take("i", 2, 1)), Reply::NoTask);
    assert_eq!(partition.execute(take("i", 3, 9)), Reply::NoTask);
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert_eq!(restored, partition);
    assert_eq!(open(&restored), all[1..]);
    assert_eq!(partition.execute(send("i", 4, report("i/2", TaskReport::Alive))), Reply::Sent);
    assert_eq!(partition.execute(send("i", 5, report("i/9", TaskReport::Alive))), Reply::NoTask);
    let stuck = vec![Event::Stuck { reason: String::new() }];
    partition.execute(Command::Append(append("i", 2, 6, stuck)));
    assert_eq!(open(&partition), all[2..]);
    partition.execute(Command::Resume { id: "i".to_owned() });
    assert_eq!(open(&partition), all[1..]);
    partition.check();
}

#[test]
fn finished_instances_expire_by_age_and_count_except_dead_letters() {
    let (mut partition, _) = run((0..60).flat_map(|n| {
        let id = format!("i{n:02}");
        let end = if n % 20 == 0 { Event::Failed { error: String::new() } } else { completed_with(1) };
        [start_version(&id, if n < 30 { "a" } else { "b" }, 0, n), Command::Append(append(&id, 0, n, vec![end]))]
    }));
    let count = |max_count| Retention { max_count: Some(max_count), ..Retention::default() };
    // Each of 16 partitions keeps its part of the number.
    let rules = RetentionRules { definitions: [("a".to_owned(), count(32))].into(), others: Retention::default() };
    let expired = partition.expired(&rules, 16, 100, 1_000);
    assert_eq!((expired.len(), &*expired[0], &*expired[25]), (26, "i01", "i27"));
    let old = Retention { max_age: Some(std::time::Duration::from_millis(60)), max_count: None };
    let rules = RetentionRules { others: old, ..RetentionRules::default() };
    let expired = partition.expired(&rules, 16, 100, 1_000);
    assert_eq!((expired.len(), &*expired[0], &*expired[37]), (38, "i01", "i39"));
    assert_eq!(partition.execute(Command::Forget { ids: expired.clone() }), Reply::Forgotten { count: 38 });
    assert_eq!(partition.execute(Command::Forget { ids: expired }), Reply::Forgotten { count: 0 });
    partition.check();
    assert_eq!((partition.status("i01"), partition.status("i00")), (None, Some(Status::Failed)));
    assert!(partition.expired(&rules, 16, 100, 1_000).is_empty());
}

#[test]
fn fork_begins_with_its_history() {
    let start = |id: &str| StartInstance {
        id: id.to_owned(),
        definition: "d".to_owned(),
        version: 0,
        input: Bytes::new(),
        at_ms: 9,
    };
    let recorded = |at_ms, event| RecordedEvent { at_ms, node: 1, term: 2, event };
    let events = vec![recorded(5, started("a", 2)), recorded(6, completed("a"))];
    let mut partition = Partition::new();
    let fork = Command::Fork(Fork { start: start("f"), events: events.clone() });
    assert_eq!(partition.execute(fork.clone()), Reply::Started);
    assert_eq!(partition.execute(fork), Reply::AlreadyStarted { status: Status::Running });
    partition.check();
    let history = history(&partition, "f");
    assert_eq!((&history[..2], &history[2].event, history[2].at_ms), (&*events, &Event::Retried { from: 2 }, 9));
    assert_eq!(partition.queued(0, 9), [(0, "f".to_owned())]);
    let ended = vec![recorded(1, completed_with(1))];
    let refused = partition.execute(Command::Fork(Fork { start: start("g"), events: ended }));
    assert_eq!(refused, Reply::Refused(Refusal::Shape));
    assert_eq!(partition.status("g"), None);
}
