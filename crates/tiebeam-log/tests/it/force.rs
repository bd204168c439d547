//! Groups that have lost a majority, or a founder.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_log::{ForceError, ForceVoter, Founding, Group, GroupConfig, Holders, LogPosition};
use tiebeam_wire::{GroupId, NodeId};

use crate::cluster::{Cluster, GROUP, Journal, NODES, command, quick, states};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A group that the first of the nodes founds.
const OTHER: GroupId = GroupId(9);
/// Longer than a majority waits for a founder that is absent.
const FOUNDING_TIME: Duration = Duration::from_secs(4);

fn order(group: GroupId) -> ForceVoter {
    ForceVoter { group, learners: BTreeSet::new(), committed: None, command: None }
}

async fn open(cluster: &Cluster, node: NodeId, group: GroupId, config: GroupConfig) -> Group<Journal> {
    cluster.nodes[&node].groups.open(group, &NODES, config, Journal::default).await.unwrap()
}

/// Fails if the survivor needed another node, also after a restart with the old founders, or if the group couldn't grow.
#[tokio::test]
async fn only_survivor_continues_restarts_and_gets_new_voters() {
    let mut cluster = Cluster::start(quick()).await;
    let (client, route) = cluster.client();
    client.propose(&route, command(1), TIMEOUT).await.unwrap();
    cluster.settled().await;
    let [first, second, survivor] = NODES;
    for node in NODES {
        cluster.stop_node(node).await;
    }
    cluster.start_node(survivor).await;
    let forced = ForceVoter { command: Some(command(2)), ..order(GROUP) };
    cluster.nodes[&survivor].groups.force_voter(forced).await.unwrap();
    client.propose(&route, command(3), TIMEOUT).await.unwrap();

    cluster.stop_node(survivor).await;
    cluster.start_node(survivor).await;
    client.propose(&route, command(4), TIMEOUT).await.unwrap();
    for node in [first, second] {
        cluster.lose_disk(node);
        cluster.start_node(node).await;
    }
    cluster.everyone_votes().await;
    cluster.settled().await;
    assert_eq!(states(&cluster), [[1, 2, 3, 4]; 3]);
}

/// Fails if reporting woke the replica, or if a hibernating one, leader or not, couldn't be forced.
#[tokio::test]
async fn hibernating_replica_is_reported_asleep_and_continues() {
    for is_leader in [true, false] {
        let cluster = Cluster::start(GroupConfig { rest_after: Some(Duration::from_millis(100)), ..quick() }).await;
        let (client, route) = cluster.client();
        client.propose(&route, command(1), TIMEOUT).await.unwrap();
        cluster.settled().await;
        let leader = cluster.leader().await;
        let survivor = NODES.into_iter().find(|node| (*node == leader) == is_leader).unwrap();
        let node = &cluster.nodes[&survivor];
        while !node.groups.status()[0].rests {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
        tiebeam_world::sleep(Duration::from_millis(500)).await;
        let log = node.groups.logs().await.unwrap().remove(0);
        assert_eq!((log.last.unwrap().index + 1, log.voters), (node.group.applied(), vec![BTreeSet::from(NODES)]));
        assert!(node.groups.status()[0].rests);

        NODES.into_iter().filter(|node| *node != survivor).for_each(|lost| cluster.mesh.cut_off(lost));
        node.groups.force_voter(order(GROUP)).await.unwrap();
        node.group.propose(command(2)).await.unwrap();
        assert_eq!(node.group.read(|state| state.seen.clone()), [1, 2]);
    }
}

/// Fails if a replica could become the only voter although another one has applied an entry that it lacks.
#[tokio::test]
async fn replica_that_lacks_a_committed_entry_is_not_forced() {
    let cluster = Cluster::start(quick()).await;
    let groups = &cluster.nodes[&cluster.leader().await].groups;
    let last = groups.logs().await.unwrap()[0].last.unwrap();
    for committed in [LogPosition { term: last.term + 1, ..last }, LogPosition { index: last.index + 9, ..last }] {
        let refused = groups.force_voter(ForceVoter { committed: Some(committed), ..order(GROUP) }).await;
        assert!(matches!(refused, Err(ForceError::LacksCommitted(GROUP))), "{refused:?}");
    }
    assert_eq!(groups.status()[0].members, NODES);
}

/// Fails if the group waited for a founder that is lost, or if an empty disk counted as proof that the group is new.
#[tokio::test]
async fn group_is_founded_without_a_lost_founder_only_by_nodes_that_kept_their_disks() {
    let mut cluster = Cluster::start(quick()).await;
    let mut metas = Vec::new();
    for node in NODES {
        metas.push(open(&cluster, node, GroupId::META, quick()).await);
    }
    for meta in metas {
        meta.applied_past(0).await;
    }
    let [first, second, lost] = NODES;
    cluster.stop_node(lost).await;
    let groups = [open(&cluster, first, OTHER, quick()).await, open(&cluster, second, OTHER, quick()).await];
    tiebeam_world::timeout(TIMEOUT, groups[1].applied_past(0)).await.unwrap();
    drop(groups);

    for node in [first, second] {
        cluster.stop_node(node).await;
        cluster.lose_disk(node);
        cluster.start_node(node).await;
    }
    let groups = [open(&cluster, first, OTHER, quick()).await, open(&cluster, second, OTHER, quick()).await];
    assert!(tiebeam_world::timeout(FOUNDING_TIME, groups[0].applied_past(0)).await.is_err());
}

/// Fails if the empty replicas on the nodes that replace lost founders began the group again by themselves.
#[tokio::test]
async fn group_whose_founders_were_replaced_begins_again_only_by_force() {
    let cluster = Cluster::start(quick()).await;
    let (founders, config) = ([NODES[0], NodeId(8), NodeId(9)], |founding| GroupConfig { founding, ..quick() });
    let holders = |_, _: &[NodeId]| Some(Holders { voters: NODES.into(), before: BTreeSet::new() });
    for (node, founding) in NODES.into_iter().zip([Founding::Majority, Founding::Never, Founding::Never]) {
        let groups = &cluster.nodes[&node].groups;
        groups.open(OTHER, &founders, config(founding), Journal::default).await.unwrap();
        groups.set_holders(holders);
    }
    tiebeam_world::sleep(FOUNDING_TIME).await;
    let groups = &cluster.nodes[&NODES[0]].groups;
    assert_eq!(groups.logs().await.unwrap()[1].last, None);

    groups.force_voter(order(OTHER)).await.unwrap();
    while cluster.nodes[&NODES[2]].groups.status_of(OTHER).unwrap().members != NODES {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
}
