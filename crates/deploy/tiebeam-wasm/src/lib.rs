//! Runs WebAssembly modules as actors, and replaces their code while they run.
//!
//! A [`Module`] is compiled code. A [`Release`] adds its limits and what it may reach. An [`ActorGroup`] is a first
//! actor with all that it has started, and moves them from one release to another.
//!
//! # Contract
//!
//! - Each actor is an ordinary process with a memory of its own. Pid, mailbox, links, monitors, timers and open calls
//!   belong to the process, so an upgrade doesn't touch them.
//! - A handler that computes yields each millisecond. One that traps, or exceeds its time or memory, ends its actor.
//! - An actor changes its code between two messages, and only if the new code has read its state.
//! - A module reaches its own group, and what its grants name. Nothing that it returns is trusted.
//!
//! `docs/protocols.md` describes the interface of modules, and `tiebeam-guest` implements it for Rust.

mod abi;
mod actor;
mod durable;
mod engine;
mod error;
mod group;
mod idle_sandboxes;
mod members;
mod module;
mod release;
mod sandbox;
#[cfg(feature = "testkit")]
pub mod testkit;

pub use abi::{Answer, ClusterRequest};
pub use actor::JsonReply;
pub use error::UpgradeError;
pub use group::{ActorGroup, Upgraded};
pub use module::{InvalidModule, Module};
pub use release::{Environment, Release};
