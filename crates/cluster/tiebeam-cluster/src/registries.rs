//! Connects the replicated registries with the connections of a node, and sends messages to several nodes.
//!
//! All traffic uses nine lanes of [`Service::SHARE`](tiebeam_net::Service::SHARE): one for each registry, the
//! others for messages to groups and topics, selected by sender. A frame of a replicator has at most 256 KiB; other
//! frames are limited by the maximum frame size.
//!
//! Sessions drive the registries. A node is up before the first frame of its connection is handled, and down before
//! any watcher is notified. So the entries of a lost node disappear at once, and reappear as soon as it is back. A
//! later incarnation of a node removes what earlier ones left.
//!
//! A node without a connection is visible as well if cores reach it ([`reach`](crate::reach)). Cores forward its
//! entries and its messages ([`forwarding`]).

mod confined;
mod exchange;
pub(crate) mod forwarding;
mod invalid_multicast;

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_actor::Pid;
use tiebeam_crdt::ReplicaId;
use tiebeam_crdt::replicator::is_digest;
use tiebeam_crdt::replicator::{Config, Event};
use tiebeam_net::{LaneSender, SendError, Trust};
use tiebeam_registry::context::NodeContext as _;
use tiebeam_registry::groups::{self, GroupsSchema};
use tiebeam_registry::multicast::{MULTICAST_VERSION, Multicast};
use tiebeam_registry::names::{self, ConflictActions, NamesSchema};
use tiebeam_registry::presence::{self, PresenceSchema};
use tiebeam_registry::pubsub::Subscriptions;
use tiebeam_registry::replicated::{RegistrySchema as _, ReplicatedRegistry, new_incarnation_events};
use tiebeam_registry::request::PeerIdentity;
use tiebeam_registry::rpc::Functions;
use tiebeam_registry::tasks::TaskHost;
use tiebeam_services::{LocalInstances, ServiceCallMetrics, ServicesSchema};
use tiebeam_wire::{Incarnation, NodeId, Role, codec, message};

use self::exchange::Exchange;
use self::forwarding::Forwarding;
use self::invalid_multicast::InvalidMulticast;
use crate::lanes::{FIRST_MESSAGE_LANE, MESSAGE_LANES};
use crate::mesh::session::Session;
use crate::node::{Node, Visibility};
use crate::node_info::published::NodeInfoSchema;
use crate::peer_types::PeerTypes;
use crate::reach::schema::ReachSchema;

/// The registries of a node, and the local state behind them.
pub(crate) struct Registries {
    pub(crate) groups: ReplicatedRegistry<GroupsSchema>,
    pub(crate) names: ReplicatedRegistry<NamesSchema>,
    pub(crate) presence: ReplicatedRegistry<PresenceSchema>,
    pub(crate) services: ReplicatedRegistry<ServicesSchema>,
    pub(crate) node_info: ReplicatedRegistry<NodeInfoSchema>,
    pub(crate) local_instances: LocalInstances,
    pub(crate) call_metrics: ServiceCallMetrics,
    pub(crate) reach: ReplicatedRegistry<ReachSchema>,
    pub(crate) forwarding: Forwarding,
    pub(crate) on_conflict: ConflictActions,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) functions: Functions,
    pub(crate) tasks: TaskHost,
    pub(crate) peer_types: PeerTypes,
}

/// Selects with how many nodes a registry compares its state in each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncFanout {
    /// The default of replicators.
    Default,
    /// One. For an edge that connects to cores only: every core has all entries, and has many edges to serve.
    One,
}

impl Registries {
    /// Creates empty registries.
    pub(crate) fn new(me: ReplicaId, fanout: SyncFanout) -> Self {
        let defaults = Config::default();
        let config = match fanout {
            SyncFanout::Default => defaults,
            SyncFanout::One => Config { digest_peers_max: 1, ..defaults },
        };

        Self {
            groups: ReplicatedRegistry::new(me, config),
            names: ReplicatedRegistry::new(me, config),
            presence: ReplicatedRegistry::new(me, config),
            services: ReplicatedRegistry::new(me, config),
            node_info: ReplicatedRegistry::new(me, config),
            local_instances: LocalInstances::default(),
            call_metrics: ServiceCallMetrics::default(),
            reach: ReplicatedRegistry::new(me, config),
            forwarding: Forwarding::default(),
            on_conflict: ConflictActions::default(),
            subscriptions: Subscriptions::default(),
            functions: Functions::default(),
            tasks: TaskHost::default(),
            peer_types: PeerTypes::default(),
        }
    }

