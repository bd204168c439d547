//! Writes snapshots when they are due, and purges the entries that they cover.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use tiebeam_resilience::Backoff;
use tiebeam_world::blocking_io;

use super::replica::Replica;
use crate::term_starts::TermStarts;

/// How long a replica waits for a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// How often it repeats its request while no snapshot is being written. The core ignores a request for a moment after
/// an attempt that has brought no newer snapshot.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// How long a replica waits until its core knows of a snapshot. One that has restarted meanwhile learns only of the
/// next.
const CORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Growing pauses after failed snapshots, because writing a large state takes long.
const RETRY_PAUSE: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(60) };

/// How many of the newest segments of the node's log [`Group::shorten_log`](crate::Group::shorten_log) leaves alone.
const SEGMENTS_KEPT: u64 = 4;

impl Replica {
    /// Keeps the log's size in proportion to the state, for as long as the replica lives.
    pub(super) async fn compact(self: Arc<Self>) {
        // An earlier version may have kept more entries.
        self.purge(0).await;

        let mut failures = 0;
        loop {
            // Even if nothing can be purged, the encoded states speed up the next start.
            while !self.shared.is_snapshot_due(&self.parts.config) {
                self.shared.snapshot_due.notified().await;
            }

            tracing::debug!(group = %self.id, applied = *self.shared.applied().borrow(), "a snapshot is due");
            if self.attempt_snapshot().await {
                failures = 0;
                self.purge(0).await;
            } else {
                let pause = RETRY_PAUSE.delay(failures, tiebeam_world::random());
                tracing::debug!(group = %self.id, failures, ?pause, "snapshot has failed or takes long, retrying");
                tiebeam_world::sleep(pause).await;
                failures += 1;
            }
        }
    }

    /// Makes the snapshot cover all entries that are applied now, and purges those that keep old segments of the
    /// node's log. Returns whether it does so.
    pub(super) fn shorten_log(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let wanted = *self.shared.applied().borrow();
            let is_covered = || self.shared.snapshots.newest().applied() >= wanted;
            // The first attempt may have begun earlier, with an older state.
            for _ in 0..2 {
                if is_covered() || !self.attempt_snapshot().await {
                    break;
                }
            }

            self.purge(self.store().count_before_segments(SEGMENTS_KEPT).unwrap_or(0)).await;
            is_covered()
        })
    }

    /// Returns whether applied entries keep old segments of the node's log.
    pub(super) fn keeps_old_segments(&self) -> bool {
        let store = self.store();
        let applied = *self.shared.applied().borrow();
        store.first() < applied && store.count_before_segments(SEGMENTS_KEPT).is_some()
    }

    /// Requests a snapshot, and returns whether an attempt to write one has ended without a failure.
    async fn attempt_snapshot(&self) -> bool {
        let progress = &self.shared.snapshots;
        let Ok(raft) = self.raft().await else { return false };
        // The core ignores a request until it knows that the last snapshot is written.
        self.until_core_knows(progress.newest().applied()).await;

        let mut attempts = progress.watch_attempts();
        let has_ended = async {
            loop {
                // An error means that the core has ended, which `run_cores` takes care of.
                if !progress.is_building() && raft.trigger().snapshot().await.is_err() {
                    return false;
                }
                if let Ok(changed) = tiebeam_world::timeout(REQUEST_INTERVAL, attempts.changed()).await {
                    return changed.is_ok();
                }
            }
        };
        matches!(tiebeam_world::timeout(SNAPSHOT_TIMEOUT, has_ended).await, Ok(true)) && !progress.newest().has_failed
    }

    /// Purges the entries that the newest snapshot covers. Keeps those that lagging followers may still need, unless
    /// they are among the first `count_min`.
    async fn purge(&self, count_min: u64) {
        let newest = self.shared.snapshots.newest();
        let store = self.store();
        let purgeable_count = newest.purgeable_count(&self.parts.config, |bytes| store.first_within(bytes));
        let purgeable_count = purgeable_count.max(count_min.min(newest.applied()));
        if purgeable_count <= store.first() {
            return;
        }

        tracing::debug!(group = %self.id, first = store.first(), new_first = purgeable_count, "purging the log");

        // The purge goes on without the record, because it may be what frees a full disk.
        let starts = TermStarts { group: self.id, snapshots: self.parts.snapshots.clone() };
        if let Err(error) = blocking_io(move || starts.record(&store, purgeable_count)).await {
            tracing::warn!(group = %self.id, %error, "terms of the purged entries not recorded");
        }

        let Ok(raft) = self.raft().await else { return };
        // The core purges only up to the snapshot that it knows of, and it learns of a new one a little later.
        self.until_core_knows(newest.applied()).await;
        if let Err(error) = raft.trigger().purge_log(purgeable_count - 1).await {
            tracing::warn!(group = %self.id, %error, "log not purged");
        }
    }

    /// Waits until the core knows of a snapshot of `applied` entries, or has ended, but not for long.
    async fn until_core_knows(&self, applied: u64) {
        let Ok(raft) = self.raft().await else { return };
        let mut metrics = raft.data_metrics();
        let known = async {
            while metrics.borrow_watched().snapshot.map_or(0, |id| id.index() + 1) < applied {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tiebeam_world::timeout(CORE_TIMEOUT, known).await;
    }
}
