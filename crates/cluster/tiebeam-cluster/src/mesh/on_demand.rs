//! Connects two edges when one sends the other something, and keeps the connection until one of them stops.
//!
//! Signals sent in the meantime are queued ([`PendingConnections`](super::pending::PendingConnections)). If the dial
//! fails, all senders are notified once, as at the end of a connection. A cast is lost then, as with any lost
//! connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tiebeam_actor::{NoConnection, RemoteSignal};
use tiebeam_net::{FRAME_BYTES_MAX, Peer};
use tiebeam_registry::context::spawn;
use tiebeam_registry::request::RequestError;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;
use tracing::Instrument as _;

use super::dialler::Outcome;
use super::pending::{QueueOutcome, QueuedSignal};
use crate::mesh;
use crate::node::Node;

/// How long to wait for the other connection when two nodes dialled each other.
const CROSSED_DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a handshake at a node's own address may take: many times a round trip around the world.
const DIRECT_DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// Queues a signal until `to` is connected. The caller must hold the lock on the sessions, which must not contain
/// `to`.
pub(crate) fn queue_signal(
    node: &Arc<Node>,
    to: NodeId,
    lane: usize,
    signal: &RemoteSignal,
) -> Result<(), NoConnection> {
    let reachable = node.incarnation_through_cores(to).ok_or(NoConnection)?;

    let mut frame = BytesMut::new();
    signal.write(&mut frame);
    if frame.len() > FRAME_BYTES_MAX {
        tracing::debug!(peer = %to, bytes = frame.len(), limit = FRAME_BYTES_MAX, "signal not sent: it is too large");

        return Err(NoConnection);
    }

    // A link to a process of an earlier incarnation must be reported as lost with that incarnation.
    let (_, receiver) = signal.pair();
    let incarnation = receiver.map_or(reachable, |pid| pid.incarnation);
    match request_connection(node, to, incarnation, Some(QueuedSignal { lane, frame: frame.into() })) {
        QueueOutcome::Queued | QueueOutcome::Dial(_) => Ok(()),
        QueueOutcome::Refused | QueueOutcome::Overflow => Err(NoConnection),
    }
}

/// Returns the connection to a node, after making it if necessary. Cancel safe: the connection is made anyway.
pub(crate) async fn connect(node: &Arc<Node>, to: NodeId) -> Result<Peer, RequestError> {
    let connected_peer = || node.sessions().get(&to).map(|session| session.peer.clone());
    if let Some(peer) = connected_peer() {
        return Ok(peer);
    }

    let incarnation = node.incarnation_through_cores(to).ok_or(RequestError::Unreachable(to))?;
    let _permit = node.on_demand_limits.requests.try_acquire().map_err(|_| RequestError::Overloaded(to))?;

    let mut version = node.version.subscribe();
    let outcome = {
        let sessions = node.sessions();
        // A connection that came up in the meantime has taken the queued signals; a second dial would be useless.
        if sessions.contains_key(&to) { QueueOutcome::Queued } else { request_connection(node, to, incarnation, None) }
    };
    if matches!(outcome, QueueOutcome::Refused | QueueOutcome::Overflow) {
        return Err(RequestError::Unreachable(to));
    }

    loop {
        version.borrow_and_update();
        if let Some(peer) = connected_peer() {
            return Ok(peer);
        }
        if !lock(&node.pending).is_dialling(to) {
            return Err(RequestError::Unreachable(to));
        }
        version.changed().await.map_err(|_| RequestError::Unreachable(to))?;
    }
}

