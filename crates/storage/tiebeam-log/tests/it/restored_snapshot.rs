//! Disks that are put back to a snapshot which was taken while their node ran, so that no later start reveals it.

use std::time::Duration;

use tempfile::TempDir;
use tiebeam_log::testkit::GROUP;
use tiebeam_log::{ForceVoter, GroupConfig, Holders, ReplicaLogState, Snapshots};
use tiebeam_wire::NodeId;

use crate::cluster::{Cluster, NODES, command, quick, states};
use crate::wait::UNLIMITED;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn write(cluster: &Cluster, value: u64) {
    let (client, route) = cluster.client();
    client.propose(&route, command(value), TIMEOUT).await.unwrap();
}

/// Returns a cluster that has committed the value 1, and its nodes, the leader first.
async fn cluster(config: GroupConfig) -> (Cluster, [NodeId; 3]) {
    let cluster = Cluster::start(config).await;
    write(&cluster, 1).await;
    cluster.settled().await;
    cluster.everyone_is_verified().await;

    let leader = cluster.leader().await;
    let mut nodes = NODES;
    nodes.sort_by_key(|node| *node != leader);
    (cluster, nodes)
}

/// Commits 2 and 3 without `away`, and stops `restored` at once. Returns its disk from before.
async fn write_after_snapshot(cluster: &mut Cluster, restored: NodeId, away: NodeId) -> TempDir {
    let snapshot = cluster.snapshot_disk(restored);
    cluster.stop_node(away).await;
    write(cluster, 2).await;
    write(cluster, 3).await;
    cluster.stop_node(restored).await;
    snapshot
}

async fn until_all_have(cluster: &Cluster, values: &[u64]) {
    let has_all = |state: &Vec<u64>| values.iter().all(|value| state.contains(value));
    UNLIMITED.until_true("all replicas have all values", || states(cluster).iter().all(has_all)).await;
}

/// Fails if the leader believes for good that the follower has the entries which it had acknowledged.
#[tokio::test]
async fn restored_follower_catches_up_by_itself() {
    let (mut cluster, [_, restored, _]) = cluster(quick()).await;
    let snapshot = cluster.snapshot_disk(restored);
    write(&cluster, 2).await;
    cluster.settled().await;

    cluster.stop_node(restored).await;
    cluster.replace_disk(restored, snapshot);
    cluster.start_node(restored).await;

    until_all_have(&cluster, &[1, 2]).await;
    assert_eq!(cluster.nodes[&restored].groups.outdated(), []);
}

/// Fails if the two replicas that lack the values elect a leader. The third one may not know that 3 is committed.
#[tokio::test]
async fn restored_replica_does_not_outvote_one_that_has_all_entries() {
    for restored_position in [0, 1] {
        let (mut cluster, nodes) = cluster(quick()).await;
        let [restored, away] = [nodes[restored_position], nodes[2]];
        let snapshot = write_after_snapshot(&mut cluster, restored, away).await;

        cluster.replace_disk(restored, snapshot);
        cluster.start_node(restored).await;
        cluster.start_node(away).await;

        write(&cluster, 4).await;
        until_all_have(&cluster, &[1, 2, 3, 4]).await;
    }
}

/// Fails if a replica forgets that its disk is outdated when the node that has told it is gone, or when it restarts.
#[tokio::test]
async fn group_waits_for_the_only_replica_with_the_acknowledged_entries() {
    let (mut cluster, [complete, restored, away]) = cluster(quick()).await;
    let snapshot = write_after_snapshot(&mut cluster, restored, away).await;

    // Its leader's node answers the question, and is lost before the replica takes entries.
    cluster.mesh.delay_answers(Duration::from_millis(100));
    cluster.replace_disk(restored, snapshot);
    cluster.start_node(restored).await;
    UNLIMITED
        .until_true("the restored replica is outdated", || cluster.nodes[&restored].groups.outdated() == [GROUP])
        .await;
    cluster.stop_node(complete).await;
    cluster.mesh.delay_answers(Duration::ZERO);

    cluster.start_node(away).await;
    for _ in 0..2 {
        let (client, route) = cluster.client();
        assert!(client.propose(&route, command(9), Duration::from_secs(3)).await.is_err());
        let logs = cluster.nodes[&restored].groups.logs().await.unwrap();
        assert_eq!(logs[0].state, ReplicaLogState::Outdated);

        cluster.stop_node(restored).await;
        cluster.start_node(restored).await;
    }

    cluster.start_node(complete).await;
    until_all_have(&cluster, &[1, 2, 3]).await;
}

