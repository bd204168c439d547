//! Tells the cores of this cluster from those that have the data of another one.

use tiebeam_wire::NodeId;

use super::Cluster;
use crate::member::Member;

impl Cluster {
    /// Sets the first epoch of the cluster whose data this core has.
    #[doc(hidden)]
    pub fn set_first_epoch(&self, first: u64) {
        self.node.endpoint.set_first_epoch(first);
        self.node.review_removal();
    }

    /// Records the first epoch that `core` has named after its handshake.
    #[doc(hidden)]
    pub fn record_first_epoch_of(&self, core: &Member, first: u64) {
        self.node.first_epochs.write().record(core.node, core.incarnation, Some(first));
    }

    /// Returns whether the first epochs of this node and of `node` are both known, and differ.
    #[doc(hidden)]
    #[must_use]
    pub fn is_foreign(&self, node: NodeId) -> bool {
        self.node.is_foreign(node)
    }
}
