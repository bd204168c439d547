//! The supervision tree of a node, and the interface by which a subsystem joins it.
//!
//! A [`Subsystem`] declares in one place what it adds to a node: replicas, supervised children, health, metrics, admin
//! operations and, with the feature `dashboard`, pages. The node only lists its subsystems.
//!
//! # Contract
//!
//! - Children start in the order of the [`Tree`], and stop in reverse order.
//! - No supervisor of the tree gives up. A child that fails again and again is restarted after growing pauses, and
//!   [`Tree::failures`] names it meanwhile.
//! - Any process of the tree may be killed, the root too. A supervisor comes back with all children that it was given.
//! - Processes own no state that must last. [`Replicas`] stay open until the node stops, whatever happens in the tree.

mod aggregator;
pub mod backup;
mod check;
mod command_runner;
mod context;
mod declared;
pub mod drill;
pub mod gather;
mod orchestrator_client;
mod replicas;
mod section;
mod stuck_starts;
mod subsystem;
mod subtree;
mod task;
mod tree;
mod unready;

pub use aggregator::{EventAggregator, Occurrence};
pub use check::{Check, CheckError, CheckScope, Checked, ClusterState};
pub use command_runner::CommandRunner;
pub use context::Context;
pub use declared::inventory;
pub use orchestrator_client::OrchestratorClient;
pub use replicas::{MovedReplicas, ReplicaError, Replicas};
pub use section::{InvalidValue, Section};
pub use subsystem::Subsystem;
pub use subtree::Subtree;
pub use task::{SupervisedTask, task, try_task, uninterrupted};
pub use tiebeam_admin::{Availability, ClientGate, Outage};
pub use tree::{Branch, Tree};
pub use unready::Unready;
