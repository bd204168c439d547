//! Runs workflow code on another node than the leader of its partition.
//!
//! Each node with workflow code has a `CodeHost`, which is a member of one process group for each workflow. A leader
//! that lacks the code starts a `Relay` in place of the instance's actor, which hands the instance to one of these
//! hosts.
//!
//! ```text
//! leader   InstanceSupervisor ── link ── Relay ── Proposer
//!                                         │ monitors in both directions
//! host     CodeHost ───────────── link ── HostedInstance
//! ```
//!
//! The host holds no durable state and never writes to the log. The relay proposes each record with its own term, so a
//! host is fenced as its leader is, and can't write after its relay has ended. When either actor or the connection is
//! lost, the other one stops, and the leader loads the instance again.

mod host;
mod hosted;
mod message;
mod relay;

pub(super) use self::host::CodeHost;
pub use self::host::{code_host, spawn_code_host};
pub(super) use self::relay::Relay;
