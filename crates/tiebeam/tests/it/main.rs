//! Tests the code that the macros generate, and runs the examples.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod actors;
mod between_nodes;
#[cfg(feature = "node")]
mod changed_messages;
#[cfg(feature = "node")]
mod conveniences;
#[cfg(feature = "node")]
mod durable;
#[cfg(feature = "node")]
mod endless_workflow;
#[cfg(feature = "node")]
mod errors;
mod examples;
#[cfg(feature = "node")]
mod getting_started;
#[cfg(feature = "node")]
mod hash_order;
#[cfg(feature = "node")]
mod live;
#[cfg(feature = "node")]
mod one_error;
#[cfg(feature = "node")]
mod one_way;
mod protocols;
#[cfg(feature = "node")]
mod python;
mod release_1ddd6b3;
mod release_3d7c3b7;
mod release_51780a2;
mod release_f10d5a0;
mod released_programs;
mod shapes;
#[cfg(feature = "node")]
mod shared_data;
#[cfg(feature = "node")]
mod test_cluster;
#[cfg(feature = "node")]
mod upgraded_programs;
#[cfg(feature = "node")]
mod workflows;

use tiebeam::{Incarnation, NodeId, System};

fn system(node: u64) -> System {
    System::new(NodeId(node), Incarnation(1))
}
