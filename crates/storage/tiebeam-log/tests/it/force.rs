//! Groups that have lost a majority, or a founder.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_log::{ForceError, ForceVoter, Founding, Group, GroupConfig, Holders, LogPosition, ReplicaLogState, Route};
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
    let founders = [NODES[0], NodeId(8), NodeId(9)];
    let config = |founding| GroupConfig { founding, ..quick() };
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

/// Fails if the only founder of a cluster that has grown served its new, empty state after the loss of its disk.
#[tokio::test]
async fn only_founder_that_lost_its_disk_serves_nothing_once_it_meets_the_others() {
    let mut cluster = Cluster::start(quick()).await;
    let founder = NODES[0];
    let config = |founding| GroupConfig { founding, rest_after: None, ..quick() };
    let holders = |_, _: &[NodeId]| Some(Holders { voters: NODES.into(), before: BTreeSet::new() });
    for (node, founding) in NODES.into_iter().zip([Founding::Everyone, Founding::Never, Founding::Never]) {
        let groups = &cluster.nodes[&node].groups;
        let group = groups.open(GroupId::META, &[founder], config(founding), Journal::default).await.unwrap();
        if node == founder {
            group.wait_until_leader().await;
        }
        groups.set_holders(holders);
    }
    let has_grown = |node: NodeId| cluster.nodes[&node].groups.is_committed_to(GroupId::META, NODES.into());
    while !futures::future::join_all(NODES.map(has_grown)).await.contains(&true) {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    let client = cluster.client().0;
    let route = Route { group: GroupId::META, replicas: NODES.to_vec() };
    client.propose(&route, command(1), TIMEOUT).await.unwrap();
    cluster.stop_node(founder).await;
    client.propose(&route, command(2), TIMEOUT).await.unwrap();

    cluster.lose_disk(founder);
    cluster.start_node(founder).await;
    cluster.mesh.cut_off(founder);
    let groups = &cluster.nodes[&founder].groups;
    let again = groups.open(GroupId::META, &[founder], config(Founding::Everyone), Journal::default).await.unwrap();
    again.wait_until_leader().await;
    cluster.mesh.heal(founder);
    let noticed = async {
        while !groups.unfinished_start().is_some_and(|reason| reason.contains("a second time")) {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    tiebeam_world::timeout(TIMEOUT, noticed).await.unwrap();
    assert!(again.propose(command(9)).await.is_err() && again.linearize().await.is_err());
    // A new client asks the founder first.
    let seen = cluster.client().0.query(&route, b"", TIMEOUT).await.unwrap();
    assert_eq!(tiebeam_wire::codec::decode::<Vec<u64>>(1, &seen).unwrap(), [1, 2]);
}

/// Fails if a node that restarts before it has got the first entry of a group that moves back to it founded that again.
#[tokio::test]
async fn only_founder_that_is_joining_its_group_does_not_found_it() {
    let cluster = Cluster::start(quick()).await;
    let [founder, holder, _] = NODES;
    cluster.nodes[&holder].groups.open(OTHER, &[holder], quick(), Journal::default).await.unwrap();
    let groups = &cluster.nodes[&founder].groups;
    let joining = GroupConfig { founding: Founding::Never, ..quick() };
    groups.open(OTHER, &[founder, holder], joining, Journal::default).await.unwrap();
    while groups.rejoining(OTHER).await.is_some() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    groups.close(OTHER).await;
    let reopened = groups.open(OTHER, &[founder], quick(), Journal::default).await.unwrap();
    assert!(tiebeam_world::timeout(FOUNDING_TIME, reopened.applied_past(0)).await.is_err());
}

/// Fails if a replica that gets the log from its beginning elected itself by the membership of that time.
#[tokio::test]
async fn replica_that_catches_up_does_not_lead_by_an_old_membership() {
    let cluster = Cluster::start(quick()).await;
    let [first, second, _] = NODES;
    let config = |founding| GroupConfig { founding, append_bytes_max: 1, ..quick() };
    let begin_move = async |from: NodeId, to: NodeId| {
        let groups = &cluster.nodes[&to].groups;
        let group = groups.open(OTHER, &[to, from], config(Founding::Never), Journal::default).await.unwrap();
        let holders = Holders { voters: [to].into(), before: [from].into() };
        for node in [to, from] {
            cluster.nodes[&node].groups.set_holders(|group, _| (group == OTHER).then(|| holders.clone()));
        }
        group
    };
    let groups = &cluster.nodes[&first].groups;
    let founded = groups.open(OTHER, &[first], config(Founding::Everyone), Journal::default).await.unwrap();
    founded.wait_until_leader().await;
    for value in 0..100 {
        founded.propose(command(value)).await.unwrap();
    }
    let moved = begin_move(first, second).await;
    while !cluster.nodes[&second].groups.is_committed_to(OTHER, [second].into()).await {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    moved.propose(command(100)).await.unwrap();
    groups.remove(OTHER).await.unwrap();

    cluster.mesh.delay_answers(Duration::from_millis(50));
    let back = begin_move(second, first).await;
    back.applied_past(0).await;
    cluster.mesh.cut_off(second);
    assert_eq!(groups.status_of(OTHER).unwrap().members, [first]);
    assert!(tiebeam_world::timeout(FOUNDING_TIME, back.wait_until_leader()).await.is_err());
    assert_eq!(groups.logs().await.unwrap()[1].state, ReplicaLogState::Outdated);
    cluster.mesh.delay_answers(Duration::ZERO);
    cluster.mesh.heal(second);
    tiebeam_world::timeout(TIMEOUT, back.wait_until_leader()).await.unwrap();
    assert_eq!(back.read(|state| state.seen.len()), 101);
}
