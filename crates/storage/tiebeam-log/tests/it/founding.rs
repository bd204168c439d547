//! A founder that is lost before its first entries have reached the other founders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_log::testkit::Mesh;
use tiebeam_log::{
    Channel, Client, Group, GroupConfig, Groups, Handler, LossHandler, Route, Transport, TransportError,
};
use tiebeam_storage::disk::RealDisk;
use tiebeam_storage::{Config, SnapshotStore, Wal};
use tiebeam_wire::{ClusterVersion, GroupId, NodeId, Role};

use crate::cluster::{Journal, NODES, command, quick};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for a replica to give up on the founder, and for several elections.
const TAKEOVER_TIME: Duration = Duration::from_secs(5);
/// [`FOUNDER`] is the first to found this group.
const NEW: GroupId = GroupId(8);
const FOUNDER: NodeId = NODES[2];
const SURVIVORS: [NodeId; 2] = [NODES[0], NODES[1]];

/// Kinds of requests, which follow the group's id on the wire.
const APPEND: u8 = 1;
const VOTE: u8 = 2;
const ACCEPT_FOUNDING: u8 = 10;

/// Returns whether the founder's request of a kind to a node is lost.
type IsLost = fn(NodeId, u8) -> bool;

/// Loses some of the requests that concern [`NEW`].
struct Lossy {
    inner: Arc<dyn Transport>,
    is_lost: IsLost,
}

impl Transport for Lossy {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        if body.starts_with(&NEW.0.to_le_bytes()) && (self.is_lost)(to, body[8]) {
            return std::future::ready(Err(TransportError::Unreachable(to))).boxed();
        }
        self.inner.request(to, channel, body, timeout)
    }

    fn serve(&self, channel: Channel, handler: Handler) {
        self.inner.serve(channel, handler);
    }

    fn on_loss(&self, lost: LossHandler) {
        self.inner.on_loss(lost);
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.inner.cluster_version()
    }
}

struct Founders {
    mesh: Mesh,
    nodes: BTreeMap<NodeId, Groups>,
    replicas: BTreeMap<NodeId, Group<Journal>>,
    _dirs: Vec<tempfile::TempDir>,
}

impl Founders {
    fn start(version: ClusterVersion, is_lost: IsLost) -> Self {
        let mesh = Mesh::default();
        let dirs = Vec::from(NODES.map(|_| tempfile::tempdir().unwrap()));
        mesh.set_cluster_version(version);
        let start = |(id, dir): (NodeId, &tempfile::TempDir)| {
            let (wal, _) = Wal::open(Config::new(dir.path()), Arc::new(RealDisk)).unwrap();
            let snapshots = SnapshotStore::open(dir.path(), Arc::new(RealDisk)).unwrap();
            let inner = mesh.of(id, Role::Core);
            let transport = if id == FOUNDER { Arc::new(Lossy { inner, is_lost }) } else { inner };
            (id, Groups::start(id, Arc::new(wal), snapshots, transport))
        };
        let nodes = NODES.into_iter().zip(&dirs).map(start).collect();
        Self { mesh, nodes, replicas: BTreeMap::new(), _dirs: dirs }
    }

    async fn open(&self, node: NodeId, group: GroupId) -> Group<Journal> {
        let config = GroupConfig { rest_after: Some(Duration::from_millis(500)), ..quick() };
        self.nodes[&node].open(group, &NODES, config, Journal::default).await.unwrap()
    }

    /// Lets the nodes found the cluster, so that they know that they have never had a log of [`NEW`].
    async fn found_meta(&self) {
        let replicas = futures::future::join_all(NODES.map(|node| self.open(node, GroupId::META))).await;
        futures::future::join_all(replicas.iter().map(|replica| replica.applied_past(1))).await;
    }

