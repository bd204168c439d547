mod letters;
mod older_receiver;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::actor::ExitReason;
use tiebeam_node::pipelines::{TopicFlow, TopicSpill, from_topic, to_topic};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::group::{ConsumeOptions, Delivery};
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tiebeam_pipeline::flow::Window;
use tiebeam_pipeline::{
    BoxError, Consumer, Dispatcher, Flow, Pipeline, Stage, Subscription, input_with_spill, remote, source,
};
use tiebeam_testkit::scrape_metrics;

const RECORDS: usize = 500;

/// Returns the values of all records of a topic, partition by partition.
pub(crate) async fn values(topics: &Topics, topic: &str) -> Vec<String> {
    let mut cursor = topics.cursor(topic, Start::Beginning, None).await.unwrap();
    let mut found = Vec::new();
    loop {
        let page = topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
        if page.records.is_empty() {
            return found;
        }
        found.extend(
            page.records.iter().map(|(_, record)| String::from_utf8(record.value.clone().unwrap().into()).unwrap()),
        );
        cursor = page.next;
    }
}

/// Fails if the pipeline loses records, or if it doesn't commit the offset of a record that it has handled.
#[tokio::test(flavor = "multi_thread")]
async fn pipeline_moves_records_from_topic_to_topic() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 2).await.unwrap();
    topics.create("invoices", 2).await.unwrap();
    let orders = (0..RECORDS).map(|n| (None, Record::new(format!("{n}")).with_key(format!("{}", n % 50)))).collect();
    topics.publish_all("orders", orders).await.unwrap();

    let options = ConsumeOptions { concurrency: 100, ..ConsumeOptions::default() };
    let orders = from_topic(topics, "orders", "billing", options).await.unwrap();
    let invoices = Flow::from_stage("billing", orders).map(|order: Delivery| {
        let invoice = [b"invoice ", &order.value.as_ref().unwrap()[..]].concat();
        Record::new(invoice).with_key(order.key.clone().unwrap_or_default())
    });
    let (mut pipeline, invoices) = invoices.into_stage(Dispatcher::demand());
    pipeline.add(to_topic(topics, "invoices").subscribe(&invoices, Subscription::default()));
    let pipeline = pipeline.start(node.handle().system()).await.unwrap();

    let committed = async || {
        let group = topics.group("orders", "billing").await.unwrap();
        group.partitions.values().map(|partition| partition.offset.get()).sum::<u64>()
    };
    let all_committed = async {
        while committed().await < RECORDS as u64 {
            tiebeam_world::sleep(Duration::from_millis(50)).await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(60), all_committed).await.expect("the group handles all records");
    pipeline.drain().await.unwrap();

    let mut found = values(topics, "invoices").await;
    let mut expected: Vec<String> = (0..RECORDS).map(|n| format!("invoice {n}")).collect();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    node.stop().await;
}

/// Fails if events between nodes are lost, or if the sender ends before the receiver has handled them.
#[tokio::test(flavor = "multi_thread")]
async fn pipeline_continues_on_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::builder().dir(dir.path()).start().await.unwrap();
    let second = Node::builder().join(dir.path()).start().await.unwrap();
    let seen = Arc::<Mutex<Vec<u64>>>::default();
    let numbers = remote::receive::<u64>(second.handle().system(), "numbers").await.unwrap();
    let written = Arc::clone(&seen);
    let record = Flow::from_stage("record", numbers).for_each(move |number| written.lock().unwrap().push(number));
    let record = record.start(second.handle().system()).await.unwrap();

    let mut pipeline = Pipeline::new("count");
    let numbers = pipeline.add(source::iter("numbers", 0..5_000_u64));
    let there = remote::send_to(first.handle().system(), second.handle().system().node(), "numbers");
    pipeline.add(there.subscribe(&numbers, Subscription::default()));
    let sent = pipeline.start(first.handle().system()).await.unwrap();
    tiebeam_world::timeout(Duration::from_secs(60), sent.wait()).await.expect("all events are handled").unwrap();
    assert_eq!(*seen.lock().unwrap(), (0..5_000).collect::<Vec<_>>());
    record.drain().await.unwrap();
    second.stop().await;
    first.stop().await;
}

