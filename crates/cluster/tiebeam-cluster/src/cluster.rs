//! The handle of a node in its cluster.

pub(crate) mod confined;
mod departures;
pub(crate) mod events;
mod exclusions;
mod first_epoch;
pub(crate) mod frames;
mod incarnations;
mod links;
pub(crate) mod tiers;
mod version;
mod voters;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_actor::{Addr, System};
use tiebeam_crdt::ReplicaId;
use tiebeam_net::join::{JoinServer, JoinServerConfig};
use tiebeam_net::{
    BindError, Cookie, Credentials, DenyList, DenyListEntry, DenyListFull, Endpoint, Reason, RotateError, Service,
};
use tiebeam_placement::leases::{LeaseManager, Leases, LeasesContext};
use tiebeam_placement::singletons::Singletons;
use tiebeam_placement::virtual_actors::{VirtualActorHosts, VirtualActors};
use tiebeam_placement::voters::VotersCell;
use tiebeam_registry::context::MembershipVersion;
use tiebeam_registry::groups::{self, Groups};
use tiebeam_registry::names::{self, Names};
use tiebeam_registry::presence::{self, Presence};
use tiebeam_registry::pubsub::PubSub;
use tiebeam_registry::replicated;
use tiebeam_registry::request::{PeerIdentity, RequestError, RequestHandler};
use tiebeam_registry::rpc::{Rpc, RpcContext};
use tiebeam_registry::tasks::RemoteTasks;
use tiebeam_registry::tasks::TasksContext;
use tiebeam_registry::watch::{MonitorHandle, WatchError};
use tiebeam_services::Services;
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId, Role};
use tiebeam_world::{ClusterClock, ReadMostly, lock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};

use self::events::ReportedMembers;
use crate::background::Background;
use crate::config::{Config, EdgeTopology};
use crate::confinement::Confinement;
use crate::exclusion::Exclusions;
use crate::inspect::Inspect;
use crate::inspect::traces::Traces;
use crate::links::state::Links;
use crate::member::{Member, MemberEvent, Reach};
use crate::mesh::dialler::Dialler;
use crate::mesh::pending::{OnDemandLimits, PendingConnections};
use crate::monitor::NodeEvent;
use crate::node::{MembershipView, Node, SharedNode};
use crate::node_info::published::{self, NodeInfoSchema};
use crate::node_info::{LocalNodeInfo, Readiness, ZONE_BYTES_MAX};
use crate::quorum::{QuorumEvents, QuorumState, QuorumStatus, VotersReached};
use crate::reach::schema::ReachSchema;
use crate::registries::{Registries, SyncFanout};
use crate::request_placement::RequestPlacers;
use crate::router::LaneRouter;
use crate::seed::lookup::{self, SeedAddresses};
use crate::{advertise, gossip, mesh, monitor, node_info, quorum, reach, request};

/// The minimum of [`Config::lease_time`].
const LEASE_TIME_MIN: Duration = Duration::from_millis(500);
/// How long [`Cluster::shutdown`] waits until peers know that their connections are closed.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

/// Connects this node to its cluster. Cloning is cheap, and all clones stand for the same node. The node stays a
/// member until it stops, even if all clones are dropped.
#[derive(Clone)]
pub struct Cluster {
    node: SharedNode,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("me", &self.node.me).finish_non_exhaustive()
    }
}

/// Describes why a node could not join its cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address can't be bound or advertised, or the credentials can't be used.
    #[error("node can't listen")]
    Listen(#[from] BindError),
    /// The configuration doesn't say where other nodes reach this node, and it can't be determined.
    #[error("address to advertise can't be determined: {0}")]
    Advertise(String),
    /// The certificate belongs to an administrator, who can send requests but can't be a member.
    #[error("role {0} can't be a member of a cluster")]
    Role(Role),
    /// The certificate and the actor system name different nodes or incarnations, so no pid would be valid.
    #[error("certificate and configuration are for {net:?}, the actor system is for {system:?}")]
    System {
        /// Node and incarnation of the certificate and the network configuration.
        net: (NodeId, Incarnation),
        /// Node and incarnation of the actor system.
        system: (NodeId, Incarnation),
    },
    /// Gossip didn't start.
    #[error("gossip can't start: {0}")]
    Gossip(String),
}

