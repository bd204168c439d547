//! Tunnels between two nodes: ordered messages in both directions, with flow control for each tunnel.
//!
//! A tunnel carries one proxied request or one TCP connection. All tunnels between two nodes share one lane, which the
//! receiver always reads. So tunnels take none of the connection's streams, and a stalled one holds nothing of its
//! window.

mod backlog;
mod body;
mod message;
mod multiplexer;
mod window;

pub(crate) use self::body::{TunnelBody, send_body};
pub(crate) use self::message::{DATA_BYTES_MAX, HeaderBlock, Message, Open, RequestHead};
pub(crate) use self::multiplexer::{Tunnel, Tunnels};
