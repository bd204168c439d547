//! Messages between edges that aren't connected: the sender sends one frame to a core, which forwards it to each
//! receiver.
//!
//! Direct connections between all edges would defeat the purpose of connecting to cores only. An edge uses the same
//! core for all its messages while that core is reachable. When it must change to another one, a message that arrives
//! after a later one is dropped.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use tiebeam_crdt::ReplicaId;
use tiebeam_net::Trust;
use tiebeam_registry::multicast::{MULTICAST_VERSION, Multicast};
use tiebeam_registry::request::PeerIdentity;
use tiebeam_wire::{NodeId, Role, codec};
use tiebeam_world::lock;

use super::invalid_multicast::InvalidMulticast;
use crate::lanes::{FIRST_MESSAGE_LANE, MESSAGE_LANES};
use crate::node::{Node, Visibility};

/// The state for sending through cores and for receiving from them.
#[derive(Default)]
pub(crate) struct Forwarding {
    /// The last number on each lane. Held while frames are queued, so that they are sent in order.
    last_sent: [Mutex<u64>; MESSAGE_LANES as usize],
    /// The last received number of each reachable edge on each lane.
    last_received: Mutex<BTreeMap<(ReplicaId, u8), u64>>,
    /// The core that forwards this node's changes and messages, unless it doesn't reach the receiver.
    core: Mutex<Option<ReplicaId>>,
}

impl Forwarding {
    /// Sends a message to several edges through cores. Returns for how many of them it was sent.
    pub(super) fn send(&self, node: &Node, to: Vec<ReplicaId>, lane: u8, message: &Bytes) -> usize {
        let mut by_core: BTreeMap<ReplicaId, Vec<ReplicaId>> = BTreeMap::new();
        for edge in to {
            if let Some(core) = self.core_for(node, edge) {
                by_core.entry(core).or_default().push(edge);
            }
        }

        let mut last = lock(&self.last_sent[usize::from(lane - FIRST_MESSAGE_LANE)]);
        let mut sent = 0;
        for (core, to) in by_core {
            *last += 1;
            let count = to.len();
            let forward = Multicast::Forward { to, number: *last, message: message.clone() };
            if node.send_to_registry(core, lane, codec::encode(MULTICAST_VERSION, &forward).into()) {
                sent += count;
            }
        }
        sent
    }

    /// Returns the core that forwards messages to an edge.
    fn core_for(&self, node: &Node, edge: ReplicaId) -> Option<ReplicaId> {
        let cores: Vec<ReplicaId> =
            node.registries.reach.read(|state| state.entries.of_topic(&edge).map(|(core, _)| *core).collect());
        let current = *lock(&self.core);
        current.filter(|core| cores.contains(core)).or_else(|| preferred_core(node, cores.into_iter()))
    }

    /// Returns the core that relays datagrams to an edge.
    pub(crate) fn core_towards(&self, node: &Node, edge: NodeId) -> Option<ReplicaId> {
        let connected = || node.sessions().get(&edge).map(|session| session.peer.incarnation());
        let incarnation = node.incarnation_through_cores(edge).or_else(connected)?;
        self.core_for(node, ReplicaId::new(edge, incarnation))
    }

    /// Forwards a message of an edge, if the edge is its sender.
    pub(super) fn forward(
        &self,
        node: &Node,
        peer: &PeerIdentity,
        lane: u8,
        (to, number, message): (&[ReplicaId], u64, Bytes),
    ) -> Result<(), InvalidMulticast> {
        let from = ReplicaId::new(peer.node, peer.incarnation);
        if to.len() > node.config.members_max {
            return Err(InvalidMulticast::TooManyReceivers { receivers: to.len(), limit: node.config.members_max });
        }

        let frame = codec::decode::<Multicast>(MULTICAST_VERSION, &message)?;
        if sender_of(&frame) != Some(from) {
            return Err(InvalidMulticast::PeerIsNotSender);
        }

        let forwarded = Multicast::Forwarded { from, number, message };
        let bytes = Bytes::from(codec::encode(MULTICAST_VERSION, &forwarded));
        for edge in to.iter().filter(|edge| **edge != from) {
            // A receiver that is no longer connected misses the message, as with any lost connection.
            node.send_to_registry(*edge, lane, bytes.clone());
        }
        Ok(())
    }

