//! Decides when a replica writes a snapshot, and how many entries its log keeps behind the snapshot.
//!
//! Both decisions consider the number and the size of entries, so that the log stays in proportion to the state: a
//! single key that is written repeatedly must not fill the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::NeededLog;
use crate::checkpoints::State;
use crate::config::GroupConfig;
use crate::snapshot::Meta;
use crate::snapshot_candidates::{SnapshotCandidate, SnapshotCandidates};

/// A checkpoint is due when the new commands are as large as this many snapshot intervals, or as the checkpoint itself
/// if that is larger.
const CHECKPOINT_SNAPSHOTS: u64 = 4;

/// The buffer of a store may have this fraction of [`GroupConfig::snapshot_log_bytes`], since it is in memory.
const FLUSHES_PER_SNAPSHOT_BYTES: u64 = 16;

/// The progress of snapshots and checkpoints of one replica.
#[derive(Debug, Default)]
pub(crate) struct SnapshotProgress {
    /// The size of the commands that were applied since the replica was opened.
    applied_bytes: AtomicU64,
    newest: watch::Sender<NewestSnapshot>,
    /// States that become snapshots later.
    candidates: Mutex<SnapshotCandidates>,
    /// Each builder of a snapshot has a clone.
    builders: Arc<()>,
}

/// The newest snapshot on the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewestSnapshot {
    /// Its metadata, or `None` if the disk has no snapshot.
    pub(crate) meta: Option<Meta>,
    /// The size of the state in it, in bytes.
    pub(crate) state_bytes: u64,
    /// The value of [`SnapshotProgress::applied_bytes`] when a state was last encoded, for a snapshot or as a
    /// candidate.
    applied_bytes: u64,
    /// The number of entries that the newest candidate covers.
    candidate_applied: u64,
    /// The size of the newest candidate in bytes.
    candidate_bytes: u64,
    /// The value of [`SnapshotProgress::applied_bytes`] at the last checkpoint.
    checkpoint_bytes: u64,
    /// Whether the last attempt to write a newer one failed.
    pub(crate) has_failed: bool,
}

impl NewestSnapshot {
    /// Returns the number of entries that the snapshot covers: the Raft index of the last one plus one.
    pub(crate) fn applied(&self) -> u64 {
        self.meta.as_ref().map_or(0, Meta::applied)
    }

    /// Returns whether the next snapshot is due after `applied` entries and `applied_bytes` of commands. One is due
    /// every `every` entries, or when enough bytes were applied; these are at least as many as the state takes.
    pub(crate) fn is_due(&self, config: &GroupConfig, every: u64, applied: u64, applied_bytes: u64) -> bool {
        applied.saturating_sub(self.applied().max(self.candidate_applied)) >= every
            || applied_bytes.saturating_sub(self.applied_bytes)
                >= config.snapshot_log_bytes.max(self.state_bytes).max(self.candidate_bytes)
    }

    /// Returns whether a snapshot is due because a store's buffer has `buffered_bytes`.
    pub(crate) fn is_flush_due(&self, config: &GroupConfig, buffered_bytes: usize) -> bool {
        buffered_bytes as u64 > (config.snapshot_log_bytes / FLUSHES_PER_SNAPSHOT_BYTES).max(self.state_bytes)
    }

    /// Returns the number of entries, counted from the first one ever, that the log no longer needs. `first_within`
    /// returns the Raft index from which on the log takes at most so many bytes.
    pub(crate) fn purgeable_count(&self, config: &GroupConfig, first_within: impl FnOnce(u64) -> u64) -> u64 {
        let by_entries = self.applied().saturating_sub(config.entries_kept);
        let by_bytes = first_within(config.log_bytes_kept.max(self.state_bytes));
        by_entries.max(by_bytes).min(self.applied())
    }
}

impl SnapshotProgress {
    /// Counts a snapshot as being built until the result is dropped.
    pub(crate) fn begin_building(&self) -> Arc<()> {
        Arc::clone(&self.builders)
    }

    pub(crate) fn is_building(&self) -> bool {
        Arc::strong_count(&self.builders) > 1
    }

    /// Counts an applied command of `bytes`.
    pub(crate) fn count_applied(&self, bytes: usize) {
        self.applied_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes.load(Ordering::Relaxed)
    }

    /// Records that the disk has a snapshot with `meta`, which covers `applied_bytes` of commands.
    pub(crate) fn record_saved(&self, meta: &Meta, applied_bytes: u64, state_bytes: u64) {
        let meta = Some(meta.clone());
        self.newest.send_modify(|newest| {
            newest.meta = meta;
            newest.state_bytes = state_bytes;
            newest.applied_bytes = applied_bytes.max(newest.applied_bytes);
            newest.has_failed = false;
        });
    }

    /// Returns whether a new snapshot is due after `applied` entries, with a store's buffer of `buffered_bytes`.
    pub(crate) fn is_due(&self, config: &GroupConfig, every: u64, applied: u64, buffered_bytes: Option<usize>) -> bool {
        let newest = self.newest.borrow();
        newest.is_due(config, every, applied, self.applied_bytes())
            || buffered_bytes.is_some_and(|bytes| newest.is_flush_due(config, bytes))
    }

    /// Returns whether an earlier state should become the snapshot now.
    pub(crate) fn has_due_candidate(&self, needed: NeededLog) -> bool {
        lock(&self.candidates).is_due(needed)
    }

