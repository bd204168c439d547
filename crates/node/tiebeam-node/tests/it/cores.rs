//! Replaces core nodes while the cluster runs, and checks that their data moves.

use std::path::Path;
use std::time::Duration;

use tiebeam_layout::Layout;
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::producer::ProducerConfig;
use tiebeam_node::wire::NodeId;
use tiebeam_node::workflow::Started;
use tiebeam_node::{Config, Handle, Node};
use tiebeam_testkit::{configs_with_one_founder, start_config};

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
    let mut reader = handle.reader(&topic.partitions[0]);
    let mut offset = Offset::ZERO;
    let mut found = Vec::new();
    while found.len() < count {
        for batch in reader.fetch(offset, Duration::from_secs(5)).await.unwrap() {
            offset = batch.end_offset();
            let values = batch.records().filter_map(|record| record.value);
            found.extend(values.map(|value| String::from_utf8(value.to_vec()).unwrap()));
        }
    }
    found
}

fn founder_and_spare(dir: &Path) -> [Config; 2] {
    configs_with_one_founder(dir, 2, 0)
}

async fn start_all([founder, spare]: &[Config; 2]) -> [Node; 2] {
    [start_config(founder).await, start_config(spare).await]
}

async fn replace(founder: &Node) {
    let mut up = founder.handle().cluster().subscribe();
    while founder.handle().cluster().members().iter().filter(|member| member.live).count() < 2 {
        up.next().await;
    }
    founder.handle().layout().replace(NodeId(1), NodeId(2)).await.unwrap();
}

async fn wait_for_layout(node: &Node, is_wanted: impl Fn(&Layout) -> bool) {
    let mut layout = node.handle().layout().layout();
    while !is_wanted(&layout) {
        layout = node.handle().layout().changed_from(Some(&layout)).await;
    }
}

/// Replaces the only founding node. Fails if any data remains only there, or if the node leaves before the other one
/// has all data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_data_moves_to_the_replacement_before_the_old_node_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = start_all(&founder_and_spare(dir.path())).await;
    old.handle().catalog().create(TOPIC, 1, 1).await.unwrap();
    produce(old.handle(), 0..500).await;
    assert_eq!(old.handle().workflows().start("kept", "of nobody", "").await.unwrap(), Started::Now);

    replace(&old).await;
    wait_for_layout(&new, |layout| layout.removed.contains(&NodeId(1))).await;
    old.stop().await;

    produce(new.handle(), 500..600).await;
    let expected: Vec<String> = (0..600).map(|value: u32| value.to_string()).collect();
    assert_eq!(read(new.handle(), 600).await, expected);
    assert!(new.handle().workflows().status("kept").await.unwrap().is_some());
    new.stop().await;
}

/// Fails if the cluster removes a node that is away for a moment, or if that node forgets the replica that it still has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_restarts_while_it_leaves_still_moves_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = founder_and_spare(dir.path());
    configs[1].topics.copy_bytes_per_second = 1024 * 1024;
    let [old, new] = start_all(&configs).await;
    old.handle().catalog().create(TOPIC, 1, 1).await.unwrap();
    for _ in 0..100 {
        old.handle().topics().publish(TOPIC, Record::new(vec![b'x'; 900_000])).await.unwrap();
    }
    replace(&old).await;
    wait_for_layout(&new, |layout| !layout.voters.contains(&NodeId(1))).await;
    tiebeam_world::sleep(Duration::from_secs(3)).await;
    old.stop().await;
    tiebeam_world::sleep(Duration::from_secs(3)).await;
    assert!(new.handle().layout().layout().leaving.contains(&NodeId(1)), "the records can't have moved yet");
    new.stop().await;

    configs[1].topics = configs[0].topics.clone();
    let [new, old] = start_all(&[configs[1].clone(), configs[0].clone()]).await;
    wait_for_layout(&new, |layout| layout.removed.contains(&NodeId(1))).await;
    old.stop().await;
    assert_eq!(tiebeam_world::timeout(Duration::from_secs(60), read(new.handle(), 100)).await.unwrap().len(), 100);
    new.stop().await;
}
