//! Partitions whose instances are in the state store.

use std::ops::ControlFlow;
use std::sync::Arc;

use tiebeam_log::StoredState;
use tiebeam_state_store::{Files, Merge, Store};
use tiebeam_storage::SnapshotStore;
use tiebeam_storage::fault::MemDisk;
use tiebeam_wire::GroupId;

use super::deployed::{append, completed_with, copy, details, history, send, signal, start_version};
use super::*;
use crate::limits::{ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, VERSIONS_MAX};
use crate::query::InstanceFilter;
use crate::retention::{Retention, RetentionRules};
use crate::search::{IndexAnswer, IndexQuery, Search};

fn files() -> Files {
    Files::new(&SnapshotStore::open("/node", Arc::new(MemDisk::new())).unwrap(), GroupId(1))
}

fn operate(partition: &mut Partition, operations: &[Operation]) -> Vec<Reply> {
    match Reply::decode(&partition.apply(1, &Operation::encode_all(operations))).unwrap() {
        Reply::Batch(replies) => replies,
        other => panic!("{other:?}"),
    }
}

fn stored() -> Partition {
    let mut partition = Partition::new();
    operate(&mut partition, &[]);
    partition
}

/// Writes a snapshot as a replica does, and starts again from it.
fn restart(partition: &mut Partition, files: &Files) {
    let store = partition.store_mut();
    let flushed = store.seal().flush(files).unwrap();
    store.adopt(&flushed);
    let mut due = Merge::due(store);
    while let Some(merge) = due.take() {
        match merge.step(files).unwrap() {
            ControlFlow::Continue(rest) => due = Some(rest),
            ControlFlow::Break(merged) => store.adopt(&merged),
        }
    }
    let store = Store::open(files, &store.manifest()).unwrap();
    let head = partition.head();
    *partition = Partition::new();
    partition.restore_head(&head, store).unwrap();
}