    /// Returns whether a checkpoint is due after `applied_bytes` of commands. Writing one takes several syncs.
    pub(crate) fn is_checkpoint_due(&self, config: &GroupConfig, applied_bytes: u64) -> bool {
        let last = self.newest.borrow().checkpoint_bytes;
        let waiting = lock(&self.candidates);
        let size: u64 = waiting.iter().map(|candidate| candidate.state.len() as u64).sum();
        applied_bytes.saturating_sub(last) >= size.max(CHECKPOINT_SNAPSHOTS * config.snapshot_log_bytes)
    }

    /// Returns whether a checkpoint was written or restored.
    pub(crate) fn has_checkpoint(&self) -> bool {
        self.newest.borrow().checkpoint_bytes > 0 || lock(&self.candidates).iter().next().is_some()
    }

    /// Returns the states for a checkpoint: `now` and the older candidates, the newest last.
    pub(crate) fn checkpoint(&self, now: State, applied_bytes: u64) -> Vec<State> {
        self.newest.send_if_modified(|newest| {
            newest.checkpoint_bytes = applied_bytes;
            false
        });
        let waiting = lock(&self.candidates);
        let older = waiting.iter().filter(|candidate| candidate.meta.last_log_id < now.0.last_log_id);
        let older = older.map(|candidate| (candidate.meta.clone(), Bytes::copy_from_slice(&candidate.state)));
        older.chain([now.clone()]).collect()
    }

    /// Restores the candidates from a checkpoint.
    pub(crate) fn restore(&self, states: Vec<State>) {
        let states =
            states.into_iter().map(|(meta, state)| SnapshotCandidate { meta, applied_bytes: 0, state: state.into() });
        lock(&self.candidates).restore(states);
    }

    /// Adds the current state to the candidates. Returns the state that becomes the snapshot now, if any.
    pub(crate) fn add_and_take_due(&self, now: SnapshotCandidate, needed: NeededLog) -> Option<SnapshotCandidate> {
        let applied = now.meta.last_log_id.map_or(0, |id| id.index() + 1);
        let applied_bytes = now.applied_bytes;
        let state_bytes = now.state.len() as u64;
        let due = lock(&self.candidates).add_and_take_due(now, needed);
        if needed != NeededLog::Nothing {
            // Subscribers aren't notified, because the attempt to write a snapshot hasn't ended yet.
            self.newest.send_if_modified(|newest| {
                newest.candidate_applied = applied;
                newest.candidate_bytes = state_bytes;
                newest.applied_bytes = applied_bytes;
                false
            });
        }
        due
    }

    /// Records that no snapshot was written because none was needed.
    pub(crate) fn record_unneeded(&self) {
        self.newest.send_modify(|newest| newest.has_failed = false);
    }

    /// Records that a snapshot couldn't be written.
    pub(crate) fn record_failure(&self) {
        self.newest.send_modify(|newest| newest.has_failed = true);
    }

    pub(crate) fn newest(&self) -> NewestSnapshot {
        self.newest.borrow().clone()
    }

    /// Returns a receiver that is notified after each attempt to write a snapshot.
    pub(crate) fn watch_attempts(&self) -> watch::Receiver<NewestSnapshot> {
        self.newest.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::type_config::{LogId, StoredMembership, Vote};

    const CONFIG: fn() -> GroupConfig =
        || GroupConfig { entries_kept: 10, snapshot_log_bytes: 1_000, log_bytes_kept: 500, ..GroupConfig::default() };

    /// Returns a snapshot after 100 entries.
    fn newest(state_bytes: u64) -> NewestSnapshot {
        let leader = Vote::new_committed(1, 1).leader_id().to_committed();
        let meta = Meta { last_log_id: Some(LogId::new(leader, 99)), membership: StoredMembership::default() };
        NewestSnapshot { meta: Some(meta), state_bytes, applied_bytes: 5_000, ..NewestSnapshot::default() }
    }

    /// Fails if the size of the commands doesn't count, or if a large state is written again after small changes.
    #[test]
    fn snapshot_is_due_by_entries_and_by_bytes_in_proportion_to_the_state() {
        let is_due = |state, applied, bytes| newest(state).is_due(&CONFIG(), 40, applied, bytes);
        assert_eq!([is_due(9, 139, 5_000), is_due(9, 140, 5_000)], [false, true]);
        assert_eq!([is_due(9, 101, 5_999), is_due(9, 101, 6_000)], [false, true]);
        assert_eq!([is_due(3_000, 101, 7_999), is_due(3_000, 101, 8_000)], [false, true]);
        assert!(!is_due(9, 0, 0), "the state is being rebuilt");
    }

    /// Fails if the log keeps more than either limit allows, or loses an entry that no snapshot covers.
    #[test]
    fn log_keeps_a_bounded_tail_and_all_entries_after_the_snapshot() {
        let purgeable_count = |state, first| newest(state).purgeable_count(&CONFIG(), |_| first);
        assert_eq!([purgeable_count(9, 0), purgeable_count(9, 95), purgeable_count(9, 120)], [90, 95, 100]);
        for (state, kept) in [(9, 500), (3_000, 3_000)] {
            newest(state).purgeable_count(&CONFIG(), |bytes| {
                assert_eq!(bytes, kept);
                0
            });
        }
        assert_eq!(NewestSnapshot::default().purgeable_count(&CONFIG(), |_| 50), 0);
    }
}