/// No node that knows better is reachable, so the two others elect a leader. Fails if the third one then gives up the
/// acknowledged values, or if a recovery can't get them back.
#[tokio::test]
async fn replica_keeps_committed_entries_that_its_leader_lacks() {
    let (mut cluster, [complete, restored, away]) = cluster(quick()).await;
    let snapshot = write_after_snapshot(&mut cluster, restored, away).await;
    cluster.stop_node(complete).await;
    cluster.replace_disk(restored, snapshot);
    cluster.start_node(restored).await;
    cluster.start_node(away).await;
    write(&cluster, 4).await;

    cluster.start_node(complete).await;
    UNLIMITED
        .until_true("the complete replica has stopped", || {
            cluster.nodes[&complete].groups.status()[0].stopped.is_some()
        })
        .await;
    assert_eq!(cluster.nodes[&complete].groups.in_conflict(), [GROUP]);

    for node in NODES {
        cluster.stop_node(node).await;
    }
    cluster.start_node(complete).await;
    let order = ForceVoter { group: GROUP, learners: [].into(), committed: None, command: None };
    cluster.nodes[&complete].groups.force_voter(order).await.unwrap();
    assert_eq!(states(&cluster), [[1, 2, 3]]);
}

/// As above, but the others have purged the entries at which the two logs differ, and have restarted since.
#[tokio::test]
async fn replica_keeps_committed_entries_that_a_snapshot_of_its_leader_lacks() {
    let purging = GroupConfig { snapshots: Snapshots::Every(5), entries_kept: 0, ..quick() };
    let (mut cluster, [complete, restored, away]) = cluster(purging).await;
    let snapshot = write_after_snapshot(&mut cluster, restored, away).await;
    cluster.stop_node(complete).await;
    cluster.replace_disk(restored, snapshot);
    cluster.start_node(restored).await;
    cluster.start_node(away).await;

    let leader = cluster.leader().await;
    while cluster.nodes[&leader].group.commands(20, 1).is_ok() {
        write(&cluster, 4).await;
    }
    for node in [restored, away] {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    write(&cluster, 5).await;
    cluster.start_node(complete).await;

    UNLIMITED
        .until_true("the complete replica is in conflict", || cluster.nodes[&complete].groups.in_conflict() == [GROUP])
        .await;
    assert_eq!(cluster.nodes[&complete].group.read(|state| state.seen.clone()), [1, 2, 3]);
}

/// Fails if a restored leader wins a term again that it has forgotten. Its new entries would have the ids of the
/// forgotten ones, so the third replica would take the two logs for the same.
#[tokio::test]
async fn restored_leader_does_not_repeat_a_term_that_it_has_forgotten() {
    let election_timeout = (Duration::from_millis(500), Duration::from_secs(1));
    let hibernating = GroupConfig { rest_after: Some(Duration::from_millis(50)), election_timeout, ..quick() };
    let (mut cluster, [restored, complete, away]) = cluster(hibernating).await;
    let snapshot = cluster.snapshot_disk(restored);
    cluster.stop_node(away).await;

    // The end of a hibernation begins the term that the snapshot lacks.
    let term = |cluster: &Cluster| cluster.nodes[&restored].groups.status()[0].term;
    let term_of_snapshot = term(&cluster);
    while term(&cluster) == term_of_snapshot {
        tiebeam_world::sleep(Duration::from_millis(300)).await;
        write(&cluster, 2).await;
    }
    cluster.settled().await;
    cluster.stop_node(complete).await;
    cluster.stop_node(restored).await;

    cluster.replace_disk(restored, snapshot);
    cluster.start_node(restored).await;
    cluster.start_node(away).await;
    for value in 10..20 {
        write(&cluster, value).await;
    }

    cluster.start_node(complete).await;
    UNLIMITED
        .until_true("a replica is in conflict", || {
            cluster.nodes.values().any(|node| node.groups.in_conflict() == [GROUP])
        })
        .await;
}

/// A replica whose group has moved gets no append. Fails if its node would remove the only copy of the values.
#[tokio::test]
async fn replica_that_gets_no_append_finds_out_that_it_has_the_last_copy() {
    let (mut cluster, [complete, restored, away]) = cluster(quick()).await;
    assert!(!cluster.nodes[&away].groups.has_last_copy(GROUP).await);
    let snapshot = write_after_snapshot(&mut cluster, restored, away).await;
    cluster.stop_node(complete).await;
    cluster.replace_disk(restored, snapshot);
    for node in [restored, away] {
        cluster.start_node(node).await;
        let holders = Holders { voters: [restored, away].into(), ..Holders::default() };
        cluster.nodes[&node].groups.set_holders(|_, _| Some(holders.clone()));
    }
    UNLIMITED
        .until_true("the group has two members", || cluster.nodes[&away].groups.status()[0].members.len() == 2)
        .await;

    cluster.start_node(complete).await;

    assert!(cluster.nodes[&complete].groups.has_last_copy(GROUP).await);
    assert!(!cluster.nodes[&away].groups.has_last_copy(GROUP).await);
}
