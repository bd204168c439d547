use std::time::Duration;

use tiebeam_log::{Channel, GroupConfig, ProposeError};
use tiebeam_wire::{NodeId, Role, codec};

use crate::cluster::{Cluster, GROUP, NODES, command, quick, states};

/// Quiesces soon, and has long election timeouts, so that a slow machine doesn't look like a dead leader.
fn quiescing_config() -> GroupConfig {
    let election_timeout = (Duration::from_secs(1), Duration::from_secs(2));
    GroupConfig { rest_after: Some(Duration::from_millis(50)), election_timeout, ..quick() }
}

async fn wait_until_quiesced(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        while !node.groups.status()[0].rests {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    }
}

async fn quiesced_cluster() -> (Cluster, NodeId, u64) {
    let cluster = Cluster::start(quiescing_config()).await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    let term = group.wait_until_leader().await;
    group.propose(command(1)).await.unwrap();

    // The leader only quiesces while this waits. If it hibernated, the next request would begin a term.
    drop(tiebeam_world::spawn("test.term", async move { group.deposed(term).await }));
    wait_until_quiesced(&cluster).await;
    (cluster, leader, term.0)
}

/// Fails if a quiesced group doesn't commit, answer reads or quiesce again, or if resuming changes the leader.
#[tokio::test]
async fn quiesced_group_serves_requests_and_quiesces_again() {
    let (cluster, leader, term) = quiesced_cluster().await;
    for value in 2..5 {
        cluster.nodes[&leader].group.propose(command(value)).await.unwrap();
        cluster.nodes[&leader].group.linearize().await.unwrap();
        wait_until_quiesced(&cluster).await;
    }
    assert!(states(&cluster).iter().all(|state| *state == [1, 2, 3, 4]));
    assert_eq!(cluster.nodes[&leader].groups.status()[0].term, term);
}

/// Fails if a leader refuses requests because its lease expired while it was quiesced.
#[tokio::test]
async fn group_quiesced_for_longer_than_a_lease_accepts_commands_and_reads() {
    let (cluster, leader, term) = quiesced_cluster().await;
    let group = &cluster.nodes[&leader].group;
    for value in 2..4 {
        tiebeam_world::sleep(quiescing_config().election_timeout.1).await;
        group.propose(command(value)).await.unwrap();
        wait_until_quiesced(&cluster).await;
    }
    tiebeam_world::sleep(quiescing_config().election_timeout.1).await;
    group.linearize().await.unwrap();
    assert_eq!(group.read(|state| state.seen.clone()), [1, 2, 3]);
    assert_eq!(cluster.nodes[&leader].groups.status()[0].term, term);
}

/// Fails if a leader without a majority waits for ever before it accepts a command, or accepts it without a majority.
#[tokio::test]
async fn leader_without_a_majority_refuses_a_command_after_a_while() {
    let (mut cluster, leader, _) = quiesced_cluster().await;
    for follower in NODES.into_iter().filter(|node| *node != leader) {
        cluster.stop_node(follower).await;
    }
    tiebeam_world::sleep(quiescing_config().election_timeout.1).await;
    let refused = cluster.nodes[&leader].group.propose(command(2)).await.unwrap_err();
    assert!(matches!(refused, ProposeError::NotLeader { leader: None, .. }), "{refused}");
    assert_eq!(states(&cluster), [[1]]);
}

/// Fails if a quiesced group without requests doesn't notice the loss of its leader.
#[tokio::test]
async fn quiesced_group_replaces_a_lost_leader() {
    let (mut cluster, leader, _) = quiesced_cluster().await;
    cluster.stop_node(leader).await;
    assert_ne!(cluster.leader().await, leader);
}

/// Fails if a returning node wins an election because the timers of the others say that their leader is silent.
#[tokio::test]
async fn restarted_replica_does_not_depose_a_quiesced_leader() {
    let (mut cluster, leader, term) = quiesced_cluster().await;
    let follower = NODES.into_iter().find(|node| *node != leader).unwrap();
    cluster.stop_node(follower).await;
    cluster.start_node(follower).await;
    wait_until_quiesced(&cluster).await;
    let status = &cluster.nodes[&follower].groups.status()[0];
    assert_eq!((status.leader, status.term), (Some(leader), term));
}

/// Fails if a replica that is woken while it quiesces never restarts its timers. No other task runs between the two
/// requests.
#[tokio::test]
async fn replica_woken_right_after_quiescing_still_elects() {
    let mut cluster = Cluster::start(GroupConfig { rest_after: Some(Duration::from_secs(3_600)), ..quick() }).await;
    let leader = cluster.leader().await;
    cluster.nodes[&leader].group.propose(command(1)).await.unwrap();
    cluster.settled().await;
    let peer = cluster.mesh.of(leader, Role::Core);
    let status = cluster.nodes[&leader].groups.status()[0].clone();
    let idle_state = codec::encode(1, &(status.term, leader, status.applied));
    let request = |kind, body: &[u8]| [&GROUP.0.to_le_bytes()[..], &[kind], body].concat().into();
    for follower in NODES.into_iter().filter(|node| *node != leader) {
        let agreed =
            peer.request(follower, Channel::Raft, request(14, &idle_state), Duration::from_secs(9)).await.unwrap();
        assert!(codec::decode::<bool>(1, &agreed).unwrap());
        peer.request(follower, Channel::Raft, request(15, &[]), Duration::from_secs(9)).await.unwrap();
    }
    cluster.stop_node(leader).await;
    assert_ne!(cluster.leader().await, leader);
}
