//! Workloads run on the nodes and check invariants.
//!
//! A workload covers one feature. It consists of actors, and of records outside of the nodes in which the actors note
//! what they did and observed. Violations are reported at once with [`Environment::fail`]. What must hold eventually is
//! checked at the end, after a while without faults. For a new feature, add a file here and a line in [`of`],
//! or in [`Nodes`] if it needs a whole node.

mod calls;
mod cores;
mod durable;
mod groups;
mod keys;
mod links;
mod members;
mod nodes;
mod quorum;
mod services;
mod streams;
mod topics;
mod virtual_actors;
mod workflows;
mod workload_set;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_wire::{Incarnation, NodeId};

use crate::environment::Environment;
use crate::node_context::NodeContext;

pub use calls::Calls;
pub use cores::Cores;
pub use groups::Groups;
pub use keys::Keys;
pub use links::Links;
pub use members::Members;
pub use nodes::Nodes;
pub(crate) use nodes::config as node_config;
pub use quorum::Quorum;
pub use services::Services;
pub use streams::Streams;
pub use virtual_actors::VirtualActors;
pub use workload_set::{WorkloadSet, of};

/// A workload.
pub trait Workload: Send + Sync {
    /// Starts on a node that has just started, within its runtime.
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()>;

    /// Describes what the workload still waits for after the faults. The run goes on until there is nothing, and fails
    /// if that takes too long. Default: nothing.
    fn unfinished(&self, end: &FinalState) -> Option<String> {
        let _ = end;
        None
    }

    /// Checks what must hold at the end, after all nodes were running and connected for a while.
    fn check(&self, end: &FinalState);
}

/// The state at the end of a run.
#[derive(Debug)]
pub struct FinalState {
    /// The latest incarnation of each node. All nodes are running.
    pub latest: BTreeMap<NodeId, Incarnation>,
    /// The time from which all nodes must have been connected to each other, in nanoseconds.
    pub quiet_from: u64,
    /// The place to report violated invariants.
    pub env: Arc<Environment>,
}

impl FinalState {
    /// Returns whether this incarnation of the node ran until the end.
    #[must_use]
    pub fn is_latest(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.latest.get(&node) == Some(&incarnation)
    }
}

/// The message of intended panics.
pub const INTENDED_PANIC: &str = "its life is over";
