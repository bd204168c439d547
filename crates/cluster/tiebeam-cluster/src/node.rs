//! The state that all tasks of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::System;
use tiebeam_crdt::ReplicaId;
use tiebeam_net::{
    DenyListEntry, DenyListFull, Endpoint, Features, Identity, Peer, Reason, Refusal, RemovalNotice, Service, Side,
};
use tiebeam_placement::leases::LeaseManager;
use tiebeam_placement::virtual_actors::VirtualActorHosts;
use tiebeam_placement::voters::VotersCell;
use tiebeam_registry::context::MembershipVersion;
use tiebeam_registry::request::{PeerIdentity, RequestHandler};
use tiebeam_wire::{ClusterVersion, Incarnation, Instant, NodeId, Role};
use tiebeam_world::{ClusterClock, ReadMostly, lock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};

use crate::background::Background;
use crate::cluster::events::LiveMember;
use crate::config::{Config, EdgeTopology};
use crate::confinement::Confinement;
use crate::exclusion::{Exclusion, Exclusions};
use crate::first_epochs::FirstEpochs;
use crate::inspect::traces::Traces;
use crate::links::state::Links;
use crate::member::{Member, Reach, RefusedClone};
use crate::mesh::dialler::Dialler;
use crate::mesh::pending::{OnDemandLimits, PendingConnections};
use crate::mesh::session::Session;
use crate::node_info::{LocalNodeInfo, published};
use crate::quorum::QuorumState;
use crate::registries::Registries;
use crate::removal::{Removal, Surroundings, Verdict};
use crate::request_placement::RequestPlacers;

/// A member that this node has heard of.
#[derive(Debug)]
pub(crate) struct KnownMember {
    pub(crate) member: Member,
    /// When the last news about it arrived.
    last_heard: Instant,
}

/// The nodes that this one knows, and how they are reached.
#[derive(Debug)]
pub(crate) struct MembershipView {
    /// All nodes that were connected or reported by gossip, except this one. An edge is removed when it has
    /// [departed](crate::departures), and at the member limit the unreachable node with the oldest news.
    pub(crate) known: BTreeMap<NodeId, KnownMember>,
    /// The nodes with a direct connection.
    pub(crate) connected: BTreeMap<NodeId, Member>,
    /// The nodes that cores reach and to which this node connects only on demand.
    pub(crate) through_cores: BTreeMap<NodeId, Member>,
    /// The reachable members as subscribers see them, derived from `connected` and `through_cores`.
    pub(crate) live: BTreeMap<NodeId, LiveMember>,
    /// The known nodes that have shut down in order, each with the incarnation that did.
    pub(crate) left: BTreeMap<NodeId, Incarnation>,
    /// The known edges that were lost and had said that they are temporary, each with the incarnation that did.
    pub(crate) temporary: BTreeMap<NodeId, Incarnation>,
    /// The serial of the latest appearance in `live`.
    pub(crate) serial: u64,
    /// When a member last appeared or disappeared, or was heard of for the first time.
    pub(crate) changed_at: Instant,
    pub(crate) dialler: Dialler,
}

/// How the registries see an incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// It is a peer with which registries synchronise directly.
    Connected(Incarnation),
    /// It is reachable only through cores.
    ThroughCores(Incarnation),
}

/// A node that is dropped through a trait object. Otherwise each crate that drops a [`Cluster`](crate::Cluster) would
/// compile the destructors of all registries.
pub(crate) type SharedNode = Arc<dyn Deref<Target = Arc<Node>> + Send + Sync>;

pub(crate) type FrameHandler = Arc<dyn Fn(&Peer, Bytes) + Send + Sync>;

/// The state of this node as a member of its cluster. [`crate::mesh`] maintains the connections in it, and
/// [`crate::gossip`] finds the nodes to connect to.
pub(crate) struct Node {
    pub(crate) config: Config,
    /// This node, as the other members see it.
    pub(crate) me: Member,
    /// The identity in `me`, as handlers of requests get it.
    pub(crate) identity: PeerIdentity,
    /// The runtime that runs the node's tasks.
    pub(crate) runtime: Handle,
    pub(crate) endpoint: Endpoint,
    pub(crate) system: System,