    /// Applies an event to all registries.
    fn handle_event(&self, node: &Node, event: &Event) {
        let (for_actors, for_nodes) = match *event {
            Event::Up(peer) => {
                let connected = node.sessions().get(&peer.node).map(|session| session.peer.clone());
                let exchange = connected
                    .map_or(Exchange::All, |peer| Exchange::between(node.me.role, node.endpoint.trust(), &peer));
                (exchange.up_for_actors(peer), exchange.up_for_nodes(peer))
            }
            _ => (event.clone(), event.clone()),
        };

        (groups::OPERATIONS.handle)(node, for_actors.clone());
        (names::OPERATIONS.handle)(node, for_actors);
        (presence::OPERATIONS.handle)(node, for_nodes.clone());
        (tiebeam_services::OPERATIONS.handle)(node, for_nodes.clone());
        self.node_info.handle(node, for_nodes.clone());
        self.reach.handle(node, for_nodes);
    }

    /// Changes how the registries see a node. This happens before the first frame of a new connection is handled,
    /// after the last one of a lost connection, or when cores begin or cease to reach the node.
    pub(crate) fn set_visibility(
        &self,
        node: &Node,
        peer: NodeId,
        before: Option<Visibility>,
        now: Option<Visibility>,
    ) {
        let replica = |visibility| match visibility {
            Visibility::Connected(incarnation) | Visibility::ThroughCores(incarnation) => {
                ReplicaId::new(peer, incarnation)
            }
        };

        if before.map(replica) != now.map(replica) {
            self.forwarding.forget_sender(peer);
            self.peer_types.forget(peer);
        }

        match (before, now) {
            // A direct connection replaces the way through the cores, on which nothing is lost.
            (Some(Visibility::ThroughCores(former)), Some(Visibility::Connected(present))) if former == present => {}
            (_, Some(_)) => self.subscriptions.node_gained(node.runtime()),
            (_, None) => self.subscriptions.node_lost(),
        }

        match (before, now) {
            (_, Some(now @ Visibility::Connected(_))) => {
                self.add_incarnation(node, replica(now), Event::Up);
            }
            (_, Some(now @ Visibility::ThroughCores(_))) => {
                self.add_incarnation(node, replica(now), Event::Visible);
            }
            (Some(before), None) => self.handle_event(node, &Event::Down(replica(before))),
            (None, None) => {}
        }

        if let Some(by) = self.forwarding.choose_core(node) {
            self.handle_event(node, &Event::ForwardedBy(by));
        }
    }

    /// Applies the appearance of an incarnation, and forgets the earlier ones of its node if there were any. That mark
    /// stays in each shard of each registry for ever, which would be 10 kB for each edge that has run only once.
    fn add_incarnation(&self, node: &Node, replica: ReplicaId, appeared: fn(ReplicaId) -> Event) {
        let known = self.node_info.read(|state| state.incarnations_of(replica.node));
        if known.first().is_some_and(|first| *first < replica.incarnation) {
            new_incarnation_events(replica, appeared).for_each(|event| self.handle_event(node, &event));
        } else {
            self.handle_event(node, &appeared(replica));
        }
    }

    /// Removes the entries of an edge that has [departed](crate::departures).
    pub(crate) fn remove_entries_of(&self, node: &Node, edge: ReplicaId) {
        (groups::OPERATIONS.remove_entries_of)(node, edge);
        (names::OPERATIONS.remove_entries_of)(node, edge);
        (presence::OPERATIONS.remove_entries_of)(node, edge);
        (tiebeam_services::OPERATIONS.remove_entries_of)(node, edge);
        self.node_info.remove_entries_of(node, edge);
    }

    /// Removes the entries of this node's actors from all registries that others use to find them.
    pub(crate) fn withdraw_all(node: &Node) {
        (groups::OPERATIONS.withdraw_all)(node);
        (names::OPERATIONS.withdraw_all)(node);
        (presence::OPERATIONS.withdraw_all)(node);
        (tiebeam_services::OPERATIONS.withdraw_all)(node);
    }