    /// Opens [`NEW`], and returns when the founder has won the election.
    async fn elect_founder(&mut self) {
        for node in NODES {
            self.replicas.insert(node, self.open(node, NEW).await);
        }
        while !self.nodes[&FOUNDER].status().iter().any(|of| of.group == NEW && of.leader == Some(FOUNDER)) {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn propose(&self, value: u64, timeout: Duration) -> bool {
        let client = Client::new(self.mesh.of(NodeId(99), Role::Edge));
        client.propose(&Route { group: NEW, replicas: SURVIVORS.to_vec() }, command(value), timeout).await.is_ok()
    }

    /// Also asserts that the founder follows them when it returns, although its first entries are different ones.
    async fn assert_survivors_continue(&self) {
        assert!(self.propose(7, TIMEOUT).await, "the two other founders have no leader");
        self.mesh.heal(FOUNDER);
        while self.replicas.values().any(|replica| replica.read(|state| state.seen != [7])) {
            assert!(self.propose(7, TIMEOUT).await);
            tiebeam_world::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn restart_survivors(&mut self) {
        for node in SURVIVORS {
            self.nodes[&node].close(NEW).await;
            self.replicas.insert(node, self.open(node, NEW).await);
        }
    }
}

#[tokio::test]
async fn no_founder_agrees_to_a_founding_while_one_of_them_holds_it() {
    let mut founders = Founders::start(ClusterVersion::V3, |_, _| false);
    founders.nodes[&SURVIVORS[1]].founding_hold().hold();
    for node in NODES {
        let replica = founders.open(node, NEW).await;
        founders.replicas.insert(node, replica);
    }

    assert!(!founders.propose(7, Duration::from_secs(1)).await);
    assert!(founders.nodes.values().all(|groups| !groups.takes_part_in(NEW)));

    founders.nodes[&SURVIVORS[1]].founding_hold().release();
    founders.assert_survivors_continue().await;
}

#[tokio::test]
async fn founders_that_have_only_voted_elect_another_leader() {
    let mut founders = Founders::start(ClusterVersion::V2, |_, kind| kind == APPEND);
    founders.elect_founder().await;
    founders.mesh.cut_off(FOUNDER);
    founders.assert_survivors_continue().await;
}

#[tokio::test]
async fn founders_that_have_only_voted_elect_another_leader_after_a_restart() {
    let mut founders = Founders::start(ClusterVersion::V3, |_, kind| kind == APPEND);
    founders.elect_founder().await;
    founders.mesh.cut_off(FOUNDER);
    founders.restart_survivors().await;
    founders.assert_survivors_continue().await;
}

#[tokio::test]
async fn founder_that_has_voted_is_elected_by_one_that_has_only_accepted_the_founding() {
    let is_lost = |to, kind| kind == APPEND || (to == SURVIVORS[1] && kind == VOTE);
    let mut founders = Founders::start(ClusterVersion::V3, is_lost);
    founders.elect_founder().await;
    founders.mesh.cut_off(FOUNDER);
    founders.assert_survivors_continue().await;
}

#[tokio::test]
async fn command_that_only_one_other_founder_has_stays() {
    let mut founders = Founders::start(ClusterVersion::V3, |to, kind| to == SURVIVORS[1] && kind == APPEND);
    founders.elect_founder().await;
    founders.replicas[&FOUNDER].wait_until_leader().await;
    founders.replicas[&FOUNDER].propose(command(6)).await.unwrap();
    founders.mesh.cut_off(FOUNDER);
    assert!(founders.propose(7, TIMEOUT).await);
    while founders.replicas[&SURVIVORS[1]].read(|state| state.seen.last() != Some(&7)) {
        tiebeam_world::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(founders.replicas[&SURVIVORS[1]].read(|state| state.seen.clone()), [6, 7]);
}

#[tokio::test]
async fn founder_that_missed_the_founding_votes_if_it_never_had_a_log() {
    let is_lost = |to, kind| to == SURVIVORS[1] && kind == ACCEPT_FOUNDING || kind == APPEND;
    let mut founders = Founders::start(ClusterVersion::V3, is_lost);
    founders.found_meta().await;
    founders.elect_founder().await;
    founders.mesh.cut_off(FOUNDER);
    founders.assert_survivors_continue().await;
}

/// Without join points, their disks look like those of replicas that have rejoined a group with committed entries.
#[tokio::test]
async fn restarted_replicas_without_entries_wait_for_the_founder_before_cluster_version_3() {
    let mut founders = Founders::start(ClusterVersion::V2, |_, kind| kind == APPEND);
    founders.elect_founder().await;
    founders.mesh.cut_off(FOUNDER);
    founders.restart_survivors().await;
    assert!(!founders.propose(7, TAKEOVER_TIME).await);
}

/// Fails if the founder writes its first entry anyway. The others would then wait for a leader that needs their votes.
#[tokio::test]
async fn group_gets_a_leader_although_nobody_hears_of_the_first_founding() {
    let mut founders = Founders::start(ClusterVersion::V3, |_, kind| kind == ACCEPT_FOUNDING);
    for node in NODES {
        let replica = founders.open(node, NEW).await;
        founders.replicas.insert(node, replica);
    }
    assert!(founders.propose(7, TIMEOUT).await, "the group has no leader");
}
