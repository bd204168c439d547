//! Deletes records that readers haven't finished, and looks for the reports.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde_json::json;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::PartitionMeta;
use tiebeam_node::topics::consumer::{ProcessError, Processor, TopicPartition};
use tiebeam_node::topics::group::{Delivery, VALUE_OMITTED_HEADER};
use tiebeam_node::topics::loss::Loss;
use tiebeam_node::topics::queue::QueueOptions;
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Cursor, GroupError, Offset, ReadOptions, Topics};
use tiebeam_node::world::{sleep, timeout};
use tiebeam_node::{BoxProcessor, ConsumerSpec, Node};
use tiebeam_testkit::{Wait, http_request_async, restart_single, scrape_metrics};
use tiebeam_topics::loss::{Reader, Readers};

use crate::kafka::client::{Client, topic_name};
use crate::{cluster_events, site};

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Never finishes its first record.
struct Stuck;

impl Processor for Stuck {
    async fn process(&mut self, _: &TopicPartition, _: &[Record]) -> Result<(), ProcessError> {
        pending().await
    }

    fn state(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &Bytes) -> Result<(), ProcessError> {
        Ok(())
    }
}

async fn commit(topics: &Topics, partition: &PartitionMeta, group: &str, offset: u64) {
    topics.commit_offset(partition, group, None, Offset::ZERO.advance(offset), TIMEOUT).await.unwrap();
}

async fn until_kept(topics: &Topics, partition: &PartitionMeta, start: u64, end: u64) {
    let is_kept =
        async || topics.extent(partition).await.is_ok_and(|kept| (kept.start.get(), kept.end.get()) == (start, end));
    Wait::secs(120).every_ms(50).until(&format!("the partition keeps {start}..{end}"), is_kept).await;
}

async fn losses(topics: &Topics, topic: &str) -> Vec<String> {
    let text = |loss: &Loss| {
        let Loss { partition, reader, records, offsets, .. } = loss;
        format!("{partition}: {} {} {records} {offsets:?}", reader.kind.as_str(), reader.name)
    };
    topics.losses(topic).await.unwrap().iter().map(text).collect()
}

