//! Implements the context traits through which registries, services and virtual actors use their node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{Pid, System};
use tiebeam_crdt::ReplicaId;
use tiebeam_net::Service;
use tiebeam_placement::leases::{LeaseManager, LeasesContext};
use tiebeam_placement::virtual_actors::{VirtualActorHosts, VirtualActorsContext};
use tiebeam_placement::voters::VotersCell;
use tiebeam_registry::context::{MembershipVersion, NodeContext};
use tiebeam_registry::groups::{GroupsContext, GroupsSchema};
use tiebeam_registry::multicast::Multicast;
use tiebeam_registry::names::{ConflictActions, NamesContext, NamesSchema};
use tiebeam_registry::presence::{PresenceContext, PresenceSchema};
use tiebeam_registry::pubsub::{PubSubContext, Subscriptions};
use tiebeam_registry::replicated::ReplicatedRegistry;
use tiebeam_registry::request::{PeerIdentity, RequestError, RequestHandler};
use tiebeam_registry::rpc::{Functions, RpcContext};
use tiebeam_registry::tasks::{TaskHost, TasksContext};
use tiebeam_services::{LocalInstances, ServiceCallMetrics, ServicesContext, ServicesSchema, WhenCutOff};
use tiebeam_wire::{ClusterVersion, NodeId, Role};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::node::Node;
use crate::request;

impl NodeContext for Node {
    fn me(&self) -> &PeerIdentity {
        &self.identity
    }

    fn system(&self) -> &System {
        &self.system
    }

    fn runtime(&self) -> &Handle {
        &self.runtime
    }

    fn subscribe(&self) -> watch::Receiver<MembershipVersion> {
        self.version.subscribe()
    }

    fn nodes_of_role(&self, role: Role) -> Vec<NodeId> {
        let view = self.view();
        let known = view.known.values().map(|known| &known.member).chain(view.live.values().map(|live| &live.member));
        known.chain([&self.me]).filter(|member| member.role == role).map(|member| member.node).collect()
    }

    fn send_to_registry(&self, to: ReplicaId, lane: u8, frame: Bytes) -> bool {
        self.send_to_replicator(to, lane, frame)
    }

    fn multicast(&self, to: Vec<ReplicaId>, from: Pid, message: &Multicast) -> usize {
        self.multicast(to.into_iter(), from, message)
    }

    fn request(
        self: Arc<Self>,
        to: NodeId,
        service: Service,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        async move { request::send(&self, to, service, body, timeout).await }.boxed()
    }

    fn serve(&self, service: Service, handler: RequestHandler) {
        self.serve(service, handler);
    }
}

impl GroupsContext for Node {
    fn groups(&self) -> &ReplicatedRegistry<GroupsSchema> {
        &self.registries.groups
    }
}

impl NamesContext for Node {
    fn names(&self) -> &ReplicatedRegistry<NamesSchema> {
        &self.registries.names
    }

    fn conflicts(&self) -> &ConflictActions {
        &self.registries.on_conflict
    }
}

impl PresenceContext for Node {
    fn presence(&self) -> &ReplicatedRegistry<PresenceSchema> {
        &self.registries.presence
    }

    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.cluster_version.load(Ordering::Acquire))
    }
}

impl PubSubContext for Node {
    fn subscriptions(&self) -> &Subscriptions {
        &self.registries.subscriptions
    }
}

impl RpcContext for Node {
    fn functions(&self) -> &Functions {
        &self.registries.functions
    }
}

impl TasksContext for Node {
    fn tasks(&self) -> &TaskHost {
        &self.registries.tasks
    }
}

impl ServicesContext for Node {
    fn services(&self) -> &ReplicatedRegistry<ServicesSchema> {
        &self.registries.services
    }

    fn local_instances(&self) -> &LocalInstances {
        &self.registries.local_instances
    }

    fn call_metrics(&self) -> &ServiceCallMetrics {
        &self.registries.call_metrics
    }

    fn load_of(&self, node: NodeId) -> u32 {
        self.load_of(node)
    }

    fn zone(&self) -> &str {
        &self.config.zone
    }

    fn when_cut_off(&self) -> WhenCutOff {
        self.config.when_cut_off
    }
}

impl LeasesContext for Node {
    fn leases(&self) -> &LeaseManager {
        &self.leases
    }

    fn voters(&self) -> &VotersCell {
        &self.voters
    }
}

impl VirtualActorsContext for Node {
    fn virtual_actors(&self) -> &VirtualActorHosts {
        &self.virtual_actors
    }
}
