//! Keeps earlier states until the log before one of them is no longer needed. That state becomes the snapshot.
//!
//! A replica that receives a snapshot gets no entries from before it. Where the log itself is the data, a snapshot of
//! the newest state would therefore lose records. So a snapshot is made of an earlier state, the newest one that
//! precedes every entry that is still needed.

use std::collections::VecDeque;

use crate::NeededLog;
use crate::snapshot::Meta;

/// The maximum number of states. When there is one more, every second state is dropped, so that the others remain
/// spread over the log.
const CANDIDATES_MAX: usize = 8;

/// An encoded state that may become a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotCandidate {
    pub(crate) meta: Meta,
    /// The size of all commands that the state covers.
    pub(crate) applied_bytes: u64,
    pub(crate) state: Vec<u8>,
}

/// States in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct SnapshotCandidates(VecDeque<SnapshotCandidate>);

impl SnapshotCandidate {
    /// Returns the number of entries that the state covers.
    fn applied(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index() + 1)
    }
}

impl SnapshotCandidates {
    /// Returns whether a state precedes all entries that are needed.
    pub(crate) fn is_due(&self, needed: NeededLog) -> bool {
        matches!((self.0.front(), needed), (Some(oldest), NeededLog::From(first)) if oldest.applied() <= first)
    }

    /// Restores the states of a checkpoint.
    pub(crate) fn restore(&mut self, states: impl Iterator<Item = SnapshotCandidate>) {
        self.0 = states.collect();
    }

    /// Returns all states, the oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &SnapshotCandidate> {
        self.0.iter()
    }

    /// Adds the current state. Returns the state that becomes the snapshot now, if any.
    pub(crate) fn add_and_take_due(&mut self, now: SnapshotCandidate, needed: NeededLog) -> Option<SnapshotCandidate> {
        let first = match needed {
            NeededLog::Nothing => {
                self.0.clear();
                return Some(now);
            }
            NeededLog::Everything => return None,
            NeededLog::From(first) => first,
        };

        // A state that is no newer than the last one adds nothing.
        if self.0.back().is_none_or(|newest| newest.applied() < now.applied()) {
            self.0.push_back(now);
        }

        let count = self.0.iter().take_while(|candidate| candidate.applied() <= first).count();
        let due = self.0.drain(..count).next_back();

        if self.0.len() > CANDIDATES_MAX {
            let mut number = 0;
            self.0.retain(|_| {
                number += 1;
                number % 2 == 1
            });
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::type_config::{LogId, StoredMembership, Vote};

    /// A state after `applied` entries.
    fn state(applied: u64) -> SnapshotCandidate {
        let leader = Vote::new_committed(1, 1).leader_id().to_committed();
        let last_log_id = applied.checked_sub(1).map(|index| LogId::new(leader, index));
        let meta = Meta { last_log_id, membership: StoredMembership::default() };
        SnapshotCandidate { meta, applied_bytes: 0, state: Vec::new() }
    }

    /// Fails if a snapshot could cover an entry that is needed: a replica that gets it would lack that entry.
    #[test]
    fn snapshot_is_the_newest_state_before_all_needed_entries() {
        let mut states = SnapshotCandidates::default();
        let mut add = |applied, needed| states.add_and_take_due(state(applied), needed).map(|state| state.applied());
        assert_eq!(add(10, NeededLog::From(5)), None);
        assert_eq!(add(20, NeededLog::From(5)), None);
        assert_eq!(add(30, NeededLog::From(25)), Some(20));
        assert_eq!(add(30, NeededLog::From(29)), None);
        assert_eq!(add(30, NeededLog::From(30)), Some(30));
        assert_eq!(add(40, NeededLog::Nothing), Some(40));
        assert_eq!(add(50, NeededLog::Everything), None);
        assert!(!states.is_due(NeededLog::From(99)));
    }

    #[test]
    fn candidates_are_bounded_and_keep_the_oldest() {
        let mut states = SnapshotCandidates::default();
        for applied in 10..1_000 {
            assert!(states.add_and_take_due(state(applied), NeededLog::From(5)).is_none());
            assert!(states.0.len() <= CANDIDATES_MAX);
        }
        assert!(!states.is_due(NeededLog::From(9)));
        assert!(states.is_due(NeededLog::From(10)));
    }
}
