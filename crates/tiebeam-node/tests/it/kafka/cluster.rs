//! Tests a cluster of several brokers, each of which serves the records of all.

use kafka_protocol::messages::MetadataRequest;
use tiebeam_node::local::{self, Ports};
use tiebeam_node::{Config, Node};

use super::client::{Client, batch, decode};

/// Starts a cluster of three nodes, each a broker.
async fn start(dir: &std::path::Path) -> [Node; 3] {
    let kafka = |_: &str| "[kafka]\nlisten = \"127.0.0.1:0\"\n".to_owned();
    let nodes = local::lay_out(dir, 3, 0, Ports::Free, kafka).unwrap();
    let start = |node: &local::LocalNode| {
        let mut config = Config::load(&node.config, []).unwrap();
        config.node.drain_ms = 0;
        Node::start(config, Vec::new())
    };
    let [one, two, three] = &nodes[..] else { panic!("three were laid out") };
    let (one, two, three) = tokio::join!(start(one), start(two), start(three));
    [one.unwrap(), two.unwrap(), three.unwrap()]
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
