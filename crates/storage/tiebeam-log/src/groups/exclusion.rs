//! Lets the caller say which nodes are out of the cluster.

use std::collections::BTreeSet;

use tiebeam_cluster::Exclusions;
use tiebeam_wire::NodeId;

use super::Groups;

impl Groups {
    /// Returns the reasons for which the replicas of this node refuse their work.
    #[doc(hidden)]
    #[must_use]
    pub fn exclusions(&self) -> &Exclusions {
        &self.inner.recovery.exclusions
    }

    /// Names the nodes that are up and have their files, while any node has lost them; otherwise pass `None`. A group
    /// takes commands only if these nodes are a majority of its voters.
    #[doc(hidden)]
    pub fn set_nodes_with_files(&self, nodes: Option<BTreeSet<NodeId>>) {
        *self.inner.rules.nodes_with_files.write() = nodes;
    }
}
