//! Tests transactions before cluster version 3, and those that are open at the upgrade.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::{DeleteTopicsRequest, IncrementalAlterConfigsRequest};
use tiebeam_kafka::TRANSACTIONS_TOPIC;
use tiebeam_node::topics::catalog::{NewTopic, Retention, TopicError};
use tiebeam_node::wire::codec;
use tiebeam_node::world::sleep;
use tiebeam_testkit::http_request;

use super::client::{Client, batch, create, topic_name};
use super::transaction_client::{Producer, TOPIC, stable_offset};
use crate::cluster_version::finalize;
use crate::site;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_a_commit_would_drop_is_refused() {
    let (node, _dir) = site::start_before_upgrade().await;
    let mut producer = Producer::start(&node).await;
    assert_eq!(producer.send(0, "outside").await, ResponseError::InvalidTxnState.code());
    producer.begin().await;
    assert_eq!(producer.send(0, "aborted").await, 0);
    assert_eq!(producer.end(false).await, 0);
    producer.begin().await;
    assert_eq!(producer.send(2, "behind a gap").await, ResponseError::OutOfOrderSequenceNumber.code());
    for (sequence, value) in [(1, "one"), (2, "two"), (1, "one")] {
        assert_eq!(producer.send(sequence, value).await, 0);
    }
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await, ["one", "two"]);
    Producer::start(&node).await.begin().await;
    assert_eq!(producer.send(3, "fenced").await, ResponseError::InvalidProducerEpoch.code());
    let forged = producer.client.produce(TRANSACTIONS_TOPIC, batch(&["forged"])).await;
    assert_eq!(forged.error_code, ResponseError::InvalidTopicException.code());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_that_a_commit_would_drop_is_refused() {
    let (node, _dir) = site::start_before_upgrade().await;
    let mut producer = Producer::start(&node).await;
    assert_eq!(producer.client.produce(TOPIC, batch(&["a", "b"])).await.error_code, 0);
    producer.begin().await;
    assert_eq!(producer.send_offset(0, 1, 0).await, ResponseError::InvalidTxnState.code());
    producer.add_group().await;
    assert_eq!(producer.send_offset(0, 1, 4_097).await, ResponseError::OffsetMetadataTooLarge.code());
    assert_eq!(producer.send_offset(1, 1, 0).await, ResponseError::UnknownTopicOrPartition.code());
    assert_eq!(producer.send_offset(0, 3, 0).await, ResponseError::OffsetOutOfRange.code());
    assert_eq!(producer.send_offset(0, -1, 0).await, ResponseError::OffsetOutOfRange.code());
    assert_eq!(producer.send_offset(0, 2, 4_096).await, 0);
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(stable_offset(&mut producer.client).await, (0, 2));
    node.stop().await;
}

/// Fails if a commit that ends while the request is handled makes the offset from before it look stable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stable_offset_is_never_older_than_an_acknowledged_one() {
    let (node, _dir) = site::start_before_upgrade().await;
    let mut producer = Producer::start(&node).await;
    let mut consumer = Client::connect(node.kafka().unwrap()).await;
    assert_eq!(producer.client.produce(TOPIC, batch(&["a"; 50])).await.error_code, 0);
    for offset in 1..=50 {
        producer.add_group().await;
        assert_eq!(producer.send_offset(0, offset, 0).await, 0);
        let first_stable = async {
            loop {
                match stable_offset(&mut consumer).await {
                    (code, _) if code == ResponseError::UnstableOffsetCommit.code() => {}
                    stable => return stable,
                }
            }
        };
        assert_eq!(tokio::join!(producer.end(true), first_stable), (0, (0, offset)));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staged_records_expire_only_after_their_transaction() {
    let (node, _dir) = site::start_before_upgrade().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    let brief = Retention { max_age_ms: Some(1), ..Retention::default() };
    let new = NewTopic { name: TRANSACTIONS_TOPIC.to_owned(), partitions: 4, replicas: None, retention: brief };
    let staging = topics.admin().create(new).await.unwrap();
    producer.begin().await;
    assert_eq!(producer.send(0, "kept").await, 0);
    // Retention has run for both topics once it has emptied the second one twice.
    create(&node, "other").await;
    let other = topics.update("other").retention(brief).await.unwrap();
    let until_empty = async |partitions: &[_]| {
        for partition in partitions {
            while topics.extent(partition).await.map(|extent| extent.start < extent.end).unwrap() {
                sleep(Duration::from_millis(100)).await;
            }
        }
    };
    for _ in 0..2 {
        topics.publish("other", "old").await.unwrap();
        until_empty(&other.partitions).await;
    }
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await, ["kept"]);
    until_empty(&staging.partitions).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_without_its_staged_records_is_refused_and_the_id_works_again() {
    let (node, _dir) = site::start_before_upgrade().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "deleted").await, 0);
    for partition in topics.find(TRANSACTIONS_TOPIC).await.unwrap().partitions {
        let end = topics.extent(&partition).await.unwrap().end;
        if end.get() > 0 {
            topics.delete_records(&partition, end, Duration::from_secs(30)).await.unwrap();
        }
    }
    assert_eq!(producer.send(1, "rest").await, 0);
    assert_eq!(producer.end(true).await, ResponseError::UnknownProducerId.code());
    assert_eq!(producer.end(false).await, 0);
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!((producer.send(0, "next").await, producer.end(true).await), (0, 0));
    assert_eq!(producer.stored().await, ["next"]);
    node.stop().await;
}

