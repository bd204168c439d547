use tiebeam_log::{CommandsError, Group};
use tiebeam_topics::Offset;
use tiebeam_topics::fetch::read_batches;
use tiebeam_topics::partition::{Command, Partition};
use tiebeam_topics::producer::ProducerConfig;
use tiebeam_wire::NodeId;

use crate::cluster::{TopicReplicas, number, record, wait_until, with_timeout};

/// Returns the numbers of all records in a replica's own log.
async fn stored_numbers(group: &Group<Partition>) -> Vec<u64> {
    let (mut next, end) = group.read(|partition| (partition.start(), partition.end()));
    let mut numbers = Vec::new();
    while next < end {
        let batches = read_batches(group, next, 1_000_000).await.unwrap();
        next = batches.last().unwrap().end_offset();
        numbers.extend(batches.iter().flat_map(|batch| batch.records()).map(|record| number(&record)));
    }
    numbers
}

/// Waits until the log has deleted its first entries.
async fn until_purged(group: &Group<Partition>) {
    let purged = async {
        while !matches!(group.commands(0, 1), Err(CommandsError::Purged { .. })) {
            tiebeam_world::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    with_timeout(purged).await;
}

/// Fails if old records keep their disk space, if a replica that was down rejoins without records that are kept, or if
/// a node that starts again lacks any.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_records_leave_the_disk_and_every_replica_has_the_others() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    let config = ProducerConfig { batch_records_max: 1, ..ProducerConfig::default() };
    let producer = cluster.producer("p", config).await;
    let leader = cluster.leader(0).await;
    let stopped = *cluster.nodes.keys().find(|node| **node != leader).unwrap();
    let publish = async |numbers: std::ops::Range<u64>| {
        for n in numbers {
            producer.send(record(n)).await.unwrap();
        }
        with_timeout(producer.flush()).await.unwrap();
    };
    publish(0..100).await;
    cluster.stop_node(stopped).await;
    publish(100..600).await;

    let leader = cluster.leader(0).await;
    let group = cluster.nodes[&leader].partitions[0].clone();
    let trim = async |before| {
        let before = Offset::ZERO.advance(before);
        with_timeout(Box::pin(group.propose(Command::Trim { before }.encode()))).await.unwrap();
    };
    trim(300).await;
    // After these records, the replica stores states that can become snapshots.
    publish(600..1_500).await;
    trim(1_100).await;
    let (start, end) = group.read(|partition| (partition.start().get(), partition.end().get()));
    assert_eq!((start, end), (1_024, 1_500), "four chunks of 256 batches are gone");
    until_purged(&group).await;
    // A replica has the last records before it learns that the first ones are gone.
    let is_complete = |partition: &Partition| (partition.start().get(), partition.end().get()) == (start, end);
    let kept: Vec<u64> = (start..end).collect();
    assert_eq!(stored_numbers(&group).await, kept);

    cluster.start_node(stopped).await;
    let rejoined = cluster.nodes[&stopped].partitions[0].clone();
    wait_until(&rejoined, is_complete).await;
    assert_eq!(stored_numbers(&rejoined).await, kept, "a replica that was sent a snapshot");

    // A reader from the beginning continues with the first remaining record.
    let read: Vec<u64> = cluster.read(0, kept.len()).await.iter().map(number).collect();
    assert_eq!(read, kept);

    // Handles to a node's replicas keep its directory locked.
    drop((group, rejoined));
    let ids: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    for id in &ids {
        cluster.stop_node(*id).await;
    }
    for id in &ids {
        cluster.start_node(*id).await;
    }
    let restarted = cluster.nodes[&leader].partitions[0].clone();
    wait_until(&restarted, is_complete).await;
    assert_eq!(stored_numbers(&restarted).await, kept, "after a restart");
}
