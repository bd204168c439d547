//! Runs whole nodes in one process, on virtual time, reproducibly from a seed.
//!
//! - [`Simulation`] is a cluster of nodes with real actors, real membership, and real QUIC and TLS, over a simulated
//!   [`network::Network`]. Tests start, crash and pause nodes, cut and degrade links, and change clocks.
//! - [`run`] runs one seed: random [`faults`], and a set of [`workload`]s that check invariants. The set
//!   [`workload::Nodes`] starts each node as `tiebeam-node` does, with keys, topics and workflows on simulated disks.
//! - [`chains`] runs one seed of features in combination, and follows each accepted item to its end.
//! - [`reports`] runs one seed of long faults, and records the problems that the nodes list meanwhile.
//! - [`machines`] runs one seed of restored, empty or copied disks, and looks for all acknowledged data.
//! - [`interpose`] replaces the clocks and the entropy of the simulating thread, so that the same seed yields the same
//!   run, byte for byte.
//!
//! One thread runs all nodes of a simulation. Time stands still while a node works, and then jumps to the next event.
//! The contents of the [`log::Log`] depend only on the seed and the program.
//!
//! Threads are not simulated: blocking work runs in place, and its result may be delayed. A node has no HTTP address
//! and no listener for Kafka's clients here. Runs only on Linux.
//!
//! Further reading: ADR 0027.

// Generated code names the public crate, which has the same items.
extern crate tiebeam_node as tiebeam;

pub mod interpose;

pub mod chains;
mod clock;
mod disks;
mod environment;
pub mod faults;
pub mod log;
mod log_subscriber;
pub mod machines;
pub mod membership;
pub mod network;
mod node_context;
pub mod reports;
pub mod run;
mod script_error;
mod sim_node;
mod simulation;
mod socket;
pub mod workload;

pub use environment::Environment;
pub use node_context::{NodeContext, random_in};
pub use script_error::ScriptError;
pub use simulation::{SECOND, Simulation, Work, run_simulated};