/// Fails if such a commit is reported as a success, or is tried for ever and so blocks its transactional id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decided_commit_without_its_staged_records_fences_its_producer() {
    let (node, _dir) = site::start_before_upgrade().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "deleted").await, 0);
    for partition in topics.find(TRANSACTIONS_TOPIC).await.unwrap().partitions {
        let end = topics.extent(&partition).await.unwrap().end;
        topics.delete_records(&partition, end, Duration::from_secs(30)).await.unwrap();
    }
    // What a broker leaves that dies after the decision: the state `Committing` from 0 to 1, no groups and no progress.
    let entry = (producer.id.0, producer.epoch, 600_000_u32, (2_u32, 0_u64, 1_u64), 0_u64, 0_u64);
    node.handle().kv().with_reserved(&[]).put("kafka/transactions/transfer", codec::encode(1, &entry)).await.unwrap();
    assert_eq!(producer.end(true).await, ResponseError::ProducerFenced.code());
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!((producer.send(0, "next").await, producer.end(true).await), (0, 0));
    assert_eq!(producer.stored().await, ["next"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_of_staged_records_is_neither_changed_nor_deleted() {
    let (node, _dir) = site::start_before_upgrade().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "kept").await, 0);

    for result in [
        topics
            .update(TRANSACTIONS_TOPIC)
            .retention(Retention { compact: true, ..Retention::default() })
            .await
            .map(drop),
        topics.update(TRANSACTIONS_TOPIC).partitions(5).await.map(drop),
        topics.delete(TRANSACTIONS_TOPIC).await,
    ] {
        assert!(matches!(&result, Err(TopicError::Invalid(reason)) if reason.contains("internal")), "{result:?}");
    }
    for (method, body) in [("PATCH", r#"{"compact":true}"#), ("PATCH", r#"{"partitions":5}"#), ("DELETE", "")] {
        let request = format!("{method} /api/topics/{TRANSACTIONS_TOPIC}");
        let answer = http_request(node.http(), &request, "Content-Type: application/json\r\n", body);
        assert!(answer.contains(" 400 ") && answer.contains("internal"), "{answer}");
    }
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(TRANSACTIONS_TOPIC)]);
    let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name(TRANSACTIONS_TOPIC.into());
    let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]).with_validate_only(true);
    let deleted = producer.client.call(delete, 5).await.responses[0].error_code;
    let altered = producer.client.call(alter, 1).await.responses[0].error_code;
    assert_eq!([deleted, altered], [ResponseError::InvalidTopicException.code(); 2]);

    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await, ["kept"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_is_open_at_the_upgrade_ends_as_its_producer_says() {
    for is_committed in [true, false] {
        let (node, _dir) = site::start_before_upgrade().await;
        let mut producer = Producer::start(&node).await;
        assert_eq!(producer.client.produce(TOPIC, batch(&["plain"])).await.error_code, 0);
        producer.begin().await;
        producer.add_group().await;
        assert_eq!((producer.send(0, "before").await, producer.send_offset(0, 1, 0).await), (0, 0));
        let raised = finalize(&node).await;
        assert!(raised.starts_with("HTTP/1.1 204"), "{raised}");
        site::until_upgraded(&node).await;
        assert_eq!(stable_offset(&mut producer.client).await.0, ResponseError::UnstableOffsetCommit.code());
        assert_eq!((producer.send(1, "after").await, producer.end(is_committed).await), (0, 0));
        assert_eq!(stable_offset(&mut producer.client).await, (0, if is_committed { 1 } else { -1 }));

        // The same producer goes on, and learns its offsets from now on.
        producer.begin().await;
        assert_eq!((producer.send(2, "next").await, producer.acknowledged), (0, if is_committed { 3 } else { 1 }));
        assert_eq!(producer.end(true).await, 0);
        let expected: &[&str] = if is_committed { &["plain", "before", "after", "next"] } else { &["plain", "next"] };
        assert_eq!(producer.stored().await, expected);
        node.stop().await;
    }
}
