//! A node that gets a replica of a group a second time, while a stale replica still counts on its first one.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_log::{Founding, Group, GroupConfig, Holders};
use tiebeam_wire::{GroupId, NodeId};

use crate::cluster::{Cluster, Journal, NODES, command, quick};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for several elections.
const ELECTION_TIME: Duration = Duration::from_secs(3);
const MOVED: GroupId = GroupId(9);
const COMMANDS: u64 = 100;

/// A group of three that has moved to `holder` alone while `stale` was cut off. `returning` has removed its replica.
struct Moved {
    cluster: Cluster,
    replicas: BTreeMap<NodeId, Group<Journal>>,
    stale: NodeId,
    holder: NodeId,
    returning: NodeId,
}

fn config(founding: Founding) -> GroupConfig {
    GroupConfig { founding, append_bytes_max: 1, rest_after: None, ..quick() }
}

/// Awaits `future`. If that takes too long, fails with `what` and the status of each replica.
async fn in_time<T>(cluster: &Cluster, what: &str, future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(TIMEOUT, future).await.unwrap_or_else(|_| {
        let replicas: BTreeMap<_, _> =
            cluster.nodes.iter().map(|(id, node)| (id, node.groups.status_of(MOVED))).collect();
        panic!("timed out waiting until {what}: {replicas:?}")
    })
}

async fn leader_among(replicas: &BTreeMap<NodeId, Group<Journal>>, nodes: &[NodeId]) -> NodeId {
    let leads = nodes.iter().map(|node| Box::pin(replicas[node].wait_until_leader()));
    nodes[futures::future::select_all(leads).await.1]
}

async fn until_held_by(cluster: &Cluster, voters: &[NodeId]) {
    let is_held = |node| cluster.nodes[node].groups.is_committed_to(MOVED, voters.iter().copied().collect());
    let held = async {
        while !futures::future::join_all(voters.iter().map(is_held)).await.contains(&true) {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time(cluster, &format!("the group is held by {voters:?}"), held).await;
}

/// Founds the group on all nodes, and waits until each replica knows that all of them vote.
async fn found(cluster: &Cluster) -> BTreeMap<NodeId, Group<Journal>> {
    let mut replicas = BTreeMap::new();
    for (id, node) in &cluster.nodes {
        let opened = node.groups.open(MOVED, &NODES, config(Founding::Everyone), Journal::default);
        replicas.insert(*id, in_time(cluster, "a founder's replica is open", opened).await.unwrap());
    }
    let all_past = |count| futures::future::join_all(replicas.values().map(move |replica| replica.applied_past(count)));
    in_time(cluster, "all founders have applied an entry of a leader", all_past(1)).await;
    // A founder with a slow disk misses the founding, and gets its first entries as a learner.
    until_held_by(cluster, &NODES).await;
    let most = replicas.values().map(Group::applied).max().unwrap();
    in_time(cluster, "all founders have applied the membership", all_past(most - 1)).await;
    replicas
}

impl Moved {
    /// `is_stale` chooses the stale node, and gets a node and the first leader.
    async fn new(is_stale: impl Fn(NodeId, NodeId) -> bool) -> Self {
        let cluster = tiebeam_world::timeout(TIMEOUT, Cluster::start(quick())).await.expect("the nodes start");
        // The returning replica is opened again while its node reaches no other.
        in_time(&cluster, "the start of each node is verified", cluster.everyone_is_verified()).await;
        let replicas = found(&cluster).await;

        let leader = in_time(&cluster, "the group has a leader", leader_among(&replicas, &NODES)).await;
        let stale = NODES.into_iter().find(|node| is_stale(*node, leader)).unwrap();
        cluster.mesh.cut_off(stale);

        let others: Vec<NodeId> = NODES.into_iter().filter(|node| *node != stale).collect();
        let (client, mut route) = cluster.client();
        route.group = MOVED;
        for value in 0..COMMANDS {
            client.propose(&route, command(value), TIMEOUT).await.unwrap();
        }

        let moved = Self { cluster, replicas, stale, holder: others[0], returning: others[1] };
        moved.assign(&[moved.holder]);
        until_held_by(&moved.cluster, &[moved.holder]).await;
        let removed = moved.cluster.nodes[&moved.returning].groups.remove(MOVED);
        in_time(&moved.cluster, "the first replica is removed", removed).await.unwrap();
        moved
    }

    fn assign(&self, voters: &[NodeId]) {
        let holders = Holders { voters: voters.iter().copied().collect(), ..Holders::default() };
        for node in [self.holder, self.returning] {
            self.cluster.nodes[&node].groups.set_holders(|group, _| (group == MOVED).then(|| holders.clone()));
        }
    }

    /// Opens the replica of `returning`, and waits until it takes part.
    async fn open_returning(&mut self) {
        let groups = &self.cluster.nodes[&self.returning].groups;
        let members = [self.returning, self.holder];
        let opened = groups.open(MOVED, &members, config(Founding::Never), Journal::default);
        let replica = in_time(&self.cluster, "the returning replica is open", opened).await;
        self.replicas.insert(self.returning, replica.unwrap());
        let takes_part = async {
            while groups.rejoining(MOVED).await.is_some() {
                tiebeam_world::sleep(Duration::from_millis(10)).await;
            }
        };
        in_time(&self.cluster, "the returning replica takes part", takes_part).await;
    }

    /// Restarts the returning replica, leaves it alone with the stale one, and then lets the group move to both others.
    async fn assert_no_second_leader(mut self) {
        self.cluster.mesh.cut_off(self.holder);
        self.cluster.mesh.delay_answers(Duration::ZERO);
        let closed = self.cluster.nodes[&self.returning].groups.close(MOVED);
        in_time(&self.cluster, "the returning replica is closed", closed).await;
        self.open_returning().await;
        self.cluster.mesh.heal(self.stale);
        let old_majority = [self.stale, self.returning];
        let second = tiebeam_world::timeout(ELECTION_TIME, leader_among(&self.replicas, &old_majority)).await;
        assert_eq!(second.ok(), None, "a majority of the first membership has a leader");

        self.cluster.mesh.heal(self.holder);
        let voters = [self.holder, self.returning];
        self.assign(&voters);
        until_held_by(&self.cluster, &voters).await;
        let leader = in_time(&self.cluster, "one of the new voters leads", leader_among(&self.replicas, &voters)).await;
        assert_eq!(self.replicas[&leader].read(|state| state.seen.clone()), Vec::from_iter(0..COMMANDS));
    }
}

#[tokio::test]
async fn returning_replica_does_not_vote_for_a_stale_one() {
    let mut moved = Moved::new(|node, leader| node != leader).await;
    moved.open_returning().await;
    moved.assert_no_second_leader().await;
}

#[tokio::test]
async fn returning_replica_does_not_follow_a_stale_leader() {
    let mut moved = Moved::new(|node, leader| node == leader).await;
    moved.open_returning().await;
    moved.assert_no_second_leader().await;
}

#[tokio::test]
async fn returning_replica_is_not_elected_by_a_stale_one_while_it_catches_up() {
    let mut moved = Moved::new(|node, leader| node != leader).await;
    moved.open_returning().await;
    moved.cluster.mesh.delay_answers(Duration::from_millis(50));
    moved.assign(&[moved.holder, moved.returning]);
    let ahead = moved.replicas[&moved.returning].applied_past(moved.replicas[&moved.stale].applied() + 2);
    in_time(&moved.cluster, "the returning replica is ahead of the stale one", ahead).await;
    moved.assert_no_second_leader().await;
}
