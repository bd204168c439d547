//! Decides which refusals are logged, so that nobody can fill the log by being refused. Time is an argument.
//!
//! The first refusal of a peer for a reason is logged at once. Repetitions are counted, and logged together at most
//! every ten minutes. A peer is identified by the node id in a trusted certificate, so the number of certificates
//! limits the entries. Unauthenticated clients are identified by their address, which they can change freely: at most
//! twenty lines about them are logged per minute.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use crate::refusal::{LogLine, Reason};

/// How long repetitions are counted before they are logged.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// The maximum number of lines about unauthenticated clients within [`WINDOW`]. Further refusals are counted, and
/// logged with the next line.
const UNAUTHENTICATED_LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of remembered refusals. The one that was logged longest ago is removed first.
const KNOWN_MAX: usize = 1024;

/// The peer that was refused, or that refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RefusalPeer {
    /// A node with a trusted certificate.
    Node(NodeId),
    /// The unknown peer at an address that this node has dialled.
    Dialled(SocketAddr),
    /// An unauthenticated client at this address. The port is 0, because a client uses a new one for each attempt.
    Unauthenticated(SocketAddr),
}

#[derive(Debug)]
pub(crate) struct RefusalLog {
    known: BTreeMap<(RefusalPeer, Reason), LastLogged>,
    window_end: Instant,
    lines: u32,
    unlogged: u64,
    /// The number of all refusals by reason.
    counts: BTreeMap<Reason, u64>,
}

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    repeated: u64,
}

impl RefusalLog {
    pub(crate) const fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            window_end: Instant { nanos: 0 },
            lines: 0,
            unlogged: 0,
            counts: BTreeMap::new(),
        }
    }

    /// Records a refusal. Returns the counters to log, or `None` if it isn't logged.
    pub(crate) fn record(&mut self, now: Instant, peer: RefusalPeer, reason: Reason) -> Option<LogLine> {
        *self.counts.entry(reason).or_default() += 1;

        let key = (peer, reason);
        let due = self.known.get(&key).is_none_or(|logged| now.since(logged.at) >= REPEAT_AFTER);
        if !due {
            let logged = self.known.get_mut(&key)?;
            logged.repeated += 1;
            return None;
        }

        if matches!(peer, RefusalPeer::Unauthenticated(_)) && !self.has_room(now) {
            self.unlogged += 1;
            return None;
        }

        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&key) {
            let oldest = self.known.iter().min_by_key(|(_, logged)| logged.at).map(|(key, _)| *key);
            if let Some(oldest) = oldest {
                self.known.remove(&oldest);
            }
        }
        let repeated = self.known.insert(key, LastLogged { at: now, repeated: 0 }).map_or(0, |logged| logged.repeated);
        Some(LogLine { repeated, unlogged: std::mem::take(&mut self.unlogged) })
    }

    /// Forgets the refusals of `node`, which was accepted, so that its next refusal is logged at once.
    pub(crate) fn accepted(&mut self, node: NodeId) {
        self.known.retain(|(peer, _), _| *peer != RefusalPeer::Node(node));
    }

    /// Returns the number of refusals by reason.
    pub(crate) const fn counts(&self) -> &BTreeMap<Reason, u64> {
        &self.counts
    }

    fn has_room(&mut self, now: Instant) -> bool {
        if now >= self.window_end {
            self.window_end = now + WINDOW;
            self.lines = 0;
        }
        self.lines += 1;
        self.lines <= UNAUTHENTICATED_LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant { nanos: seconds * 1_000_000_000 }
    }

    fn unauthenticated(n: u32) -> RefusalPeer {
        RefusalPeer::Unauthenticated(SocketAddr::from((n.to_be_bytes(), 0)))
    }

    #[test]
    fn refusal_of_a_node_is_logged_once_and_later_with_its_count() {
        let mut log = RefusalLog::new();
        let node = RefusalPeer::Node(NodeId(7));
        assert_eq!(log.record(at(0), node, Reason::Revoked), Some(LogLine { repeated: 0, unlogged: 0 }));
        for second in 1..600 {
            assert_eq!(log.record(at(second), node, Reason::Revoked), None);
        }
        assert!(log.record(at(10), node, Reason::WrongCookie).is_some(), "another reason is logged at once");
        assert_eq!(log.record(at(600), node, Reason::Revoked), Some(LogLine { repeated: 599, unlogged: 0 }));
        log.accepted(NodeId(7));
        assert_eq!(log.record(at(601), node, Reason::Revoked), Some(LogLine { repeated: 0, unlogged: 0 }));
    }

    /// A client can change its address freely, so one line for each address would let it fill the log.
    #[test]
    fn unauthenticated_clients_share_a_log_budget_and_are_counted() {
        let mut log = RefusalLog::new();
        let logged = (0..5000).filter(|n| log.record(at(1), unauthenticated(*n), Reason::TooSlow).is_some()).count();
        assert_eq!(logged, 20);
        assert_eq!(
            log.record(at(62), unauthenticated(9999), Reason::TooSlow),
            Some(LogLine { repeated: 0, unlogged: 4980 })
        );
        assert!(log.known.len() < 30);
    }

    #[test]
    fn number_of_remembered_refusals_is_bounded() {
        let mut log = RefusalLog::new();
        for node in 0..5000 {
            assert!(log.record(at(node), RefusalPeer::Node(NodeId(node)), Reason::Lost).is_some());
        }
        assert_eq!(log.known.len(), KNOWN_MAX);
    }
}
