//! Queues signals to a node that isn't connected yet and is being dialled for them. Time is an argument.
//!
//! Queued signals are sent in order as soon as the connection is up, before all later ones. If the dial fails, all of
//! them are lost together. Then no signal is accepted until all senders were notified, as after the end of a
//! connection, so that a notified sender can start over.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{Incarnation, Instant, NodeId};
use tokio::sync::Semaphore;

use super::dialler::DIALS_MAX;

/// The maximum size of all signals that wait for one node. Beyond it all of them are dropped and their senders
/// notified, because a gap in the order would be worse.
pub(crate) const NODE_BYTES_MAX: usize = 1024 * 1024;
/// The same limit for all nodes together. A signal beyond it is refused, and the signals that wait for the same node
/// are dropped.
pub(crate) const ALL_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum memory that a queued signal takes besides its bytes.
const SIGNAL_BYTES: usize = 64;

/// How many requests may wait for connections. Further requests fail with `RequestError::Overloaded`.
pub(crate) const REQUESTS_MAX: usize = 1024;

/// Limits the number of concurrent dials and waiting requests.
pub(crate) struct OnDemandLimits {
    pub(super) dials: Semaphore,
    pub(super) requests: Semaphore,
}

impl Default for OnDemandLimits {
    fn default() -> Self {
        Self { dials: Semaphore::new(DIALS_MAX), requests: Semaphore::new(REQUESTS_MAX) }
    }
}

/// A signal that waits for a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueuedSignal {
    pub(crate) lane: usize,
    pub(crate) frame: Bytes,
}

/// The result of queuing a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOutcome {
    /// The signal is queued, and the node is being dialled already.
    Queued,
    /// The signal is queued, and the caller must dial the node; the number identifies the dial.
    Dial(u64),
    /// The signal was refused.
    Refused,
    /// The signal was refused, and the caller must notify the senders of all queued ones
    /// ([`PendingConnections::failure_reported`]).
    Overflow,
}

/// A node that isn't connected.
#[derive(Debug)]
struct PendingPeer {
    state: State,
    /// How many dials failed in a row.
    failures: u32,
}

#[derive(Debug)]
enum State {
    Dialling {
        dial_id: u64,
        waiting: Vec<QueuedSignal>,
        bytes: usize,
        /// The incarnations of the node to which the queued signals are addressed.
        incarnations: BTreeSet<Incarnation>,
    },
    /// Every process with a link, monitor or call to these incarnations is being notified that they are lost.
    Failing { incarnations: BTreeSet<Incarnation> },
    /// The last dial failed, or the connection was lost just now.
    BackingOff { until: Instant },
}

/// The nodes for which connections are pending, at most one entry for each member.
#[derive(Debug)]
pub(crate) struct PendingConnections {
    peers: BTreeMap<NodeId, PendingPeer>,
    backoff: Backoff,
    bytes: usize,
    last_dial_id: u64,
}

impl PendingConnections {
    pub(crate) const fn new(backoff: Backoff) -> Self {
        Self { peers: BTreeMap::new(), backoff, bytes: 0, last_dial_id: 0 }
    }

    /// Queues a signal for this incarnation of a node. Without a signal, this only requests the connection.
    pub(crate) fn enqueue(
        &mut self,
        now: Instant,
        node: NodeId,
        incarnation: Incarnation,
        signal: Option<QueuedSignal>,
    ) -> QueueOutcome {
        let size = signal.as_ref().map_or(0, |signal| signal.frame.len() + SIGNAL_BYTES);
        let failures = match self.peers.get(&node) {
            Some(PendingPeer { state: State::Failing { .. }, .. }) => return QueueOutcome::Refused,
            Some(PendingPeer { state: State::BackingOff { until }, .. }) if now < *until => {
                return QueueOutcome::Refused;
            }
            Some(peer) => peer.failures,
            None => 0,
        };

        if self.bytes + size > ALL_BYTES_MAX {
            return self.overflow(node);
        }

        let peer = self.peers.entry(node).or_insert(PendingPeer { state: State::BackingOff { until: now }, failures });
        let mut outcome = QueueOutcome::Queued;
        if matches!(peer.state, State::BackingOff { .. }) {
            self.last_dial_id += 1;
            outcome = QueueOutcome::Dial(self.last_dial_id);
            let waiting = Vec::new();
            let incarnations = BTreeSet::from([incarnation]);
            peer.state = State::Dialling { dial_id: self.last_dial_id, waiting, bytes: 0, incarnations };
        }

        let State::Dialling { waiting, bytes, incarnations, .. } = &mut peer.state else {
            return QueueOutcome::Refused;
        };
        if size > 0 && *bytes + size > NODE_BYTES_MAX && !waiting.is_empty() {
            return self.overflow(node);
        }

        *bytes += size;
        self.bytes += size;
        incarnations.insert(incarnation);
        waiting.extend(signal);
        outcome
    }

