//! Refuses the incarnations that a copy has replaced, and tells whether this one was replaced.

use tiebeam_net::Reason;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;

use super::Cluster;
use crate::mesh::displaced;

impl Cluster {
    /// Refuses the incarnations of `node` before `earliest` from now on, and closes the connection to such a one.
    #[doc(hidden)]
    pub fn refuse_incarnations_before(&self, node: NodeId, earliest: Incarnation) {
        lock(&self.node.links.displacements).earliest.insert(node, earliest);

        let session = self.node.sessions().get(&node).cloned();
        if let Some(session) = session.filter(|session| session.peer.incarnation() < earliest) {
            session.peer.close(Reason::Replaced, "a copy of the node has taken its place");
        }
    }

    /// Returns whether another process has taken this node's place in the cluster. Only a restart helps.
    #[doc(hidden)]
    #[must_use]
    pub fn is_displaced(&self) -> bool {
        displaced::is_displaced(&self.node)
    }
}
