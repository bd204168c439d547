//! Data directories that were copied or moved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::{COPIED_FILE, ForceVoter, ReplicaLogState, Starts};
use tiebeam_storage::disk::RealDisk;
use tiebeam_wire::{Incarnation, NodeId};

use crate::cluster::{Cluster, GROUP, NODES, command, quick, states};
use crate::wait::WAIT;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a cluster that has committed command 1, and is stopped. The directories of `copies` are marked as such.
async fn stopped_cluster(copies: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::start(quick()).await;
    propose(&cluster, 1).await;
    cluster.everyone_votes().await;
    cluster.everyone_is_verified().await;
    cluster.settled().await;

    for node in NODES {
        cluster.stop_node(node).await;
    }
    for node in copies {
        Starts::load(cluster.dir(*node), Arc::new(RealDisk), Incarnation(0)).unwrap().mark_as_copy().unwrap();
    }
    cluster
}

async fn propose(cluster: &Cluster, value: u64) {
    let (client, route) = cluster.client();
    client.propose(&route, command(value), TIMEOUT).await.unwrap();
}

async fn until_admitted(cluster: &Cluster, copy: NodeId) {
    WAIT.until_true("the copy is admitted", || !cluster.dir(copy).join(COPIED_FILE).exists()).await;
}

async fn until_waiting_for(cluster: &Cluster, copy: NodeId, voter: NodeId) {
    let awaited = || cluster.nodes[&copy].groups.awaited_admission().map(|awaited| awaited.voters);
    WAIT.until_true("the copy waits for the voter", || awaited() == Some(BTreeSet::from([voter]))).await;
}

/// The voter that is away may form a majority with the original.
#[tokio::test]
async fn copy_takes_no_part_until_both_other_voters_admit_it() {
    let [away, copy, near] = NODES;
    let mut cluster = stopped_cluster(&[copy]).await;
    cluster.start_node(near).await;
    cluster.start_node(copy).await;
    cluster.stop_node(copy).await;
    cluster.start_node(copy).await;

    let (client, route) = cluster.client();
    let refused = client.propose(&route, command(2), Duration::from_secs(2)).await;
    assert!(refused.is_err(), "a copy and one other voter have committed a command");
    until_waiting_for(&cluster, copy, away).await;
    let reason = cluster.nodes[&copy].groups.unfinished_start().unwrap();
    assert_eq!(reason, "data directory was copied or moved, and waits for admission by core 1");
    assert!(!cluster.mesh.refuses_original(near, copy), "a copy that can't get in must not harm its original");

    cluster.start_node(away).await;
    until_admitted(&cluster, copy).await;
    cluster.stop_node(away).await;
    propose(&cluster, 3).await;
}

#[tokio::test]
async fn voter_refuses_the_original_of_an_admitted_copy_also_after_a_restart() {
    let [voter, copy, _] = NODES;
    let mut cluster = stopped_cluster(&[copy]).await;
    for node in NODES {
        cluster.start_node(node).await;
    }
    until_admitted(&cluster, copy).await;
    assert!(cluster.mesh.refuses_original(voter, copy));

    cluster.stop_node(voter).await;
    assert!(!cluster.mesh.refuses_original(voter, copy));
    cluster.start_node(voter).await;
    assert!(cluster.mesh.refuses_original(voter, copy));
}

#[tokio::test]
async fn moved_directories_of_a_whole_cluster_admit_each_other() {
    let mut cluster = stopped_cluster(&NODES).await;
    for node in NODES {
        cluster.start_node(node).await;
    }

    propose(&cluster, 2).await;
    cluster.settled().await;
    assert_eq!(states(&cluster), [[1, 2]; 3]);
}

/// Fails if the copy that isn't forced kept waiting for the lost voter, which only its old membership has.
#[tokio::test]
async fn copies_whose_third_voter_is_lost_can_be_recovered() {
    let [lost, forced, other] = NODES;
    let mut cluster = stopped_cluster(&[forced, other]).await;
    cluster.start_node(forced).await;
    cluster.start_node(other).await;
    until_waiting_for(&cluster, forced, lost).await;

    let groups = &cluster.nodes[&forced].groups;
    assert_eq!(groups.logs().await.unwrap()[0].state, ReplicaLogState::Outdated);
    let order = ForceVoter { group: GROUP, learners: BTreeSet::from([other]), committed: None, command: None };
    groups.force_voter(order).await.unwrap();

    until_admitted(&cluster, forced).await;
    until_admitted(&cluster, other).await;
    propose(&cluster, 2).await;
    cluster.settled().await;
    assert_eq!(states(&cluster), [[1, 2]; 2]);
}