    /// The handlers of other nodes' requests.
    pub(crate) handlers: ReadMostly<BTreeMap<Service, RequestHandler>>,
    pub(crate) request_placers: RequestPlacers,
    /// Why only cores may use the data of this node; none if all members and programs may.
    pub(crate) client_refusal: ReadMostly<Option<&'static str>>,
    /// The handlers of other nodes' frames, for services that this crate doesn't implement itself.
    pub(crate) frame_handlers: ReadMostly<BTreeMap<Service, FrameHandler>>,
    /// The rules for confined edges, whose requests never reach `handlers` unchecked.
    pub(crate) confinement: Confinement,

    /// The connection to each connected member. Held for reading while a frame is queued, so that nothing is queued on
    /// a session after its removal.
    pub(crate) sessions: ReadMostly<BTreeMap<NodeId, Arc<Session>>>,
    pub(crate) view: Mutex<MembershipView>,
    /// The nodes of [`MembershipView::live`], for which each publish asks. Changed only while `view` is held.
    pub(crate) up: ReadMostly<BTreeSet<NodeId>>,
    /// Changes whenever subscribers must read `view` again.
    pub(crate) version: watch::Sender<MembershipVersion>,
    /// One lock for each peer. Held while its connection is chosen or ended, so that the two never overlap.
    pub(crate) pair_locks: Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<()>>>>,
    /// The serial of the next [`Session`].
    pub(crate) next_serial: AtomicU64,
    /// The number of connected administrators, which have no sessions.
    pub(crate) admin_count: AtomicUsize,

    /// Wakes the task that dials, because an address may be due.
    pub(crate) dial_due: Notify,
    /// Passes received gossip to chitchat, each message with the address of its sender.
    pub(crate) gossip_inbox: mpsc::Sender<(SocketAddr, Bytes)>,
    /// `None` on an edge that connects to cores only, and after the shutdown.
    pub(crate) chitchat: Mutex<Option<chitchat::ChitchatHandle>>,

    pub(crate) tasks: Background,
    pub(crate) registries: Registries,
    pub(crate) traces: Traces,
    pub(crate) voters: VotersCell,
    pub(crate) quorum: QuorumState,
    pub(crate) info: LocalNodeInfo,

    /// The number of the [`ClusterVersion`].
    pub(crate) cluster_version: AtomicU32,
    /// The first epochs that cores have named in their handshakes. They tell the data of two clusters apart.
    pub(crate) first_epochs: ReadMostly<FirstEpochs>,
    /// Whether `cluster_version` is only the default, and a core is about to tell the real one.
    pub(crate) expects_version: watch::Sender<bool>,
    pub(crate) clock: ClusterClock,

    /// The number of actors that monitor nodes.
    pub(crate) node_monitors: AtomicUsize,
    pub(crate) leases: LeaseManager,
    pub(crate) virtual_actors: VirtualActorHosts,

    /// The signals that wait for connections.
    pub(crate) pending: Mutex<PendingConnections>,
    pub(crate) on_demand_limits: OnDemandLimits,
    /// How the registries see each node. Held while they are updated, so that concurrent updates can't be applied in
    /// the wrong order.
    pub(crate) visibility: Mutex<BTreeMap<NodeId, Visibility>>,

    /// Nodes that were removed permanently.
    pub(crate) forgotten: Mutex<BTreeSet<NodeId>>,
    pub(crate) removal: Mutex<Removal>,
    pub(crate) exclusions: Exclusions,

    pub(crate) links: Links,
    /// The clones of nodes, each with the time of its last attempt to connect.
    pub(crate) clones: Mutex<BTreeMap<NodeId, (RefusedClone, Instant)>>,
}

impl Node {
    /// Returns whether the first epochs of this node and of `peer` are both known, and differ.
    pub(crate) fn is_foreign(&self, peer: NodeId) -> bool {
        let Some(own) = self.endpoint.first_epoch() else { return false };
        self.first_epochs.read().get(peer).is_some_and(|theirs| theirs != own)
    }

