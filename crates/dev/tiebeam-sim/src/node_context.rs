//! The part of a node that workloads use.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::{Incarnation, NodeId};

use crate::environment::Environment;
use crate::socket::node_at;

/// One incarnation of a running node.
#[derive(Clone, Debug)]
pub struct NodeContext {
    /// The actors of the node.
    pub system: tiebeam_actor::System,
    /// The node's cluster handle.
    pub cluster: tiebeam_cluster::Cluster,
    /// All nodes of the cluster, including this one.
    pub nodes: Arc<[NodeId]>,
    /// The log, the true time, and the place to report violated invariants.
    pub env: Arc<Environment>,
}

impl NodeContext {
    /// Returns the node's id.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.system.node()
    }

    /// Returns the number of the node's machine. It differs from the node's id only for a copy.
    pub(crate) fn machine(&self) -> NodeId {
        node_at(self.cluster.local_addr())
    }

    /// Returns the node's incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.system.incarnation()
    }

    /// Returns the node's id and incarnation, which identify one run of its process.
    pub(crate) fn process(&self) -> (NodeId, Incarnation) {
        (self.node(), self.incarnation())
    }

    /// Returns another node at random.
    #[must_use]
    pub fn other(&self) -> NodeId {
        let others: Vec<NodeId> = self.nodes.iter().copied().filter(|node| *node != self.node()).collect();
        let index = usize::try_from(tiebeam_world::random() % others.len().max(1) as u64).unwrap_or(0);
        others.get(index).copied().unwrap_or_else(|| self.node())
    }
}

/// Returns a random number from `range`, determined by the seed.
#[must_use]
pub fn random_in(range: Range<u64>) -> u64 {
    range.start + tiebeam_world::random() % (range.end - range.start).max(1)
}

/// Returns one of `choices` at random.
pub(crate) fn pick<T: Copy>(choices: &[T]) -> T {
    choices[usize::try_from(random_in(0..choices.len() as u64)).unwrap_or(0)]
}

/// Sleeps for a random number of milliseconds.
pub(crate) async fn sleep_ms_in(range: Range<u64>) {
    tiebeam_world::sleep(Duration::from_millis(random_in(range))).await;
}
