//! Tests what the settings of a topic do to the records of all kinds of producers.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest};
use kafka_protocol::records::{Compression, Record, RecordBatchDecoder, TimestampType};
use tiebeam_node::Node;
use tiebeam_node::topics::batch::{EncodedBatch, LARGE_BATCH_BYTES_MAX, PushError, Record as OwnRecord};
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::group::{ConsumeOptions, dead_letter_topic};
use tiebeam_node::topics::partition::APPEND_BYTES_MAX;
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{PublishError, ReadOptions, Start};
use tiebeam_node::world::{ClusterClock, sleep};

use super::client::{Client, batch, create, decode, encode, fetch, produce, record};
use super::cluster;
use crate::site;

/// Creates the topic `orders` with `settings`, and waits until its partition is open.
pub(super) async fn create_with(node: &Node, settings: &[(&str, &str)]) {
    let topics = node.handle().topics();
    let new = NewTopic { name: "orders".to_owned(), partitions: 1, replicas: None, retention: Retention::default() };
    let changes = settings.iter().fold(SettingChanges::new(), |changes, (name, value)| changes.set(name, value));
    while topics.create_with_settings(new.clone(), changes.clone()).await.is_err() {}
    while topics.status("orders").await.unwrap().partitions[0].extent.is_err() {}
}

/// Returns `record` with a value that makes its batch exactly as large as a topic can allow.
pub(super) fn largest(record: Record) -> Record {
    let record = Record { value: Some(Bytes::from(vec![7; LARGE_BATCH_BYTES_MAX - 74])), ..record };
    assert_eq!(encode(std::slice::from_ref(&record), Compression::None).len(), LARGE_BATCH_BYTES_MAX);
    record
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_gets_the_compressed_bytes_of_the_producer() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("compression.type", "producer")]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    for (offset, codec) in (0..).zip([Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]) {
        let sent = encode(&[record(0, "value")], codec);
        assert_eq!(client.produce("orders", sent.clone()).await.base_offset, offset);
        // The broker sets the base offset and the leader epoch.
        let got = client.fetch("orders", offset, 0).await.records.unwrap();
        assert_eq!((&got[8..12], &got[16..]), (&sent[8..12], &sent[16..]));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_all_producers_get_the_codec_and_the_time_of_the_topic() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("compression.type", "lz4"), ("message.timestamp.type", "LogAppendTime")]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let reported_ms = client.produce("orders", batch(&["kafka"])).await.log_append_time_ms;
    let topics = node.handle().topics();
    topics.publish("orders", OwnRecord { timestamp_ms: 1_000, ..OwnRecord::new("own") }).await.unwrap();

    let mut fetched = client.fetch("orders", 0, 0).await.records.unwrap();
    let mut times = Vec::new();
    while let Some(batch) = EncodedBatch::take_first(&mut fetched).unwrap() {
        let read = RecordBatchDecoder::decode(&mut batch.bytes().clone()).unwrap();
        assert_eq!((read.compression, read.records[0].timestamp_type), (Compression::Lz4, TimestampType::LogAppend));
        times.push(batch.max_timestamp_ms());
    }
    assert!(times[0] == reported_ms && times[1] > 1_700_000_000_000, "{times:?}, {reported_ms}");
    let cursor = topics.cursor("orders", Start::Beginning, None).await.unwrap();
    let page = topics.read("orders", &cursor, &ReadOptions::default()).await.unwrap();
    assert_eq!(page.records.iter().map(|(_, record)| record.timestamp_ms).collect::<Vec<_>>(), times);
    node.stop().await;
}

