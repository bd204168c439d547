//! Runs the durable actors and workflows of programs in other languages.
//!
//! A program has only users' code and a small SDK. It connects to a node, and the node's engines do everything else, so
//! replay, retries and compensations exist once. `docs/reference/sdk-protocol.md` defines the lines between the two.
//!
//! ```text
//! engine of durable actors ── host ── Jobs ──┐
//!                                            ├── Connection ── program
//! engine of workflows ─────── host ── proxy ─┘
//! ```
//!
//! A [`Session`] offers a program's code to the engines for as long as its connection lasts. The connection comes from
//! a [`Listener`] for a deployed program, or from the admin API ([`SdkHost`]) for any other.
//!
//! # Contract
//!
//! - A program is untrusted input. A line that is too long, malformed or out of turn ends its session.
//! - The end of a session fails no attempt and makes no instance stuck. The engines give the work to another host.

mod connection;
mod error;
mod jobs;
#[cfg(feature = "kit")]
pub mod kit;
pub mod limits;
mod listener;
mod protocol;
mod proxy;
mod sdk_host;
mod session;
mod suspects;
#[cfg(test)]
mod tests;

pub use self::connection::Stream;
pub use self::error::SessionEnd;
pub use self::listener::{ADDRESS_VARIABLE, Listener};
pub use self::sdk_host::SdkHost;
pub use self::session::{Engines, Session};
