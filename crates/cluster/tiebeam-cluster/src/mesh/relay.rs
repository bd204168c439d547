//! Relays datagrams through a core between two members that can't reach each other.
//!
//! The two have an encrypted connection with each other; the core sees as much as a router. A frame is `[node
//! u64][datagram]`. The id is the receiver's on the way to the relay, and the sender's on the way from it. Datagrams
//! beyond the limit are dropped, as on any network path; QUIC repeats them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tiebeam_net::{Features, Lane, LaneSender, PathProbe, Peer};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;

use super::session::Session;
use crate::lanes;
use crate::node::Node;

/// The maximum size of the datagrams that wait for one peer. It is small, because QUIC has already repeated datagrams
/// that waited long.
const WAITING_BYTES_MAX: usize = 256 * 1024;
/// The maximum size of a frame, which holds any UDP datagram.
const FRAME_BYTES_MAX: usize = 64 * 1024;
const HEADER_BYTES: usize = 8;

/// Sends datagrams to a core that reaches their receiver. Runs for ever.
pub(crate) async fn forward_outgoing(node: Arc<Node>) {
    loop {
        let (to, datagram) = node.endpoint.next_relayed().await;
        if let Some(relay) = relay_towards(&node, to) {
            queue_datagram(&node, &relay.relay_lane, to, &datagram);
        }
    }
}

/// Returns the relay that probes have chosen. Handshakes and edges that answer no probes use the relay through which
/// the peer was last heard, or else one that reports a connection to it.
fn relay_towards(node: &Node, to: NodeId) -> Option<Arc<Session>> {
    let chosen = node.links.fault(to).and_then(|fault| fault.relay);
    let last = lock(&node.links.last_relays).get(&to).copied();
    let known = chosen.into_iter().chain(last).find_map(|core| next_hop(node, core));
    known.or_else(|| next_hop(node, node.registries.forwarding.core_towards(node, to)?.node))
}

/// Sends a datagram through a certain core.
pub(super) fn send(node: &Node, via: NodeId, to: NodeId, datagram: &[u8]) {
    if let Some(relay) = next_hop(node, via) {
        queue_datagram(node, &relay.relay_lane, to, datagram);
    }
}

/// Records that `peer` was heard through the core `via`.
pub(super) fn remember(node: &Node, peer: NodeId, via: NodeId) {
    let mut last_relays = lock(&node.links.last_relays);
    if last_relays.len() >= node.config.members_max {
        // Nodes that are still relayed return with their next datagram.
        last_relays.clear();
    }
    last_relays.insert(peer, via);
}

/// Handles a frame, as its relay or as its receiver.
pub(super) fn receive(node: &Node, peer: &Peer, lane: Lane, mut frame: Bytes) {
    if frame.len() <= HEADER_BYTES || frame.len() > FRAME_BYTES_MAX || !node.config.relay {
        return;
    }

    let other_end = NodeId(frame.get_u64());
    // A core without this feature delivers on the lane on which the others ask to forward.
    let has_both_lanes = peer.agreed().features.contains(Features::PATHS);
    match (node.me.role, peer.identity().role) {
        (Role::Edge, Role::Core) => deliver(node, other_end, peer.node(), frame),
        (Role::Core, Role::Core) if lane == lanes::RELAYED_TO_CORE => deliver(node, other_end, peer.node(), frame),
        (Role::Core, role) if role == Role::Edge || has_both_lanes => forward(node, peer.node(), other_end, &frame),
        _ => tracing::debug!(peer = %peer.node(), "datagram from a node that can't relay it, dropped"),
    }
}

/// Passes a datagram on to its receiver, as the relay between `from` and `to`.
fn forward(node: &Node, from: NodeId, to: NodeId, datagram: &[u8]) {
    let Some(receiver) = next_hop(node, to) else { return };
    let lane = match receiver.peer.identity().role {
        Role::Core if receiver.supports_paths => &receiver.relayed_to_core_lane,
        Role::Edge => &receiver.relay_lane,
        _ => return,
    };

    if queue_datagram(node, lane, from, datagram) {
        node.links.forwarded_bytes.fetch_add(datagram.len() as u64, Ordering::Relaxed);
    }
}

/// Handles a datagram that has reached its receiver through the core `via`.
fn deliver(node: &Node, from: NodeId, via: NodeId, datagram: Bytes) {
    if !PathProbe::matches(&datagram) {
        remember(node, from, via);
        node.endpoint.receive_relayed(from, datagram);
    } else if let Some(reply) = node.endpoint.probes().receive(&datagram) {
        send(node, via, from, &reply);
        // The peer looks for a relay. If only the direction towards it is cut, this node has no other sign of that.
        if let Some(session) = next_hop(node, from) {
            session.peer.suspect_path();
        }
    }
}

/// Returns the session with a node unless it is relayed itself. So a datagram passes one relay, and can't circle.
fn next_hop(node: &Node, to: NodeId) -> Option<Arc<Session>> {
    let session = node.sessions().get(&to).cloned()?;
    (session.supports_reach && !session.peer.path().is_relayed()).then_some(session)
}

/// Queues a datagram unless the limit is reached. Returns whether it did.
fn queue_datagram(node: &Node, lane: &LaneSender, other_end: NodeId, datagram: &[u8]) -> bool {
    if lane.waiting_bytes() > WAITING_BYTES_MAX {
        node.links.dropped_datagrams.fetch_add(1, Ordering::Relaxed);
        return false;
    }

    let mut frame = BytesMut::with_capacity(HEADER_BYTES + datagram.len());
    frame.put_u64(other_end.0);
    frame.put_slice(datagram);
    lane.send(frame.freeze()).is_ok()
}
