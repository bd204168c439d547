use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DeleteTopicsRequest, EndTxnRequest, GroupId,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, OffsetFetchRequest, ProducerId, TransactionalId,
    TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record};
use tiebeam_kafka::TRANSACTIONS_TOPIC;
use tiebeam_node::Node;
use tiebeam_node::topics::batch::{LARGE_BATCH_BYTES_MAX, Record as OwnRecord};
use tiebeam_node::topics::catalog::{NewTopic, Retention, TopicError};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::wire::codec;
use tiebeam_node::world::sleep;

use super::client::{Client, batch, create, decode, encode, produce, record, topic_name};
use super::writes::{create_with, largest};
use crate::site;

const TOPIC: &str = "orders";

/// A producer with a transactional id. Its methods return error codes.
pub(super) struct Producer {
    pub(super) client: Client,
    id: ProducerId,
    epoch: i16,
}

fn transactional_id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str("transfer"))
}

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("billing"))
}

impl Producer {
    pub(super) async fn start(node: &Node) -> Self {
        create(node, TOPIC).await;
        Self::connect(node).await
    }

    pub(super) async fn connect(node: &Node) -> Self {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        let request = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id()));
        let answer = client.call(request.with_transaction_timeout_ms(600_000), 4).await;
        assert_eq!(answer.error_code, 0);
        Self { client, id: answer.producer_id, epoch: answer.producer_epoch }
    }

    pub(super) async fn begin(&mut self) {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional_id())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let answer = self.client.call(request, 3).await;
        assert_eq!(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
    }

    pub(super) async fn send(&mut self, sequence: i32, value: &'static str) -> i16 {
        self.send_record(sequence, record(0, value), Compression::None).await
    }

    async fn send_record(&mut self, sequence: i32, record: Record, compression: Compression) -> i16 {
        self.send_to(0, sequence, record, compression).await
    }

    pub(super) async fn send_to(
        &mut self,
        partition: i32,
        sequence: i32,
        record: Record,
        compression: Compression,
    ) -> i16 {
        let (producer_id, producer_epoch) = (self.id.0, self.epoch);
        let sent = Record { transactional: true, producer_id, producer_epoch, sequence, ..record };
        let mut request = produce(TOPIC, encode(&[sent], compression), -1);
        request.topic_data[0].partition_data[0].index = partition;
        let answer = self.client.call(request.with_transactional_id(Some(transactional_id())), 9).await;
        answer.responses[0].partition_responses[0].error_code
    }

    pub(super) async fn add_group(&mut self) {
        let request = AddOffsetsToTxnRequest::default().with_transactional_id(transactional_id());
        let request = request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_group_id(group());
        assert_eq!(self.client.call(request, 3).await.error_code, 0);
    }

    pub(super) async fn send_offset(&mut self, partition: i32, offset: i64, text_bytes: usize) -> i16 {
        let at = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(StrBytes::from_string("m".repeat(text_bytes))));
        let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![at]);
        let request = TxnOffsetCommitRequest::default().with_transactional_id(transactional_id());
        let request = request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_group_id(group());
        self.client.call(request.with_topics(vec![topic]), 3).await.topics[0].partitions[0].error_code
    }

    pub(super) async fn end(&mut self, committed: bool) -> i16 {
        let request = EndTxnRequest::default().with_transactional_id(transactional_id()).with_committed(committed);
        self.client.call(request.with_producer_id(self.id).with_producer_epoch(self.epoch), 3).await.error_code
    }

    pub(super) async fn stored(&mut self) -> Vec<bytes::Bytes> {
        decode(self.client.fetch(TOPIC, 0, 0).await.records).into_iter().filter_map(|record| record.value).collect()
    }
}

