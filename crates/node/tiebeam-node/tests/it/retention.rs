//! Tests what deletes records: the limits of topics, and their deletion.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::time::Duration;

use tiebeam_node::topics::batch::{BatchBuilder, Record};
use tiebeam_node::topics::catalog::{NewTopic, PartitionMeta, Retention};
use tiebeam_node::topics::{Offset, Topics};
use tiebeam_node::world::{sleep, timeout};

use crate::site;

const TOPIC: &str = "clicks";

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn create(topics: &Topics, retention: Retention) -> PartitionMeta {
    let new = NewTopic { name: TOPIC.to_owned(), partitions: 1, replicas: None, retention };
    topics.create_with(new).await.unwrap().partitions.remove(0)
}

async fn publish_4_mb(topics: &Topics) {
    topics.publish_all(TOPIC, vec![(None, Record::new(vec![0; 100_000])); 40]).await.unwrap();
}

/// Waits until the partition has deleted records; returns its start.
async fn wait_until_trimmed(topics: &Topics, partition: &PartitionMeta) -> Offset {
    let trimmed = async {
        loop {
            match topics.extent(partition).await.unwrap().start {
                Offset::ZERO => sleep(Duration::from_millis(50)).await,
                start => return start,
            }
        }
    };
    timeout(TIMEOUT, trimmed).await.expect("old records are deleted")
}

/// Fails if the node deletes records by the limit that it has cached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_that_was_raised_deletes_no_later_record() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    let size = |bytes| Retention { max_bytes: Some(bytes), ..Retention::default() };
    let partition = create(topics, size(2_000_000)).await;
    publish_4_mb(topics).await;
    wait_until_trimmed(topics, &partition).await;

    topics.update(TOPIC).retention(size(10_000_000_000)).await.unwrap();
    let raised_at = topics.extent(&partition).await.unwrap().end;
    publish_4_mb(topics).await;
    // The node checks its partitions each second.
    sleep(Duration::from_secs(3)).await;
    assert!(topics.extent(&partition).await.unwrap().start < raised_at);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_from_the_future_does_not_stop_retention() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    let partition = create(topics, Retention { max_age_ms: Some(500), ..Retention::default() }).await;
    topics.publish(TOPIC, Record { timestamp_ms: i64::MAX / 2, ..Record::new("early") }).await.unwrap();
    assert_eq!(wait_until_trimmed(topics, &partition).await.get(), 1);
    node.stop().await;
}

/// Fails if a producer that looked the topic up before its deletion gets an acknowledgement after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_topic_acknowledges_no_record() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    // The node removes partitions one after the other.
    let last = topics.create(TOPIC, 32).await.unwrap().partitions.pop().unwrap();
    let mut batch = BatchBuilder::default();
    batch.push(&Record::new("click")).unwrap();
    let batch = batch.build(None).unwrap();
    topics.append(&last, &batch, TIMEOUT).await.unwrap();
    topics.delete(TOPIC).await.unwrap();
    topics.append(&last, &batch, Duration::from_millis(500)).await.unwrap_err();
    node.stop().await;
}

/// Fails if a search by time finds a deleted record, or misses a record because a deleted one in its batch matches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_by_time_skips_deleted_records() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    let partition = create(topics, Retention::default()).await;
    for times in [[10, 90, 30], [40, 50, 60]] {
        let records = times.map(|timestamp_ms| (None, Record { timestamp_ms, ..Record::new("click") }));
        topics.publish_all(TOPIC, records.into()).await.unwrap();
    }
    topics.delete_records(&partition, Offset::ZERO.advance(2), TIMEOUT).await.unwrap();
    for (time, expected) in [(1, Some((2, 30))), (45, Some((4, 50))), (70, None)] {
        let found = topics.offset_at(&partition, time).await.unwrap();
        assert_eq!(found.map(|(offset, time)| (offset.get(), time)), expected, "at {time}");
    }
    node.stop().await;
}