/// Yields membership changes that happen after [`Cluster::subscribe`].
///
/// A slow subscriber never misses the loss of a member it knows: it gets `Down`, then `Up` if the member has returned.
/// It doesn't see members that joined and left between two reads.
pub struct MemberEvents {
    node: SharedNode,
    version: watch::Receiver<MembershipVersion>,
    reported: ReportedMembers,
}

impl fmt::Debug for MemberEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberEvents").field("reported", &self.reported).finish_non_exhaustive()
    }
}

impl MemberEvents {
    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<MemberEvent> {
        loop {
            // Mark the version as seen before reading the state, so that a concurrent change triggers another read.
            let stopped = self.version.borrow_and_update().stopped;
            let event = self.reported.next_event(&self.node.view().live);
            if event.is_some() {
                return event;
            }
            if stopped {
                tiebeam_world::consume_budget().await;
                return None;
            }
            self.version.changed().await.ok()?;
        }
    }
}

impl Cluster {
    /// Binds the node's address, then joins the cluster in the background: it dials seeds and peers and accepts
    /// connections. Returns as soon as the node listens.
    ///
    /// From now on, signals between the actors of `system` and those of other nodes use this cluster's connections.
    ///
    /// # Errors
    /// [`StartError`] if the node can't listen; then nothing is left running.
    #[doc(hidden)]
    pub fn start(config: Config, system: System) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_with_first_epoch(config, system, None)
    }

    /// As [`Cluster::start`], but [`Cluster::set_first_epoch`] takes effect before the first connection.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    #[doc(hidden)]
    pub fn start_with_first_epoch(
        config: Config,
        system: System,
        first_epoch: Option<u64>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let identity = config.net.credentials.identity().clone();
            if identity.role == Role::Admin {
                return Err(StartError::Role(identity.role));
            }
            let net = (identity.node, config.net.incarnation);
            if net != (system.node(), system.incarnation()) {
                return Err(StartError::System { net, system: (system.node(), system.incarnation()) });
            }

            let advertise = advertise::advertised_address(&config).await?;
            let endpoint = Endpoint::bind(tiebeam_net::Config { advertise, ..config.net.clone() })?;
            if let Some(first) = first_epoch {
                endpoint.set_first_epoch(first);
            }

            let address = endpoint.address();
            let incarnation = config.net.incarnation;
            let me = Member::new(identity.node, identity.name, identity.role, address, incarnation);
            let me = Member { live: true, reach: Reach::Connected, ..me };

            let (gossip_in, gossip_out) = mpsc::channel(gossip::MESSAGES_MAX);
            let node = Arc::new(Node::new(config, me, endpoint, system, gossip_in));
            node.system.install_router(Arc::new(LaneRouter { node: Arc::downgrade(&node) }));

            let cluster = Self { node: Arc::new(Box::new(node)) };
            cluster.run();

            // An edge that connects to cores only learns of all members from them. Its gossip would only make their
            // digests longer.
            if !cluster.node.connects_on_demand(Role::Edge)
                && let Err(error) = cluster.gossip(gossip_out).await
            {
                cluster.shutdown().await;
                return Err(StartError::Gossip(error.to_string()));
            }
            Ok(cluster)
        })
    }

    pub(crate) fn inner(&self) -> &Arc<Node> {
        &self.node
    }

    async fn gossip(&self, inbound: gossip::Inbox) -> anyhow::Result<()> {
        let node = &self.node;
        let handle = gossip::start(node, inbound).await?;
        let watcher = handle.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        *lock(&node.chitchat) = Some(handle);
        node.tasks.spawn("cluster.gossip", gossip::watch(Arc::clone(node), watcher));
        Ok(())
    }

    fn run(&self) {
        let node = &self.node;
        let context = Arc::<Node>::clone(node) as Arc<dyn RpcContext>;
        tiebeam_registry::rpc::start(&context);
        crate::inspect::start(node);
        let context = Arc::<Node>::clone(node) as Arc<dyn LeasesContext>;
        node.tasks.adopt(tiebeam_placement::leases::start(&context));
        self.run_registries();

        node.tasks.spawn("cluster.accept", mesh::accept(Arc::clone(node)));
        node.tasks.spawn("cluster.dial", mesh::dial(Arc::clone(node)));
        node.tasks.spawn("cluster.departures", crate::departures::run(Arc::clone(node)));
        node.tasks.spawn("cluster.node_info", published::publish(Arc::clone(node)));
        node.tasks.spawn("cluster.quorum", quorum::run(Arc::clone(node)));
        node.tasks.spawn("cluster.relay", mesh::relay::forward_outgoing(Arc::clone(node)));
        node.tasks.spawn("cluster.links", crate::links::gossip::run(Arc::clone(node)));

        let fixed = lookup::addresses(&node.config).map(|(address, _)| address).collect();
        let addresses_by_seed = Arc::new(Mutex::new(SeedAddresses::new(fixed)));
        for (index, target) in lookup::lookups(&node.config).enumerate() {
            let resolving = lookup::run(Arc::clone(node), Arc::clone(&addresses_by_seed), index, target);
            node.tasks.spawn("cluster.seed", resolving);
        }

        let me = &node.me;
        tracing::info!(node = %me.node, incarnation = %me.incarnation, address = %me.address, "listening");
    }

    /// Starts one task for each registry. They run until the node leaves.
    fn run_registries(&self) {
        let node = &self.node;
        let cut_off = tiebeam_services::cut_off::run(Arc::<Node>::clone(node), node.quorum.watch_majority());
        node.tasks.spawn("cluster.groups", (groups::OPERATIONS.run)(Arc::<Node>::clone(node)));
        node.tasks.spawn("cluster.names", (names::OPERATIONS.run)(Arc::<Node>::clone(node)));
        node.tasks.spawn("cluster.presence", (presence::OPERATIONS.run)(Arc::<Node>::clone(node)));
        node.tasks.spawn("cluster.services", (tiebeam_services::OPERATIONS.run)(Arc::<Node>::clone(node)));
        node.tasks.spawn("cluster.cut_off", cut_off);
        node.tasks.spawn("cluster.node_info", replicated::run::<NodeInfoSchema>(Arc::clone(node)));
        node.tasks.spawn("cluster.reach", replicated::run::<ReachSchema>(Arc::clone(node)));
        node.tasks.spawn("cluster.reach", reach::watch(Arc::clone(node)));
    }

    /// Sends a request to `service` on node `to` and waits for the response, for at most `timeout`.
    ///
    /// A request is delivered at most once. Requests may overtake each other. A request to this node itself doesn't
    /// use the network. At most 64 requests to one peer are in flight for [`Service::RAFT`] and 192 for all other
    /// services together, or 960 if each has at most 32 KiB; further requests wait. Dropping the future stops waiting,
    /// but the peer may still handle the request.
    ///
    /// # Errors
    /// Each [`RequestError`] says whether the request may have been handled.
    #[doc(hidden)]
    pub async fn request(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RequestError> {
        request::send(&self.node, to, service, body, timeout).await
    }

    /// As [`Cluster::request`], for a short request with a large response: once that has begun to arrive, `timeout` no
    /// longer applies.
    ///
    /// # Errors
    /// As [`Cluster::request`].
    #[doc(hidden)]
    pub fn request_patiently(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        request::send_patiently(&self.node, to, service, body, timeout)
    }

    /// Connects to a node unless there is a connection. If this fails, a request that follows it was certainly not
    /// sent.
    ///
    /// # Errors
    /// [`RequestError::Unreachable`] or [`RequestError::Overloaded`].
    #[doc(hidden)]
    pub fn connect(&self, to: NodeId) -> BoxFuture<'_, Result<(), RequestError>> {
        request::connect(&self.node, to)
    }

    /// Answers the requests of edges and outside programs for keys, topics and workflows with `reason`. With none, serves
    /// them again.
    #[doc(hidden)]
    pub fn refuse_clients(&self, reason: Option<&'static str>) {
        *self.node.client_refusal.write() = reason;
    }

    /// Returns whether a live core names `reason` among those why it isn't ready.
    #[doc(hidden)]
    #[must_use]
    pub fn has_core_unready_for(&self, reason: &str) -> bool {
        let mut cores = self.members().into_iter().filter(|member| member.live && member.role == Role::Core);
        cores.any(|core| matches!(core.info.readiness, Readiness::NotReady(why) if why.contains(reason)))
    }

    /// Installs the handler of `service` and replaces an earlier one.
    #[doc(hidden)]
    pub fn serve(&self, service: Service, handler: RequestHandler) {
        self.node.serve(service, handler);
    }

    /// Replaces this node's certificate and trusted authorities. Connections, links and monitors survive. Peers that
    /// refused the former certificate are dialled again at once.
    ///
    /// # Errors
    /// [`RotateError`]; then nothing has changed.
    #[doc(hidden)]
    pub fn rotate(&self, credentials: Credentials) -> Result<(), RotateError> {
        self.node.endpoint.rotate(credentials)?;
        self.redial_now();
        Ok(())
    }

    /// Describes the certificates in use: the node's own, and all authorities.
    #[doc(hidden)]
    #[must_use]
    pub fn certificates(&self) -> Vec<tiebeam_net::ChainCertificate> {
        self.node.endpoint.certificates()
    }

    /// Replaces the cookies: the node proves `current` and accepts both. Connections survive.
    ///
    /// # Errors
    /// As [`Cluster::rotate`], although the credentials in use were valid before.
    #[doc(hidden)]
    pub fn set_cookies(&self, current: Cookie, previous: Option<Cookie>) -> Result<(), RotateError> {
        self.node.endpoint.set_cookies(current, previous)?;
        self.redial_now();
        Ok(())
    }

    /// Opens a server at `listen` that lets new nodes join by token.
    ///
    /// # Errors
    /// [`BindError`].
    #[doc(hidden)]
    pub fn open_join_server(&self, listen: SocketAddr, config: JoinServerConfig) -> Result<JoinServer, BindError> {
        self.node.endpoint.open_join_server(listen, config)
    }

    /// Adds a node or a certificate to the deny list and closes its connections at once.
    ///
    /// # Errors
    /// [`DenyListFull`]; then nothing has changed.
    #[doc(hidden)]
    pub fn revoke(&self, denied: DenyListEntry) -> Result<(), DenyListFull> {
        self.node.endpoint.revoke(denied)
    }

    /// Returns whether the deny list has this entry.
    #[doc(hidden)]
    #[must_use]
    pub fn is_revoked(&self, denied: &DenyListEntry) -> bool {
        self.node.endpoint.is_revoked(denied)
    }

    /// Replaces the deny list. The node immediately dials peers that are no longer on it.
    #[doc(hidden)]
    pub fn deny(&self, mut list: DenyList) {
        // Hold the lock until the list is replaced, or a concurrent ban would be lost.
        let forgotten = lock(&self.node.forgotten);
        for removed in forgotten.iter() {
            if let Err(error) = list.insert_removed(*removed) {
                tracing::error!(node = %removed, %error, "removed node can't be added to the deny list");
            }
        }
        self.node.endpoint.deny(list);
        drop(forgotten);
        self.redial_now();
    }

    fn redial_now(&self) {
        self.node.view().dialler.retry_all_now(tiebeam_world::now());
        self.node.dial_due.notify_one();
    }

    /// Returns all known nodes in order of their ids, including this one. A node that a deployment runs is listed only
    /// while it is live, since nobody expects it back. An edge that has stopped in order, or is temporary, is listed
    /// for about 30 s more.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let view = self.node.view();
        let mut members: BTreeMap<NodeId, Member> =
            view.known.iter().map(|(node, known)| (*node, known.member.clone())).collect();
        members.extend(view.live.iter().map(|(node, live)| (*node, live.member.clone())));
        drop(view);
        members.retain(|node, member| member.live || tiebeam_net::hosted::host_of(*node, &member.name).is_none());
        members.insert(self.node.me.node, self.node.me.clone());
        let with_info = |member: Member| {
            let info = if member.node == self.node() {
                published::current(&self.node)
            } else {
                published::of_incarnation(&self.node, ReplicaId::new(member.node, member.incarnation))
            };
            member.with_info(info)
        };
        members.into_values().map(with_info).collect()
    }

    /// Returns the clock for decisions by wall-clock time, which doesn't trust this node's clock alone.
    #[must_use]
    #[doc(hidden)]
    pub fn clock(&self) -> ClusterClock {
        self.node.clock.clone()
    }

    /// Returns whether `node` is up. Cheaper than [`Cluster::members`].
    #[must_use]
    #[doc(hidden)]
    pub fn is_up(&self, node: NodeId) -> bool {
        node == self.node() || self.node.up.read().contains(&node)
    }

    /// Returns whether this incarnation of `node` has announced its shutdown when it closed its connection.
    #[must_use]
    #[doc(hidden)]
    pub fn has_left(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.node.view().left.get(&node) == Some(&incarnation)
    }

    /// Returns the address at which `node` listens, if this node knows it.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        if node == self.node() {
            return Some(self.node.me.address);
        }
        let view = self.node.view();
        let live = view.live.get(&node).map(|live| live.member.address);
        live.or_else(|| view.known.get(&node).map(|known| known.member.address))
    }

    /// Subscribes to membership changes. The first events are an `Up` for each member that is live now, except this
    /// node.
    #[must_use]
    pub fn subscribe(&self) -> MemberEvents {
        MemberEvents {
            node: Arc::clone(&self.node),
            version: self.node.version.subscribe(),
            reported: ReportedMembers::default(),
        }
    }

    /// Sends an actor of this node a message whenever a node is up, suspect, recovered or down, until the actor ends.
    /// The first messages are an `Up` for each member that is live now, except this node.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if 256 actors of this node already monitor nodes.
    pub fn monitor_nodes<A: tiebeam_actor::Handler<NodeEvent, Reply = ()>>(
        &self,
        watcher: &Addr<A>,
    ) -> Result<MonitorHandle, WatchError> {
        monitor::start(&self.node, watcher)
    }

    /// Returns the process groups of all connected nodes.
    #[must_use]
    pub fn groups(&self) -> Groups {
        Groups::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the actor names of all connected nodes. They are eventually consistent.
    #[must_use]
    pub fn names(&self) -> Names {
        Names::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the presence registry: which actors are present under which topic, with metadata.
    #[must_use]
    pub fn presence(&self) -> Presence {
        Presence::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the service registry, which also calls healthy instances.
    #[must_use]
    pub fn services(&self) -> Services {
        Services::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the remote functions that nodes offer by name.
    #[must_use]
    pub fn rpc(&self) -> Rpc {
        Rpc::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the publish/subscribe topics. They deliver to current subscribers and store nothing.
    #[must_use]
    pub fn pubsub(&self) -> PubSub {
        PubSub::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the interface that runs supervised tasks on other nodes.
    #[must_use]
    pub fn tasks(&self) -> RemoteTasks {
        RemoteTasks::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the interface that inspects actors of any connected node.
    #[must_use]
    pub fn inspect(&self) -> Inspect {
        Inspect::new(Arc::clone(&self.node))
    }

    /// Returns the leases that a majority of the voters grants.
    #[must_use]
    pub fn leases(&self) -> Leases {
        Leases::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the virtual actors: they are addressed by key, and each runs on one node at a time.
    #[must_use]
    pub fn virtual_actors(&self) -> VirtualActors {
        VirtualActors::new(Arc::<Node>::clone(&self.node))
    }

    /// Returns the singletons: actors of which the cluster runs exactly one.
    #[must_use]
    pub fn singletons(&self) -> Singletons {
        Singletons::new(Arc::<Node>::clone(&self.node))
    }

    /// Removes everything that the known incarnations of `node` registered in groups, names, presence and services,
    /// here at once and on all nodes eventually. It also denies the node permanently, whatever [`Cluster::deny`] sets
    /// later. Call this only if consensus has established that the node never returns: its id can't be used again.
    ///
    /// # Errors
    /// [`DenyListFull`]; the registrations are removed anyway.
    #[doc(hidden)]
    pub fn forget(&self, node: NodeId) -> Result<(), DenyListFull> {
        if let Some(last) = self.node.latest_incarnation(node) {
            self.node.registries.forget(&self.node, node, last);
        }
        self.ban(node)
    }

    /// Denies `node` as [`Cluster::forget`] does, but leaves its registrations.
    ///
    /// # Errors
    /// [`DenyListFull`].
    #[doc(hidden)]
    pub fn ban(&self, node: NodeId) -> Result<(), DenyListFull> {
        self.node.ban(node)
    }

    /// Ends the effect of [`Cluster::forget`] on later calls of [`Cluster::deny`], for each node that `keep` refuses.
    /// Call this when the cluster that had removed them is gone.
    #[doc(hidden)]
    pub fn retain_forgotten(&self, keep: &dyn Fn(&NodeId) -> bool) {
        lock(&self.node.forgotten).retain(keep);
    }

    /// Sets whether this node is ready for work; all members learn it. While the node is [cut off](QuorumStatus) it
    /// reports that it isn't ready, whatever was set here. A node is ready by default.
    pub fn set_ready(&self, readiness: Readiness) {
        self.node.info.set_readiness(readiness);
    }

    /// Sets this node's load in percent of its capacity; more than 100 means that work queues. Members learn the value
    /// rounded to tens, and only after it has changed by more than 7.
    pub fn set_load(&self, percent: u32) {
        self.node.info.set_load(percent);
    }

    /// Returns which of the tasks that keep this node in the cluster has panicked, if any. The node then needs a
    /// restart.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.node.tasks.failure()
    }

    /// Returns the readiness that this node reports to the others.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        published::current(&self.node).readiness
    }

    /// Returns whether this node reaches a majority of the voters, so that it belongs to the part of a split cluster
    /// that continues.
    #[must_use]
    pub fn quorum_status(&self) -> QuorumStatus {
        self.node.quorum.now()
    }

    /// Subscribes to the quorum status: first the current one, then each change.
    #[must_use]
    pub fn watch_quorum_status(&self) -> QuorumEvents {
        self.node.quorum.events(self.node.version.subscribe())
    }

    /// Waits until this node reaches a majority of the voters. Never returns if the cluster is shut down before.
    /// Cancel safe.
    pub async fn wait_for_majority(&self) {
        let mut events = self.watch_quorum_status();
        loop {
            match events.next().await {
                Some(QuorumStatus::Majority) => return,
                Some(QuorumStatus::Unknown | QuorumStatus::CutOff { .. }) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Returns the voters that are reached at this moment, without the delays that [`Cluster::quorum_status`] applies.
    #[must_use]
    pub fn voters_reached(&self) -> VotersReached {
        quorum::voters_reached(&self.node)
    }

    /// Returns this node's id.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node.me.node
    }

    /// Returns this node's incarnation, which is a new one after each start.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.node.me.incarnation
    }

    /// Returns this node's role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.node.me.role
    }

    /// Returns the address that peers dial. It has the bound port, even if the configuration says 0.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.node.me.address
    }

    /// Closes the connection with `node`, as a network failure would: links and monitors report its loss, and the nodes
    /// connect again. Returns whether there was a connection. Use it to test what applications survive.
    pub fn disconnect(&self, node: NodeId) -> bool {
        let session = self.node.sessions().get(&node).cloned();
        let Some(session) = session else { return false };
        session.peer.close(Reason::Replaced, "closed on purpose, to test the loss of a connection");
        true
    }

    /// Returns the number of connections, including those still in their handshake and those of administrators.
    #[must_use]
    pub fn connection_count(&self) -> usize {
        self.node.endpoint.connection_count()
    }

    /// Prepares the node to leave: it reports that it isn't ready, and its actors are removed from groups, names,
    /// presence and services, so that no new work finds them. New registrations fail with
    /// [`ClusterRegistryError::Draining`](crate::ClusterRegistryError::Draining). The actors continue to run,
    /// and keep their subscriptions. Connected nodes know after about 50 ms. Only a restart undoes this.
    pub fn drain(&self) {
        self.set_ready(Readiness::NotReady("node is about to leave".to_owned()));
        Registries::withdraw_all(&self.node);
    }

    /// Leaves the cluster: stops virtual actors and singletons, releases leases, closes all connections,
    /// and waits up to 1 s until peers know. A second call returns at once.
    #[doc(hidden)]
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.node;
            tiebeam_placement::virtual_actors::close_all(&(Arc::<Node>::clone(node) as _)).await;
            tiebeam_placement::leases::release_all(&(Arc::<Node>::clone(node) as _)).await;
            mesh::paths::close_relayed(node).await;

            node.tasks.stop();
            node.registries.local_instances.clear();
            let gossip = lock(&node.chitchat).take();
            if let Some(gossip) = gossip {
                let _ = gossip.initiate_shutdown();
            }

            node.endpoint.close();
            let mut version = node.version.subscribe();
            let ended = async {
                let _ = version.wait_for(|_| node.sessions().is_empty()).await;
                node.endpoint.idle().await;
            };
            if tiebeam_world::timeout(SHUTDOWN_MAX, ended).await.is_err() {
                // Peers were notified at once. Only their acknowledgements, or the end of a connection attempt, are
                // missing.
                tracing::info!(node = %node.me.node, "stopping while connections are still being closed");
            }
            node.endpoint.release_port();

            tiebeam_placement::virtual_actors::stop_gateway(&**self.inner()).await;
            TasksContext::tasks(&**self.inner()).stop(&node.system).await;
            reach::clear(node);
            node.version.send_modify(|version| version.stopped = true);

            // Handlers may hold this cluster, which would then never be dropped.
            node.handlers.write().clear();
            node.frame_handlers.write().clear();
            node.confinement.clear();
        })
    }
}

impl Node {
    fn new(
        mut config: Config,
        me: Member,
        endpoint: Endpoint,
        system: System,
        gossip_inbox: mpsc::Sender<(SocketAddr, Bytes)>,
    ) -> Self {
        // Other nodes see the truncated zone, so this node must compare with the same text.
        config.zone = node_info::truncate(&config.zone, ZONE_BYTES_MAX);

        let mut dialler = Dialler::new(config.dial_backoff);
        let now = tiebeam_world::now();
        config.peers.retain(|(node, _)| *node != me.node);
        for (address, expected) in lookup::addresses(&config).filter(|(address, _)| *address != me.address) {
            dialler.configure(now, address, expected);
        }
        config.lease_time = config.lease_time.max(LEASE_TIME_MIN);

        let registries = new_registries(&config, &me, &endpoint);
        let voters = VotersCell::new(config.voters.clone());
        let quorum = QuorumState::new(&config.quorum);
        let info = LocalNodeInfo::new(&config.program_version, &config.zone);
        let leases = LeaseManager::new(me.node, config.lease_time, config.voters.clone());
        let identity =
            PeerIdentity { node: me.node, incarnation: me.incarnation, role: me.role, name: me.name.clone() };
        Self {
            pending: Mutex::new(PendingConnections::new(config.dial_backoff)),
            config,
            identity,
            runtime: Handle::current(),
            me,
            endpoint,
            system,
            handlers: ReadMostly::default(),
            request_placers: RequestPlacers::default(),
            client_refusal: ReadMostly::default(),
            frame_handlers: ReadMostly::default(),
            confinement: Confinement::default(),
            sessions: ReadMostly::default(),
            up: ReadMostly::default(),
            view: Mutex::new(MembershipView::new(dialler)),
            version: watch::Sender::new(MembershipVersion::default()),
            pair_locks: Mutex::default(),
            next_serial: AtomicU64::new(1),
            admin_count: AtomicUsize::new(0),
            dial_due: Notify::new(),
            gossip_inbox,
            chitchat: Mutex::new(None),
            tasks: Background::default(),
            registries,
            traces: Traces::default(),
            voters,
            quorum,
            info,
            first_epochs: ReadMostly::default(),
            cluster_version: AtomicU32::new(ClusterVersion::V2.0),
            expects_version: watch::Sender::new(false),
            clock: ClusterClock::default(),
            node_monitors: AtomicUsize::new(0),
            leases,
            virtual_actors: VirtualActorHosts::default(),
            on_demand_limits: OnDemandLimits::default(),
            visibility: Mutex::default(),
            forgotten: Mutex::default(),
            removal: Mutex::default(),
            exclusions: Exclusions::default(),
            links: Links::default(),
            clones: Mutex::default(),
        }
    }
}

fn new_registries(config: &Config, me: &Member, endpoint: &Endpoint) -> Registries {
    let connects_to_cores_only = me.role == Role::Edge && config.edges == EdgeTopology::CoresOnly;
    let sync_fanout = if connects_to_cores_only { SyncFanout::One } else { SyncFanout::Default };

    let registries = Registries::new(ReplicaId::new(me.node, me.incarnation), sync_fanout);
    if endpoint.trust() == tiebeam_net::Trust::Confined {
        registries.restrict();
    }
    registries
}
