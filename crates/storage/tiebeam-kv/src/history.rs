//! Keeps the most recent changes for watches.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_kv_client::{Change, Changes, Keys, Revision};
use tiebeam_wire::codec;

/// The changes of revisions that are consecutive, except where an epoch begins. The last one is the store's current
/// revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    recent: VecDeque<Arc<Changes>>,
    bytes: usize,
}

impl History {
    /// Adds the changes of the next revision, and drops the oldest ones beyond the limits.
    pub(crate) fn push(&mut self, changes: Changes) {
        self.bytes += size_in_bytes(&changes);
        self.recent.push_back(Arc::new(changes));
        while self.recent.len() > REVISIONS_KEPT_MAX || self.bytes > HISTORY_BYTES_MAX && self.recent.len() > 1 {
            self.pop();
        }
    }

    /// Drops all changes up to and including `revision`.
    pub(crate) fn compact(&mut self, revision: Revision) {
        while self.recent.front().is_some_and(|oldest| oldest.revision <= revision) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        if let Some(oldest) = self.recent.pop_front() {
            self.bytes -= size_in_bytes(&oldest);
        }
    }

    /// Returns about a megabyte of changes after the revision `after`, and the revision up to which they are complete.
    /// `now` is the store's current revision.
    ///
    /// # Errors
    /// Returns the first revision that can be read, if the next one can't.
    pub(crate) fn changes_after(
        &self,
        after: Revision,
        now: Revision,
        keys: Option<&Keys>,
    ) -> Result<(Revision, Vec<Changes>), Revision> {
        if after >= now {
            return Ok((after, Vec::new()));
        }

        let start = self.recent.partition_point(|changes| changes.revision <= after);
        let first = self.recent.get(start).map_or(Revision(now.0 + 1), |next| next.revision);
        // Any other revision before a gap was compacted, was lost, or is that of an earlier cluster.
        let is_known = start > 0 && self.recent[start - 1].revision == after;
        if after.0 + 1 < first.0 && !is_known {
            return Err(first);
        }

        let mut upto = after;
        let mut found = Vec::new();
        let mut bytes = 0;
        for changes in self.recent.range(start..) {
            if let Some(changes) = filtered(changes, keys) {
                bytes += size_in_bytes(&changes);
                if bytes > ANSWER_BYTES_MAX {
                    // This revision alone exceeds the largest answer, so it counts as compacted: the caller has to read
                    // the keys instead.
                    return if found.is_empty() { Err(Revision(changes.revision.0 + 1)) } else { Ok((upto, found)) };
                }
                found.push(changes);
            }

            upto = changes.revision;
            if bytes >= ANSWER_BYTES_TARGET {
                break;
            }
        }
        Ok((upto, found))
    }
}

/// Returns the changes that affect `keys`, or none if there are no such changes.
fn filtered(all: &Changes, keys: Option<&Keys>) -> Option<Changes> {
    let concerns = |change: &&Change| keys.is_none_or(|keys| keys.contains(&change.key));
    let changes: Vec<_> = all.changes.iter().filter(concerns).cloned().collect();
    (!changes.is_empty()).then_some(Changes { revision: all.revision, changes })
}

fn size_in_bytes(changes: &Changes) -> usize {
    let size = |change: &Change| CHANGE_OVERHEAD_BYTES + change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
    changes.changes.iter().map(size).sum()
}

/// The number of revisions in the history.
const REVISIONS_KEPT_MAX: usize = 50_000;
/// The size of all changes in the history, in bytes.
const HISTORY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The approximate size of a change beside its key and value, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 64;
/// The size at which an answer is complete, in bytes.
const ANSWER_BYTES_TARGET: usize = 1024 * 1024;
/// The largest answer, in bytes. Every transaction fits, but the deletion of a hundred thousand keys under one prefix
/// may not.
const ANSWER_BYTES_MAX: usize = codec::VALUE_BYTES_MAX - 32 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(revision: u64, key: &str) -> Changes {
        let change = Change { key: key.to_owned(), value: Some(Bytes::from_static(b"v")), lease: None };
        Changes { revision: Revision(revision), changes: vec![change] }
    }

    fn revisions(found: Result<(Revision, Vec<Changes>), Revision>) -> Vec<u64> {
        found.unwrap().1.iter().map(|changes| changes.revision.0).collect()
    }

    /// Fails if a watch could skip compacted changes without an error, as etcd 3.4.3 did in Jepsen's tests.
    #[test]
    fn compacted_changes_are_reported() {
        let mut history = History::default();
        for revision in 1..=10 {
            history.push(changes(revision, if revision % 2 == 0 { "even" } else { "odd" }));
        }
        let now = Revision(10);
        assert_eq!(revisions(history.changes_after(Revision(7), now, None)), [8, 9, 10]);
        assert_eq!(revisions(history.changes_after(Revision(7), now, Some(&Keys::One("odd".to_owned())))), [9]);
        history.compact(Revision(8));
        assert_eq!(revisions(history.changes_after(Revision(8), now, None)), [9, 10]);
        assert_eq!(history.changes_after(Revision(7), now, None), Err(Revision(9)));
        history.compact(Revision(10));
        assert_eq!(history.changes_after(Revision(9), now, None), Err(Revision(11)));
        assert_eq!(revisions(history.changes_after(Revision(10), now, None)), [0; 0]);
        assert_eq!(history.bytes, 0);
    }

    /// Fails if a watch gets an answer that it can't decode, and asks for it again for ever.
    #[test]
    fn revision_too_large_for_an_answer_is_skipped_with_an_error() {
        let mut history = History::default();
        history.push(changes(1, "a"));
        let gone = |number| Change { key: format!("mass/{number:0>200}"), value: None, lease: None };
        history.push(Changes { revision: Revision(2), changes: (0..80_000).map(gone).collect() });
        history.push(changes(3, "b"));
        let now = Revision(3);
        assert_eq!(revisions(history.changes_after(Revision(0), now, None)), [1]);
        assert_eq!(history.changes_after(Revision(1), now, None), Err(Revision(3)));
        assert_eq!(revisions(history.changes_after(Revision(2), now, None)), [3]);
        // A watch on other keys misses nothing.
        assert_eq!(revisions(history.changes_after(Revision(1), now, Some(&Keys::One("b".to_owned())))), [3]);
    }

    #[test]
    fn oldest_changes_are_dropped_first() {
        let mut history = History::default();
        for revision in 1..=REVISIONS_KEPT_MAX as u64 + 5 {
            history.push(changes(revision, "k"));
        }
        let now = Revision(REVISIONS_KEPT_MAX as u64 + 5);
        assert_eq!(history.changes_after(Revision(4), now, None), Err(Revision(6)));
        assert!(history.changes_after(Revision(5), now, None).is_ok());
    }
}
