use tiebeam_log::Group;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{BatchBuilder, Record};
use tiebeam_topics::compaction::{Bounds, Compaction};
use tiebeam_topics::fetch::{read_batches, replicated_end};
use tiebeam_topics::partition::Partition;
use tiebeam_topics::producer::{Producer, ProducerConfig};
use tiebeam_wire::NodeId;

use crate::cluster::{TopicReplicas, wait_until, with_timeout};

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// Publishes a batch with one record, whose timestamp is in 1970.
async fn publish(producer: &Producer, key: &'static str, value: Option<&'static str>) {
    let record = Record { key: Some(key.into()), value: value.map(Into::into), ..Record::default() };
    producer.send(record).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();
}

/// Returns the offsets of the records in a replica's own log.
async fn stored_offsets(group: &Group<Partition>) -> Vec<u64> {
    let batches = read_batches(group, Offset::ZERO, 1_000_000).await.unwrap();
    batches.iter().flat_map(|batch| batch.records()).map(|record| record.offset.get()).collect()
}

/// Fails if the deletion of a key goes by its own timestamp, or before a replica that has the key's value has seen it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_of_a_key_stays_for_a_day_and_until_every_replica_has_it() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    let producer = cluster.producer("p", ProducerConfig::default()).await;
    let nodes = [1, 2, 3].map(NodeId);
    let away = NodeId(3);
    publish(&producer, "ada", Some("secret")).await;
    wait_until(&cluster.nodes[&away].partitions[0], |partition| partition.end().get() == 1).await;
    cluster.stop_node(away).await;
    publish(&producer, "ada", None).await;
    publish(&producer, "bob", Some("other")).await;

    let group = cluster.nodes[&NodeId(1)].partitions[0].clone();
    let mesh = cluster.mesh.clone();
    let end = Offset::ZERO.advance(3);
    wait_until(&group, |partition| partition.end() == end).await;
    let mut compaction = Compaction::default();
    for now_ms in [10 * DAY_MS, 11 * DAY_MS] {
        compaction.run(&group, now_ms).await.unwrap();
        assert_eq!(stored_offsets(&group).await, [1, 2], "within a day of the first compaction");
    }
    let replicated = replicated_end(&mesh, &nodes, group.id()).await;
    compaction.run_within(&group, Bounds { end, replicated }, 20 * DAY_MS).await.unwrap();
    assert_eq!(stored_offsets(&group).await, [1, 2], "while a replica is away");

    cluster.start_node(away).await;
    for node in cluster.nodes.values() {
        wait_until(&node.partitions[0], |partition| partition.end() == end).await;
    }
    let replicated = replicated_end(&mesh, &nodes, group.id()).await;
    compaction.run_within(&group, Bounds { end, replicated }, 20 * DAY_MS).await.unwrap();
    assert_eq!(stored_offsets(&group).await, [2]);
}

/// Fails if records that came after the topic was last known to be compacted go, or replace others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_beyond_the_bound_are_not_compacted() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", ProducerConfig::default()).await;
    for _ in 0..5 {
        publish(&producer, "ada", Some("value")).await;
    }
    let group = &cluster.nodes[&NodeId(1)].partitions[0];
    let bounds = Bounds { end: Offset::ZERO.advance(2), replicated: Offset::ZERO };
    Compaction::default().run_within(group, bounds, 0).await.unwrap();
    assert_eq!(stored_offsets(group).await, [1, 2, 3, 4]);
}

/// Fails if compaction replaces an entry by one of its batches, or if a reader can't begin in the middle of an entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_were_appended_at_once_are_compacted_and_read_one_by_one() {
    let cluster = TopicReplicas::start(1, 1).await;
    let group = &cluster.nodes[&cluster.leader(0).await].partitions[0];
    let mut command = vec![4];
    for keys in [["ada", "bob"], ["eve", "eve"], ["kim", "ada"]] {
        let mut batch = BatchBuilder::default();
        keys.into_iter().for_each(|key| batch.push(&Record { key: Some(key.into()), ..Record::new("v") }).unwrap());
        command.extend_from_slice(batch.build(None).unwrap().bytes());
    }
    group.propose(command.into()).await.unwrap();
    publish(&cluster.producer("p", ProducerConfig::default()).await, "eve", Some("last")).await;
    Compaction::default().run(group, 0).await.unwrap();
    assert_eq!(stored_offsets(group).await, [1, 4, 5, 6]);
    let from_the_middle = read_batches(group, Offset::ZERO.advance(2), 1).await.unwrap();
    assert_eq!(from_the_middle.iter().map(|batch| batch.base_offset().get()).collect::<Vec<_>>(), [4]);
}
