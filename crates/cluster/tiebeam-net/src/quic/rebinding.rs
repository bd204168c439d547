//! Follows a peer to which a NAT has given a new port (RFC 9000, 9.3).
//!
//! QUIC knows only the address of the handshake, because paths change below it (ADR 0053). So the endpoint passes
//! datagrams from other ports on as if they came from that address. The connection then sends to the port of the last
//! packet that QUIC has accepted, which excludes forged and repeated ones.
//!
//! Another IP address isn't followed. So nobody can direct a connection's traffic at a third party, and the measured
//! round trip time and MTU remain valid.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quinn_proto::ConnectionEvent;
use tiebeam_world::lock;

use super::connection::Inner;
use super::drive::State;
use crate::path::relayed_node;

/// After how many round trips of silence QUIC's own probes may have backed off.
const BACKOFF_ROUND_TRIPS: u32 = 4;

/// Handles a datagram that has come from `from`. `state` is that of `connection`.
pub(super) fn handle_datagram(
    connection: &Inner,
    state: &mut State,
    event: ConnectionEvent,
    from: SocketAddr,
    now: Instant,
) {
    if from == state.path.address || relayed_node(from).is_some() {
        state.handle_event(event, now);
        return;
    }

    let silence = state.last_received.map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
    let accepted_before = accepted_frames(state);
    state.handle_event(event, now);
    if accepted_frames(state) > accepted_before {
        follow_port(connection, state, from, silence);
    }
}

/// Counts the common frames of accepted packets. quinn has no count of these packets themselves.
fn accepted_frames(state: &State) -> u64 {
    let frames = state.proto.stats().frame_rx;
    frames.acks + frames.ping + frames.immediate_ack + frames.stream + frames.crypto
}

fn follow_port(connection: &Inner, state: &mut State, from: SocketAddr, silence: Duration) {
    // A connection that sends through a relay needs the port for its way back.
    if let Some(direct) = lock(&connection.direct_path).as_mut().filter(|direct| direct.differs_in_port(from)) {
        direct.address = from;
    }

    if !state.path.differs_in_port(from) {
        return;
    }
    tracing::debug!(old = %state.path.address, new = %from, "peer sends from another port, following it");
    state.path.address = from;

    // The acknowledgement reveals which packets were lost at the old port. Without the condition, two nodes that have
    // two working ports each could answer each other's pings for ever.
    if silence > state.proto.rtt() * BACKOFF_ROUND_TRIPS {
        state.ping();
    }
}