/// Creates the topic `orders` with five records, and deletes three of them before the group `idle` has committed.
async fn overtake(node: &Node) {
    site::until_upgraded(node).await;
    let topics = node.handle().topics();
    let partition = topics.create("orders", 1).await.unwrap().partitions.remove(0);
    topics.publish_all("orders", vec![(None, Record::new("a")); 5]).await.unwrap();
    let mut readers = Readers::default();
    readers.known.insert(Reader::group("idle"));
    topics.delete_and_note_losses(&partition, Offset::ZERO.advance(3), &readers, TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_reports_readers_without_a_position_and_waits_for_named_ones() {
    let (node, dir) = site::start().await;
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    let first = topics.create("orders", 1).await.unwrap().partitions.remove(0);
    commit(topics, &first, "stopped", 0).await;
    topics.queue("orders", "jobs").create(QueueOptions::default()).await.unwrap();
    let added = topics.update("orders").partitions(2).await.unwrap().partitions.remove(1);
    let member = topics.consume("orders", "member", |_| pending()).await.unwrap();
    let processor = Arc::new(|_: &TopicPartition| BoxProcessor::new(Stuck));
    let flow = ConsumerSpec { name: "flow".to_owned(), topic: "orders".to_owned(), processor };
    node.handle().run_consumer(flow).await.unwrap();
    topics.publish_all("orders", vec![(Some(1), Record::new("a")); 10]).await.unwrap();
    commit(topics, &added, "named", 4).await;

    let limits = SettingChanges::new().set("retention.ms", 0).set("retention.readers", "named");
    topics.update("orders").settings(limits).await.unwrap();
    until_kept(topics, &added, 4, 10).await;
    let expected = ["group flow", "group member", "group stopped", "queue jobs"].map(|of| format!("1: {of} 4 [0..4]"));
    assert_eq!(losses(topics, "orders").await, expected);
    drop(member);
    node.stop().await;

    let node = restart_single(dir.path()).await;
    let topics = node.handle().topics();
    until_kept(topics, &added, 4, 10).await;
    assert_eq!(losses(topics, "orders").await, expected);
    commit(topics, &added, "named", 10).await;
    for (first, last) in [(0, 3), (4, 9)] {
        // Both deletions may share an event.
        cluster_events::until_events(&node, "topic.records-lost", |events| {
            let of_queue = events.iter().filter(|event| event.data["reader"] == "jobs");
            let mut ranges = of_queue.map(|event| &event.data["offsets"][0]);
            ranges.any(|range| range["first"] == first || range["last"] == last)
        })
        .await;
    }
    let metric = r#"tiebeam_topics_lost_records_total{topic="orders",partition="1",kind="queue",reader="jobs"} 10"#;
    assert!(scrape_metrics(node.http()).lines().any(|line| line == metric));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_deletion_reports_committed_records_but_no_markers_or_aborted_ones() {
    let (node, _dir) = site::start().await;
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    let partition = topics.create("orders", 1).await.unwrap().partitions.remove(0);
    let mut producer = topics.transactional_producer("shop", TIMEOUT).await.unwrap();
    for commits in [true, true, false] {
        let mut transaction = producer.begin().await.unwrap();
        transaction.publish("orders", Record::new("a")).await.unwrap();
        if commits { transaction.commit().await } else { transaction.abort().await }.unwrap();
    }
    until_kept(topics, &partition, 0, 6).await;
    // Kafka's clients commit the offset after their last record, which is that of its marker.
    commit(topics, &partition, "behind", 1).await;
    commit(topics, &partition, "done", 3).await;

    let all = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("orders")).with_partitions(vec![all]);
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.call(DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
    assert_eq!(losses(topics, "orders").await, ["0: group behind 1 [2..6]"]);
    let events = cluster_events::until_events(&node, "topic.records-lost", |events| !events.is_empty()).await;
    let expected = json!({
        "topic": "orders", "partition": 0, "kind": "group", "reader": "behind",
        "records": 1, "offsets": [{ "first": 2, "last": 5 }],
    });
    assert_eq!(events[0].data, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_records_are_no_loss_but_dead_letters_that_expire_unread_are() {
    const TOPIC: &str = "orders.billing.dead-letter";
    let (node, _dir) = site::start().await;
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    let partition = topics.create(TOPIC, 1).await.unwrap().partitions.remove(0);
    let record = Record { key: Some("ada".into()), ..Record::new("a") };
    topics.publish_all(TOPIC, vec![(None, record); 10]).await.unwrap();
    let compact = SettingChanges::new().set("cleanup.policy", "compact,delete").set("max.compaction.lag.ms", 1);
    topics.update(TOPIC).settings(compact).await.unwrap();
    let cursor = Cursor([(0, Offset::ZERO)].into());
    let compacted = async {
        while topics.read(TOPIC, &cursor, &ReadOptions::default()).await.unwrap().records.len() > 1 {
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(TIMEOUT, compacted).await.unwrap();
    assert_eq!(topics.losses(TOPIC).await.unwrap(), []);

    topics.update(TOPIC).set("retention.ms", 0).await.unwrap();
    until_kept(topics, &partition, 10, 10).await;
    assert_eq!(losses(topics, TOPIC).await, [format!("0: redrive {TOPIC} 1 [9..10]")]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_names_the_deleted_offsets_at_its_cursor() {
    let (node, _dir) = site::start().await;
    overtake(&node).await;
    let topics = node.handle().topics();
    let options = ReadOptions::default();
    let cursor = Cursor([(0, Offset::ZERO.advance(1))].into());
    let (page, lost) = topics.read_with_losses("orders", &cursor, &options).await.unwrap();
    assert_eq!(page.records.len(), 2);
    assert_eq!(format!("{lost:?}"), "{0: 1..3}");
    assert!(topics.read_with_losses("orders", &page.next, &options).await.unwrap().1.is_empty());

    let warning = "records were deleted unread in partition 0 at offsets 1 to 2";
    for (from, expected) in [("0:1", Some(warning)), ("0:3", None), ("beginning", None)] {
        let request = format!("GET /api/topics/orders/records?from={from}");
        let answer = http_request_async(node.http(), &request, "", "").await;
        assert_eq!(answer.lines().find_map(|line| line.strip_prefix("tiebeam-warning: ")), expected, "{answer}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_without_an_offset_is_deleted_with_its_losses() {
    let (node, _dir) = site::start().await;
    overtake(&node).await;
    let topics = node.handle().topics();
    assert_eq!(losses(topics, "orders").await, ["0: group idle 3 [0..3]"]);
    topics.delete_group("orders", "idle").await.unwrap();
    assert_eq!(topics.losses("orders").await.unwrap(), []);
    assert!(matches!(topics.delete_group("orders", "idle").await, Err(GroupError::NotFound { .. })));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redrive_counts_a_letter_whose_value_is_deleted_as_lost() {
    let (node, _dir) = site::start().await;
    overtake(&node).await;
    let topics = node.handle().topics();
    topics.create("failed", 1).await.unwrap();
    let letters = topics.dead_letters("failed", "billing");
    let record = Record { value: None, ..Record::new("a") }.with_header(VALUE_OMITTED_HEADER, "true");
    letters.publish("orders", &Delivery { record, partition: 0, attempt: 1 }, "no").await;
    letters.redrive().await.unwrap();
    // The page comes again, as after a crash.
    for _ in 0..2 {
        assert!(letters.requested().await.unwrap().unwrap().letters.is_empty());
    }
    assert_eq!(losses(topics, "failed").await, ["0: redrive billing 1 [0..1]"]);
    cluster_events::until_events(&node, "topic.records-lost", |events| {
        events.iter().any(|event| event.data["topic"] == "failed" && event.data["records"] == 1)
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_never_committed_are_problems_before_retention_overtakes_them() {
    let (node, _dir) = site::start().await;
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    topics.queue("orders", "jobs").create(QueueOptions::default()).await.unwrap();
    let processor = Arc::new(|_: &TopicPartition| BoxProcessor::new(Stuck));
    let flow = ConsumerSpec { name: "flow".to_owned(), topic: "orders".to_owned(), processor };
    node.handle().run_consumer(flow).await.unwrap();
    let timestamp_ms = node.handle().cluster().clock().now_ms() - 9_000_000;
    topics.publish("orders", Record { timestamp_ms, ..Record::new("a") }).await.unwrap();
    for (age_ms, expected) in [(10_000_000, &["orders/flow", "orders/queue:jobs"][..]), (20_000_000, &[])] {
        topics.update("orders").set("retention.ms", age_ms).await.unwrap();
        let is_listed = async || {
            let list = node.problems().await;
            let near = list.problems.iter().filter(|problem| problem.kind == "backlog_near_retention");
            near.map(|problem| problem.object.name.as_str()).eq(expected.iter().copied())
        };
        Wait::secs(120).every_ms(50).until(&format!("{expected:?} are near retention"), is_listed).await;
    }
    let series = "dead_letters_total{topic=\"orders\",group=\"queue:jobs\"} 0\n";
    Wait::secs(120).every_ms(50).until(series, async || scrape_metrics(node.http()).contains(series)).await;
    node.stop().await;
}
