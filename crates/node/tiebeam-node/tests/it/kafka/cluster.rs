//! Tests a cluster of several brokers, each of which serves the records of all.

use bytes::Bytes;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::records::{Compression, Record};
use tiebeam_node::Node;
use tiebeam_node::topics::catalog::Retention;
use tiebeam_testkit::{Wait, lay_out, start_node};

use super::client::{Client, batch, create, decode, encode, produce, record};

/// Starts a cluster of three nodes, each a broker.
pub(super) async fn start(dir: &std::path::Path) -> [Node; 3] {
    let kafka = "[kafka]\nlisten = \"127.0.0.1:0\"\n";
    let nodes = lay_out(dir, 3, 0, kafka);
    let [one, two, three] = &nodes[..] else { panic!("three were laid out") };
    let (one, two, three) = tokio::join!(start_node(&one.config), start_node(&two.config), start_node(&three.config));
    let nodes = [one, two, three];
    until_serving(&nodes).await;
    nodes
}

/// Waits until all `nodes` serve as brokers. They close their connections if the first election is slow.
pub(super) async fn until_serving(nodes: &[Node]) {
    for node in nodes {
        // The keys answer a moment before the node notices that its outage is over.
        let serves = async || node.handle().topics().list().await.is_ok() && node.health().ready;
        Wait::secs(120).every_ms(50).until("the node is ready", serves).await;
    }
    // All must agree at the same time, because one node may still list a broker that has just withdrawn.
    let knows_all = |node: &Node| node.handle().cluster().services().list("kafka").len() == nodes.len();
    Wait::secs(120).every_ms(50).until("all brokers are known", async || nodes.iter().all(knows_all)).await;
}

/// Fails if a consumer doesn't find an acknowledged record because the replica that answers hasn't applied it yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_record_can_be_fetched_from_every_broker() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(start(dir.path())).await;
    let topics = nodes[0].handle().topics();
    while topics.create("orders", 1).await.is_err() {}
    while topics.status("orders").await.unwrap().partitions[0].extent.is_err() {}
    let mut clients = Vec::new();
    for node in &nodes {
        clients.push(Client::connect(node.kafka().unwrap()).await);
    }
    while clients[1].call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
    for number in 0..60 {
        let produced = clients[1].produce("orders", batch(&["value"])).await;
        assert_eq!((produced.error_code, produced.base_offset), (0, number));
        for client in &mut clients {
            let found = client.fetch("orders", number, 0).await;
            assert_eq!((found.error_code, found.high_watermark), (0, number + 1));
            assert_eq!(decode(found.records)[0].offset, number);
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

/// Fails if a batch that is forwarded with others gets the offset of another, overtakes one that is forwarded alone, or
/// can't be repeated on its own. Two of the three brokers forward.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_keep_their_order_and_their_offsets_at_every_broker() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(start(dir.path())).await;
    create(&nodes[0], "orders").await;
    let mut end = 0;
    for (producer_id, node) in (1..).zip(&nodes) {
        let mut client = Client::connect(node.kafka().unwrap()).await;
        let numbered = |sequence: i32| {
            encode(&[Record { producer_id, producer_epoch: 0, sequence, ..record(0, "a") }], Compression::None)
        };
        // The last three are repetitions, and each seventh request has two batches.
        let mut sequences = 0..;
        let mut expected = Vec::new();
        for request in 1..=40 {
            let sent: Vec<i32> = sequences.by_ref().take(if request % 7 == 0 { 2 } else { 1 }).collect();
            let records = sent.iter().map(|sequence| numbered(*sequence)).collect::<Vec<_>>().concat();
            client.send(&produce("orders", records.into(), -1).with_timeout_ms(60_000), 9).await;
            expected.push((0, end + i64::from(sent[0])));
        }
        let count = sequences.next().unwrap();
        for sequence in count - 3..count {
            client.send(&produce("orders", numbered(sequence), -1).with_timeout_ms(60_000), 9).await;
            expected.push((0, end + i64::from(sequence)));
        }
        for expected in expected {
            let (_, answer) = client.receive::<ProduceRequest>(9).await;
            let answer = &answer.responses[0].partition_responses[0];
            assert_eq!((answer.error_code, answer.base_offset), expected);
        }
        end += i64::from(count);
    }
    assert_eq!(nodes[0].handle().topics().publish("orders", "last").await.unwrap().offset.get(), end.cast_unsigned());
    for node in nodes {
        node.stop().await;
    }
}

/// Fails if the parts into which brokers unpack large batches can alternate, or if a repetition loses its offset.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_batches_through_different_brokers_get_their_true_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(start(dir.path())).await;
    create(&nodes[0], "orders").await;
    let send = async |producer_id: i64, compression| {
        let mut client = Client::connect(nodes[producer_id as usize].kafka().unwrap()).await;
        let key = Some(Bytes::from(producer_id.to_string()));
        let value = Some(Bytes::from(vec![b'x'; 600_000]));
        let large = |offset| Record {
            key: key.clone(),
            value: value.clone(),
            producer_id,
            producer_epoch: 0,
            sequence: offset as i32,
            ..record(offset, "")
        };
        let sent = encode(&(0..8).map(large).collect::<Vec<_>>(), compression);
        let mut offsets = Vec::new();
        while offsets.len() < 2 {
            let answer = client.produce("orders", sent.clone()).await;
            offsets.extend((answer.error_code == 0).then_some(answer.base_offset));
        }
        assert!(offsets[0] >= 0 && offsets[0] == offsets[1], "{offsets:?}");
        for offset in offsets[0]..offsets[0] + 8 {
            let found = decode(client.fetch("orders", offset, 10_000).await.records);
            assert_eq!(found.into_iter().find(|record| record.offset == offset).unwrap().key, key);
        }
    };
    // The uncompressed batches are stored in parts, and the compressed one as a whole.
    tokio::join!(send(0, Compression::None), send(1, Compression::None), send(2, Compression::Zstd));
    for node in nodes {
        node.stop().await;
    }
}

