//! Signals and inboxes from cluster version 4 on.

use tiebeam_log::StoredState;

use super::deployed::{append, awaited, completed_with, copy, send, signal, start_version};
use super::*;
use crate::command::TaskReport;
use crate::limits::INBOX_MESSAGES_MAX;
use crate::operation::SendSignal;
use crate::search::IndexQuery;
use crate::signal::{DROPPED_PREFIX, UNREAD_ATTRIBUTE};

/// Returns a partition that has applied `first`, and has the instance `i` of a definition that waits for `paid`.
fn with_instance(first: &Bytes) -> Partition {
    let mut partition = Partition::new();
    partition.apply(1, first);
    partition.execute(copy("d", 1, "Resource: signal:paid"));
    assert_eq!(partition.execute(start_version("i", "d", 1, 1)), Reply::Started);
    partition
}

fn upgraded() -> Partition {
    with_instance(&Operation::encode_for_version_4(&[]))
}

fn keyed(key: &str, payload: &'static str) -> Operation {
    let message_id = key.len() as u64;
    let key = Some(key.into());
    Operation::Signal(SendSignal {
        id: "i".into(),
        message_id,
        name: "paid".into(),
        payload: payload.into(),
        key,
        sent_ms: 3,
    })
}

fn write(partition: &mut Partition, id: &str, events: Vec<Event>) {
    let position = partition.journal_size(id).unwrap().events;
    let reply = partition.execute(Command::Append(append(id, position, 2, events)));
    assert!(matches!(reply, Reply::Recorded { .. }), "{reply:?}");
}

fn fail(partition: &mut Partition) {
    write(partition, "i", vec![Event::Failed { error: "no".to_owned() }]);
}

fn retry() -> Operation {
    Operation::Command(Command::Retry { id: "i".to_owned(), at_ms: 3 })
}

fn cancel() -> Message {
    Message::Cancel { reason: "stop".to_owned() }
}

fn report(task: u64, report: TaskReport) -> Message {
    Message::ReportTask { token: format!("i/{task}"), at_ms: 2, report }
}

fn fill_with_noise(partition: &mut Partition, id: &str) {
    for number in 0..INBOX_MESSAGES_MAX as u64 {
        assert_eq!(partition.execute(send(id, 10_000 + number, signal("noise"))), Reply::Sent);
    }
}

const fn is_full(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::InboxFull { .. }))
}

#[test]
fn unread_signals_are_shown_after_the_end_and_return_with_a_retry_or_a_redrive() {
    let is_marked = |partition: &Partition| partition.find("i").unwrap().0.attributes.contains_key(UNREAD_ATTRIBUTE);
    for again in [retry(), Operation::Redrive { id: "i".to_owned(), token: "t".to_owned(), at_ms: 3 }] {
        let mut partition = upgraded();
        partition.execute(send("i", 1, signal("paid")));
        partition.execute(send("i", 2, cancel()));
        fail(&mut partition);
        partition.execute(Command::Forget { ids: vec!["i".to_owned()] });
        partition.restore(&partition.snapshot()).unwrap();
        assert_eq!(partition.unread_signals("i").unwrap()[0].name, "paid");
        assert_eq!((partition.unread_counts().finished, is_marked(&partition)), (1, true));

        assert_eq!(partition.operate(again), Reply::Resumed);
        assert_eq!(
            partition.inbox("i").unwrap().messages(),
            [Received { number: 1, message: signal("paid"), sent_ms: None }]
        );
        assert_eq!((partition.unread_counts().finished, is_marked(&partition)), (0, false));
        partition.check();
    }
}

#[test]
fn signal_that_led_to_the_failure_returns_only_if_its_event_is_undone() {
    let redrive = Operation::Redrive { id: "i".to_owned(), token: "t".to_owned(), at_ms: 3 };
    for (again, expected) in [(retry(), vec!["1", "2"]), (redrive, vec!["2"])] {
        let mut partition = upgraded();
        partition.operate(keyed("first", "1"));
        partition.operate(keyed("second", "2"));
        let events = vec![Event::TaskSucceeded { task: 1, output: "1".into() }, Event::Failed { error: "no".into() }];
        partition.execute(Command::Append(Append { received: vec![1], ..append("i", 0, 2, events) }));
        assert_eq!(
            partition.store().get(b"\x07i").unwrap(),
            b"\x01\x01\x04\x06\x01\x04paid\x011"[..],
            "the bytes are golden"
        );

        assert_eq!(partition.operate(again), Reply::Resumed);
        let payloads: Vec<Bytes> = partition.unread_signals("i").unwrap().into_iter().map(|of| of.payload).collect();
        assert_eq!(payloads, expected);
        assert_eq!(partition.store().get(b"\x07i"), None);
    }
}