/// Fails if a refused batch takes up the sequence that the producer uses for its next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_beyond_the_limits_are_refused_and_others_follow() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("max.message.bytes", "1000"), ("message.timestamp.after.max.ms", "3600000")]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let good = |offset| Record { producer_id: 7, producer_epoch: 0, sequence: offset as i32, ..record(offset, "a") };
    let value = Bytes::from(vec![7; 1_000]);
    let timestamp = ClusterClock::default().now_ms() + 7_200_000;

    let large = encode(&[Record { value: Some(value.clone()), ..good(0) }], Compression::None);
    assert_eq!(client.produce("orders", large).await.error_code, ResponseError::MessageTooLarge.code());
    let early = client.produce("orders", encode(&[good(0), Record { timestamp, ..good(1) }], Compression::Zstd)).await;
    let numbers: Vec<i32> = early.record_errors.iter().map(|error| error.batch_index).collect();
    assert_eq!((early.error_code, numbers), (ResponseError::InvalidTimestamp.code(), vec![1]));
    assert_eq!(client.produce("orders", encode(&[good(0)], Compression::None)).await.base_offset, 0);

    let topics = node.handle().topics();
    let large = topics.publish("orders", OwnRecord::new(value)).await;
    assert!(matches!(large, Err(PublishError::Record { source: PushError::TooLarge { limit: 1_000, .. }, .. })));
    let early = topics.publish("orders", OwnRecord { timestamp_ms: timestamp, ..OwnRecord::new("a") }).await;
    assert!(matches!(early, Err(PublishError::Record { source: PushError::TooNew { .. }, .. })));
    assert_eq!(topics.publish("orders", "next").await.unwrap().offset.get(), 1);
    node.stop().await;
}

/// Fails if the dead-letter topic has no room for a record that its own topic has just taken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_of_a_large_record_has_its_value() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("max.message.bytes", "2000000")]).await;
    let topics = node.handle().topics();
    let value = Bytes::from(vec![7; 1_999_900]);
    topics.publish("orders", OwnRecord::new(value.clone())).await.unwrap();
    let options = ConsumeOptions { retries: Vec::new(), ..ConsumeOptions::default() };
    let member = topics.consume_with("orders", "billing", options, |_| async { Err("no".into()) }).await.unwrap();
    let dead_letters = dead_letter_topic("orders", "billing");
    let options = ReadOptions::default();
    let letter = loop {
        if let Ok(cursor) = topics.cursor(&dead_letters, Start::Beginning, None).await
            && let Ok(mut page) = topics.read(&dead_letters, &cursor, &options).await
            && let Some((_, letter)) = page.records.pop()
        {
            break letter;
        }
        sleep(Duration::from_millis(50)).await;
    };
    assert!(letter.value == Some(value));
    member.stop().await;
    node.stop().await;
}

/// Fails if a message between nodes, a log entry or a fetch has no room for the largest batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn largest_batch_is_replicated_and_fetched_from_every_broker() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(cluster::start(dir.path())).await;
    create_with(&nodes[0], &[("max.message.bytes", &LARGE_BATCH_BYTES_MAX.to_string())]).await;
    let sent = largest(Record { producer_id: 7, producer_epoch: 0, sequence: 0, ..record(0, "") });
    let mut client = Client::connect(nodes[1].kafka().unwrap()).await;
    let code = loop {
        let code = client.produce("orders", encode(std::slice::from_ref(&sent), Compression::None)).await.error_code;
        if !ResponseError::try_from_code(code).is_some_and(|error| error.is_retriable()) {
            break code;
        }
    };
    assert_eq!(code, 0);
    for node in &nodes {
        let fetched = Client::connect(node.kafka().unwrap()).await.fetch("orders", 0, 30_000).await;
        assert!(decode(fetched.records)[0].value == sent.value);
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_beyond_one_append_is_stored_once_and_its_offset_is_reported() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("compression.type", "uncompressed")]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let value = Bytes::from(vec![7; 985_000]);
    let large = |sequence: i32| {
        let value = Some(value.clone());
        Record { producer_id: 7, producer_epoch: 0, sequence, value, ..record(sequence.into(), "") }
    };
    let sent = encode(&(0..17).map(large).collect::<Vec<_>>(), Compression::None);
    assert!(sent.len() > APPEND_BYTES_MAX);
    let request = produce("orders", sent, -1).with_timeout_ms(60_000);
    client.send(&request, 9).await;
    let (_, answer) = client.receive::<ProduceRequest>(9).await;
    assert_eq!(answer.responses[0].partition_responses[0].base_offset, 0);
    client.send(&request, 9).await;
    let (_, repeated) = client.receive::<ProduceRequest>(9).await;
    assert_eq!(repeated.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(client.produce("orders", batch(&["next"])).await.base_offset, 17);
    node.stop().await;
}