/// Returns the error code and the stable offset of the group.
pub(super) async fn stable_offset(client: &mut Client) -> (i16, i64) {
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![topic]));
    let answer = client.call(request.with_require_stable(true), 7).await;
    (answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].committed_offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_a_commit_would_drop_is_refused() {
    let (node, _dir) = site::start().await;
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
    let (node, _dir) = site::start().await;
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
    let (node, _dir) = site::start().await;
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
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    let brief = Retention { max_age_ms: Some(1), ..Retention::default() };
    let new = NewTopic { name: TRANSACTIONS_TOPIC.to_owned(), partitions: 4, replicas: None, retention: brief };
    let staging = topics.create_with(new).await.unwrap();
    producer.begin().await;
    assert_eq!(producer.send(0, "kept").await, 0);
    // Retention has run for both topics once it has emptied the second one twice.
    create(&node, "other").await;
    let other = topics.alter("other", brief).await.unwrap();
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
    let (node, _dir) = site::start().await;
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
    let (node, _dir) = site::start().await;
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
    node.handle().kv().put("kafka/transactions/transfer", codec::encode(1, &entry)).await.unwrap();
    assert_eq!(producer.end(true).await, ResponseError::ProducerFenced.code());
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!((producer.send(0, "next").await, producer.end(true).await), (0, 0));
    assert_eq!(producer.stored().await, ["next"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_of_staged_records_is_neither_changed_nor_deleted() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "kept").await, 0);

    for result in [
        topics.alter(TRANSACTIONS_TOPIC, Retention { compact: true, ..Retention::default() }).await.map(drop),
        topics.add_partitions(TRANSACTIONS_TOPIC, 5).await.map(drop),
        topics.delete(TRANSACTIONS_TOPIC).await,
    ] {
        assert!(matches!(&result, Err(TopicError::Invalid(reason)) if reason.contains("internal")), "{result:?}");
    }
    for (method, body) in [("PATCH", r#"{"compact":true}"#), ("PATCH", r#"{"partitions":5}"#), ("DELETE", "")] {
        let (mut stream, mut answer) = (TcpStream::connect(node.http()).unwrap(), String::new());
        let headers = format!("Host: {}\r\nConnection: close\r\nContent-Length: {}", node.http(), body.len());
        let headers = format!("{headers}\r\nContent-Type: application/json");
        write!(stream, "{method} /api/topics/{TRANSACTIONS_TOPIC} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
        stream.read_to_string(&mut answer).unwrap();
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

/// Fails if a commit waits for a partition that has halted, while other partitions may have their parts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn halted_partition_takes_a_decided_commit_and_refuses_to_stage_more() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("when.full", "halt"), ("retention.bytes", "1048576")]).await;
    let mut producer = Producer::connect(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "credit").await, 0);
    for _ in 0..2 {
        node.handle().topics().publish(TOPIC, OwnRecord::new(vec![0; 600_000])).await.unwrap();
    }
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(decode(producer.client.fetch(TOPIC, 2, 0).await.records)[0].value.as_deref(), Some(&b"credit"[..]));
    producer.begin().await;
    assert_eq!(producer.send(1, "refused").await, ResponseError::PolicyViolation.code());
    assert_eq!(producer.end(false).await, 0);
    node.stop().await;
}

/// Fails if the largest batch can't be staged, or if a commit depends on limits that its records were within.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn largest_and_compressed_batches_are_committed_although_the_limit_was_lowered() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("max.message.bytes", &LARGE_BATCH_BYTES_MAX.to_string())]).await;
    let mut producer = Producer::connect(&node).await;
    producer.begin().await;
    let largest = largest(record(0, ""));
    assert_eq!(producer.send_record(0, largest.clone(), Compression::None).await, 0);
    assert_eq!(producer.send_record(1, record(0, "small"), Compression::Zstd).await, 0);
    let lower = SettingChanges::new().set("max.message.bytes", 1_000);
    node.handle().topics().alter_settings(TOPIC, lower).await.unwrap();
    assert_eq!(producer.end(true).await, 0);
    assert!(producer.stored().await == [largest.value.unwrap()]);
    assert_eq!(decode(producer.client.fetch(TOPIC, 1, 0).await.records)[0].value.as_deref(), Some(&b"small"[..]));
    node.stop().await;
}
