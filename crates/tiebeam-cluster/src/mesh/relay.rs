//! Relays datagrams through a core between two edges that can't reach each other.
//!
//! The two edges have an encrypted connection with each other; the core sees as much as a router. A frame is `[node
//! u64][datagram]`. The id is the receiver's on the way to a core, and the sender's on the way from it. Datagrams
//! beyond the limit are dropped, as on any network path; QUIC repeats them.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tiebeam_registry::request::PeerIdentity;
use tiebeam_wire::{NodeId, Role};

use crate::node::Node;

/// The maximum size of the datagrams that wait for one peer. It is small, because QUIC has already repeated datagrams
/// that waited long.
const WAITING_BYTES_MAX: usize = 256 * 1024;
const HEADER_BYTES: usize = 8;

/// Sends datagrams to a core that reaches their receiver. Runs for ever.
pub(crate) async fn forward_outgoing(node: Arc<Node>) {
    loop {
        let (to, datagram) = node.endpoint.next_relayed().await;
        let Some(core) = node.registries.forwarding.core_towards(&node, to) else { continue };
        queue_datagram(&node, core.node, to, &datagram);
    }
}

/// Handles a frame: a core relays the datagram, an edge passes it to its endpoint.
pub(super) fn receive(node: &Node, peer: &PeerIdentity, mut frame: Bytes) {
    if frame.len() <= HEADER_BYTES || !node.config.relay {
        return;
    }
    let other_edge = NodeId(frame.get_u64());
    match (node.me.role, peer.role) {
        (Role::Core, Role::Edge) => queue_datagram(node, other_edge, peer.node, &frame),
        (Role::Edge, Role::Core) => node.endpoint.receive_relayed(other_edge, frame),
        _ => tracing::debug!(peer = %peer.node, "datagram to relay is not between two edges, dropped"),
    }
}

/// Queues a datagram for a peer, unless the limit is reached. `other_edge` is the edge at the other end.
fn queue_datagram(node: &Node, to: NodeId, other_edge: NodeId, datagram: &[u8]) {
    let session = node.sessions().get(&to).filter(|session| session.supports_reach).cloned();
    if let Some(session) = session {
        let mut frame = BytesMut::with_capacity(HEADER_BYTES + datagram.len());
        frame.put_u64(other_edge.0);
        frame.put_slice(datagram);
        session.relay_lane.send_or_drop(frame.freeze(), WAITING_BYTES_MAX);
    }
}