/// Requests a connection and performs the resulting action.
fn request_connection(
    node: &Arc<Node>,
    to: NodeId,
    incarnation: Incarnation,
    signal: Option<QueuedSignal>,
) -> QueueOutcome {
    let outcome = lock(&node.pending).enqueue(tiebeam_world::now(), to, incarnation, signal);
    match outcome {
        QueueOutcome::Dial(dial_id) => {
            tracing::debug!(peer = %to, %incarnation, "connecting on demand");
            let dialling = dial(Arc::clone(node), to, dial_id).instrument(mesh::peer_span(to));
            drop(spawn(&node.runtime, "cluster.dial", dialling));
        }
        QueueOutcome::Overflow => {
            tracing::warn!(peer = %to, "too many signals wait for a connection, all are dropped");
            report_failure(node, to);
        }
        QueueOutcome::Queued | QueueOutcome::Refused => {}
    }
    outcome
}

/// Drops everything that waits for a node that is gone.
pub(crate) fn abandon(node: &Arc<Node>, to: NodeId) {
    let failed = {
        let mut pending = lock(&node.pending);
        pending.forget(to);
        pending.fail(to, None)
    };
    if failed {
        tracing::debug!(peer = %to, "dropping the waiting signals: no core reaches the node any more");
        report_failure(node, to);
    }
}

/// Dials a node for the signals that wait for it, and notifies their senders if no connection results.
async fn dial(node: Arc<Node>, to: NodeId, dial_id: u64) {
    let outcome = {
        let _permit = node.on_demand_limits.dials.acquire().await;
        match dial_directly(&node, to).await {
            // An edge of an earlier release answers no probes, but accepts a relayed handshake.
            Outcome::Failed if node.config.relay && lock(&node.pending).is_dialling(to) => {
                tracing::debug!(peer = %to, "no answer at the node's own address, dialling through a core");
                // The relay of an earlier connection may no longer reach the node.
                lock(&node.links.last_relays).remove(&to);
                mesh::finish_dial(&node, node.endpoint.dial_relayed(to).await).await
            }
            outcome => outcome,
        }
    };

    if outcome == Outcome::Answered(to) {
        let mut version = node.version.subscribe();
        let is_over = |_: &_| node.sessions().contains_key(&to) || !lock(&node.pending).is_dialling(to);
        // Both nodes dialled, and the other connection was chosen: it will come up soon.
        let _ = tiebeam_world::timeout(CROSSED_DIAL_TIME_MAX, version.wait_for(is_over)).await;
    }

    let failed = {
        // Hold the lock on the sessions, so that no connection can take the queued signals during the check.
        let sessions = node.sessions();
        !sessions.contains_key(&to) && lock(&node.pending).fail(to, Some(dial_id))
    };
    if failed {
        tracing::debug!(peer = %to, "can't connect to node");
        report_failure(&node, to);
    }
}

/// Dials a node at its own address, with a short timeout, because a relay may still reach it.
async fn dial_directly(node: &Arc<Node>, to: NodeId) -> Outcome {
    let Some(address) = node.view().reached_through_cores(to).map(|member| member.address) else {
        return Outcome::Failed;
    };
    mesh::spawn_relayed_dial(node, to, address);
    match tiebeam_world::timeout(DIRECT_DIAL_TIME_MAX, node.endpoint.dial(address, Some(to))).await {
        Ok(dialled) => mesh::finish_dial(node, dialled).await,
        Err(_) => Outcome::Failed,
    }
}

/// Notifies the senders of all signals that wait for a connection that failed.
fn report_failure(node: &Arc<Node>, to: NodeId) {
    let reporter = Arc::clone(node);
    let reporting = async move {
        let pair = mesh::pair_lock(&reporter, to);
        let _chosen = pair.lock().await;
        report_failed(&reporter, to);
    };
    drop(spawn(&node.runtime, "cluster.dial", reporting));
}

/// Notifies all senders of a failed connection once, if there are any. Requires the pair lock.
pub(super) fn report_failed(node: &Node, to: NodeId) {
    let Some(incarnations) = lock(&node.pending).failed_incarnations(to) else { return };
    for incarnation in incarnations {
        node.system.node_down(to, incarnation);
    }

    lock(&node.pending).failure_reported(tiebeam_world::now(), to, tiebeam_world::random());
    node.notify_subscribers();
}