    /// Removes all entries of a node that never returns, as consensus has decided. The mark spreads to all nodes and
    /// can't be undone, so it covers no incarnation after `last`: a later cluster may use the id again.
    pub(crate) fn forget(&self, node: &Node, gone: NodeId, last: Incarnation) {
        self.handle_event(node, &Event::Forget(ReplicaId::new(gone, last)));
    }

    /// Handles a frame. After an error, the connection must be closed.
    pub(crate) fn receive(
        &self,
        node: &Node,
        from: &PeerIdentity,
        lane: u8,
        bytes: Bytes,
    ) -> Result<(), InvalidMulticast> {
        let peer = ReplicaId::new(from.node, from.incarnation);
        match lane {
            GroupsSchema::LANE => (groups::OPERATIONS.handle)(node, Event::Received { from: peer, bytes }),
            NamesSchema::LANE => (names::OPERATIONS.handle)(node, Event::Received { from: peer, bytes }),
            PresenceSchema::LANE => (presence::OPERATIONS.handle)(node, Event::Received { from: peer, bytes }),
            ServicesSchema::LANE => (tiebeam_services::OPERATIONS.handle)(node, Event::Received { from: peer, bytes }),
            NodeInfoSchema::LANE => self.node_info.handle(node, Event::Received { from: peer, bytes }),
            ReachSchema::LANE => self.reach.handle(node, Event::Received { from: peer, bytes }),
            _ => return self.receive_multicast(node, from, lane, &bytes),
        }
        Ok(())
    }

    fn receive_multicast(
        &self,
        node: &Node,
        peer: &PeerIdentity,
        lane: u8,
        bytes: &[u8],
    ) -> Result<(), InvalidMulticast> {
        if !(FIRST_MESSAGE_LANE..FIRST_MESSAGE_LANE + MESSAGE_LANES).contains(&lane) {
            return Err(InvalidMulticast::UnusedLane { lane });
        }

        match codec::decode::<Multicast>(MULTICAST_VERSION, bytes)? {
            Multicast::Forward { to, number, message } => {
                self.forwarding.forward(node, peer, lane, (&to, number, message))
            }
            Multicast::Forwarded { from, number, message } => {
                if let Some(frame) = self.forwarding.receive_forwarded(node, peer, lane, (from, number, &message))? {
                    self.deliver(node, frame);
                }
                Ok(())
            }
            Multicast::Broadcast { from, .. }
            | Multicast::Publish { from, .. }
            | Multicast::VotersReached { from, .. }
            | Multicast::AskForType { from, .. }
            | Multicast::HasType { from, .. }
                if (from.node, from.incarnation) != (peer.node, peer.incarnation) =>
            {
                Err(InvalidMulticast::ForeignSender { from })
            }
            Multicast::VotersReached { is_majority, reached, .. } if peer.role == Role::Core => {
                node.quorum.core_reported(peer.node, is_majority, reached);
                Ok(())
            }
            // Edges don't vote, so that their report would be meaningless.
            Multicast::VotersReached { .. } => Err(InvalidMulticast::VotersFromEdge),
            frame => {
                self.deliver(node, frame);
                Ok(())
            }
        }
    }

    fn deliver(&self, node: &Node, frame: Multicast) {
        match frame {
            Multicast::Broadcast { from, scope, group, tag, body } => {
                groups::deliver(node, from, (scope, group), tag, &body);
            }
            Multicast::Publish { from, topic, body } => {
                self.subscriptions.deliver(&node.system, from.node, &topic, &body);
            }
            Multicast::AskForType { from, fingerprint } if message::is_known(fingerprint) => {
                let answer = Multicast::HasType { from: node.own_pid(), fingerprint };
                node.multicast([ReplicaId::new(from.node, from.incarnation)].into_iter(), node.own_pid(), &answer);
            }
            Multicast::AskForType { from, fingerprint } => {
                tracing::debug!(peer = %from.node, fingerprint, "peer has a message type that this program lacks");
            }
            Multicast::HasType { from, fingerprint } => {
                self.peer_types.confirm(ReplicaId::new(from.node, from.incarnation), fingerprint);
            }
            // Messages aren't forwarded twice, and a core reports its voters directly.
            Multicast::Forward { .. } | Multicast::Forwarded { .. } | Multicast::VotersReached { .. } => {}
        }
    }
}

