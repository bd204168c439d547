//! Tests transactions in the logs of their partitions.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListOffsetsRequest,
    ListTransactionsRequest, OffsetFetchRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::records::{Compression, Record};
use tiebeam_kafka::TRANSACTIONS_TOPIC;
use tiebeam_node::Node;
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::{LARGE_BATCH_BYTES_MAX, Record as OwnRecord};
use tiebeam_node::topics::settings::SettingChanges;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Client, batch, create, decode, encode, produce, record, topic_name};
use super::transaction_client::{Producer, TOPIC, group, stable_offset, transactional_id};
use super::writes::{create_with, largest};
use crate::site;

async fn start() -> (Node, tempfile::TempDir) {
    let (node, dir) = site::start().await;
    site::until_upgraded(&node).await;
    (node, dir)
}

/// Returns the offset that the newest version of `ListOffsets` finds for `timestamp`.
async fn offset_at(client: &mut Client, timestamp: i64, isolation_level: i8) -> i64 {
    let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
    let request = ListOffsetsRequest::default().with_isolation_level(isolation_level).with_topics(vec![topic]);
    let answer = client.call(request, 10).await.topics.remove(0).partitions.remove(0);
    assert_eq!(answer.error_code, 0);
    answer.offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_get_their_offsets_at_once_and_isolation_decides_who_reads_them() {
    let (node, _dir) = start().await;
    let mut producer = Producer::start(&node).await;
    for (sequence, value, is_committed) in [(0, "aborted", false), (1, "committed", true)] {
        producer.begin().await;
        assert_eq!((producer.send(sequence, value).await, producer.acknowledged), (0, i64::from(sequence) * 2));
        assert_eq!(producer.end(is_committed).await, 0);
        assert_eq!(producer.end(is_committed).await, 0, "its answer was lost");
        assert_eq!(producer.end(!is_committed).await, ResponseError::InvalidTxnState.code());
    }
    producer.begin().await;
    for _ in 0..2 {
        assert_eq!((producer.send(2, "open").await, producer.acknowledged), (0, 4));
    }
    assert_eq!(producer.client.produce(TOPIC, batch(&["behind"])).await.base_offset, 5);

    let all = producer.client.fetch(TOPIC, 0, 0).await;
    assert_eq!((all.high_watermark, all.last_stable_offset, all.aborted_transactions), (6, 4, None));
    let kinds: Vec<_> = decode(all.records).iter().map(|of| (of.transactional, of.control)).collect();
    let data = (true, false);
    let marker = (true, true);
    assert_eq!(kinds, [data, marker, data, marker, data, (false, false)]);
    for (offset, records, aborted) in [(0, 4, vec![(producer.id, 0)]), (2, 2, Vec::new()), (4, 0, Vec::new())] {
        let stable = producer.fetch_committed(offset).await;
        assert_eq!((stable.high_watermark, stable.last_stable_offset, stable.log_start_offset), (6, 4, 0));
        let listed = stable.aborted_transactions.unwrap().into_iter().map(|of| (of.producer_id, of.first_offset));
        assert_eq!((decode(stable.records).len(), listed.collect::<Vec<_>>()), (records, aborted));
    }
    assert_eq!((offset_at(&mut producer.client, -1, 0).await, offset_at(&mut producer.client, -1, 1).await), (6, 4));
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await, ["committed", "open", "behind"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_writes_only_to_partitions_that_were_added() {
    let (node, _dir) = start().await;
    node.handle().topics().create(TOPIC, 2).await.unwrap();
    let mut producer = Producer::connect(&node).await;
    let refused = [ResponseError::OperationNotAttempted, ResponseError::UnknownTopicOrPartition];
    assert_eq!(producer.add(vec![1, 2]).await, refused.map(|code| code.code()));
    producer.begin().await;
    assert_eq!(producer.send_to(1, 0, record(0, "a"), Compression::None).await, ResponseError::InvalidTxnState.code());

    // Its partition stays in the transaction when the topic is created again.
    assert_eq!(producer.send(0, "deleted").await, 0);
    node.handle().topics().delete(TOPIC).await.unwrap();
    create(&node, TOPIC).await;
    assert_eq!((producer.send(1, "kept").await, producer.acknowledged, producer.end(true).await), (0, 0, 0));
    assert_eq!(producer.stored().await, ["kept"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_gets_one_new_epoch_however_often_it_asks_and_its_transaction_is_aborted() {
    let (node, _dir) = start().await;
    let mut producer = Producer::start(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "lost track").await, 0);
    let request = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id()));
    let request = request.with_transaction_timeout_ms(600_000).with_producer_id(producer.id).with_producer_epoch(0);
    for _ in 0..2 {
        let answer = producer.client.call(request.clone(), 4).await;
        assert_eq!((answer.error_code, answer.producer_id, answer.producer_epoch), (0, producer.id, 1));
    }
    assert_eq!(producer.end(true).await, ResponseError::ProducerFenced.code());
    producer.epoch = 1;
    producer.begin().await;
    assert_eq!(producer.send(1, "old sequence").await, ResponseError::OutOfOrderSequenceNumber.code());
    assert_eq!((producer.send(0, "again").await, producer.end(true).await), (0, 0));
    assert_eq!(producer.stored().await, ["again"]);

    // A program takes the id over.
    node.handle().topics().transactional_producer("transfer", Duration::from_secs(60)).await.unwrap();
    for (version, code) in [(3, ResponseError::InvalidProducerEpoch), (4, ResponseError::ProducerFenced)] {
        let answer = producer.client.call(request.clone().with_producer_epoch(1), version).await;
        assert_eq!(answer.error_code, code.code());
    }
    node.stop().await;
}

/// A broker that wakes from a pause finds such requests. Their producer has long repeated them at another broker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_of_a_client_that_has_disconnected_fences_nobody() {
    let (node, _dir) = start().await;
    let mut producer = Producer::start(&node).await;
    let mut gone = Client::connect(node.kafka().unwrap()).await;
    // The broker notices the end of the connection while it is busy with these.
    for _ in 0..5 {
        gone.send(&produce(TOPIC, batch(&["plain"]), 0), 9).await;
    }
    let request = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id()));
    gone.send(&request.with_transaction_timeout_ms(600_000), 4).await;
    gone.stream.shutdown().await.unwrap();
    assert_eq!(gone.stream.read_to_end(&mut Vec::new()).await.unwrap(), 0);

    producer.begin().await;
    assert_eq!((producer.send(0, "live").await, producer.acknowledged, producer.end(true).await), (0, 5, 0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_partition_of_a_pending_offset_is_unstable() {
    let (node, _dir) = start().await;
    node.handle().topics().create(TOPIC, 2).await.unwrap();
    let mut producer = Producer::connect(&node).await;
    let topic = OffsetFetchRequestTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0, 1]);
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![topic]));
    let offsets = async |client: &mut Client, require_stable| {
        let answer = client.call(request.clone().with_require_stable(require_stable), 7).await.topics.remove(0);
        let of = |at: usize| &answer.partitions[at];
        [0, 1].map(|at| {
            (of(at).error_code, of(at).committed_offset, of(at).metadata.as_ref().map_or(0, |text| text.len()))
        })
    };
    let none = (0, -1, 0);
    let unstable = (ResponseError::UnstableOffsetCommit.code(), -1, 0);
    for (is_committed, after) in [(false, none), (true, (0, 7, 3))] {
        producer.add_group().await;
        assert_eq!(producer.send_offset(1, 7, 3).await, 0);
        assert_eq!(offsets(&mut producer.client, true).await, [none, unstable]);
        assert_eq!(offsets(&mut producer.client, false).await, [none, none]);
        assert_eq!(producer.end(is_committed).await, 0);
        assert_eq!(offsets(&mut producer.client, true).await, [none, after]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_finds_an_open_transaction_and_aborts_it() {
    let (node, _dir) = start().await;
    let mut producer = Producer::start(&node).await;
    let topics = vec![TopicRequest::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0])];
    // The second time the coordinator has lost the id, so nothing else would end its transaction.
    for (first_offset, is_known) in [(0, true), (3, false)] {
        producer.begin().await;
        assert_eq!((producer.send(0, "a").await, producer.send(1, "b").await), (0, 0));
        let client = &mut producer.client;
        for (state, pattern, count) in [("Ongoing", "trans.*", 1), ("Empty", "trans.*", 0), ("Ongoing", "trans", 0)] {
            let request = ListTransactionsRequest::default().with_state_filters(vec![state.into(), "Odd".into()]);
            let listed = client.call(request.with_transactional_id_pattern(Some(pattern.into())), 2).await;
            assert_eq!((listed.transaction_states.len(), listed.unknown_state_filters), (count, vec!["Odd".into()]));
        }
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id()]);
        let state = client.call(request.clone(), 0).await.transaction_states.remove(0);
        assert_eq!((state.transaction_state.as_str(), state.producer_id), ("Ongoing", producer.id));
        assert_eq!((state.topics[0].topic.as_str(), &state.topics[0].partitions[..]), (TOPIC, &[0][..]));
        let mut described = client.call(DescribeProducersRequest::default().with_topics(topics.clone()), 0).await;
        let active = described.topics[0].partitions[0].active_producers.remove(0);
        assert_eq!(
            (active.producer_id, active.last_sequence, active.current_txn_start_offset),
            (producer.id, 1, first_offset)
        );

        if !is_known {
            node.handle().kv().with_reserved(&[]).delete("kafka/transactions/transfer").await.unwrap();
            let code = client.call(request, 0).await.transaction_states[0].error_code;
            assert_eq!(code, ResponseError::TransactionalIdNotFound.code());
        }
        let at = WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default().with_producer_id(producer.id).with_producer_epoch(producer.epoch);
        for (is_commit, code) in [(true, ResponseError::InvalidRequest.code()), (false, 0)] {
            let marker = marker.clone().with_transaction_result(is_commit).with_topics(vec![at.clone()]);
            let answer = client.call(WriteTxnMarkersRequest::default().with_markers(vec![marker]), 1).await;
            assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, code);
        }
        assert_eq!(offset_at(client, -1, 1).await, first_offset + 3);
        assert_ne!(producer.end(true).await, 0);
        assert_eq!(producer.stored().await, [""; 0]);
        producer = Producer::connect(&node).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_have_the_start_of_the_partition_and_its_largest_timestamp() {
    let (node, _dir) = start().await;
    create(&node, TOPIC).await;
    let topics = node.handle().topics();
    let mut client = Client::connect(node.kafka().unwrap()).await;
    assert_eq!(offset_at(&mut client, -3, 0).await, -1);
    let at = |timestamp| encode(&[Record { timestamp, ..record(0, "a") }], Compression::None);
    for timestamp in [900, 100, 700, 700, 300] {
        assert_eq!(client.produce(TOPIC, at(timestamp)).await.log_start_offset, 0);
    }
    assert_eq!(offset_at(&mut client, -3, 0).await, 0);
    let partition = topics.find(TOPIC).await.unwrap().partitions.remove(0);
    topics.delete_records(&partition, Offset::ZERO.advance(1), Duration::from_secs(30)).await.unwrap();
    assert_eq!(client.produce(TOPIC, at(200)).await.log_start_offset, 1);
    assert_eq!(client.fetch(TOPIC, 1, 0).await.log_start_offset, 1);
    for (timestamp, offset) in [(-3, 2), (-4, 1), (-5, -1)] {
        assert_eq!(offset_at(&mut client, timestamp, 0).await, offset, "{timestamp}");
    }
    node.stop().await;
}

