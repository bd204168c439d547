//! Power loss at every moment in the life of a record, from the producer down to the disk. Only the disk survives.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_topics::producer::ProducerConfig;
use tiebeam_wire::NodeId;

use crate::cluster::{NodeStorage, TopicReplicas, number, record, with_timeout};

const SINGLE_NODE: NodeId = NodeId(1);
const RECORDS: u64 = 5;
/// The number of simulated outcomes of each loss, which keep, lose or tear other unsynced bytes.
const CRASHES: u64 = 3;

async fn start(disk: &MemDisk) -> Option<TopicReplicas> {
    let storage = NodeStorage { dir: "/node".into(), disk: Arc::new(disk.clone()) };
    TopicReplicas::start_at(vec![storage], 1).await.ok()
}

/// Publishes records one after the other until all are acknowledged or the power is gone; returns how many were
/// acknowledged.
async fn publish(disk: &MemDisk) -> u64 {
    let Some(cluster) = start(disk).await else { return 0 };
    let mut acknowledged = 0;
    let work = async {
        let config = ProducerConfig { attempt_timeout: Duration::from_secs(1), ..ProducerConfig::default() };
        let producer = cluster.producer("p", config).await;
        for n in 0..RECORDS {
            producer.send(record(n)).await.unwrap();
            producer.flush().await.unwrap();
            acknowledged += 1;
        }
    };
    let power_lost = async {
        while !disk.is_off() {
            tiebeam_world::sleep(Duration::from_millis(1)).await;
        }
        // Waits for an acknowledgement that must not arrive.
        tiebeam_world::sleep(Duration::from_millis(5)).await;
    };
    tokio::select! {
        () = work => {}
        () = power_lost => {}
    }
    for node in cluster.nodes.into_values() {
        node.groups.stop().await;
    }
    acknowledged
}

/// Starts a partition on `disk` and returns its records.
async fn recovered(disk: &MemDisk) -> Vec<u64> {
    let cluster = start(disk).await.expect("a power loss is not damage");
    let partition = &cluster.nodes[&SINGLE_NODE].partitions[0];
    Box::pin(with_timeout(partition.wait_until_leader())).await;
    let count = partition.read(|p| p.end().get());
    cluster.read(0, usize::try_from(count).unwrap()).await.iter().map(number).collect()
}

/// Cuts the power before and after each append and each sync. Would fail if a record is acknowledged before it is
/// durable, stored twice or missing.
#[tokio::test]
async fn acknowledged_records_survive_a_power_loss_at_every_moment() {
    let mut cuts = 0;
    let mut most = 0;
    let mut losses = 0;
    for cut in 0.. {
        let mut reached = false;
        for moment in [Moment::Before, Moment::After] {
            let disk = MemDisk::new();
            disk.cut_power_at(cut, moment);
            let acknowledged = publish(&disk).await;
            reached |= disk.is_off();
            for crash in 0..CRASHES {
                let recovered = Box::pin(recovered(&disk.crash(crash))).await;
                let held = u64::try_from(recovered.len()).unwrap();
                let what =
                    format!("cut {cut} {moment:?} crash {crash}: {acknowledged} acknowledged, found {recovered:?}");
                assert!((acknowledged..=RECORDS).contains(&held), "{what}");
                assert_eq!(recovered, (0..held).collect::<Vec<_>>(), "{what}");
                losses += u64::from(held == acknowledged && acknowledged < RECORDS);
            }
            most = most.max(acknowledged);
        }
        if !reached {
            break;
        }
        cuts += 1;
    }
    // Checks the test itself: the power must fail while records are being published.
    assert_eq!(most, RECORDS);
    assert!(cuts > usize::try_from(2 * RECORDS).unwrap() && losses > 0, "{cuts} cuts, {losses} losses");
}
