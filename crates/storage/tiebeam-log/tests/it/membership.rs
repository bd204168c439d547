use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::Holders;
use tiebeam_storage::fault::MemDisk;
use tiebeam_wire::NodeId;

use crate::cluster::{Cluster, NODES, command, quick, states};
use crate::wait::WAIT;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Commits a command that one follower lacks. Returns the leader, the follower that has the command, and the one that
/// lacks it.
async fn commit_without_one(cluster: &Cluster, value: u64) -> [NodeId; 3] {
    let leader = cluster.leader().await;
    let mut followers = NODES.into_iter().filter(|node| *node != leader);
    let has = followers.next().unwrap();
    let lacks = followers.next().unwrap();
    cluster.settled().await;
    cluster.mesh.cut_off(lacks);
    cluster.nodes[&leader].group.propose(command(value)).await.unwrap();
    [leader, has, lacks]
}

/// Fails if a replica that lost its disk votes like a new one. Together with the replica that lacks the last command it
/// would elect a leader, and the acknowledged command would be lost.
#[tokio::test]
async fn replica_that_lost_its_disk_does_not_vote() {
    let mut cluster = Cluster::start(quick()).await;
    let [leader, wiped, lacks] = commit_without_one(&cluster, 7).await;
    cluster.stop_node(leader).await;
    cluster.stop_node(wiped).await;
    cluster.lose_disk(wiped);
    cluster.start_node(wiped).await;
    cluster.mesh.heal(lacks);
    let (client, route) = cluster.client();
    let alone = client.propose(&route, command(8), Duration::from_secs(2)).await;
    assert!(alone.is_err(), "two replicas elected a leader although one of them had lost its disk");
    cluster.start_node(leader).await;
    client.propose(&route, command(9), TIMEOUT).await.unwrap();
    cluster.everyone_votes().await;
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!((state.first(), state.last()), (Some(&7), Some(&9)));
    }
}

/// Fails if an empty replica doesn't become a voter again, or lacks entries that the others have.
#[tokio::test]
async fn each_replica_can_lose_its_disk_one_after_the_other() {
    let mut cluster = Cluster::start(quick()).await;
    let (client, route) = cluster.client();

    let mut written = Vec::new();
    for (round, node) in NODES.into_iter().enumerate() {
        for value in (round as u64 * 10)..(round as u64 * 10 + 10) {
            client.propose(&route, command(value), TIMEOUT).await.unwrap();
            written.push(value);
        }
        cluster.stop_node(node).await;
        cluster.lose_disk(node);
        cluster.start_node(node).await;
        cluster.everyone_votes().await;
    }

    cluster.leader().await;
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, written);
    }
}

/// Fails if replicas with empty disks found a group without asking the replica that may have its data.
#[tokio::test]
async fn two_empty_replicas_do_not_found_a_group_without_the_third() {
    let mut cluster = Cluster::start(quick()).await;
    let (client, route) = cluster.client();
    client.propose(&route, command(1), TIMEOUT).await.unwrap();
    for node in NODES {
        cluster.stop_node(node).await;
    }
    for node in &NODES[..2] {
        cluster.lose_disk(*node);
        cluster.start_node(*node).await;
    }
    assert!(client.propose(&route, command(2), Duration::from_secs(2)).await.is_err());
    cluster.start_node(NODES[2]).await;
    // A majority of disks is lost, so the group stays unavailable, and the third replica keeps its data.
    assert!(client.propose(&route, command(3), Duration::from_secs(2)).await.is_err());
    assert_eq!(states(&cluster).concat().iter().filter(|value| **value != 1).count(), 0);
}

/// Fails if the remaining replicas need an election, or if the leaving one remains leader.
#[tokio::test]
async fn leader_transfers_leadership_before_it_stops() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let term = cluster.nodes[&leader].group.wait_until_leader().await;
    cluster.nodes[&leader].groups.transfer_leadership().await;
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    assert!(cluster.nodes[&next].group.wait_until_leader().await > term);
}

/// Fails if a replica counts as available because it answers, although its disk has failed. It would be half of two new
/// voters.
#[tokio::test]
async fn group_does_not_move_to_replicas_that_cannot_write() {
    let mut cluster = Cluster::start(quick()).await;
    let broken = NODES[2];
    cluster.stop_node(broken).await;
    cluster.lose_disk(broken);
    let disk = Arc::new(MemDisk::new());
    cluster.start_node_on(broken, disk.clone()).await;
    cluster.everyone_votes().await;

    let (client, route) = cluster.client();
    let mut value = 0;
    while cluster.nodes[&broken].groups.status()[0].stopped.is_none() {
        // All further disk operations fail. If only one failed, it could be the record of another node's start, which
        // is repeated.
        disk.fail_at(disk.operations().len());
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
        value += 1;
    }

    let two = BTreeSet::from([NODES[0], broken]);
    for _ in 0..3 {
        for node in &NODES[..2] {
            let groups = &cluster.nodes[node].groups;
            let holders = |_, _: &[NodeId]| Some(Holders { voters: two.clone(), before: BTreeSet::new() });
            assert!(!groups.move_replicas(groups.set_holders(holders), |_, _| Some(two.clone())).await);
        }
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }
}

/// Fails if a leader reports its new voters as final as soon as it has appended them.
#[tokio::test]
async fn voters_are_changing_until_their_entry_is_applied() {
    let cluster = Cluster::start(quick()).await;
    cluster.everyone_votes().await;
    let (client, route) = cluster.client();
    client.propose(&route, command(1), TIMEOUT).await.unwrap();
    cluster.settled().await;

    let leader = cluster.leader().await;
    let applied_before = cluster.nodes[&leader].group.applied();
    let removed = NODES.into_iter().find(|node| *node != leader).unwrap();
    let voters: Vec<NodeId> = NODES.into_iter().filter(|node| *node != removed).collect();

    cluster.mesh.delay_answers(Duration::from_millis(30));
    let holders = Holders { voters: voters.iter().copied().collect(), ..Holders::default() };
    for node in cluster.nodes.values() {
        node.groups.set_holders(|_, _| Some(holders.clone()));
    }

    let has_changed =
        |id: &&NodeId| cluster.nodes[*id].groups.led().iter().any(|led| led.voters == voters && !led.is_changing);
    let leader = WAIT.until_some("the end of the change", async || voters.iter().find(has_changed)).await;
    assert!(cluster.nodes[leader].group.applied() > applied_before);
}
