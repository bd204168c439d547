//! Tests against mistakes of other brokers. Each test names the harm that the mistake caused.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, FetchRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::records::Compression;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Client, batch, create, decode, encode, fetch, produce, record, topic_name};
use crate::site;

/// Fails if a client that is newer than the listener can't connect, or if librdkafka before 2.9 doesn't compress.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_versions_are_returned_to_every_client() {
    let (node, _dir) = site::start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    // The request has the header of version 3, and the response that of version 0, as KIP-511 requires for unknown
    // versions.
    client.stream.write_all(b"\0\0\0\x0c\0\x12\0\x63\0\0\0\x07\xff\xff\0\x01").await.unwrap();
    let (correlation, answer) = client.receive::<ApiVersionsRequest>(0).await;
    assert_eq!((correlation, answer.error_code), (7, ResponseError::UnsupportedVersion.code()));
    for version in 0..=3 {
        let answer = client.call(ApiVersionsRequest::default(), version).await;
        let served = answer.api_keys.iter().find(|served| served.api_key == ApiKey::Produce as i16).unwrap();
        assert_eq!((answer.error_code, served.min_version, served.max_version), (0, 0, 11));
    }
    node.stop().await;
}

/// Fails if the listener truncates a batch or omits it because it is larger than the requested size. Consumers hang
/// then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_returns_the_whole_batch_that_holds_the_offset() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.produce("orders", batch(&["a", "b", "c"])).await;
    let mut request = fetch("orders", 1, 0).with_max_bytes(1);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    let mut answer = client.call(request, 12).await;
    let records = decode(answer.responses.remove(0).partitions.remove(0).records);
    let offsets: Vec<i64> = records.iter().map(|record| record.offset).collect();
    assert_eq!(offsets, [0, 1, 2]);
    for offset in [4, -1] {
        assert_eq!(client.fetch("orders", offset, 0).await.error_code, ResponseError::OffsetOutOfRange.code());
    }
    node.stop().await;
}

/// Fails if a fetch without records returns at once, since consumers would repeat it in a loop, or if it doesn't return
/// with the next record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_waits_for_the_next_record() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let empty = client.fetch("orders", 0, 50).await;
    assert_eq!((empty.error_code, empty.high_watermark, empty.records), (0, 0, Some(Bytes::new())));
    client.send(&fetch("orders", 0, 30_000), 12).await;
    topics.publish("orders", "late").await.unwrap();
    let answer = tiebeam_node::world::timeout(Duration::from_secs(10), client.receive::<FetchRequest>(12)).await;
    assert!(!answer.unwrap().1.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    node.stop().await;
}

/// Fails if responses don't have the order of their requests, or if a request with `acks=0` gets one. Clients rely on
/// both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_come_in_the_order_of_requests() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    client.send(&produce("orders", batch(&["silent"]), 0), 9).await;
    let sent = [
        client.send(&produce("orders", batch(&["a"]), -1), 9).await,
        client.send(&fetch("orders", 0, 0), 12).await,
        client.send(&produce("orders", batch(&["b"]), 1), 9).await,
    ];
    let (first, produced) = client.receive::<ProduceRequest>(9).await;
    assert_eq!((first, produced.responses[0].partition_responses[0].base_offset), (sent[0], 1));
    assert_eq!(client.receive::<FetchRequest>(12).await.0, sent[1]);
    assert_eq!(client.receive::<ProduceRequest>(9).await.0, sent[2]);
    node.stop().await;
}

/// Fails if a topic isn't created at its first use, since most programs rely on that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_a_client_asks_for_is_created() {
    let (node, _dir) = site::start().await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let asked = |topic: &str, create| {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(create)
    };
    let answer = client.call(asked("orders", false), 12).await;
    assert_eq!(answer.topics[0].error_code, ResponseError::UnknownTopicOrPartition.code());
    let answer = client.call(asked("orders", true), 12).await;
    assert_eq!((answer.topics[0].error_code, answer.topics[0].partitions.len()), (0, 3));
    let [broker] = &answer.brokers[..] else { panic!("{:?}", answer.brokers) };
    // The address must be numeric, because some clients resolve `localhost` to an IPv6 address, where no broker
    // listens.
    assert_eq!((&*broker.host, broker.port), ("127.0.0.1", i32::from(node.kafka().unwrap().port())));
    assert!(answer.topics[0].partitions.iter().all(|partition| partition.leader_id == broker.node_id));
    let answer = client.call(asked("or/ders", true), 12).await;
    assert_eq!(answer.topics[0].error_code, ResponseError::InvalidTopicException.code());
    // Refused topics must not exist.
    let all = client.call(MetadataRequest::default().with_topics(None), 12).await;
    assert_eq!(all.topics.len(), 1);
    node.stop().await;
}

/// Fails if a consumer with a pattern gets delayed records early, or if a client can spoil their topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_of_delayed_records_is_hidden() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let queues = "tiebeam.delayed.orders";
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(queues)));
    let asked = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
    let answer = client.call(asked.clone(), 12).await;
    assert_eq!(answer.topics[0].error_code, ResponseError::UnknownTopicOrPartition.code());

    node.handle().topics().publish_delayed("orders", "later", Duration::from_hours(1)).await.unwrap();
    assert_eq!(client.call(MetadataRequest::default().with_topics(None), 12).await.topics.len(), 1);
    assert!(client.call(asked, 12).await.topics[0].is_internal);
    assert_eq!(client.produce(queues, batch(&["a"])).await.error_code, ResponseError::InvalidTopicException.code());
    node.stop().await;
}

/// Fails if records that can't be stored are acknowledged, or if they close the connection without an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_records_are_refused_with_a_reason() {
    let (node, _dir) = site::start().await;
    create(&node, "orders").await;
    let mut client = Client::connect(node.kafka().unwrap()).await;
    let mut transaction = record(0, "value");
    transaction.transactional = true;
    for (records, code, reason) in [
        (
            encode(&[transaction], Compression::None),
            ResponseError::InvalidTxnState,
            "batch belongs to a transaction, but its producer has no transactional id",
        ),
        (batch(&["a"]).slice(..60), ResponseError::CorruptMessage, "records end before their batch does"),
        (Bytes::new(), ResponseError::InvalidRecord, "there are no records"),
    ] {
        let refused = client.produce("orders", records).await;
        assert_eq!((refused.error_code, refused.error_message.as_deref()), (code.code(), Some(reason)));
    }
    let unknown = client.produce("nothing", batch(&["a"])).await;
    assert_eq!(unknown.error_code, ResponseError::UnknownTopicOrPartition.code());
    node.stop().await;
}

/// Fails if bytes of another protocol keep memory or a connection in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_that_speaks_another_protocol_is_closed() {
    let (node, _dir) = site::start().await;
    let endless_list = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\0\0\x7f\xff\xff\xff";
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], endless_list, b"\0\0\0\x03abc", b"\0\0\0\x08\x7f\xff\0\0\0\0\0\0"] {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        client.stream.write_all(bytes).await.unwrap();
        let read = tiebeam_node::world::timeout(Duration::from_secs(10), client.stream.read(&mut [0; 1])).await;
        // The listener may close the connection or reset it.
        assert!(matches!(read.unwrap(), Ok(0) | Err(_)));
    }
    node.stop().await;
}