/// Returns a partition whose instance has read the signal 1, has dropped 2, hasn't taken 3, and sleeps.
fn with_dropped_signal() -> Partition {
    let mut partition = upgraded();
    for (key, payload) in [("a", "1"), ("bb", "2"), ("ccc", "3")] {
        partition.operate(keyed(key, payload));
    }
    let wait = |occurrence| StepId { name: "signal paid".to_owned(), occurrence };
    let begin = |step| Event::StepStarted { step, term: 1, compensable: false, args: Bytes::new() };
    let events = vec![
        begin(wait(1)),
        Event::StepCompleted { step: wait(1), attempt: 1, result: Bytes::new() },
        begin(wait(2)),
        Event::StepFailed { step: wait(2), attempt: 1, error: DROPPED_PREFIX.into(), transient: false, last: false },
    ];
    let sleep = Some(Sleep { until_ms: i64::MAX, seen: 3 });
    partition.execute(Command::Append(Append { received: vec![1, 2], sleep, ..append("i", 0, 2, events) }));
    partition
}

fn unread_payloads(partition: &Partition) -> Vec<Bytes> {
    partition.unread_signals("i").unwrap().into_iter().map(|unread| unread.payload).collect()
}

#[test]
fn dropped_signal_is_shown_and_an_offer_returns_it_once() {
    let mut partition = with_dropped_signal();
    partition.restore(&partition.snapshot()).unwrap();
    assert_eq!(
        partition.store().get(b"\x08i").unwrap(),
        b"\x01\x01\x02\x04\x06\x01\x04paid\x012\0\0"[..],
        "the bytes are golden"
    );
    assert_eq!(unread_payloads(&partition), ["2", "3"]);
    assert_eq!(partition.ids_with_dropped_signals("", 9), ["i"]);
    assert!(partition.ids_with_dropped_signals("i", 9).is_empty());
    assert_eq!((partition.unread_counts().dropped, partition.queued(0, 9).len()), (1, 0));

    let offer = Operation::encode_all(&[Operation::OfferSignals { id: "i".to_owned() }]);
    assert_eq!(offer, b"\x07\x01\x06\x01i"[..]);
    partition.apply(2, &offer);
    partition.apply(3, &offer);
    let numbers: Vec<u64> = partition.inbox("i").unwrap().messages().iter().map(|message| message.number).collect();
    assert_eq!(numbers, [4, 3]);
    assert_eq!(unread_payloads(&partition), ["2", "3"]);
    assert_eq!((partition.unread_counts().dropped, partition.queued(0, 9).len()), (0, 1));
}

#[test]
fn dropped_signal_is_unread_after_the_end_and_returns_with_a_retry() {
    let mut partition = with_dropped_signal();
    fail(&mut partition);
    assert_eq!(unread_payloads(&partition), ["2", "3"]);
    assert_eq!(partition.unread_counts(), UnreadCounts { finished: 2, dropped: 0 });
    assert!(partition.ids_with_dropped_signals("", 9).is_empty());
    partition.operate(retry());
    assert_eq!(partition.inbox("i").unwrap().messages().len(), 2);
}

/// Replicas of an earlier release must reach the same state.
#[test]
fn rules_of_version_3_hold_until_the_first_entry_of_version_4() {
    let mut partition = with_instance(&Operation::encode_all(&[]));
    fill_with_noise(&mut partition, "i");
    assert!(is_full(&partition.execute(send("i", 1, cancel()))));
    let mut later = partition.clone();
    later.apply(2, &Operation::encode_for_version_4(&[]));
    assert_eq!(later.execute(send("i", 1, cancel())), Reply::Sent);

    fail(&mut partition);
    partition.operate(retry());
    assert_eq!((partition.unread_signals("i"), partition.head()[0]), (Some(Vec::new()), 4));
}