/// Fails if a record is counted or written twice when the flow is restarted repeatedly.
#[tokio::test(flavor = "multi_thread")]
async fn flow_from_topic_to_topic_counts_and_writes_each_record_once() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let system = node.handle().system();
    topics.create("words", 3).await.unwrap();
    topics.create("totals", 2).await.unwrap();
    let totals = TopicFlow::read("words", "totals")
        .filter_map(|record| String::from_utf8(record.key?.to_vec()).ok())
        .filter(|word| word != "noise")
        .reduce_by_key(String::clone, || 0_u64, |count, _| *count += 1)
        .map(|(word, count)| Record::new(format!("{word} {count}")).with_key(word))
        .write_to(node.handle(), "totals");
    node.handle().run_consumer(totals.clone()).await.unwrap();
    assert!(node.handle().run_consumer(totals).await.is_err(), "it runs already");

    let publishing = async {
        for part in 0..50 {
            let word = |n: u64| if n.is_multiple_of(5) { "noise".to_owned() } else { format!("word-{}", n % 7) };
            let records = (0..100).map(|n| (None, Record::new("").with_key(word(part * 100 + n)))).collect();
            topics.publish_all("words", records).await.unwrap();
        }
    };
    let killing = async {
        let mut killed = 0;
        while killed < 20 {
            tiebeam_world::sleep(Duration::from_millis(20)).await;
            for process in system.processes().into_iter().filter(|process| process.kind.contains("host::Consumer<")) {
                system.exit(process.pid, ExitReason::Kill);
                killed += 1;
            }
        }
    };
    futures::future::join(publishing, killing).await;

    let mut expected = Vec::new();
    let mut counts = std::collections::BTreeMap::<u64, u64>::new();
    for n in (0..5_000_u64).filter(|n| !n.is_multiple_of(5)) {
        let count = counts.entry(n % 7).or_default();
        *count += 1;
        expected.push(format!("word-{} {count}", n % 7));
    }
    let mut found = Vec::new();
    while found.len() < expected.len() {
        tiebeam_world::sleep(Duration::from_millis(100)).await;
        found = values(topics, "totals").await;
    }
    // The counts of a word are in order.
    for word in 0..7 {
        let of_word = |all: &[String]| {
            let prefix = format!("word-{word} ");
            all.iter().filter(|value| value.starts_with(&prefix)).cloned().collect::<Vec<_>>()
        };
        assert_eq!(of_word(&found), of_word(&expected));
    }
    assert_eq!(found.len(), expected.len());
    node.stop().await;
}

