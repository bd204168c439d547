//! Tests the transactions of programs, and what each kind of reader gets of them.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_node::topics::batch::{EncodedBatch, Record};
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::consumer::{ProcessError, Processor, TopicPartition};
use tiebeam_node::topics::group::Delivery;
use tiebeam_node::topics::partition::Isolation;
use tiebeam_node::topics::queue::{QueueOptions, TakeOptions};
use tiebeam_node::topics::transaction::{ID_EXPIRATION, TransactionError, TransactionalProducer};
use tiebeam_node::topics::{Offset, ReadOptions, Start, Topics};
use tiebeam_node::{BoxProcessor, ConsumerSpec, Node};
use tiebeam_testkit::{restart_single, until};
use tokio::sync::mpsc;

use crate::kafka::client::create;
use crate::settings::http;
use crate::site;

async fn producer(topics: &Topics, id: &str) -> TransactionalProducer {
    topics.transactional_producer(id, Duration::from_mins(10)).await.unwrap()
}

async fn start() -> (Node, tempfile::TempDir) {
    let (node, dir) = site::start().await;
    site::until_upgraded(&node).await;
    create(&node, "orders").await;
    (node, dir)
}

fn text(record: &Record) -> String {
    format!("{}:{}", record.offset, String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()))
}

/// Returns the records of a topic as `OFFSET:VALUE`, and the cursor behind them.
async fn read(topics: &Topics, topic: &str) -> (Vec<String>, String) {
    let mut cursor = topics.cursor(topic, Start::Beginning, None).await.unwrap();
    let mut found = Vec::new();
    loop {
        let page = topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
        if page.records.is_empty() {
            return (found, page.next.to_string());
        }
        found.extend(page.records.iter().map(|(_, record)| text(record)));
        cursor = page.next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_and_offsets_take_effect_together_or_not_at_all() {
    let (node, dir) = start().await;
    let topics = node.handle().topics();
    topics.create("bills", 2).await.unwrap();
    topics.publish("orders", "pear").await.unwrap();
    let mut billing = producer(topics, "billing").await;
    for is_committed in [false, true] {
        let cursor = billing.committed("billing", "orders").await.unwrap();
        assert_eq!(cursor.to_string(), "0:0");
        let page = topics.read("orders", &cursor, &ReadOptions::default()).await.unwrap();
        let mut transaction = billing.begin().await.unwrap();
        let bills = [(1, "a"), (0, "b"), (1, "c")].map(|(partition, value)| (Some(partition), Record::new(value)));
        let positions = transaction.publish_all("bills", bills.to_vec()).await.unwrap();
        let positions: Vec<_> = positions.iter().map(|at| (at.partition, at.offset.get())).collect();
        assert_eq!(positions, if is_committed { [(1, 3), (0, 2), (1, 4)] } else { [(1, 0), (0, 0), (1, 1)] });
        transaction.commit_offsets("billing", "orders", &page.next).await.unwrap();
        assert_eq!(read(topics, "bills").await.0, [""; 0]);
        if is_committed { transaction.commit().await } else { transaction.abort().await }.unwrap();
    }
    // It is open at the restart.
    billing.begin().await.unwrap().publish_all("bills", vec![(Some(0), "open".into())]).await.unwrap();
    drop(billing);
    node.stop().await;

    let node = restart_single(dir.path()).await;
    let topics = node.handle().topics();
    assert_eq!(read(topics, "bills").await.1, "0:4,1:6");
    assert_eq!(producer(topics, "billing").await.committed("billing", "orders").await.unwrap().to_string(), "0:1");
    let (mut found, cursor) = read(topics, "bills").await;
    found.sort();
    assert_eq!((found, cursor), (["2:b", "3:a", "4:c"].map(String::from).to_vec(), "0:6,1:6".to_owned()));
    node.stop().await;
}

struct Forward(mpsc::UnboundedSender<String>);

impl Processor for Forward {
    async fn process(&mut self, _: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        assert!(!records.is_empty());
        Ok(records.iter().try_for_each(|record| self.0.send(text(record)))?)
    }

    fn state(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &Bytes) -> Result<(), ProcessError> {
        Ok(())
    }
}

/// Fails if a reader gets a marker or a record that isn't committed, or stays behind the last marker with a lag.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_processors_and_queues_get_committed_records_only() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    let (to_group, mut of_group) = mpsc::unbounded_channel();
    let (to_processor, mut of_processor) = mpsc::unbounded_channel();
    let handler = move |record: Delivery| {
        let sent = to_group.send(text(&record));
        async move { Ok(sent?) }
    };
    let group = topics.consume("orders", "group", handler).await.unwrap();
    let processor = Arc::new(move |_: &TopicPartition| BoxProcessor::new(Forward(to_processor.clone())));
    let spec = ConsumerSpec { name: "processor".to_owned(), topic: "orders".to_owned(), processor };
    node.handle().run_consumer(spec).await.unwrap();
    let queue = topics.queue("orders", "queue");
    queue.create(QueueOptions::default()).await.unwrap();

    let mut one = producer(topics, "one").await;
    let mut other = producer(topics, "other").await;
    let mut aborted = one.begin().await.unwrap();
    let mut committed = other.begin().await.unwrap();
    aborted.publish("orders", "aborted").await.unwrap();
    committed.publish("orders", "committed").await.unwrap();
    topics.publish("orders", "plain").await.unwrap();
    committed.commit().await.unwrap();
    assert_eq!(read(topics, "orders").await, (Vec::new(), "0:0".to_owned()), "all wait for the oldest transaction");
    assert!(queue.take(TakeOptions::default()).await.unwrap().is_empty());
    aborted.abort().await.unwrap();
    let mut last = one.begin().await.unwrap();
    last.publish("orders", "aborted too").await.unwrap();
    last.abort().await.unwrap();

    let expected = ["1:committed", "2:plain"];
    assert_eq!(read(topics, "orders").await, (expected.map(String::from).to_vec(), "0:7".to_owned()));
    for (name, received) in [("group", &mut of_group), ("processor", &mut of_processor)] {
        let is_at_end = async || {
            topics
                .group("orders", name)
                .await
                .is_ok_and(|of| of.partitions.get(&0).is_some_and(|at| at.offset.get() == 7))
        };
        until(name, is_at_end).await;
        assert_eq!(std::iter::from_fn(|| received.try_recv().ok()).collect::<Vec<_>>(), expected, "{name}");
    }
    let mut jobs = Vec::new();
    while let [job] = &queue.take(TakeOptions::default()).await.unwrap()[..] {
        jobs.push(text(job));
    }
    assert_eq!(jobs, expected);
    group.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_is_dropped_has_failed_or_is_fenced_is_aborted() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    let mut old = producer(topics, "id").await;
    old.begin().await.unwrap().publish("orders", "dropped").await.unwrap();
    let mut failed = old.begin().await.unwrap();
    failed.publish("orders", "half").await.unwrap();
    assert!(matches!(failed.publish("missing", "rest").await, Err(TransactionError::Topic(_))));
    assert!(matches!(failed.commit().await, Err(TransactionError::Failed)));

    let mut fenced = old.begin().await.unwrap();
    fenced.publish("orders", "zombie").await.unwrap();
    let mut new = producer(topics, "id").await;
    assert!(matches!(fenced.publish("orders", "late").await, Err(TransactionError::Fenced)));
    drop(fenced);
    assert!(matches!(old.begin().await, Err(TransactionError::Fenced)));

    // A partition that is deleted needs no marker.
    create(&node, "brief").await;
    let mut last = new.begin().await.unwrap();
    last.publish("brief", "gone").await.unwrap();
    last.publish("orders", "kept").await.unwrap();
    topics.delete("brief").await.unwrap();
    last.commit().await.unwrap();
    new.begin().await.unwrap().publish("orders", "next").await.unwrap();
    assert_eq!(read(topics, "orders").await.0, ["6:kept"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_beyond_its_timeout_is_aborted_and_an_idle_id_expires() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    for (id, timeout) in [("", 1), ("id", 0), ("id", 900_001)] {
        let refused = topics.transactional_producer(id, Duration::from_millis(timeout)).await;
        assert!(matches!(refused, Err(TransactionError::Invalid(_))), "{refused:?}");
    }
    let mut slow = topics.transactional_producer("slow", Duration::from_secs(3)).await.unwrap();
    let mut transaction = slow.begin().await.unwrap();
    transaction.publish("orders", "too slow").await.unwrap();
    topics.publish("orders", "waiting").await.unwrap();
    let cursor = topics.cursor("orders", Start::Beginning, None).await.unwrap();
    let options = ReadOptions { wait: Duration::from_secs(30), ..ReadOptions::default() };
    assert_eq!(text(&topics.read("orders", &cursor, &options).await.unwrap().records[0].1), "1:waiting");
    assert!(matches!(transaction.commit().await, Err(TransactionError::Fenced)));

    let mut idle = producer(topics, "idle").await;
    let coordinator = topics.transaction_coordinator(None);
    let now_ms = node.handle().cluster().clock().now_ms();
    for (days, is_known) in [(Duration::from_hours(6 * 24), true), (ID_EXPIRATION + Duration::from_hours(1), false)] {
        coordinator.end_abandoned(now_ms + days.as_millis() as i64).await.unwrap();
        assert_eq!(coordinator.describe("idle").await.unwrap().is_some(), is_known);
    }
    let refused = idle.begin().await.unwrap().publish("orders", "expired").await;
    assert!(matches!(refused, Err(TransactionError::UnknownProducer)), "{refused:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn route_that_begins_during_a_transaction_sends_all_of_it() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    create(&node, "copies").await;
    topics.publish("orders", "old").await.unwrap();
    let mut producer = producer(topics, "id").await;
    let mut transaction = producer.begin().await.unwrap();
    transaction.publish("orders", "first").await.unwrap();
    let route = r#"{"name": "copy", "from": {"topic": "orders"}, "to": {"topic": "copies"}}"#;
    let (status, answer) = http(&node, "POST /api/routes", route).await;
    assert_eq!(status, 200, "{answer}");
    transaction.publish("orders", "last").await.unwrap();
    transaction.commit().await.unwrap();
    until("the route has sent it", async || read(topics, "copies").await.0.iter().any(|of| of.ends_with("last"))).await;
    assert_eq!(read(topics, "copies").await.0, ["0:first", "1:last"]);
    node.stop().await;
}

/// Fails if a backup takes the answer of a replica that may not know the outcome of all transactions in it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_reads_what_was_committed_when_it_looked() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    let partition = topics.find("orders").await.unwrap().partitions.remove(0);
    let mut producer = producer(topics, "id").await;
    let mut transaction = producer.begin().await.unwrap();
    transaction.publish("orders", "open").await.unwrap();
    topics.publish("orders", "plain").await.unwrap();
    let mut contents = topics.contents(&partition).await.unwrap();
    transaction.commit().await.unwrap();
    let mut reader = topics.reader(&partition, 1_000);
    for (end, expected) in [(2, &[0, 1, 0][..]), (4, &[])] {
        contents.end = Offset::ZERO.advance(end);
        let batches = reader.fetch_for_backup(Offset::ZERO, Duration::ZERO, &contents).await.unwrap();
        assert_eq!(batches.iter().map(EncodedBatch::records_count).collect::<Vec<_>>(), expected);
    }
    node.stop().await;
}

/// Fails if a value that isn't committed replaces the last committed one of its key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_keeps_the_last_committed_value_and_removes_aborted_ones() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    let retention = Retention { compact: true, ..Retention::default() };
    let new = NewTopic { name: "prices".to_owned(), partitions: 1, replicas: None, retention };
    let partition = topics.create_with(new).await.unwrap().partitions.remove(0);
    let mut prices = producer(topics, "prices").await;
    let many = |value: &'static str| vec![(None, Record::new(value).with_key("pear")); 600];
    for (value, is_committed) in [("committed", Some(true)), ("aborted", Some(false)), ("open", None)] {
        let mut transaction = prices.begin().await.unwrap();
        transaction.publish_all("prices", many(value)).await.unwrap();
        match is_committed {
            Some(true) => transaction.commit().await.unwrap(),
            Some(false) => transaction.abort().await.unwrap(),
            None => {}
        }
    }
    until("records are compacted", async || read(topics, "prices").await.0.len() == 1).await;
    assert_eq!(read(topics, "prices").await.0, ["599:committed"]);
    let mut reader = topics.reader(&partition, 1_000_000);
    reader.read_log(Isolation::ReadUncommitted);
    let mut stored = reader.fetch_encoded(Offset::ZERO, Duration::ZERO).await.unwrap();
    stored.retain(|batch| batch.records_count() > 0);
    let stored: Vec<_> = stored.iter().map(|batch| (batch.base_offset().get(), batch.records_count())).collect();
    assert_eq!(stored, [(0, 1), (600, 1), (1_201, 1), (1_202, 600)], "a value, two markers and the open transaction");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_a_recovery_has_lost_is_aborted_and_others_continue() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    let mut lost = producer(topics, "lost").await;
    let mut orphan = lost.begin().await.unwrap();
    orphan.publish_all("orders", vec![(Some(0), "lost".into())]).await.unwrap();
    topics.publish_all("orders", vec![(Some(0), "plain".into())]).await.unwrap();
    let mut kept = producer(topics, "kept").await;
    let mut transaction = kept.begin().await.unwrap();
    transaction.publish_all("orders", vec![(Some(0), "kept".into())]).await.unwrap();
    let kv = node.handle().kv().with_reserved(&[]);
    kv.delete("kafka/transactions/lost").await.unwrap();
    kv.begin_epoch(tiebeam_node::kv::EpochCause::Recovery, 0).await.unwrap();
    until("readers pass the lost transaction", async || read(topics, "orders").await.0 == ["1:plain"]).await;
    transaction.commit().await.unwrap();
    until("the other one is committed", async || read(topics, "orders").await.0 == ["1:plain", "2:kept"]).await;
    node.stop().await;
}
