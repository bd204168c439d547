//! Drives quinn's protocol state machine: processes datagrams, and passes the frames of lanes directly to their
//! handlers.
//!
//! quinn-proto implements QUIC. This module replaces the IO of quinn, optimized for nodes that exchange small messages
//! ([ADR 0030](../../../../docs/adr/0030-quic-driven-by-hand.md)). The sending thread writes its packets itself. The
//! receiving thread decrypts packets, decodes frames and passes them on, without a task in between. Handshakes and
//! requests are ordinary futures.
//!
//! Locks are taken in this order, each for a short time: `receive` (held by one thread at a time, so that frames of a
//! lane stay in order), a connection, a lane or the endpoint's own lock. Handlers are called with only `receive` held.
//!
//! Further reading: quinn's `endpoint.rs` and `connection.rs`, whose rules for wakers and dropped handles apply here.

mod busy_poll;
mod congestion;
mod connection;
mod drive;
mod endpoint;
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
