//! The cluster's version, as this node knows it.

use std::sync::atomic::Ordering;

use tiebeam_wire::ClusterVersion;

use super::Cluster;

impl Cluster {
    /// Returns the cluster's version as far as this node knows; the real one may be higher. It is
    /// [`ClusterVersion::V2`] until [`Cluster::raise_version`] is called.
    #[must_use]
    #[doc(hidden)]
    pub fn version(&self) -> ClusterVersion {
        ClusterVersion(self.node.cluster_version.load(Ordering::Acquire))
    }

    /// Tells this node that the cluster has reached `version`. A lower one is ignored. From then on the node has
    /// no connections to members whose programs don't support it.
    #[doc(hidden)]
    pub fn raise_version(&self, version: ClusterVersion) {
        self.node.cluster_version.fetch_max(version.0, Ordering::AcqRel);
        for session in self.node.sessions().values() {
            self.node.close_if_outdated(&session.peer);
        }
    }
}