    /// Drops all signals for the node, because a limit is exceeded.
    fn overflow(&mut self, node: NodeId) -> QueueOutcome {
        if self.fail(node, None) { QueueOutcome::Overflow } else { QueueOutcome::Refused }
    }

    /// Returns the queued signals in order, because a connection to the node is up. Returns `None` if senders must be
    /// notified of a failure first.
    pub(crate) fn take_connected(&mut self, node: NodeId) -> Option<Vec<QueuedSignal>> {
        match self.peers.get_mut(&node).map(|peer| &mut peer.state) {
            Some(State::Failing { .. }) => return None,
            Some(State::Dialling { waiting, bytes, .. }) => {
                self.bytes -= *bytes;
                let waiting = std::mem::take(waiting);
                self.peers.remove(&node);
                return Some(waiting);
            }
            Some(State::BackingOff { .. }) | None => {}
        }

        self.peers.remove(&node);
        Some(Vec::new())
    }

    /// Handles a failed dial, and drops the queued signals. `dial_id` identifies the dial, `None` stands for any.
    /// Returns whether senders must be notified.
    pub(crate) fn fail(&mut self, node: NodeId, dial_id: Option<u64>) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let State::Dialling { dial_id: current, bytes, incarnations, .. } = &mut peer.state else { return false };
        if dial_id.is_some_and(|dial_id| dial_id != *current) {
            return false;
        }

