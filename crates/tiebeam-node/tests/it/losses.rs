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
use tiebeam_node::topics::loss::Loss;
use tiebeam_node::topics::queue::QueueOptions;
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Cursor, Offset, ReadOptions, Topics};
use tiebeam_node::world::{sleep, timeout};
use tiebeam_node::{BoxProcessor, Config, ConsumerSpec, Node};

use crate::kafka::client::{Client, topic_name};
use crate::{cluster_events, metrics, site};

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
    let wait = async {
        while !topics.extent(partition).await.is_ok_and(|kept| (kept.start.get(), kept.end.get()) == (start, end)) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("the partition never kept {start}..{end}"));
}

async fn losses(topics: &Topics, topic: &str) -> Vec<String> {
    let text = |loss: &Loss| {
        let Loss { partition, reader, records, offsets, .. } = loss;
        format!("{partition}: {} {} {records} {offsets:?}", reader.kind.as_str(), reader.name)
    };
    topics.losses(topic).await.unwrap().iter().map(text).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_reports_readers_without_a_position_and_waits_for_named_ones() {
    let (node, dir) = site::start().await;
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    let first = topics.create("orders", 1).await.unwrap().partitions.remove(0);
    commit(topics, &first, "stopped", 0).await;
    topics.queue("orders", "jobs").create(QueueOptions::default()).await.unwrap();
    let added = topics.add_partitions("orders", 2).await.unwrap().partitions.remove(1);
    let member = topics.consume("orders", "member", |_| pending()).await.unwrap();
    let processor = Arc::new(|_: &TopicPartition| BoxProcessor::new(Stuck));
    let flow = ConsumerSpec { name: "flow".to_owned(), topic: "orders".to_owned(), processor };
    node.handle().run_consumer(flow).await.unwrap();
    topics.publish_all("orders", vec![(Some(1), Record::new("a")); 10]).await.unwrap();
    commit(topics, &added, "named", 4).await;

    let limits = SettingChanges::new().set("retention.ms", 0).set("retention.readers", "named");
    topics.alter_settings("orders", limits).await.unwrap();
    until_kept(topics, &added, 4, 10).await;
    let expected = ["group flow", "group member", "group stopped", "queue jobs"].map(|of| format!("1: {of} 4 [0..4]"));
    assert_eq!(losses(topics, "orders").await, expected);
    drop(member);
    node.stop().await;

    let node = Node::start(Config::load(&dir.path().join("node.toml"), []).unwrap(), Vec::new()).await.unwrap();
    let topics = node.handle().topics();
    until_kept(topics, &added, 4, 10).await;
    assert_eq!(losses(topics, "orders").await, expected);
    commit(topics, &added, "named", 10).await;
    for (first, last) in [(0, 3), (4, 9)] {
        // Both deletions may share an event.
        cluster_events::until(&node, "topic.records-lost", |events| {
            let of_queue = events.iter().filter(|event| event.data["reader"] == "jobs");
            let mut ranges = of_queue.map(|event| &event.data["offsets"][0]);
            ranges.any(|range| range["first"] == first || range["last"] == last)
        })
        .await;
    }
    let metric = r#"tiebeam_topics_lost_records_total{topic="orders",partition="1",kind="queue",reader="jobs"} 10"#;
    assert!(metrics::get(node.http()).lines().any(|line| line == metric));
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
    let events = cluster_events::until(&node, "topic.records-lost", |events| !events.is_empty()).await;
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
    topics.alter_settings(TOPIC, compact).await.unwrap();
    let cursor = Cursor([(0, Offset::ZERO)].into());
    let compacted = async {
        while topics.read(TOPIC, &cursor, &ReadOptions::default()).await.unwrap().records.len() > 1 {
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(TIMEOUT, compacted).await.unwrap();
    assert_eq!(topics.losses(TOPIC).await.unwrap(), []);

    topics.alter_settings(TOPIC, SettingChanges::new().set("retention.ms", 0)).await.unwrap();
    until_kept(topics, &partition, 10, 10).await;
    assert_eq!(losses(topics, TOPIC).await, [format!("0: redrive {TOPIC} 1 [9..10]")]);
    node.stop().await;
}
