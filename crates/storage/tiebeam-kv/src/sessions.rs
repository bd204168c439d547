//! Remembers the outcome of recent transactions, so that a transaction that is sent twice is applied once.
//!
//! A client opens a session and numbers its transactions. If an acknowledgement is lost, the client sends the
//! transaction again under the same number and gets the original answer. Each request also says up to which number the
//! client has all answers, so the store keeps few outcomes.
//!
//! Further reading: Raft thesis, 6.3; "Implementing Linearizability at Large Scale and Low Latency" (Lee et al., 2015).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_kv_client::Revision;
use tiebeam_kv_client::message::{RequestId, SEQUENCE_WINDOW};

/// The number of sessions that the store remembers. When one more opens, the least recently used one is forgotten.
pub(crate) const SESSIONS_MAX: usize = 10_000;

/// What the store knows of a transaction when it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestStatus {
    /// The transaction was never applied and may be applied now.
    New,
    /// The transaction was applied at this revision.
    Committed(Revision),
    /// A comparison failed the first time. The transaction must not be applied, even if its comparisons hold now.
    Conflicted,
    /// The session is unknown, or the caller has given up on this transaction. It must not be applied.
    Expired,
    /// The sequence number is too far above the lowest pending one.
    BeyondWindow,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sessions {
    /// Sessions by id. The id is the log index at which the session was opened, which is unique.
    open: BTreeMap<u64, Session>,
    /// Session ids by the log index of their last use.
    by_last_use: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    last_used: u64,
    lowest_pending: u64,
    /// Outcomes that the client may still ask for: the revision, or none if a comparison failed.
    outcomes: BTreeMap<u64, Option<Revision>>,
}

impl Sessions {
    /// Opens a session at `index` of the log and returns its id.
    pub(crate) fn open(&mut self, index: u64) -> u64 {
        self.open.insert(index, Session { last_used: index, ..Session::default() });
        self.by_last_use.insert(index, index);
        if self.open.len() > SESSIONS_MAX
            && let Some((_, idle)) = self.by_last_use.pop_first()
        {
            self.open.remove(&idle);
        }
        index
    }

    /// Returns what is known of the transaction that arrives at `index` of the log, and marks its session as used.
    pub(crate) fn lookup(&mut self, index: u64, request: RequestId) -> RequestStatus {
        let RequestId { session: id, sequence, lowest_pending } = request;
        let Some(session) = self.open.get_mut(&id) else { return RequestStatus::Expired };
        self.by_last_use.remove(&session.last_used);
        self.by_last_use.insert(index, id);
        session.last_used = index;
        if lowest_pending > session.lowest_pending {
            session.lowest_pending = lowest_pending;
            session.outcomes = session.outcomes.split_off(&lowest_pending);
        }
        match session.outcomes.get(&sequence) {
            Some(Some(revision)) => RequestStatus::Committed(*revision),
            Some(None) => RequestStatus::Conflicted,
            None if sequence < session.lowest_pending => RequestStatus::Expired,
            None if sequence - session.lowest_pending >= SEQUENCE_WINDOW => RequestStatus::BeyondWindow,
            None => RequestStatus::New,
        }
    }

    /// Records the revision at which a transaction was applied, or none if a comparison failed.
    pub(crate) fn record(&mut self, request: RequestId, outcome: Option<Revision>) {
        if let Some(session) = self.open.get_mut(&request.session) {
            session.outcomes.insert(request.sequence, outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn request(session: u64, sequence: u64, lowest_pending: u64) -> RequestId {
        RequestId { session, sequence, lowest_pending }
    }

    #[test]
    fn answered_requests_are_forgotten_and_never_applied_again() {
        let mut sessions = Sessions::default();
        let id = sessions.open(1);
        for number in 0..3 {
            assert_eq!(sessions.lookup(2 + number, request(id, number, 0)), RequestStatus::New);
            sessions.record(request(id, number, 0), Some(Revision(number + 1)));
        }
        assert_eq!(sessions.lookup(5, request(id, 1, 0)), RequestStatus::Committed(Revision(2)));
        assert_eq!(sessions.lookup(6, request(id, 3, 2)), RequestStatus::New);
        assert_eq!(sessions.open[&id].outcomes.len(), 1);
        // This duplicate arrives late, and nobody waits for its answer.
        assert_eq!(sessions.lookup(7, request(id, 1, 0)), RequestStatus::Expired);
        assert_eq!(sessions.lookup(8, request(id, 2 + SEQUENCE_WINDOW, 2)), RequestStatus::BeyondWindow);
    }

    /// Fails if the store evicts the oldest session instead of the least recently used one.
    #[test]
    fn least_recently_used_session_is_evicted() {
        let mut sessions = Sessions::default();
        let used = sessions.open(1);
        let idle = sessions.open(2);
        assert_eq!(sessions.lookup(3, request(used, 0, 0)), RequestStatus::New);
        for index in 4..4 + SESSIONS_MAX as u64 - 1 {
            sessions.open(index);
        }
        assert_eq!(sessions.lookup(1_000_000, request(idle, 0, 0)), RequestStatus::Expired);
        assert_eq!(sessions.lookup(1_000_001, request(used, 1, 0)), RequestStatus::New);
        assert_eq!((sessions.open.len(), sessions.by_last_use.len()), (SESSIONS_MAX, SESSIONS_MAX));
    }
}