/// Returns the sorted values of a topic once it has `count` of them.
async fn sorted_values(topics: &Topics, topic: &str, count: usize) -> Vec<String> {
    let arrived = async {
        loop {
            let mut found = values(topics, topic).await;
            if found.len() >= count {
                found.sort();
                return found;
            }
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(60), arrived).await.expect("the flow writes its records")
}

/// Reads `times`, whose values are numbers.
fn times() -> TopicFlow<u64> {
    TopicFlow::read("times", "tens").filter_map(|record| str::from_utf8(&record.value?).ok()?.parse().ok())
}

/// Waits until the flow of [`times`] has committed `records`.
async fn processed(topics: &Topics, records: u64) {
    let partition = &topics.find("times").await.unwrap().partitions[0];
    let committed = async {
        while topics.committed_offset(partition, "tens").await.unwrap().is_none_or(|offset| offset.get() < records) {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(60), committed).await.expect("the flow commits its records");
}

/// Which events are late depends on when the flow was idle. Fails unless each is in one window or late, exactly once.
#[tokio::test(flavor = "multi_thread")]
async fn idle_flow_that_is_restarted_writes_each_window_and_each_late_event_once() {
    const EVENTS: u64 = 100;
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let system = node.handle().system();
    for (topic, partitions) in [("times", 1), ("windows", 2), ("late", 2)] {
        topics.create(topic, partitions).await.unwrap();
    }
    let flow = times()
        .window(Window::fixed(Duration::from_millis(10)).close_after_idle(Duration::from_millis(5)), |t| *t, |_| ())
        .late_to("late", |time| Record::new(format!("{time}")).with_key(format!("{time}")))
        .reduce(Vec::new, |times, time| times.push(time.to_string()))
        .map(|window| Record::new(window.value.join(" ")).with_key(format!("{}", window.start_ms)))
        .write_to(node.handle(), "windows");
    node.handle().run_consumer(flow).await.unwrap();

    // Nothing but the idle time closes the first window, so the second event is late.
    topics.publish("times", Record::new("0")).await.unwrap();
    assert_eq!(sorted_values(topics, "windows", 1).await, ["0"]);
    topics.publish("times", Record::new("1")).await.unwrap();
    assert_eq!(sorted_values(topics, "late", 1).await, ["1"]);
    for time in 2..EVENTS {
        topics.publish("times", Record::new(format!("{time}"))).await.unwrap();
        tiebeam_world::sleep(Duration::from_millis(time * 7 % 23)).await;
        // More restarts would make the host pause until all events are there.
        if time % 30 == 0 {
            let consumers = system.processes().into_iter().filter(|process| process.kind.contains("host::Consumer<"));
            consumers.for_each(|process| system.exit(process.pid, ExitReason::Kill));
        }
    }
    topics.publish("times", Record::new(format!("{EVENTS}"))).await.unwrap();
    let all = async {
        while !values(topics, "windows").await.contains(&format!("{EVENTS}")) {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(60), all).await.expect("the last window closes");

    let windows = values(topics, "windows").await;
    let late = values(topics, "late").await;
    assert_eq!(windows.len() as u64, EVENTS / 10 + 1, "{windows:?}");
    let found = windows.iter().chain(&late).flat_map(|times| times.split(' '));
    let mut found: Vec<u64> = found.map(|time| time.parse().unwrap()).collect();
    found.sort_unstable();
    assert_eq!(found, (0..=EVENTS).collect::<Vec<_>>());
    node.stop().await;
}

/// Fails if a flow can't continue with its stored windows after its code got the new spelling and options.
#[tokio::test(flavor = "multi_thread")]
async fn windows_of_the_former_spelling_are_continued() {
    let dir = tempfile::tempdir().unwrap();
    let tens = Window::fixed(Duration::from_millis(10));
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let topics = node.handle().topics();
    for topic in ["times", "counts"] {
        topics.create(topic, 1).await.unwrap();
    }
    topics.publish_all("times", ["1", "11", "12"].map(|time| (None, Record::new(time))).into()).await.unwrap();
    #[expect(deprecated, reason = "the former spelling must keep working")]
    let counts = times().reduce_by_window(tens, |time| (*time, ()), || 0_u64, |count, _| *count += 1);
    let counts = counts.map(|window| Record::new(format!("{}: {}", window.start_ms, window.value)));
    node.handle().run_consumer(counts.write_to(node.handle(), "counts")).await.unwrap();
    processed(topics, 3).await;
    node.stop().await;

    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let topics = node.handle().topics();
    topics.publish("times", Record::new("2")).await.unwrap();
    let counts = times()
        .window(tens.close_after_idle(Duration::from_millis(5)), |time| *time, |_| ())
        .late_to("counts", |time| Record::new(format!("late: {time}")))
        .count()
        .map(|window| Record::new(format!("{}: {}", window.start_ms, window.value)));
    node.handle().run_consumer(counts.write_to(node.handle(), "counts")).await.unwrap();
    assert_eq!(sorted_values(topics, "counts", 3).await, ["0: 1", "10: 2", "late: 2"]);
    processed(topics, 4).await;
    let metrics = scrape_metrics(node.http());
    for line in ["late_total{flow=\"tens\"} 1", "latency_seconds_count{flow=\"tens\"} 1"] {
        assert!(metrics.contains(&format!("tiebeam_pipeline_flow_{line}")), "no {line} in\n{metrics}");
    }
    node.stop().await;
}

/// Fails if the flow takes its first results for those that it has written from the deleted topic.
#[tokio::test(flavor = "multi_thread")]
async fn flow_skips_nothing_of_a_source_that_was_created_again() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("copies", 1).await.unwrap();
    node.handle().run_consumer(TopicFlow::read("source", "copy").write_to(node.handle(), "copies")).await.unwrap();
    for (count, value) in [(1, "first"), (2, "second")] {
        topics.create("source", 1).await.unwrap();
        topics.publish("source", Record::new(value)).await.unwrap();
        assert_eq!(sorted_values(topics, "copies", count).await, ["first", "second"][..count]);
        topics.delete("source").await.unwrap();
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flow_goes_on_after_a_timestamp_that_its_target_refuses() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("source", 1).await.unwrap();
    topics.create("copies", 1).await.unwrap();
    topics.update("copies").set("message.timestamp.before.max.ms", 60_000).await.unwrap();
    for record in [Record { timestamp_ms: 7, ..Record::new("old") }, Record::new("fresh")] {
        topics.publish("source", record).await.unwrap();
    }
    node.handle().run_consumer(TopicFlow::read("source", "copy").write_to(node.handle(), "copies")).await.unwrap();
    assert_eq!(sorted_values(topics, "copies", 2).await, ["fresh", "old"]);
    node.stop().await;
}

/// Fails if events that waited in a topic are lost, or if they keep their disk space.
#[tokio::test(flavor = "multi_thread")]
async fn events_that_wait_in_a_topic_arrive_and_free_their_space() {
    const EVENTS: u64 = 20_000;
    let node = Node::builder().in_memory().start().await.unwrap();
    let spill = TopicSpill::open(node.handle(), "waiting").await.unwrap();
    let (sender, stage) = input_with_spill::<(u64, String)>("numbers", 100, spill);
    let seen = Arc::<Mutex<Vec<u64>>>::default();
    let written = Arc::clone(&seen);
    let mut pipeline = Pipeline::new("numbers");
    let numbers = pipeline.add(stage);
    let record = Stage::consumer("record", move || Numbers(Arc::clone(&written)));
    pipeline.add(record.subscribe(&numbers, Subscription::manual()));
    let pipeline = pipeline.start(node.handle().system()).await.unwrap();
    for number in 0..EVENTS {
        sender.send((number, "7".repeat(1_000))).await.unwrap();
    }
    let bytes = async || {
        let status = node.handle().topics().status("waiting").await.unwrap();
        status.partitions[0].extent.as_ref().unwrap().bytes
    };
    assert!(bytes().await > 15_000_000);
    assert!(pipeline.ask("record", usize::MAX / 2));
    tiebeam_world::timeout(Duration::from_secs(60), pipeline.drain()).await.expect("the pipeline ends").unwrap();
    assert_eq!(*seen.lock().unwrap(), (0..EVENTS).collect::<Vec<_>>());
    assert!(bytes().await < 2_000_000);
    node.stop().await;
}

/// Records the number of each event.
struct Numbers(Arc<Mutex<Vec<u64>>>);

impl Consumer for Numbers {
    type Event = (u64, String);

    async fn handle(&mut self, event: &(u64, String)) -> Result<(), BoxError> {
        self.0.lock().unwrap().push(event.0);
        Ok(())
    }
}