/// Fails if the second batch could be stored before the first one, which its producer sends again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_producer_begins_anywhere_unless_an_earlier_batch_has_failed() {
    let (node, _dir) = start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let mut send = async |producer_id, sequence| {
        let sent = Record { producer_id, producer_epoch: 0, sequence, ..record(0, "a") };
        let answer = client.produce(TOPIC, encode(&[sent], Compression::None)).await;
        (answer.error_code, answer.base_offset)
    };
    assert_eq!(send(7, 40).await, (ResponseError::UnknownTopicOrPartition.code(), -1));
    create(&node, TOPIC).await;
    assert_eq!(send(7, 41).await, (ResponseError::OutOfOrderSequenceNumber.code(), -1));
    assert_eq!([send(7, 40).await, send(7, 41).await, send(8, 99).await], [(0, 0), (0, 1), (0, 2)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_a_commit_would_drop_is_refused() {
    let (node, _dir) = start().await;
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
    let (node, _dir) = start().await;
    let mut producer = Producer::start(&node).await;
    assert_eq!(producer.client.produce(TOPIC, batch(&["a", "b"])).await.error_code, 0);
    producer.begin().await;
    assert_eq!(producer.send_offset(0, 1, 0).await, ResponseError::InvalidTxnState.code());
    producer.add_group().await;
    assert_eq!(producer.send_offset(0, 1, 4_097).await, ResponseError::OffsetMetadataTooLarge.code());
    assert_eq!(producer.send_offset(1, 1, 0).await, ResponseError::UnknownTopicOrPartition.code());
    assert_eq!(producer.send_offset(0, 3, 0).await, 0, "an offset may lie ahead of the records");
    assert_eq!(producer.send_offset(0, -1, 0).await, ResponseError::OffsetOutOfRange.code());
    assert_eq!(producer.send_offset(0, 2, 4_096).await, 0);
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(stable_offset(&mut producer.client).await, (0, 2));
    node.stop().await;
}

/// Fails if a commit that ends while the request is handled makes the offset from before it look stable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stable_offset_is_never_older_than_an_acknowledged_one() {
    let (node, _dir) = start().await;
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

/// Fails if a commit waits for a partition that has halted, while other partitions may have their parts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn halted_partition_takes_a_decided_commit_and_refuses_further_records() {
    let (node, _dir) = start().await;
    create_with(&node, &[("when.full", "halt"), ("retention.bytes", "1048576")]).await;
    let mut producer = Producer::connect(&node).await;
    producer.begin().await;
    assert_eq!(producer.send(0, "credit").await, 0);
    for _ in 0..2 {
        node.handle().topics().publish(TOPIC, OwnRecord::new(vec![0; 600_000])).await.unwrap();
    }
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await[0], "credit");
    assert_eq!(producer.fetch_committed(4).await.last_stable_offset, 4);
    producer.begin().await;
    assert_eq!(producer.send(1, "refused").await, ResponseError::PolicyViolation.code());
    assert_eq!(producer.end(false).await, 0);
    node.stop().await;
}

/// Fails if the largest batch can't be stored, or if a commit depends on limits that its records were within.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn largest_and_compressed_batches_are_committed_although_the_limit_was_lowered() {
    let (node, _dir) = start().await;
    create_with(&node, &[("max.message.bytes", &LARGE_BATCH_BYTES_MAX.to_string())]).await;
    let mut producer = Producer::connect(&node).await;
    producer.begin().await;
    let largest = largest(record(0, ""));
    assert_eq!(producer.send_record(0, largest.clone(), Compression::None).await, 0);
    assert_eq!(producer.send_record(1, record(0, "small"), Compression::Zstd).await, 0);
    let lower = SettingChanges::new().set("max.message.bytes", 1_000);
    node.handle().topics().update(TOPIC).settings(lower).await.unwrap();
    assert_eq!(producer.end(true).await, 0);
    assert!(producer.stored().await == [largest.value.unwrap()]);
    assert_eq!(decode(producer.client.fetch(TOPIC, 1, 0).await.records)[0].value.as_deref(), Some(&b"small"[..]));
    node.stop().await;
}
