//! Accepts TCP connections, and limits how many are open.
//!
//! Each connection takes a file descriptor, and a node also needs some for its log and for other nodes. So each of its
//! listeners takes these steps for a client:
//!
//! 1. [`accept()`] or [`accept_until`] waits for the connection, and tries again after errors.
//! 2. [`ConnectionLimit::admit`] gives it a [`Slot`]. At the limit, the listener's [`Eviction`] may close another one.
//! 3. If there is no slot, [`Refusals`] tells the client so, where the protocol has an answer for that.
//!
//! The limits, the timeouts and the metrics belong to each listener.

mod accept;
mod limit;
mod refusals;

pub use self::accept::{accept, accept_until};
pub use self::limit::{ConnectionId, ConnectionLimit, Eviction, NoEviction, OpenConnections, Slot};
pub use self::refusals::Refusals;
