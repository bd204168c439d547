//! The subsystems that the programs of other nodes have.

use tiebeam_net::{OtherPartitions, Tier};
use tiebeam_wire::{NodeId, Role};

use super::Cluster;

impl Cluster {
    /// Returns the tier of another node, if it is connected.
    #[must_use]
    #[doc(hidden)]
    pub fn tier_of(&self, node: NodeId) -> Option<Tier> {
        self.node.sessions().get(&node).map(|session| session.peer.tier())
    }

    /// Returns the highest tier of the other cores that are connected.
    #[must_use]
    #[doc(hidden)]
    pub fn tier_of_cores(&self) -> Option<Tier> {
        let sessions = self.node.sessions();
        let cores = sessions.values().filter(|session| session.peer.identity().role == Role::Core);
        cores.map(|session| session.peer.tier()).max()
    }
}

/// Returns the number of partitions of workflows and durable actors, which all connected nodes share.
#[must_use]
pub fn workflow_partitions(cluster: &Cluster) -> u32 {
    cluster.node.config.net.workflow_partitions.get()
}

/// Returns the nodes that can't connect because they have another number of partitions.
#[must_use]
pub fn nodes_with_other_partitions(cluster: &Cluster) -> Vec<OtherPartitions> {
    cluster.node.endpoint.nodes_with_other_partitions()
}
