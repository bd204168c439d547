//! Tells whether this node is out of its cluster.

use std::collections::BTreeSet;

use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::Cluster;
use crate::exclusion::{Exclusion, Exclusions};

impl Cluster {
    /// Returns the reasons for which this node doesn't serve.
    #[doc(hidden)]
    #[must_use]
    pub fn exclusions(&self) -> &Exclusions {
        &self.node.exclusions
    }

    /// Records that consensus has removed this node, and logs it unless that was known.
    #[doc(hidden)]
    pub fn set_removed(&self) {
        self.set_removed_with(&BTreeSet::new());
    }

    /// As [`Cluster::set_removed`], and refuses `others`, which were removed too.
    #[doc(hidden)]
    pub fn set_removed_with(&self, others: &BTreeSet<NodeId>) {
        lock(&self.node.removal).confirm(others);
        self.node.review_removal();
    }

    /// Returns whether this node knows that it was removed: by [`Cluster::set_removed`], or because cores refuse it
    /// after [`Cluster::forget`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.node.exclusions.contains(Exclusion::Removed)
    }

    /// Returns the nodes that are known to be removed, if it is certain that this one is.
    #[doc(hidden)]
    #[must_use]
    pub fn confirmed_removal(&self) -> Option<BTreeSet<NodeId>> {
        lock(&self.node.removal).confirmed().cloned()
    }
}