fn attributes(pairs: &[(&str, &str)]) -> Attributes {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn start_with(id: &str, definition: &str, at_ms: i64, attributes: Attributes) -> Operation {
    let Command::StartInstance(start) = start_version(id, definition, 0, at_ms) else { unreachable!() };
    Operation::Start { start, attributes }
}

fn record_at(id: &str, position: u32, at_ms: i64, event: Event) -> Command {
    Command::Append(append(id, position, at_ms, vec![event]))
}

fn sleep_after(id: &str, position: u32, events: Vec<Event>, seen: u64) -> Command {
    Command::Append(Append { sleep: Some(Sleep { until_ms: 50, seen }), ..append(id, position, 1, events) })
}

fn failure() -> Event {
    Event::Failed { error: "no".to_owned() }
}

/// Returns all results, page by page, and the number of queries.
fn search(partition: &Partition, mut search: Search) -> (Vec<String>, usize) {
    let mut ids = Vec::new();
    for queries in 1.. {
        let answer = IndexAnswer::decode(&partition.query(&IndexQuery::Search(search.clone()).encode())).unwrap();
        let IndexAnswer::Found { found, resume } = answer else { panic!("{answer:?}") };
        ids.extend(found.iter().map(|found| found.details.view.id.clone()));
        search.filter.before = resume.or_else(|| found.get(search.limit as usize - 1).map(|last| last.rank()));
        if search.filter.before.is_none() {
            return (ids, queries);
        }
    }
    unreachable!()
}

fn any_command() -> impl Strategy<Value = (u8, String, Vec<Event>, i64)> {
    let events = (prop::collection::vec(any_event(), 0..3), any_end(), any::<bool>());
    let events = events.prop_map(|(mut events, end, is_large)| {
        let large = Event::StepCompleted { step: step("s"), attempt: 1, result: vec![7; 9_000].into() };
        events.extend(is_large.then_some(large).into_iter().chain(end));
        events
    });
    (0..16_u8, prop_oneof!["a", "b", "c", "d"], events, 0..4_i64)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Fails if the upgrade, a flush, a merge or a restart changes a reply or an answer.
    #[test]
    fn stored_partition_behaves_as_one_in_memory(commands in prop::collection::vec(any_command(), 1..120), upgrade in 0..30_usize) {
        let (mut memory, mut stored, files) = (Partition::new(), Partition::new(), files());
        for (at, (kind, id, events, ms)) in commands.into_iter().enumerate() {
            let position = memory.view(&id).map_or(0, |view| view.position);
            let seen = memory.inbox(&id).map_or(0, |inbox| inbox.last_number());
            let command = match kind {
                0..3 => start_version(&id, ["x", "y"][at % 2], 0, ms),
                3..7 => Command::Append(append(&id, position, ms, events)),
                7 => Command::Append(append(&id, position.saturating_sub(1), ms, events)),
                8..11 => Command::Append(Append { sleep: Some(Sleep { until_ms: ms, seen }), ..append(&id, position, ms, events) }),
                11 => send(&id, at as u64, signal("go")),
                12 => Command::Wake { until_ms: ms },
                13 => Command::Retry { id: id.clone(), at_ms: ms },
                14 => Command::Resolve { id: id.clone(), note: "done".to_owned() },
                _ if memory.status(&id) == Some(Status::Failed) => continue,
                _ => Command::Forget { ids: vec![id.clone()] },
            };
            let reply = if at >= upgrade && !stored.is_stored() {
                operate(&mut stored, &[Operation::Command(command.clone())]).remove(0)
            } else {
                stored.execute(command.clone())
            };
            prop_assert_eq!(reply, memory.execute(command));
            if stored.is_stored() && at % 3 == 0 {
                restart(&mut stored, &files);
            }
            stored.check();
            let list = |filter| Query::List { filter, limit: 9 };
            for query in [
                Query::Details { id: id.clone() },
                Query::History { id, from: position / 2, limit: 99 },
                Query::Unfinished { after: None, limit: 9 },
                list(InstanceFilter::default()),
                list(InstanceFilter { definition: Some("x".to_owned()), dead_letters: true, ..InstanceFilter::default() }),
            ] {
                prop_assert_eq!(stored.answer(query.clone()), memory.answer(query));
            }
            prop_assert_eq!((stored.queued(0, 9), stored.stuck()), (memory.queued(0, 9), memory.stuck()));
            prop_assert!(memory.next_wake_ms().is_none_or(|due| stored.next_wake_ms().is_some_and(|at| at <= due)));
        }
    }
}

/// Fails if replicas that were restarted at different times have different states after the upgrade.
#[test]
fn upgrade_gives_all_replicas_the_same_state() {
    let (mut running, _) =
        run(["a", "b", "c"].into_iter().flat_map(|id| [start(id), record_at(id, 0, 5, completed_with(1))]));
    for command in
        [Command::Forget { ids: vec!["a".to_owned()] }, start("s"), sleep_after("s", 0, vec![completed("x")], 0)]
    {
        running.execute(command);
    }
    running.execute(send("s", 1, signal("go")));
    let mut restarted = Partition::new();
    restarted.restore(&running.snapshot()).unwrap();
    operate(&mut running, &[]);
    operate(&mut restarted, &[]);
    assert!(running.is_stored() && running == restarted);
}

#[test]
fn histories_large_results_and_their_definitions_stay_until_retention_removes_them() {
    let mut partition = stored();
    let files = files();
    for command in [copy("d", 1, "first"), start_version("order", "d", 1, 1), record_at("order", 0, 2, failure())] {
        partition.execute(command);
    }
    for number in 0..2 * HISTORIES_BYTES_MAX / RESULT_BYTES_MAX {
        let id = number.to_string();
        partition.execute(start_version(&id, "d", 1, 3));
        partition.execute(record_at(&id, 0, 4, completed_with(RESULT_BYTES_MAX)));
        restart(&mut partition, &files);
    }
    (2..VERSIONS_MAX as u32 + 5).for_each(|version| drop(partition.execute(copy("d", version, "later"))));
    assert_eq!((details(&partition, "0").view.result.len(), history(&partition, "0").len()), (RESULT_BYTES_MAX, 1));
    assert!(partition.head().len() < 4_096, "{} bytes stay in memory", partition.head().len());

    let rules = RetentionRules { others: Retention { max_count: Some(0), max_age: None }, ..RetentionRules::default() };
    let ids = [partition.expired(&rules, 16, 9, 1_000), vec!["order".to_owned()]].concat();
    assert_eq!(partition.execute(Command::Forget { ids }), Reply::Forgotten { count: 64 });
    assert_eq!(partition.execute(Command::Retry { id: "order".to_owned(), at_ms: 9 }), Reply::Resumed);
    let order = partition.load("order").unwrap();
    assert_eq!((&order.start.input[..], order.source.as_deref()), (&b"{}"[..], Some("first")));
    partition.check();
}

/// Fails if a sleep or a message writes the whole journal again, or if a journal fills up unnoticed.
#[test]
fn late_task_writes_as_little_as_an_early_one_and_a_large_journal_can_be_found() {
    let mut partition = stored();
    let mut written = Vec::new();
    let large = Search::default().attribute(JOURNAL_ATTRIBUTE, "large");
    partition.execute(start("i"));
    for task in 0..10_000 {
        if task == 5_000 {
            assert_eq!(search(&partition, large.clone()).0, [""; 0]);
        }
        let before = partition.store().buffered_bytes();
        let done = Event::TaskSucceeded { task, output: vec![b'1'; 500].into() };
        let Command::Append(record) = sleep_after("i", task as u32, vec![done], task) else { unreachable!() };
        partition.execute(Command::Append(Append { received: vec![task], ..record }));
        assert_eq!(partition.execute(send("i", task, signal("go"))), Reply::Sent);
        written.push(partition.store().buffered_bytes() - before);
    }
    assert!(written[9_999] <= written[100] + 16, "{} and {}", written[100], written[9_999]);
    assert_eq!((search(&partition, large).0, partition.large_journals()), (vec!["i".to_owned()], 1));
    assert_eq!(partition.load("i").unwrap().journal.position(), 10_000);
    partition.execute(record_at("i", 10_000, 1, failure()));
    assert_eq!(partition.large_journals(), 0);
}

#[test]
fn search_finds_running_sleeping_and_finished_instances_and_statistics_count_them() {
    let mut partition = stored();
    let files = files();
    let count = 7_000_i64;
    let status = |n: i64| {
        [Status::Running, Status::Completed, Status::Failed, Status::Cancelled, Status::Running][n as usize % 5]
    };
    for n in 0..count {
        let id = format!("{n:04}");
        let customer = (n % 100).to_string();
        let definition = if n == 0 { "rare" } else { "order" };
        operate(
            &mut partition,
            &[start_with(&id, definition, 1 + n / 2, attributes(&[("customer", &customer), ("shop", "1")]))],
        );
        let ends = [completed_with(1), failure(), Event::Cancelled { reason: String::new() }];
        match n as usize % 5 {
            0 => drop(partition.execute(sleep_after(&id, 0, Vec::new(), 0))),
            end @ 1..4 => drop(partition.execute(record_at(&id, 0, 8 + n / 2, ends[end - 1].clone()))),
            _ => {}
        }
        if n % 1_000 == 0 {
            restart(&mut partition, &files);
        }
    }
    let expect = |query: Search, is_wanted: &dyn Fn(i64) -> bool| {
        let (ids, queries) = search(&partition, Search { limit: 700, ..query });
        assert_eq!(ids, (0..count).rev().filter(|n| is_wanted(*n)).map(|n| format!("{n:04}")).collect::<Vec<_>>());
        queries
    };
    let all = Search::default;
    expect(all(), &|_| true);
    expect(all().definition("order").status(Status::Running), &|n| n > 0 && status(n) == Status::Running);
    expect(Search { started_from_ms: Some(11), started_until_ms: Some(21), ..all() }, &|n| (20..40).contains(&n));
    expect(all().attribute("customer", "7"), &|n| n % 100 == 7);
    assert_eq!(expect(all().attribute("customer", "0").attribute("shop", "1").definition("rare"), &|n| n == 0), 1);
    assert_eq!(expect(all().attribute("shop", "1").definition("rare"), &|n| n == 0), 3, "each answer is short");
    expect(all().attribute("custome", "r7"), &|_| false);

    let IndexAnswer::Statistics(statistics) = partition.answer_index(IndexQuery::Statistics) else { panic!() };
    let orders = &statistics.definitions["order"];
    assert_eq!(Status::ALL.map(|status| orders.count(status)), [2_799, 0, 0, 1_400, 0, 1_400, 1_400]);
    assert_eq!(
        (statistics.cancelled, orders.durations.count(), orders.durations.percentile(99)),
        (1_400, 1_400, Some(7))
    );
    let hour = statistics.hours[&0];
    assert_eq!([hour.started, hour.completed, hour.failed, hour.cancelled], [7_000, 1_400, 1_400, 1_400]);
    partition.check();
}

/// Fails if one answer reads any number of deleted rows, or if a plain list reads those of older instances.
#[test]
fn search_gives_up_and_continues_among_deleted_rows() {
    let mut partition = stored();
    let files = files();
    for command in [start_version("old", "d", 0, 1), sleep_after("old", 0, Vec::new(), 0)] {
        partition.execute(command);
    }
    restart(&mut partition, &files);
    for number in 0..40_000 {
        let running = keys::Key::by_state(None, keys::State::Plain(Status::Running));
        partition.store_mut().delete(running.rank(2, &number.to_string()).0);
    }
    partition.execute(start_version("new", "d", 0, 3));
    assert_eq!(search(&partition, Search::default()), (vec!["new".to_owned(), "old".to_owned()], 2));
    let list = partition.answer(Query::List { filter: InstanceFilter::default(), limit: 9 });
    assert!(matches!(list, Answer::List(page) if page.len() == 2));
}

/// Fails if finished instances keep versions in memory, until there is no room for another one.
#[test]
fn versions_of_finished_instances_leave_the_memory_and_can_still_be_read() {
    let mut partition = stored();
    for version in 1..=VERSIONS_MAX as u32 + 9 {
        let id = version.to_string();
        for command in [copy("d", version, &id), start_version(&id, "d", version, 1), record_at(&id, 0, 2, failure())] {
            partition.execute(command);
        }
    }
    assert_eq!(partition.definitions.versions().count(), VERSIONS_MAX);
    let first = partition.answer(Query::Definition { name: "d".to_owned(), version: Some(1) });
    assert!(matches!(first, Answer::Definition(Some(first)) if first.source == "1"));
}

/// Fails if a backlog is in memory, or if one command wakes any number of instances.
#[test]
fn backlog_is_in_rows_and_wakes_in_portions() {
    let mut partition = stored();
    let ids: Vec<String> = (0..3_000).map(|number| number.to_string()).collect();
    ids.iter().for_each(|id| drop(partition.execute(start(id))));
    assert_eq!((partition.instances.active().count(), partition.queued(0, 9_999).len()), (2_048, 3_000));
    ids.iter().for_each(|id| drop(partition.execute(sleep_after(id, 0, Vec::new(), 0))));
    assert_eq!(partition.instances.active().count(), 0);
    let woken = [(); 4].map(|()| (partition.execute(Command::Wake { until_ms: 50 }), partition.next_wake_ms()));
    let expected = [(1_024, Some(50)), (1_024, Some(50)), (952, None), (0, None)];
    assert_eq!(woken, expected.map(|(count, next)| (Reply::Woken { count }, next)));
    assert_eq!((partition.instances.active().count(), partition.load("999").unwrap().woken_ms), (2_048, 50));
    partition.check();
}

#[test]
fn attributes_change_within_their_limits() {
    let mut partition = stored();
    let set = |attributes| Operation::SetAttributes { id: "i".to_owned(), attributes };
    let most: Attributes =
        (0..ATTRIBUTES_MAX).map(|n| (n.to_string(), "v".repeat(ATTRIBUTE_VALUE_BYTES_MAX))).collect();
    let long = "v".repeat(ATTRIBUTE_VALUE_BYTES_MAX + 1);
    let replies = operate(
        &mut partition,
        &[
            set(attributes(&[("a", "1")])),
            start_with("i", "d", 1, most),
            set(attributes(&[("a", "1")])),
            set(attributes(&[("0", &long)])),
            Operation::Command(record_at("i", 0, 2, completed_with(1))),
            set(attributes(&[("0", ""), ("a", "1")])),
        ],
    );
    let too_many = Reply::Refused(Refusal::TooManyAttributes { limit: ATTRIBUTES_MAX as u64 });
    let too_long = Reply::Refused(size_refusal("attribute 0", long.len(), 1, ATTRIBUTE_VALUE_BYTES_MAX));
    assert_eq!(
        replies,
        [Reply::Unknown, Reply::Started, too_many, too_long, Reply::Recorded { position: 1 }, Reply::Sent]
    );
    assert_eq!(search(&partition, Search::default().attribute("a", "1")).0, ["i"]);
    assert_eq!(search(&partition, Search::default().attribute("0", &long[1..])).0, [""; 0]);
    partition.check();
}

#[test]
fn redrive_undoes_nothing_and_happens_once_for_a_token() {
    let mut partition = stored();
    let redrive = |token: &str| [Operation::Redrive { id: "i".to_owned(), token: token.to_owned(), at_ms: 7 }];
    for command in [
        copy("d", 1, "x"),
        start_version("i", "d", 1, 1),
        record_at("i", 0, 2, Event::Cancelled { reason: String::new() }),
    ] {
        partition.execute(command);
    }
    assert_eq!(operate(&mut partition, &redrive("a")), [Reply::Resumed]);
    assert_eq!(history(&partition, "i")[1].event, Event::Retried { from: 1 });
    assert_eq!(operate(&mut partition, &redrive("b")), [Reply::NotStuck { status: Status::Running }]);
    partition.execute(record_at("i", 2, 8, failure()));
    assert_eq!(
        (operate(&mut partition, &redrive("a")), partition.status("i")),
        (vec![Reply::Resumed], Some(Status::Failed))
    );
    assert_eq!(partition.instances.indexes.statistics.cancelled, 0);
    partition.check();
}

fn restore_step(partition: &mut Partition, step: RestoreStep) -> RestoreReply {
    RestoreReply::decode(&partition.apply(1, &RestoreCommand { id: 7, step }.encode())).unwrap()
}

/// Exports a partition of several megabytes, and repeats each read.
fn exported(source: &mut Partition) -> Vec<Bytes> {
    for id in (0..12).map(|number| number.to_string()) {
        source.execute(start(&id));
        source.execute(record_at(&id, 0, 4, completed_with(RESULT_BYTES_MAX)));
    }
    source.execute(start("queued"));
    restart(source, &files());
    let ask = |query: ExportQuery| ExportAnswer::decode(&source.query(&query.encode())).unwrap();
    ask(ExportQuery::Hold { token: 1 });
    ask(ExportQuery::Freeze { token: 1 });
    let mut at = 0;
    let read = || {
        let answers = [(); 2].map(|()| ask(ExportQuery::Read { token: 1, at }));
        let [ExportAnswer::Bytes(bytes), ExportAnswer::Bytes(again)] = answers else { panic!("lost") };
        assert!(bytes == again);
        at += bytes.len() as u64;
        Some(bytes).filter(|bytes| !bytes.is_empty())
    };
    std::iter::from_fn(read).collect()
}

#[tokio::test(start_paused = true)]
async fn dump_is_restored_part_by_part_across_restarts_and_is_invisible_until_then() {
    let mut source = stored();
    let mut target = Partition::new();
    let files = files();
    let mut at = 0;
    for bytes in exported(&mut source) {
        let part = RestoreStep::Part { at, bytes: bytes.clone() };
        assert_eq!(
            [part.clone(), part].map(|part| restore_step(&mut target, part)),
            [RestoreReply::Received, RestoreReply::Received]
        );
        at += bytes.len() as u64;
        restart(&mut target, &files);
        assert!(target.head().len() < 2 * RESULT_BYTES_MAX, "the parts stay in memory");
        assert_eq!((target.status("0"), search(&target, Search::default()).0.len()), (None, 0));
        assert_eq!(target.execute(Command::Forget { ids: vec!["0".to_owned()] }), Reply::Unknown);
    }
    let mut interrupted = target.clone();
    assert_eq!(restore_step(&mut target, RestoreStep::Install { bytes: at }), RestoreReply::Installed);
    restore_step(&mut target, RestoreStep::Start);
    target.check();
    assert!(details(&target, "11") == details(&source, "11") && target.queued(0, 9).len() == 1);

    assert_eq!(interrupted.execute(start("0")), Reply::Started);
    assert_eq!(restore_step(&mut interrupted, RestoreStep::Install { bytes: at }), RestoreReply::NotEmpty);
    interrupted.check();
}

/// Fails if a query takes an instance whose row can't be read for one that doesn't exist.
#[test]
fn undecodable_row_fails_the_store_and_all_answers() {
    let mut partition = stored();
    partition.store_mut().put(b"\x02i", [9]);
    let answer = Answer::decode(&partition.query(&Query::Details { id: "i".to_owned() }.encode())).unwrap();
    assert!(matches!(answer, Answer::Refused(why) if why.contains("can't be decoded")));
    assert!(partition.store().failure().is_some());
}

/// Logs, snapshots, files and backups have these bytes: a change of the format needs a new version.
#[test]
fn operations_queries_rows_and_head_are_golden() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let awaited = Event::TaskAwaited { task: 1, token: "t".to_owned(), activity: "w".to_owned(), input: "1".into() };
    let operations = [
        start_with("f", "d", 1, attributes(&[("k", "v")])),
        Operation::SetAttributes { id: "f".to_owned(), attributes: attributes(&[("l", "w")]) },
        Operation::Redrive { id: "f".to_owned(), token: "t".to_owned(), at_ms: 2 },
        Operation::Command(record_at("f", 0, 3, completed_with(1))),
    ];
    let entry = Operation::encode_all(&operations);
    let mut partition = Partition::new();
    assert!(
        partition.admit(&entry, ClusterVersion::V2).is_err() && partition.admit(&entry, ClusterVersion::V3).is_ok()
    );
    operate(&mut partition, &operations);
    for command in [copy("d", 1, "x"), start_version("s", "d", 1, 4), sleep_after("s", 0, vec![awaited], 0), start("a")]
    {
        partition.execute(command);
    }
    let query = IndexQuery::Search(Search::default().definition("d").attribute("k", "v")).encode();
    let rows = partition.store().scan(&[]).map(|(key, value)| format!("{} {}\n", hex(&key), hex(&value)));
    let all = [&entry[..], &query, &partition.query(&query), &partition.head()].map(|bytes| hex(bytes) + "\n");
    expect_test::expect![[r#"
        0404010166016400027b7d0201016b017602016601016c01770301660174040005016600010306010501720000
        0400010164000000000001016b017664
        0400010166016403010000000000020600010002016b0176016c017700
        04030100030200010000000000000000000101640100000100000001040101000301000000000164017300010164010001016102067265626f6f6b0002696e00020000000000000000000000000000000000000000000201010101640101010102016101016400010101780a01010177010201730100
        0173 0101016401000802010123000002000000000000000164002300010101740177013102000000
        0266 0101640003010001720002060002016b0176016c0177000123
        030001660000000000000000 01027b7d010501720100060301
        030001730000000000000000 01027b7d0112010174017701310100020301
        040001640000000000000001 0101640101780a
        80007ffffffffffffffb8bff 
        80037ffffffffffffffe98ff 
        81000164007ffffffffffffffb8bff 
        81000164037ffffffffffffffe98ff 
        8200016b0001767ffffffffffffffe98ff 
        8200016c0001777ffffffffffffffe98ff 
        83800000000000003273 
        840001640000000000000000 01060166
    "#]].assert_eq(&(all.concat() + &rows.collect::<String>()));
    let mut restored = Partition::new();
    restored.restore(&partition.snapshot()).unwrap();
    assert!(restored == partition && partition.snapshot().ends_with(&[2, 0, 0, 0, 4, 0]));
}
