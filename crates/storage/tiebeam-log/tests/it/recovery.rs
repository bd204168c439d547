//! When a replica counts as caught up after its start.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tiebeam_log::testkit::Mesh;
use tiebeam_log::{Channel, Group, GroupConfig, Groups, Handler, LossHandler, Transport, TransportError};
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Config, SnapshotStore, Wal};
use tiebeam_wire::{NodeId, Role};

use crate::cluster::{GROUP, Journal, NODES, command, quick};
use crate::wait::WAIT;

/// Votes and heartbeats are smaller than this.
const LARGE_BYTES: usize = 2_000;

/// A transport that loses a node's requests from a certain size on. The node still answers the others.
struct Link {
    mesh: Arc<dyn Transport>,
    lost_from_bytes: AtomicUsize,
    largest_lost_bytes: AtomicUsize,
    /// Whether all requests of the node time out.
    is_slow: AtomicBool,
}

impl Transport for Link {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        if self.is_slow.load(Ordering::SeqCst) {
            return Box::pin(std::future::ready(Err(TransportError::Timeout(to))));
        }
        if body.len() < self.lost_from_bytes.load(Ordering::SeqCst) {
            return self.mesh.request(to, channel, body, timeout);
        }
        self.largest_lost_bytes.fetch_max(body.len(), Ordering::SeqCst);
        Box::pin(std::future::ready(Err(TransportError::Unreachable(to))))
    }

    fn serve(&self, channel: Channel, handler: Handler) {
        self.mesh.serve(channel, handler);
    }

    fn on_loss(&self, lost: LossHandler) {
        self.mesh.on_loss(lost);
    }
}

struct Node {
    id: NodeId,
    disk: MemDisk,
    link: Arc<Link>,
    groups: Groups,
    group: Group<Journal>,
}

impl Node {
    async fn start(id: NodeId, disk: MemDisk, link: Arc<Link>) -> Self {
        let (wal, _) = Wal::open(Config::new("/node"), Arc::new(disk.clone())).unwrap();
        let snapshots = SnapshotStore::open("/node", Arc::new(disk.clone())).unwrap();
        let groups = Groups::start(id, Arc::new(wal), snapshots, link.clone());
        let config = GroupConfig { rest_after: None, ..quick() };
        let group = groups.open(GROUP, &NODES, config, Journal::default).await.unwrap();
        Self { id, disk, link, groups, group }
    }

    async fn restart(self) -> Self {
        self.groups.stop().await;
        Self::start(self.id, self.disk.kill(), self.link).await
    }

    fn lose_requests_from(&self, bytes: usize) {
        self.link.lost_from_bytes.store(bytes, Ordering::SeqCst);
    }

    fn leads(&self) -> bool {
        self.group.leader() == Some(self.id)
    }

    fn term(&self) -> u64 {
        self.groups.status_of(GROUP).unwrap().term
    }
}

/// Starts all nodes, and waits until they have caught up and one leads.
async fn start_all(mesh: &Mesh) -> Vec<Node> {
    let start = |id| {
        let mesh = mesh.of(id, Role::Core);
        let link =
            Link { mesh, lost_from_bytes: usize::MAX.into(), largest_lost_bytes: 0.into(), is_slow: false.into() };
        Node::start(id, MemDisk::new(), Arc::new(link))
    };
    let nodes = join_all(NODES.map(start)).await;
    WAIT.until_true("all have caught up", || nodes.iter().all(|node| node.group.has_caught_up())).await;
    WAIT.until_true("a node leads", || nodes.iter().any(Node::leads)).await;
    nodes
}

/// Fails if a replica takes silence for the answer that there is nothing to apply. Its node would be ready too early.
#[tokio::test]
async fn replica_has_not_caught_up_while_its_leader_is_too_slow_to_say_what_it_lacks() {
    let mut nodes = start_all(&Mesh::default()).await;
    let first = nodes.remove(nodes.iter().position(Node::leads).unwrap());
    // The others vote, but can't campaign.
    nodes.iter().for_each(|node| node.link.is_slow.store(true, Ordering::SeqCst));
    first.group.wait_until_leader().await;
    let late = nodes.remove(0);
    late.groups.stop().await;
    first.group.propose(vec![1; LARGE_BYTES].into()).await.unwrap();

    first.lose_requests_from(LARGE_BYTES);
    let late = Node::start(late.id, late.disk.kill(), late.link).await;
    WAIT.until_true("the replica knows its leader", || late.group.leader() == Some(first.id)).await;
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert!(!late.group.has_caught_up(), "the replica lacks a committed entry");

    late.link.is_slow.store(false, Ordering::SeqCst);
    first.lose_requests_from(usize::MAX);
    WAIT.until_true("the replica has caught up", || late.group.has_caught_up()).await;
    assert_eq!(late.group.read(|journal| journal.seen.len()), 1);
}

/// Fails if a replica that led after its start keeps waiting for the entries that the next leader has removed. Its node
/// would never become ready.
#[tokio::test]
async fn replica_catches_up_although_the_next_leader_removes_its_entries() {
    const UNCOMMITTED: usize = 50;
    let mesh = Mesh::default();
    let mut others = start_all(&mesh).await;
    let first = others.remove(others.iter().position(Node::leads).unwrap());
    // The others vote, but can't campaign.
    others.iter().for_each(|node| node.lose_requests_from(0));
    first.group.wait_until_leader().await;
    first.group.propose(command(1)).await.unwrap();

    first.lose_requests_from(LARGE_BYTES);
    let proposals = join_all((0..UNCOMMITTED).map(|_| first.group.propose(vec![2; LARGE_BYTES].into())));
    let are_appended = || first.link.largest_lost_bytes.load(Ordering::SeqCst) > UNCOMMITTED * LARGE_BYTES;
    tokio::select! {
        answers = proposals => panic!("proposals ended without a majority: {answers:?}"),
        () = WAIT.until_true("the leader has appended all commands", are_appended) => {}
    }
    let term = first.term();
    let first = first.restart().await;
    WAIT.until_true("the node leads again", || first.leads() && first.term() > term).await;

    mesh.cut_off(first.id);
    others.iter().for_each(|node| node.lose_requests_from(usize::MAX));
    WAIT.until_true("another node leads", || others.iter().any(Node::leads)).await;
    assert!(!first.group.has_caught_up(), "the replica has entries that it hasn't applied");
    mesh.heal(first.id);
    WAIT.until_true("the replica has caught up", || first.group.has_caught_up()).await;
    assert_eq!(first.group.read(|journal| journal.seen.clone()), [1]);
}
