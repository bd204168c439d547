//! The interface between the registries and the node on which they run.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_actor::{Pid, System};
use tiebeam_crdt::ReplicaId;
use tiebeam_net::Service;
use tiebeam_wire::{NodeId, Role};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::multicast::Multicast;
use crate::request::{PeerIdentity, RequestError, RequestHandler};

/// The node on which registries run. Each registry adds a trait that returns its own state.
pub trait NodeContext: Send + Sync + 'static {
    /// Returns this node's own identity.
    fn me(&self) -> &PeerIdentity;

    /// Returns the actors of this node.
    fn system(&self) -> &System;

    /// Returns the runtime that runs the node's tasks.
    fn runtime(&self) -> &Handle;

    /// Subscribes to changes of the members and to the end of the node.
    fn subscribe(&self) -> watch::Receiver<MembershipVersion>;

    /// Returns the known nodes of a role, including this one.
    fn nodes_of_role(&self, role: Role) -> Vec<NodeId>;

    /// Queues a frame for one incarnation of a node on a registry's lane. Returns whether it was queued.
    fn send_to_registry(&self, to: ReplicaId, lane: u8, frame: Bytes) -> bool;

    /// Encodes a message once and queues it for several nodes. Returns for how many it was queued.
    fn multicast(&self, to: Vec<ReplicaId>, from: Pid, message: &Multicast) -> usize;

    /// Sends a request to a node, possibly this one, and waits for the response.
    fn request(
        self: Arc<Self>,
        to: NodeId,
        service: Service,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>>;

    /// Installs the handler of a service.
    fn serve(&self, service: Service, handler: RequestHandler);
}

/// Notifies subscribers that the members have changed or that the node has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipVersion {
    /// Incremented with every change of the live members.
    pub changes: u64,
    /// Whether the node has left the cluster.
    pub stopped: bool,
}

/// Spawns `work` on a [node's runtime](NodeContext::runtime), so that it ends with the node and not with the caller's
/// runtime.
pub fn spawn<T: Send + 'static>(
    runtime: &Handle,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> tiebeam_world::Task<T> {
    let _entered = runtime.enter();
    tiebeam_world::spawn(name, work)
}

/// Calls `ended` when an actor of this node has ended. Holds only a weak reference to the node.
pub fn on_actor_exit<N: NodeContext + ?Sized>(
    node: &Arc<N>,
    pid: Pid,
    ended: impl FnOnce(&Arc<N>) + Send + 'static,
) -> tiebeam_world::Task<()> {
    let end = node.system().wait(pid);
    let weak = Arc::downgrade(node);
    spawn(node.runtime(), "cluster.ended", async move {
        end.await;
        if let Some(node) = weak.upgrade() {
            ended(&node);
        }
    })
}
