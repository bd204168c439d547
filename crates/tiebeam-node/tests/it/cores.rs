//! Replaces core nodes while the cluster runs, and checks that their data moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_node::local::{self, Ports};
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::producer::ProducerConfig;
use tiebeam_node::wire::NodeId;
use tiebeam_node::workflow::Started;
use tiebeam_node::{Config, Handle, Node};

const TOPIC: &str = "orders";

async fn produce(handle: &Handle, values: std::ops::Range<u32>) {
    let producer = handle.producer(TOPIC, "shop", ProducerConfig::default()).await.unwrap();
    for value in values {
        producer.send(Record { value: Some(value.to_string().into()), ..Record::default() }).await.unwrap();
    }
    producer.flush().await.unwrap();
}

async fn read(handle: &Handle, count: usize) -> Vec<String> {
    let topic = handle.catalog().find(TOPIC).await.unwrap().unwrap();
    let (mut reader, mut offset, mut found) = (handle.reader(&topic.partitions[0]), Offset::ZERO, Vec::new());
    while found.len() < count {
        for batch in reader.fetch(offset, Duration::from_secs(5)).await.unwrap() {
            offset = batch.end_offset();
            let values = batch.records().filter_map(|record| record.value);
            found.extend(values.map(|value| String::from_utf8(value.to_vec()).unwrap()));
        }
    }
    found
}

/// Replaces the only founding node. Fails if any data remains only there, or if the node leaves before the other one
/// has all data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_data_moves_to_the_replacement_before_the_old_node_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = Vec::new();
    for laid_out in local::lay_out(dir.path(), 2, 0, Ports::Free, |_| String::new()).unwrap() {
        let mut config = Config::load(&laid_out.config, []).unwrap();
        // The other node is a spare.
        let founders: BTreeMap<_, _> = config.cluster.cores.into_iter().filter(|(id, _)| id == "1").collect();
        config.cluster.cores = founders;
        config.node.drain_ms = 0;
        nodes.push(Node::start(config, Vec::new()).await.unwrap());
    }
    let [old, new]: [Node; 2] = nodes.try_into().unwrap_or_else(|_| unreachable!("two were laid out"));
    old.handle().catalog().create(TOPIC, 1, 1).await.unwrap();
    produce(old.handle(), 0..500).await;
    assert_eq!(old.handle().workflows().start("kept", "of nobody", "").await.unwrap(), Started::Now);

    let mut up = old.handle().cluster().subscribe();
    while old.handle().cluster().members().iter().filter(|member| member.live).count() < 2 {
        up.next().await;
    }
    old.handle().layout().replace(NodeId(1), NodeId(2)).await.unwrap();
    let mut layout = new.handle().layout().layout();
    while !layout.removed.contains(&NodeId(1)) {
        layout = new.handle().layout().changed_from(Some(&Arc::unwrap_or_clone(layout))).await;
    }
    old.stop().await;

    produce(new.handle(), 500..600).await;
    let expected: Vec<String> = (0..600).map(|value: u32| value.to_string()).collect();
    assert_eq!(read(new.handle(), 600).await, expected);
    assert!(new.handle().workflows().status("kept").await.unwrap().is_some());
    new.stop().await;
}