    /// Refuses `node` as a removed one, whatever deny list is set later.
    pub(crate) fn ban(&self, node: NodeId) -> Result<(), DenyListFull> {
        tracing::debug!(peer = %node, "node is banned, because it was removed from the cluster");
        lock(&self.forgotten).insert(node);
        self.view().known.remove(&node);
        self.endpoint.deny_removed(node)
    }

    /// Learns of this node's removal from the way in which a connection with `peer` has ended. The others may refuse it
    /// before it has read the decision.
    ///
    /// An edge doesn't count, since it may still have the bans of an earlier cluster. Nor does a core that this node
    /// refuses itself: the cores that a recovery has given up may have given up the survivors in turn.
    pub(crate) fn note_refusal(&self, peer: &Identity, refusal: &Refusal) {
        let is_trusted = peer.role == Role::Core && !self.endpoint.is_revoked(&DenyListEntry::Node(peer.node));
        if refusal.reason == Reason::Removed && refusal.by == Side::Peer && is_trusted {
            tracing::debug!(core = %peer.node, "core refuses this node as a removed one");
            lock(&self.removal).refused_by(peer.node, RemovalNotice::parse(&refusal.detail));
        }
        self.review_removal();
    }

    /// Records that `peer` has accepted a connection.
    pub(crate) fn note_acceptance(&self, peer: NodeId) {
        lock(&self.removal).accepted_by(peer);
        self.review_removal();
    }

    /// Excludes this node if it was removed. It then refuses the nodes that were removed with it, which tells them.
    pub(crate) fn review_removal(&self) {
        // Held to the end, so that an earlier verdict can't overwrite a later one.
        let mut removal = lock(&self.removal);
        let voters = self.voters.now();
        let reaches_other_voter = voters.nodes.iter().any(|voter| self.sessions().contains_key(voter));
        let first_epoch = self.endpoint.first_epoch();

        match removal.decide(&Surroundings { first_epoch, voters: &voters.nodes, reaches_other_voter }) {
            Verdict::Member => self.exclusions.end(Exclusion::Removed),
            Verdict::ProbablyRemoved => self.exclusions.begin(Exclusion::Removed),
            Verdict::Removed(nodes) => {
                self.exclusions.begin(Exclusion::Removed);
                for other in nodes.into_iter().filter(|node| *node != self.me.node) {
                    if let Err(error) = self.ban(other) {
                        tracing::debug!(node = %other, %error, "removed node can't be added to the deny list");
                    }
                }
            }
        }
    }

    /// Closes the connection to a member that would skip commands of the cluster's version. Returns whether it did.
    pub(crate) fn close_if_outdated(&self, peer: &Peer) -> bool {
        let version = ClusterVersion(self.cluster_version.load(Ordering::Acquire));

        let is_outdated = supported_version(peer.agreed().features) < version;
        if is_outdated {
            tracing::debug!(
                peer = %peer.node(),
                %version,
                "closing the connection: the peer lacks the cluster's version"
            );
            let detail =
                format!("cluster has version {version}, which the program of {} lacks; hint: upgrade it", peer.node());
            peer.close(Reason::VersionMismatch, &detail);
        }
        is_outdated
    }

    /// Returns whether this node and one of `role` connect only on demand.
    pub(crate) fn connects_on_demand(&self, role: Role) -> bool {
        self.config.edges == EdgeTopology::CoresOnly && (self.me.role, role) == (Role::Edge, Role::Edge)
    }

    /// Returns the incarnation of a node that cores reach and to which this one connects on demand.
    pub(crate) fn incarnation_through_cores(&self, node: NodeId) -> Option<Incarnation> {
        self.view().reached_through_cores(node).map(|member| member.incarnation)
    }

    /// Returns whether a reachable core reports a connection to this incarnation.
    pub(crate) fn is_reached_by_a_core(&self, member: ReplicaId) -> bool {
        self.registries.reach.read(|state| state.entries.of_topic(&member).next().is_some())
    }

