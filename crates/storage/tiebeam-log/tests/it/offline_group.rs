//! A node that starts with an empty disk while one of its groups is moving.

use std::collections::BTreeSet;

use tiebeam_log::{Founding, GroupConfig, Holders};
use tiebeam_wire::{GroupId, NodeId};

use crate::cluster::{Cluster, Journal, NODES, quick};
use crate::wait::WAIT;

const MOVING: GroupId = GroupId(9);

async fn open(cluster: &Cluster, node: NodeId, members: &[NodeId], founding: Founding) {
    let config = GroupConfig { founding, ..quick() };
    cluster.nodes[&node].groups.open(MOVING, members, config, Journal::default).await.unwrap();
}

/// Fails if the empty replica takes the three nodes for the voters. Its node would never become ready.
#[tokio::test]
async fn start_does_not_wait_for_a_group_that_has_lost_its_majority_on_the_way_to_three_voters() {
    let [wiped, voter, learner] = NODES;
    let voters = [wiped, voter];
    let mut cluster = Cluster::start(quick()).await;
    cluster.everyone_votes().await;

    for node in voters {
        cluster.nodes[&node].groups.set_learners(MOVING, BTreeSet::from([learner]));
        open(&cluster, node, &voters, Founding::Everyone).await;
    }
    open(&cluster, learner, &voters, Founding::Never).await;
    let applied_by_learner = || cluster.nodes[&learner].groups.status_of(MOVING).unwrap().applied;
    WAIT.until_true("the learner has a log", || applied_by_learner() > 0).await;

    cluster.stop_node(wiped).await;
    cluster.lose_disk(wiped);
    cluster.start_node(wiped).await;
    open(&cluster, wiped, &NODES, Founding::Never).await;
    let groups = &cluster.nodes[&wiped].groups;
    groups.finish_opening();

    WAIT.until_value("the start to end", async || groups.unfinished_start(), Option::is_none).await;
    assert!(groups.catching_up().contains(&MOVING), "the group is still offline");
}

/// The group has a leader, but that adds its new replicas in order, and so not before the absent node is back.
#[tokio::test]
async fn start_does_not_wait_for_an_empty_replica_that_is_added_after_an_absent_one() {
    let [voter, absent, empty] = NODES;
    let mut cluster = Cluster::start(quick()).await;
    cluster.everyone_votes().await;
    open(&cluster, voter, &[voter], Founding::Everyone).await;
    let is_founded = || cluster.nodes[&voter].groups.status_of(MOVING).unwrap().leader.is_some();
    WAIT.until_true("the group has a leader", is_founded).await;

    cluster.stop_node(absent).await;
    let holders = Holders { voters: NODES.into(), ..Holders::default() };
    cluster.nodes[&voter].groups.set_holders(|_, _| Some(holders.clone()));

    open(&cluster, empty, &NODES, Founding::Never).await;
    let groups = &cluster.nodes[&empty].groups;
    groups.finish_opening();

    WAIT.until_value("the start to end", async || groups.unfinished_start(), Option::is_none).await;
    assert!(groups.catching_up().contains(&MOVING), "the replica still waits");
}