/// Fails if a broker computes the new settings from those that it has cached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_of_a_setting_keeps_one_that_another_node_has_just_made() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Box::pin(start(dir.path())).await;
    create(&nodes[0], "orders").await;
    let mut client = Client::connect(nodes[1].kafka().unwrap()).await;
    nodes[1].handle().topics().find("orders").await.unwrap();
    let size = Retention { max_bytes: Some(5_000_000), ..Retention::default() };
    nodes[0].handle().topics().update("orders").retention(size).await.unwrap();

    let age = AlterableConfig::default().with_name("retention.ms".into()).with_value(Some("60000".into()));
    let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name("orders".into());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic.with_configs(vec![age])]);
    assert_eq!(client.call(request, 1).await.responses[0].error_code, 0);
    let stored = nodes[2].handle().topics().find_latest("orders").await.unwrap().retention;
    assert_eq!(stored, Retention { max_age_ms: Some(60_000), ..size });
    for node in nodes {
        node.stop().await;
    }
}

/// Fails if a node still uses the partitions or the producer of the deleted topic. An edge has no replica of the key
/// store that tells it of the deletion, just as a program outside the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_is_created_again_is_usable_at_once_on_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let kafka = "[kafka]\nlisten = \"127.0.0.1:0\"\n";
    let mut nodes = Vec::new();
    for node in lay_out(dir.path(), 1, 1, kafka) {
        nodes.push(start_node(&node.config).await);
    }
    until_serving(&nodes).await;
    for round in 0..4 {
        create(&nodes[round % 2], "orders").await;
        for (node, offset) in nodes.iter().zip([0, 2]) {
            let published = node
                .handle()
                .topics()
                .publish("orders", tiebeam_node::topics::batch::Record::new("own"))
                .await
                .unwrap();
            assert_eq!(published.offset.get(), offset, "round {round}");
            let produced = Client::connect(node.kafka().unwrap()).await.produce("orders", batch(&["kafka"])).await;
            assert_eq!((produced.error_code, produced.base_offset), (0, offset.cast_signed() + 1), "round {round}");
        }
        nodes[(round + 1) % 2].handle().topics().delete("orders").await.unwrap();
    }
    for node in nodes.into_iter().rev() {
        node.stop().await;
    }
}