    /// Updates the registries and then the subscribers with the current reachability of a node.
    pub(crate) fn publish_reachability(&self, node: NodeId) {
        let mut visibility = lock(&self.visibility);

        // Read the state once, so that subscribers never see something that the registries don't know yet.
        let member = self.view().reachable(node);
        let now = member.as_ref().map(|member| match member.reach {
            Reach::Connected => Visibility::Connected(member.incarnation),
            Reach::ThroughCores | Reach::Known => Visibility::ThroughCores(member.incarnation),
        });

        let before = visibility.get(&node).copied();
        if before != now {
            tracing::debug!(peer = %node, ?before, ?now, "reachability of a node has changed");
            self.registries.set_visibility(self, node, before, now);
            match now {
                Some(now) => visibility.insert(node, now),
                None => visibility.remove(&node),
            };
            self.view().changed_at = tiebeam_world::now();
        }

        self.set_live(node, member);
        self.notify_subscribers();
    }

    fn set_live(&self, node: NodeId, member: Option<Member>) {
        let mut view = self.view();
        if member.is_some() {
            self.up.write().insert(node);
        } else {
            self.up.write().remove(&node);
        }
        view.update_live(node, member);
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, MembershipView> {
        lock(&self.view)
    }

    pub(crate) fn sessions(&self) -> impl Deref<Target = BTreeMap<NodeId, Arc<Session>>> {
        self.sessions.read()
    }

    pub(crate) fn sessions_mut(&self) -> impl DerefMut<Target = BTreeMap<NodeId, Arc<Session>>> {
        self.sessions.write()
    }

    pub(crate) fn handler(&self, service: Service) -> Option<RequestHandler> {
        self.handlers.read().get(&service).cloned()
    }

    /// Installs the handler of a service and replaces an earlier one.
    pub(crate) fn serve(&self, service: Service, handler: RequestHandler) {
        self.handlers.write().insert(service, handler);
    }

    /// Wakes subscribers, so that they read the state again.
    pub(crate) fn notify_subscribers(&self) {
        self.version.send_modify(|version| version.changes += 1);
    }

    /// Records what gossip or a handshake reports about a member. Returns whether it is an unknown node or a later
    /// incarnation.
    pub(crate) fn learn(&self, member: Member) -> bool {
        if lock(&self.forgotten).contains(&member.node) {
            return false;
        }

        let is_confined = lock(&self.confinement.edges).contains(&member.node);
        let mut view = self.view();
        let address = member.address;
        let node = member.node;
        let now = tiebeam_world::now();

        let latest = view.known.get(&node).map(|known| known.member.incarnation);
        if latest.is_some_and(|latest| latest > member.incarnation) {
            return false;
        }
        let is_at_limit = latest.is_none() && view.known.len() + 1 >= self.config.members_max;
        if is_at_limit && !view.evict_oldest() {
            tracing::debug!(
                peer = %node,
                limit = self.config.members_max,
                "node is ignored: the member limit is reached"
            );

            return false;
        }

        let is_new = latest.is_none_or(|latest| latest < member.incarnation);
        let on_demand = self.connects_on_demand(member.role);
        view.known.insert(node, KnownMember { member, last_heard: now });
        if !on_demand && is_confined {
            view.dialler.add_unless_taken(now, address, node);
        } else if !on_demand {
            view.dialler.add(now, address, Some(node));
        }

        if is_new {
            view.changed_at = now;
            view.dialler.retry_now(now, address);
        }
        drop(view);

        if is_new {
            self.dial_due.notify_one();
        }
        is_new
    }

    /// Returns the load that `node` reports in percent, or 0 if it reports none.
    pub(crate) fn load_of(&self, node: NodeId) -> u32 {
        if node == self.me.node {
            return self.info.load_percent();
        }
        let replica = self.latest_incarnation(node).map(|incarnation| ReplicaId::new(node, incarnation));
        replica.map_or(0, |replica| published::of_incarnation(self, replica).load_percent)
    }

    /// Returns the latest known incarnation of `node`.
    pub(crate) fn latest_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.view().known.get(&node).map(|known| known.member.incarnation)
    }
}

