//! Drives quinn's protocol state machine: processes datagrams, and passes the frames of lanes directly to their
//! handlers.
//!
//! quinn-proto implements QUIC. This module replaces the IO of quinn, optimized for nodes that exchange small messages
//! ([ADR 0030](../../../../docs/adr/0030-quic-driven-by-hand.md)). The sending thread writes its packets itself. The
//! receiving thread decrypts packets, decodes frames and passes them on, without a task in between. Handshakes and
//! requests are ordinary futures.
//!
//! One thread at a time reads the socket and finds the connection of each datagram. It also does the rest, unless the
//! load has moved that connection to another shard (`inbox.rs`).
//!
//! Locks are taken in this order, each for a short time: the socket's `receiver`, a connection's inbox (so that frames
//! of a lane stay in order), the connection, a lane or the endpoint's own lock. Handlers are called with at most the
//! first two held.
//!
//! Further reading: quinn's `endpoint.rs` and `connection.rs`, whose rules for wakers and dropped handles apply here.

mod busy_poll;
mod congestion;
mod connection;
mod drive;
mod endpoint;
mod inbox;
mod lanes;
mod rebinding;
mod socket;
mod stream;
mod timers;

pub use busy_poll::Polled;
pub(crate) use congestion::Congestion;
pub(crate) use connection::{Connection, ConnectionRef};
pub(crate) use endpoint::{Endpoint, Incoming, SilenceLimits};
pub(crate) use lanes::{FrameReceiver, LaneQueue};
pub(crate) use socket::{ClosedPort, Socket, UdpSocket};
pub(crate) use stream::{ReadError, ReadExactError, RecvStream, SendStream, WriteError};
