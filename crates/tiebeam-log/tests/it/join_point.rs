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

async fn leader_among(replicas: &BTreeMap<NodeId, Group<Journal>>, nodes: &[NodeId]) -> NodeId {
    let leads = nodes.iter().map(|node| Box::pin(replicas[node].wait_until_leader()));
    nodes[futures::future::select_all(leads).await.1]
}

impl Moved {
    /// `is_stale` chooses the stale node, and gets a node and the first leader.
    async fn new(is_stale: impl Fn(NodeId, NodeId) -> bool) -> Self {
        let (cluster, mut replicas) = (Cluster::start(quick()).await, BTreeMap::new());
        for (id, node) in &cluster.nodes {
            let replica = node.groups.open(MOVED, &NODES, config(Founding::Everyone), Journal::default).await;
            replicas.insert(*id, replica.unwrap());
        }
        let leader = leader_among(&replicas, &NODES).await;
        futures::future::join_all(replicas.values().map(|replica| replica.applied_past(1))).await;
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
        moved.until_held_by(&[moved.holder]).await;
        moved.cluster.nodes[&moved.returning].groups.remove(MOVED).await.unwrap();
        moved
    }

    fn assign(&self, voters: &[NodeId]) {
        let holders = Holders { voters: voters.iter().copied().collect(), ..Holders::default() };
        for node in [self.holder, self.returning] {
            self.cluster.nodes[&node].groups.set_holders(|group, _| (group == MOVED).then(|| holders.clone()));
        }
    }

    async fn until_held_by(&self, voters: &[NodeId]) {
        let is_held = |node| self.cluster.nodes[node].groups.is_committed_to(MOVED, voters.iter().copied().collect());
        while !futures::future::join_all(voters.iter().map(is_held)).await.contains(&true) {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Opens the replica of `returning`, and waits until it takes part.
    async fn open_returning(&mut self) {
        let groups = &self.cluster.nodes[&self.returning].groups;
        let members = [self.returning, self.holder];
        let replica = groups.open(MOVED, &members, config(Founding::Never), Journal::default).await;
        self.replicas.insert(self.returning, replica.unwrap());
        while groups.rejoining(MOVED).await.is_some() {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Restarts the returning replica, leaves it alone with the stale one, and then lets the group move to both others.
    async fn assert_no_second_leader(mut self) {
        self.cluster.mesh.cut_off(self.holder);
        self.cluster.mesh.delay_answers(Duration::ZERO);
        self.cluster.nodes[&self.returning].groups.close(MOVED).await;
        self.open_returning().await;
        self.cluster.mesh.heal(self.stale);
        let old_majority = [self.stale, self.returning];
        let second = tiebeam_world::timeout(ELECTION_TIME, leader_among(&self.replicas, &old_majority)).await;
        assert_eq!(second.ok(), None, "a majority of the first membership has a leader");

        self.cluster.mesh.heal(self.holder);
        let voters = [self.holder, self.returning];
        self.assign(&voters);
        tiebeam_world::timeout(TIMEOUT, self.until_held_by(&voters)).await.unwrap();
        let leader = leader_among(&self.replicas, &voters).await;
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
    moved.replicas[&moved.returning].applied_past(moved.replicas[&moved.stale].applied() + 2).await;
    moved.assert_no_second_leader().await;
}
