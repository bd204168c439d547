use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, InitProducerIdRequest, ListOffsetsRequest, ProducerId};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record};
use tiebeam_node::topics::batch::Record as OwnRecord;
use tiebeam_node::topics::{ReadOptions, Start};

use super::client::{Client, batch, create, decode, encode, record, topic_name};
use crate::site;

/// The offset, timestamp, key, value and headers of a record, to compare records of both kinds of clients.
type Fields = (i64, i64, Option<Bytes>, Option<Bytes>, Vec<(String, Option<Bytes>)>);

fn of_kafka(record: Record) -> Fields {
    let headers = record.headers.into_iter().map(|(key, value)| (key.to_string(), value)).collect();
    (record.offset, record.timestamp, record.key, record.value, headers)
}

fn of_tiebeam(record: OwnRecord) -> Fields {
    let headers = record.headers.into_iter().map(|header| (header.key, header.value)).collect();
    (record.offset.get() as i64, record.timestamp_ms, record.key, record.value, headers)
}

/// Fails if a key, value, header, timestamp or offset differs between the two kinds of clients, in either direction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_the_same_for_both_kinds_of_clients() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let header = |value| IndexMap::from([(StrBytes::from_static_str("trace"), value)]);
    let sent = [
        Record {
            key: Some(Bytes::from_static(b"ada")),
            headers: header(Some(Bytes::from_static(b"\0\xff"))),
            ..record(0, "a")
        },
        Record { value: None, headers: header(None), ..record(1, "") },
        Record { key: Some(Bytes::new()), value: Some(Bytes::new()), ..record(2, "") },
    ];
    let codecs = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    let mut expected = Vec::new();
    for (number, codec) in (0..).zip(codecs) {
        let produced = client.produce("orders", encode(&sent, codec)).await;
        assert_eq!((produced.error_code, produced.base_offset), (0, 3 * number), "{codec:?}");
        expected.extend(
            sent.iter()
                .cloned()
                .map(of_kafka)
                .map(|fields| (fields.0 + 3 * number, fields.1, fields.2, fields.3, fields.4)),
        );
    }
    let own =
        OwnRecord { timestamp_ms: 1_700_000_000_123, ..OwnRecord::new("own").with_key("k").with_header("h", "v") };
    let at = topics.publish("orders", own.clone()).await.unwrap();
    expected.push(of_tiebeam(OwnRecord { offset: at.offset, ..own }));

    let cursor = topics.cursor("orders", Start::Beginning, None).await.unwrap();
    let read = topics.read("orders", &cursor, &ReadOptions::default()).await.unwrap();
    let read: Vec<Fields> = read.records.into_iter().map(|(_, record)| of_tiebeam(record)).collect();
    assert_eq!(read, expected);
    let fetched = client.fetch("orders", 0, 1_000).await;
    assert_eq!(fetched.high_watermark, 16);
    assert_eq!(decode(fetched.records).into_iter().map(of_kafka).collect::<Vec<_>>(), expected);
    node.stop().await;
}

/// Fails if a repeated batch is stored twice, or if a batch can be lost without an error for its producer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idempotent_batch_is_stored_once() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let producer = client
        .call(
            InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_producer_id(ProducerId(-1))
                .with_producer_epoch(-1),
            4,
        )
        .await;
    assert_eq!((producer.error_code, producer.producer_epoch), (0, 0));
    let from = |sequence: i32, epoch: i16| {
        let sent = |offset: i32| Record {
            producer_id: producer.producer_id.0,
            producer_epoch: epoch,
            sequence: sequence + offset,
            ..record(i64::from(offset), "value")
        };
        encode(&[sent(0), sent(1)], Compression::Zstd)
    };
    let code = |code: ResponseError| code.code();
    let mut send = async |sequence, epoch| {
        let produced = client.produce("orders", from(sequence, epoch)).await;
        (produced.error_code, produced.base_offset)
    };
    assert_eq!(send(0, 0).await, (0, 0));
    assert_eq!(send(2, 0).await, (0, 2));
    assert_eq!(send(0, 0).await, (0, 0), "the first answer was lost");
    assert_eq!(send(6, 0).await, (code(ResponseError::OutOfOrderSequenceNumber), -1));
    assert_eq!(send(0, 1).await, (0, 4), "a new epoch restarts the sequence");
    assert_eq!(
        send(4, 0).await,
        (code(ResponseError::InvalidProducerEpoch), -1),
        "the new epoch fences the previous one"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_found_by_time() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.produce("orders", batch(&["a", "b"])).await;
    client.produce("orders", batch(&["c", "d"])).await;
    for (timestamp, offset, found) in [
        (-2, 0, -1),
        (-1, 4, -1),
        (0, 0, 1_700_000_000_000),
        (1_700_000_000_001, 1, 1_700_000_000_001),
        (1_700_000_000_002, -1, -1),
    ] {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(topic_name("orders")).with_partitions(vec![partition]);
        let answer = client.call(ListOffsetsRequest::default().with_topics(vec![topic]), 6).await;
        let answer = &answer.topics[0].partitions[0];
        assert_eq!((answer.error_code, answer.offset, answer.timestamp), (0, offset, found), "{timestamp}");
    }
    node.stop().await;
}

/// Fails if the batches into which the records of two producers are unpacked could alternate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_large_compressed_batch_follow_its_offset() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let send = async |key: &'static str, bytes: usize| {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        let value = Some(Bytes::from(vec![b'x'; bytes]));
        let large = |offset| Record { key: Some(Bytes::from(key)), value: value.clone(), ..record(offset, "") };
        let sent: Vec<Record> = (0..20).map(large).collect();
        let base_offset = client.produce("orders", encode(&sent, Compression::Zstd)).await.base_offset;
        for offset in base_offset..base_offset + 20 {
            let found = decode(client.fetch("orders", offset, 0).await.records);
            assert_eq!(found.into_iter().find(|record| record.offset == offset).unwrap().key, Some(Bytes::from(key)));
        }
    };
    // The first two decompress to more than a batch may have, so they are stored in parts.
    tokio::join!(send("a", 900_000), send("b", 900_000), send("c", 600_000));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_the_records_of_an_empty_partition_changes_nothing() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let all = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("orders")).with_partitions(vec![all]);
    let answer = client.call(DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
    let deleted = &answer.topics[0].partitions[0];
    assert_eq!((deleted.error_code, deleted.low_watermark), (0, 0));
    assert_eq!(client.produce("orders", batch(&["a"])).await.base_offset, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_during_a_backup_can_be_repeated_after_it() {
    const HOLD: &str = "tiebeam/backup/transactions/hold-deletions";
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.produce("orders", batch(&["a", "b"])).await;
    let mut delete_all = async || {
        let all = DeleteRecordsPartition::default().with_offset(-1);
        let topic = DeleteRecordsTopic::default().with_name(topic_name("orders")).with_partitions(vec![all]);
        let answer = client.call(DeleteRecordsRequest::default().with_topics(vec![topic]), 2).await;
        let deleted = &answer.topics[0].partitions[0];
        (deleted.error_code, deleted.low_watermark)
    };
    let kv = node.handle().kv().with_reserved(&[]);
    kv.put(HOLD, "").await.unwrap();
    assert_eq!(delete_all().await, (ResponseError::RequestTimedOut.code(), -1));
    let status = node.handle().topics().status("orders").await.unwrap();
    assert_eq!(status.partitions[0].extent.as_ref().unwrap().start.get(), 0);
    kv.delete(HOLD).await.unwrap();
    assert_eq!(delete_all().await, (0, 2));
    node.stop().await;
}
