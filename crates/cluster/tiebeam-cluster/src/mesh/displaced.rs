//! Deals with a node whose clone got in while the node itself was cut off.
//!
//! Its incarnation is outdated then, and can't return, because the others have reported its processes as dead. Only a
//! restart brings the node back. It asks for one when the clone is gone: an earlier restart would let the clone in at
//! the nodes that still have the original.

use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_net::{Reason, Refusal, Side};
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;

use crate::node::Node;

/// How long a refusal counts: three times the longest default delay between dials.
const REMEMBERED_FOR: Duration = Duration::from_secs(15);

/// Returns the incarnation of a node that makes `replica` outdated, if there is one.
pub(super) fn successor(node: &Node, replica: ReplicaId) -> Option<Incarnation> {
    let earliest = lock(&node.links.displacements).earliest.get(&replica.node).copied();
    // Only the registries remember an edge that has departed.
    let registered = || node.registries.node_info.read(|state| state.incarnations_of(replica.node)).pop_last();
    node.latest_incarnation(replica.node)
        .or_else(registered)
        .max(earliest)
        .filter(|latest| *latest > replica.incarnation)
}

/// Returns whether this node or a core is connected to a later incarnation than `replica`.
pub(super) fn has_running_successor(node: &Node, replica: ReplicaId) -> bool {
    let Some(successor) = successor(node, replica) else { return false };
    let is_connected =
        node.sessions().get(&replica.node).is_some_and(|session| session.peer.incarnation() == successor);
    is_connected || node.is_reached_by_a_core(ReplicaId::new(replica.node, successor))
}

/// Remembers whether `core` takes this node for outdated, from the result of a handshake with it.
pub(super) fn note_verdict(node: &Node, core: NodeId, joined: Result<(), &Refusal>) {
    let refusals = &mut lock(&node.links.displacements).refusals;
    match joined {
        Err(Refusal { reason: Reason::StaleIncarnation, by: Side::Peer, detail, .. }) => {
            if refusals.insert(core, tiebeam_world::now()).is_none() {
                tracing::error!(%core, detail, "another process has run with this node's id; restart this node");
            }
        }
        Ok(()) | Err(Refusal { reason: Reason::Duplicate, by: Side::Peer, .. }) => {
            refusals.remove(&core);
        }
        Err(_) => {}
    }
}

/// Returns whether a core keeps refusing this node as outdated, or a clone has run with the same incarnation.
pub(crate) fn is_displaced(node: &Node) -> bool {
    if node.registries.node_info.is_duplicate() {
        return true;
    }

    let now = tiebeam_world::now();
    lock(&node.links.displacements).refusals.values().any(|refused_at| now.since(*refused_at) < REMEMBERED_FOR)
}