/// Fails if a client that counts on from the reported offset, as librdkafka does, arrives at records of the partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_whose_parts_are_not_adjacent_gets_only_negative_offsets() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[("compression.type", "uncompressed")]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let value = Bytes::from(vec![7; 985_000]);
    let large = |sequence: i32| {
        let value = Some(value.clone());
        Record { producer_id: 7, producer_epoch: 0, sequence, value, ..record(sequence.into(), "") }
    };
    let records: Vec<Record> = (0..17).map(large).collect();
    let mut send = async |software: &'static str, records: Bytes| {
        client.call(ApiVersionsRequest::default().with_client_software_name(software.into()), 3).await;
        client.send(&produce("orders", records, -1).with_timeout_ms(60_000), 9).await;
        let (_, answer) = client.receive::<ProduceRequest>(9).await;
        let answer = &answer.responses[0].partition_responses[0];
        (answer.error_code, answer.base_offset)
    };
    // A failure has left the first part, and another producer writes before the retry.
    assert_eq!(send("librdkafka", encode(&records[..16], Compression::None)).await, (0, 0));
    assert_eq!(send("librdkafka", batch(&["between"])).await, (0, 16));
    let whole = encode(&records, Compression::None);
    assert_eq!(send("librdkafka", whole.clone()).await, (0, -17));
    assert_eq!(send("apache-kafka-java", whole).await, (0, -1), "it takes only this offset for unknown");
    assert_eq!(send("librdkafka", batch(&["next"])).await, (0, 18), "each record is stored once");
    node.stop().await;
}

/// Fails if a broker that still has the topic in its cache waits for replicas that have stopped. That would hold up all
/// requests of the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_to_a_topic_that_is_being_deleted_is_refused_before_its_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(cluster::start(dir.path())).await;
    for _ in 0..5 {
        create(&nodes[0], "orders").await;
        // With several at each broker, the leader has forwarded batches in progress when it stops.
        let writers = nodes.iter().cycle().take(12).map(async |node| {
            let mut client = Client::connect(node.kafka().unwrap()).await;
            loop {
                match client.produce("orders", batch(&["a"])).await.error_code {
                    0 => {}
                    code => return code,
                }
            }
        });
        let delete = async {
            sleep(Duration::from_millis(300)).await;
            nodes[0].handle().topics().delete("orders").await.unwrap();
        };
        let (codes, ()) = futures::join!(futures::future::join_all(writers), delete);
        assert_eq!(codes, [ResponseError::UnknownTopicOrPartition.code(); 12]);
    }
    futures::future::join_all(nodes.map(Node::stop)).await;
}

/// Fails if a request overtakes an earlier one of its connection: one that takes longer to unpack, that follows a refused
/// one, or that has several batches. A fetch behind them must see all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_are_stored_and_answered_in_their_order() {
    let (node, _dir) = site::start().await;
    create_with(&node, &[]).await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let numbered = |number: usize, size: usize, codec| {
        let value = Some(Bytes::from(format!("{number:0size$}")));
        encode(&[Record { value, ..record(0, "") }], codec)
    };
    let mut stored = 0;
    let mut expected = Vec::new();
    for request in 0..60 {
        let (records, count) = match request % 6 {
            0 => (numbered(stored, 60_000, Compression::Gzip), 1),
            2 => (Bytes::from_static(&[7; 100]), 0),
            4 => ([stored, stored + 1].map(|number| numbered(number, 1, Compression::None)).concat().into(), 2),
            _ => (numbered(stored, 1, Compression::None), 1),
        };
        let correlation = client.send(&produce("orders", records, -1), 9).await;
        expected.push((correlation, if count == 0 { -1 } else { stored as i64 }));
        stored += count;
    }
    client.send(&fetch("orders", 0, 0), 11).await;
    for expected in expected {
        let (correlation, answer) = client.receive::<ProduceRequest>(9).await;
        assert_eq!((correlation, answer.responses[0].partition_responses[0].base_offset), expected);
    }
    let (_, mut answer) = client.receive::<FetchRequest>(11).await;
    let records = decode(answer.responses[0].partitions[0].records.take());
    let number = |record: &Record| str::from_utf8(record.value.as_ref().unwrap()).unwrap().parse::<usize>().unwrap();
    assert_eq!(records.iter().map(number).collect::<Vec<_>>(), (0..stored).collect::<Vec<_>>());
    node.stop().await;
}