/// How long gossip runs at the full rate after the last membership change: 15 rounds. A node that learns something in
/// them starts its own period.
const QUIET_AFTER: Duration = Duration::from_secs(3);

impl MembershipView {
    /// Returns whether membership is stable, so that no node waits for gossip. It then shares the datagrams of heartbeats.
    pub(crate) fn is_quiet(&self) -> bool {
        tiebeam_world::now().since(self.changed_at) > QUIET_AFTER
    }

    /// Creates the view of a node that knows no member yet.
    pub(crate) fn new(dialler: Dialler) -> Self {
        Self {
            known: BTreeMap::new(),
            connected: BTreeMap::new(),
            through_cores: BTreeMap::new(),
            live: BTreeMap::new(),
            left: BTreeMap::new(),
            temporary: BTreeMap::new(),
            serial: 0,
            changed_at: tiebeam_world::now(),
            dialler,
        }
    }

    /// Returns a node that cores reach, unless that incarnation is outdated: this node may have connected to a later
    /// one before the cores did.
    pub(crate) fn reached_through_cores(&self, node: NodeId) -> Option<&Member> {
        let known = self.known.get(&node).map(|known| known.member.incarnation);
        self.through_cores.get(&node).filter(|member| known.is_none_or(|known| known <= member.incarnation))
    }

    /// Returns whether the absence of an incarnation is no fault: it has shut down in order, or is temporary.
    pub(crate) fn may_be_absent(&self, replica: ReplicaId) -> bool {
        [&self.left, &self.temporary].iter().any(|nodes| nodes.get(&replica.node) == Some(&replica.incarnation))
    }

    /// Returns a node that is reachable in any way.
    fn reachable(&self, node: NodeId) -> Option<Member> {
        let connected = self.connected.get(&node).map(|member| (member, Reach::Connected));
        let member = connected.or_else(|| self.reached_through_cores(node).map(|member| (member, Reach::ThroughCores)));
        member.map(|(member, reach)| Member { live: true, reach, ..member.clone() })
    }

    /// Updates the member that subscribers see. A member that remains in the same incarnation keeps its serial, even
    /// if it is reached in another way.
    fn update_live(&mut self, node: NodeId, member: Option<Member>) {
        let Some(member) = member else {
            self.live.remove(&node);
            return;
        };

        match self.live.get_mut(&node).filter(|live| live.member.incarnation == member.incarnation) {
            Some(live) => live.member = member,
            None => {
                self.serial += 1;
                self.live.insert(node, LiveMember { serial: self.serial, member });
            }
        }
    }

    /// Removes the unreachable member with the oldest news. Returns whether there was one.
    fn evict_oldest(&mut self) -> bool {
        let absent = self.known.iter().filter(|(node, _)| !self.live.contains_key(node));

        let oldest = absent.min_by_key(|(_, known)| known.last_heard).map(|(node, _)| *node);
        let Some(node) = oldest else { return false };
        tracing::debug!(
            peer = %node,
            "forgetting the unreachable node with the oldest news: the member limit is reached"
        );
        self.known.remove(&node).is_some()
    }
}

/// Returns the newest cluster version of a program with these features.
pub(crate) const fn supported_version(features: Features) -> ClusterVersion {
    if features.contains(Features::CLUSTER_VERSION_5) {
        ClusterVersion::V5
    } else if features.contains(Features::CLUSTER_VERSION_4) {
        ClusterVersion::V4
    } else if features.contains(Features::CLUSTER_VERSION_3) {
        ClusterVersion::V3
    } else {
        ClusterVersion::V2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_version_has_a_feature_that_earlier_releases_lack() {
        assert_eq!(supported_version(Features(0x3f)), ClusterVersion::V2);
        assert_eq!(supported_version(Features(0xff)), ClusterVersion::V3);
        assert_eq!(supported_version(Features(0x9ff)), ClusterVersion::V4);
        assert_eq!(supported_version(Features(u64::MAX)), ClusterVersion::NEWEST);
    }
}