    /// Checks a forwarded message. Returns it if it must be delivered.
    pub(super) fn receive_forwarded(
        &self,
        node: &Node,
        peer: &PeerIdentity,
        lane: u8,
        (from, number, message): (ReplicaId, u64, &[u8]),
    ) -> Result<Option<Multicast>, InvalidMulticast> {
        if peer.role != Role::Core {
            return Err(InvalidMulticast::ForwardedByEdge { peer: peer.node });
        }
        let frame = codec::decode::<Multicast>(MULTICAST_VERSION, message)?;
        if sender_of(&frame) != Some(from) {
            return Err(InvalidMulticast::ForwardedSenderDiffers);
        }

        let visibility = lock(&node.visibility);
        let is_sender = |visibility: &Visibility| {
            let (Visibility::Connected(incarnation) | Visibility::ThroughCores(incarnation)) = visibility;
            *incarnation == from.incarnation
        };
        if !visibility.get(&from.node).is_some_and(is_sender) {
            return Ok(None);
        }

        let mut last_received = lock(&self.last_received);
        let last = last_received.entry((from, lane)).or_default();
        if number <= *last {
            return Ok(None);
        }
        *last = number;
        Ok(Some(frame))
    }

    /// Forgets the numbers of a node that is gone or has restarted.
    pub(super) fn forget_sender(&self, gone: NodeId) {
        lock(&self.last_received).retain(|(from, _), _| from.node != gone);
    }

    /// Selects the core that forwards for this node. Returns it if it has changed.
    pub(super) fn choose_core(&self, node: &Node) -> Option<Option<ReplicaId>> {
        let sessions: Vec<ReplicaId> = {
            let sessions = node.sessions();
            let cores = sessions.values().filter(|session| session.peer.identity().role == Role::Core);
            cores.map(|session| ReplicaId::new(session.peer.node(), session.peer.incarnation())).collect()
        };

        let needs_core = node.connects_on_demand(Role::Edge) || node.endpoint.trust() == Trust::Confined;
        let now = preferred_core(node, sessions.into_iter()).filter(|_| needs_core);
        let mut current = lock(&self.core);
        if *current == now {
            return None;
        }
        tracing::debug!(before = ?*current, ?now, "another core forwards this edge's messages");
        *current = now;
        Some(now)
    }
}

/// Selects one of several connected cores. Each edge ranks them differently, so that all cores share the load, and the
/// loss of a core affects only its own edges.
fn preferred_core(node: &Node, cores: impl Iterator<Item = ReplicaId>) -> Option<ReplicaId> {
    let sessions = node.sessions();
    let is_usable = |core: &ReplicaId| {
        sessions
            .get(&core.node)
            .is_some_and(|session| session.supports_reach && session.peer.incarnation() == core.incarnation)
    };
    cores.filter(is_usable).max_by_key(|core| pair_hash(node.me.node, core.node))
}

/// Hashes two ids. Every input bit affects about half of the output bits (finalizer of SplitMix64).
pub(crate) fn pair_hash(edge: NodeId, core: NodeId) -> u64 {
    let bits = edge.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ core.0;
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Returns the sender of a message that cores forward, or `None` for other messages.
const fn sender_of(frame: &Multicast) -> Option<ReplicaId> {
    match frame {
        Multicast::Broadcast { from, .. }
        | Multicast::Publish { from, .. }
        | Multicast::AskForType { from, .. }
        | Multicast::HasType { from, .. } => Some(ReplicaId::new(from.node, from.incarnation)),
        Multicast::Forward { .. } | Multicast::Forwarded { .. } | Multicast::VotersReached { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A single core must not carry the traffic of all edges.
    #[test]
    fn edges_spread_over_cores() {
        let mut counts = [0; 5];
        for edge in (6..506).map(NodeId) {
            let core = (0..5).max_by_key(|core| pair_hash(edge, NodeId(*core as u64 + 1))).unwrap();
            counts[core] += 1;
        }
        assert!(counts.iter().all(|count| (70..130).contains(count)), "{counts:?}");
    }
}
