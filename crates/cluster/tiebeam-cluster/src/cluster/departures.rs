//! Tells which edges aren't expected back.

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId};
use tiebeam_world::lock;

use super::Cluster;
use crate::departures;

impl Cluster {
    /// Returns whether this node has seen that incarnation shut down in order, or has lost it and knows that it is
    /// temporary.
    #[must_use]
    #[doc(hidden)]
    pub fn may_be_absent(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.node.view().may_be_absent(ReplicaId::new(node, incarnation))
    }

    /// Returns whether `node` is an edge that has left the members, but may return.
    #[must_use]
    #[doc(hidden)]
    pub fn has_departed(&self, node: NodeId) -> bool {
        let is_removed = lock(&self.node.forgotten).contains(&node);
        !is_removed && departures::has_departed(&self.node, node)
    }

    /// Lets an edge that is down leave the members of all nodes, until it returns.
    #[doc(hidden)]
    pub fn dismiss(&self, edge: NodeId, incarnation: Incarnation) {
        // An older program that is only cut off wouldn't restore its entries in the registries.
        if self.version() >= ClusterVersion::V5 && !self.is_up(edge) {
            departures::declare(&self.node, ReplicaId::new(edge, incarnation));
        }
    }
}