#[test]
fn key_counts_once_until_its_instance_is_removed() {
    let mut partition = upgraded();
    assert_eq!(partition.operate(keyed("k", "1")), Reply::Sent);
    for number in 100..200 {
        partition.execute(send("i", number, signal("noise")));
    }
    fail(&mut partition);
    assert_eq!(partition.operate(keyed("k", "1")), Reply::Sent, "the sender learns that it has arrived");
    assert_eq!(partition.operate(keyed("late", "1")), Reply::Ended { status: Status::Failed });
    partition.operate(retry());
    assert_eq!(partition.operate(keyed("k", "1")), Reply::Sent);
    assert_eq!(partition.operate(keyed("k", "2")), Reply::Refused(Refusal::KeyReused));
    assert_eq!(partition.operate(keyed("late", "1")), Reply::Sent);
    assert_eq!(partition.unread_signals("i").unwrap().len(), 102);

    write(&mut partition, "i", vec![completed_with(0)]);
    partition.execute(Command::Forget { ids: vec!["i".to_owned()] });
    assert_eq!([5, 6].map(|table| partition.store().scan(&[table]).count()), [0, 0]);
    assert_eq!(partition.unread_counts().finished, 102);
}

#[test]
fn heartbeats_and_signals_keep_out_nothing_that_ends_an_instance() {
    let mut partition = upgraded();
    let tasks = 1..=INBOX_MESSAGES_MAX as u64 + 1;
    write(&mut partition, "i", tasks.clone().map(|task| awaited(task, "a")).collect());
    for task in tasks {
        assert_eq!(partition.execute(send("i", task, report(task, TaskReport::Alive))), Reply::Sent);
    }
    fill_with_noise(&mut partition, "i");
    let take = Message::TakeTask { task: 2, worker: String::new() };
    let result = report(1, TaskReport::Succeeded { output: "1".into() });
    for (message, message_id) in [take, result, signal("paid"), cancel(), cancel()].into_iter().zip(1..) {
        assert_eq!(partition.execute(send("i", message_id, message)), Reply::Sent);
    }
    assert_eq!(partition.inbox("i").unwrap().messages().len(), 2 * INBOX_MESSAGES_MAX + 5, "one request to cancel");
    for name in ["noise", "other", "paid"] {
        assert!(is_full(&partition.execute(send("i", 9, signal(name)))), "{name}");
    }
}

#[test]
fn full_inbox_takes_the_signal_for_which_code_waits() {
    let mut partition = upgraded();
    partition.execute(start("code"));
    fill_with_noise(&mut partition, "code");
    assert!(is_full(&partition.execute(send("code", 1, signal("go")))));
    write(&mut partition, "code", vec![started("signal go", 1)]);
    assert_eq!(partition.execute(send("code", 1, signal("go"))), Reply::Sent);
}

#[test]
fn formats_are_golden_and_need_cluster_version_4() {
    let entry = Operation::encode_all(&[keyed("k", "")]);
    assert_eq!(entry, b"\x07\x01\x05\x01i\x01\x04paid\0\x01\x01k\x06"[..]);
    let mut partition = with_instance(&Operation::encode_all(&[]));
    assert_eq!(partition.admit(&entry, ClusterVersion::V3), Err(Reply::Refused(Refusal::NeedsVersion4).encode()));
    assert_eq!(partition.admit(&entry, ClusterVersion::V4), Ok(()));
    assert!(partition.admit(&[&[4], &entry[1..]].concat().into(), ClusterVersion::V3).is_err());
    let head = partition.head();
    partition.apply(2, &Operation::encode_for_version_4(&[]));
    assert_eq!(partition.head(), [&[7], &head[1..], &[0, 0]].concat());

    partition.apply(3, &entry);
    fail(&mut partition);
    assert!(partition.head().ends_with(&[1, 0]));
    let row = |key: &[u8]| partition.store().get(key).unwrap();
    assert_eq!(row(b"\x05i"), b"\x01\x01\x01\x04\x06\x01\x04paid\0\x01\x01\x01"[..]);
    assert_eq!(row(b"\x06\0\x01i"), [1, 0][..]);
    assert_eq!(row(b"\x06\0\x01i\0\x04paidk"), [1, 0, 0][..]);
    let query = IndexQuery::Signals { id: "i".to_owned() }.encode();
    assert_eq!(query, b"\x04\x04\x01i");
    assert_eq!(partition.query(&query), b"\x04\x05\x01\x01\x04paid\0"[..]);
    assert_eq!(codec::encode(1, &[Refusal::NeedsVersion4, Refusal::KeyReused]), [1, 14, 15]);
}

#[test]
fn repetition_may_have_its_fields_in_another_order() {
    let mut partition = upgraded();
    for payload in [r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#] {
        assert_eq!(partition.operate(keyed("k", payload)), Reply::Sent);
    }
    assert_eq!(unread_payloads(&partition).len(), 1);
}