        self.bytes -= *bytes;
        let incarnations = std::mem::take(incarnations);
        peer.state = State::Failing { incarnations };
        true
    }

    /// Handles the end of the connection to this incarnation, whose links and monitors will be notified. No entry for
    /// the node may exist.
    pub(crate) fn disconnected(&mut self, node: NodeId, incarnation: Incarnation) {
        let state = State::Failing { incarnations: BTreeSet::from([incarnation]) };
        self.peers.insert(node, PendingPeer { state, failures: 0 });
    }

    /// Returns the incarnations whose loss must be reported, if there is a failure to report.
    pub(crate) fn failed_incarnations(&self, node: NodeId) -> Option<BTreeSet<Incarnation>> {
        match &self.peers.get(&node)?.state {
            State::Failing { incarnations } => Some(incarnations.clone()),
            _ => None,
        }
    }

    /// Records that the failure was reported. The node is dialled again on request, but only after a delay: a notified
    /// sender must have time to learn of the loss before its next signal uses a new connection.
    pub(crate) fn failure_reported(&mut self, now: Instant, node: NodeId, random: u64) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if matches!(peer.state, State::Failing { .. }) {
            peer.state = State::BackingOff { until: now + self.backoff.delay(peer.failures, random) };
            peer.failures = peer.failures.saturating_add(1);
        }

        // Node ids are never reused, so that entries of removed nodes would accumulate.
        let forget_after = self.backoff.max;
        self.peers
            .retain(|_, peer| !matches!(peer.state, State::BackingOff { until } if now.since(until) > forget_after));
    }

    /// Returns whether the node is being dialled.
    pub(crate) fn is_dialling(&self, node: NodeId) -> bool {
        matches!(self.peers.get(&node), Some(PendingPeer { state: State::Dialling { .. }, .. }))
    }

    /// Forgets failed dials of a node that is gone.
    pub(crate) fn forget(&mut self, node: NodeId) {
        if matches!(self.peers.get(&node), Some(PendingPeer { state: State::BackingOff { .. }, .. })) {
            self.peers.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NODE: NodeId = NodeId(7);
    const INCARNATION: Incarnation = Incarnation(3);

    fn at(ms: u64) -> Instant {
        Instant { nanos: ms * 1_000_000 }
    }

    fn pending() -> PendingConnections {
        PendingConnections::new(Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) })
    }

    fn signal(size: usize, byte: u8) -> Option<QueuedSignal> {
        Some(QueuedSignal { lane: usize::from(byte), frame: vec![byte; size].into() })
    }

    fn enqueue_signal(pending: &mut PendingConnections, size: usize, byte: u8) -> QueueOutcome {
        pending.enqueue(at(0), NODE, INCARNATION, signal(size, byte))
    }

    #[test]
    fn queued_signals_are_sent_in_order_once_connected() {
        let mut pending = pending();
        assert_eq!(enqueue_signal(&mut pending, 1, 1), QueueOutcome::Dial(1));
        assert_eq!(
            (enqueue_signal(&mut pending, 1, 2), enqueue_signal(&mut pending, 1, 3)),
            (QueueOutcome::Queued, QueueOutcome::Queued)
        );
        let lanes: Vec<_> = pending.take_connected(NODE).unwrap().into_iter().map(|waiting| waiting.lane).collect();
        assert_eq!((lanes, pending.bytes, pending.peers.len()), (vec![1, 2, 3], 0, 0));
    }

    /// Without this state, a sender that was notified and tried again would have its new links reported as lost
    /// together with the old ones.
    #[test]
    fn signals_are_refused_until_a_failure_is_reported() {
        let mut pending = pending();
        enqueue_signal(&mut pending, 1, 1);
        pending.enqueue(at(0), NODE, Incarnation(2), signal(1, 2));
        assert!(pending.fail(NODE, Some(1)));
        assert_eq!(pending.failed_incarnations(NODE), Some(BTreeSet::from([Incarnation(2), INCARNATION])));
        assert_eq!((enqueue_signal(&mut pending, 1, 3), pending.take_connected(NODE)), (QueueOutcome::Refused, None));
        assert_eq!((pending.fail(NODE, Some(1)), pending.bytes), (false, 0), "the failure is reported once");
        pending.failure_reported(at(0), NODE, u64::MAX);
        assert_eq!(pending.failed_incarnations(NODE), None);
    }

    /// Otherwise each call to an unreachable node would cause a handshake.
    #[test]
    fn backoff_grows_with_each_failed_dial() {
        let mut pending = pending();
        for (number, pause) in [(1, 100), (2, 200), (3, 400)] {
            let now = at(1000 * number);
            assert_eq!(pending.enqueue(now, NODE, INCARNATION, None), QueueOutcome::Dial(number));
            pending.fail(NODE, None);
            pending.failure_reported(now, NODE, u64::MAX);
            assert_eq!(pending.enqueue(at(1000 * number + pause - 1), NODE, INCARNATION, None), QueueOutcome::Refused);
        }
        pending.forget(NODE);
        assert_eq!(pending.enqueue(at(3001), NODE, INCARNATION, None), QueueOutcome::Dial(4));
    }

    /// Edges come and go, always with new ids.
    #[test]
    fn unused_backoff_entries_are_forgotten() {
        let mut pending = pending();
        for node in 0..100 {
            pending.disconnected(NodeId(node), INCARNATION);
            pending.failure_reported(at(node * 1000), NodeId(node), u64::MAX);
        }
        assert_eq!(pending.peers.len(), 6);
    }

    /// A dial that fails late must not drop the signals that wait for the next one.
    #[test]
    fn late_failure_of_an_earlier_dial_does_not_affect_the_current_one() {
        let mut pending = pending();
        enqueue_signal(&mut pending, 1, 1);
        pending.fail(NODE, None);
        pending.failure_reported(at(0), NODE, 0);
        assert_eq!(pending.enqueue(at(500), NODE, INCARNATION, None), QueueOutcome::Dial(2));
        assert!(!pending.fail(NODE, Some(1)));
        assert!(pending.is_dialling(NODE));
    }

    /// Refusing a single signal would leave a gap in the order. Without a limit, a node that doesn't respond could
    /// exhaust this one's memory.
    #[test]
    fn overflow_drops_all_queued_signals_of_the_node() {
        let mut pending = pending();
        assert_eq!(
            enqueue_signal(&mut pending, 2 * NODE_BYTES_MAX, 1),
            QueueOutcome::Dial(1),
            "a single signal is always queued"
        );
        assert_eq!(enqueue_signal(&mut pending, 1, 2), QueueOutcome::Overflow);
        assert_eq!((enqueue_signal(&mut pending, 1, 3), pending.bytes), (QueueOutcome::Refused, 0));
        for node in 100..=164 {
            let outcome = pending.enqueue(at(0), NodeId(node), INCARNATION, signal(NODE_BYTES_MAX - SIGNAL_BYTES, 0));
            assert_eq!(matches!(outcome, QueueOutcome::Dial(_)), node < 164, "{node}: {outcome:?}");
        }
        assert_eq!(pending.enqueue(at(0), NodeId(100), INCARNATION, signal(1, 0)), QueueOutcome::Overflow);
        assert_eq!(pending.bytes, 63 * NODE_BYTES_MAX);
    }

    #[test]
    fn lost_connection_is_reported_before_the_node_is_dialled_again() {
        let mut pending = pending();
        pending.disconnected(NODE, INCARNATION);
        assert_eq!(
            (enqueue_signal(&mut pending, 1, 1), pending.failed_incarnations(NODE).unwrap().len()),
            (QueueOutcome::Refused, 1)
        );
        pending.failure_reported(at(0), NODE, u64::MAX);
        assert_eq!(
            enqueue_signal(&mut pending, 1, 1),
            QueueOutcome::Refused,
            "notified senders get time to handle the loss"
        );
        assert_eq!(pending.enqueue(at(100), NODE, INCARNATION, None), QueueOutcome::Dial(1));
    }
}
