//! Runs the instances of deployments that the orchestrator has assigned to this node.
//!
//! The [`Agent`] follows the node's assignments, and gives each one a child below the branch `services` of the tree.
//! That child starts the program, container, actor or module, checks its health, registers it as a service, and starts
//! it again when it ends.
//!
//! # Contract
//!
//! - The node runs only what its own [`ServicesSection`] allows or its program offers, whatever the assignments say.
//! - Only a deleted assignment or the node's stop ends an instance. It keeps running while the cores are away, and
//!   while the agent's own processes restart.
//! - A failing instance is restarted after growing pauses. It never makes the node unready.
//! - An instance gets calls only while it is healthy. Before it stops, it finishes the calls that it has.
//! - All processes of a program end with it. Its data directory is never deleted.
//! - An exclusive instance starts only under its lease, and is killed when the lease is lost; a program even if the
//!   node is frozen. The lease is released only after the instance has ended.
//! - The instance of a module takes a new version while it runs. If that fails, it goes on with the one before.
//! - An instance with rights has one token for its whole life, which is hidden like a secret.
//! - A command runs as an instance does, but at most once, and only in the incarnation of the node that was given it.
//! - Secrets stay in memory, and are hidden in the output of instances and in the reasons why they fail.

mod account;
mod agent;
mod assignment_file;
mod assignments;
mod cgroup;
mod check;
mod code;
mod command;
#[cfg(feature = "docker")]
mod containers;
mod crashes;
mod data_dir;
mod disk;
mod drain;
mod error;
mod files;
mod handover;
mod health;
mod host;
mod hosted;
mod instance;
mod instances;
mod launch;
mod load;
mod log_files;
mod logs;
mod marks;
#[cfg(feature = "wasm")]
mod module;
#[cfg(feature = "wasm")]
mod modules;
mod outdated_secrets;
mod prefetch;
mod probe;
mod program;
mod program_setup;
mod recovery;
mod reports;
mod run;
mod runner;
mod section;
mod successors;
mod token;
mod usage;
mod variables;

pub use agent::Agent;
pub use assignment_file::ASSIGNMENTS_FILE;
pub use host::{Clients, NodeDescription};
pub use hosted::{NodeFiles, NodeTemplate};
pub use section::ServicesSection;
pub use token::TOKEN_SEED_FILE;