impl Node {
    /// Returns the pid that stands for this node.
    pub(crate) const fn own_pid(&self) -> Pid {
        Pid { node: self.me.node, incarnation: self.me.incarnation, serial: 0 }
    }

    /// Queues a frame for one incarnation of a node on a registry's lane. Returns whether it was queued.
    pub(crate) fn send_to_registry(&self, to: ReplicaId, lane: u8, frame: Bytes) -> bool {
        self.with_registry_lane(to, lane, |lane| lane.send(frame))
    }

    /// As [`Node::send_to_registry`], for a message of a replicator.
    pub(crate) fn send_to_replicator(&self, to: ReplicaId, lane: u8, frame: Bytes) -> bool {
        if is_digest(&frame) && self.view().is_quiet() {
            self.with_registry_lane(to, lane, |lane| lane.send_with_next(&frame))
        } else {
            self.send_to_registry(to, lane, frame)
        }
    }

    fn with_registry_lane(
        &self,
        to: ReplicaId,
        lane: u8,
        send: impl FnOnce(&LaneSender) -> Result<(), SendError>,
    ) -> bool {
        let sessions = self.sessions();
        let is_for = |session: &&Arc<Session>| {
            let may_read = session.peer.trust() == Trust::Full || is_readable_when_confined(lane);
            let understands = lane != ReachSchema::LANE || session.supports_reach;
            session.peer.incarnation() == to.incarnation && may_read && understands
        };
        let session = sessions.get(&to.node).filter(is_for);
        session.is_some_and(|session| send(&session.registry_lanes[usize::from(lane)]).is_ok())
    }

    /// Queues a report about the voters for an edge, confined or not. Returns whether it was queued.
    pub(crate) fn send_voters_reached(&self, to: ReplicaId, report: &Multicast) -> bool {
        let frame = Bytes::from(codec::encode(MULTICAST_VERSION, report));
        let lane = usize::from(lane_of(self.own_pid()));

        let sessions = self.sessions();
        let session = sessions.get(&to.node).filter(|session| session.peer.incarnation() == to.incarnation);
        session.is_some_and(|session| session.registry_lanes[lane].send(frame).is_ok())
    }

    /// Encodes a message once and queues it for several nodes. Returns for how many it was queued.
    pub(crate) fn multicast(&self, to: impl Iterator<Item = ReplicaId>, from: Pid, frame: &Multicast) -> usize {
        let bytes = Bytes::from(codec::encode(MULTICAST_VERSION, frame));
        let lane = lane_of(from);
        let (through_cores, connected): (Vec<ReplicaId>, Vec<ReplicaId>) = {
            let view = self.view();
            let is_through_cores =
                |to: &ReplicaId| view.reached_through_cores(to.node).is_some_and(|m| m.incarnation == to.incarnation);
            to.partition(is_through_cores)
        };
        let sent = connected.into_iter().filter(|to| self.send_to_registry(*to, lane, bytes.clone())).count();
        if through_cores.is_empty() {
            sent
        } else {
            sent + self.registries.forwarding.send(self, through_cores, lane, &bytes)
        }
    }
}

/// Returns the lane of a sender. A sender always uses the same lane, so that each receiver gets its messages in order.
fn lane_of(sender: Pid) -> u8 {
    let lanes = u64::from(MESSAGE_LANES);
    FIRST_MESSAGE_LANE + u8::try_from(sender.serial % lanes).expect("a remainder is below its divisor")
}

/// Returns whether a confined edge gets the frames of `lane`.
const fn is_readable_when_confined(lane: u8) -> bool {
    matches!(lane, ServicesSchema::LANE | NodeInfoSchema::LANE | ReachSchema::LANE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sender that used two lanes would lose the order of its messages, and long messages must not delay the
    /// replicators' lanes.
    #[test]
    fn lane_is_chosen_by_the_sender_alone() {
        let lanes = (0..10).map(|serial| lane_of(Pid { node: NodeId(2), incarnation: Incarnation(3), serial }));
        assert_eq!(lanes.collect::<Vec<_>>(), [5, 6, 7, 5, 6, 7, 5, 6, 7, 5]);
    }
}
