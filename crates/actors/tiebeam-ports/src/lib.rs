//! Runs an outside program as an actor, a [`Port`], and talks to it over its standard streams.
//!
//! - The port and its program end together. The program's exit status or signal is the port's exit reason.
//! - The program has a process group of its own, which is killed when the port ends, however it ends. On Linux the
//!   kernel also kills the group when this process dies.
//! - Calls carry ids, so several may be in flight, and the program may answer them in any order.
//! - Reading never waits for writing. A slow program makes senders wait, and a slow receiver makes the program wait.
//! - Standard error, and output that the [`Protocol`] doesn't define, go to the log and to a [`PortObserver`].
//!
//! A call costs one write, by the port's handler, and one read, by a task that replies to the caller directly.
//!
//! Further reading: "Ports and Port Drivers" in the Erlang reference manual; "Zombie operating system processes" in the
//! documentation of Elixir's `Port`.

mod calls;
mod client;
mod config;
mod deliveries;
mod driver;
mod error;
mod failure;
mod mark;
mod observer;
mod output;
mod port;
mod process_group;
mod protocol;
mod setup;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
mod tether;
mod watchdog;

pub use self::client::PortClient;
pub use self::config::{MESSAGE_BYTES_MAX, PortConfig};
pub use self::deliveries::PortMessage;
pub use self::error::PortError;
#[doc(hidden)]
pub use self::mark::kill_marked;
pub use self::observer::{OUTPUT_LINES_MAX, OutputLine, OutputStream, PortObserver, PortStatus};
pub use self::port::{CloseInput, Message, Port, Request};
pub use self::protocol::Protocol;
#[doc(hidden)]
pub use self::tether::Tether;
