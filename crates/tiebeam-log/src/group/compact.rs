//! Writes snapshots when they are due, and purges the entries that they cover.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tiebeam_resilience::Backoff;

use super::replica::Replica;

/// How long a replica waits for a snapshot before it requests one again. A request while one is being written has no
/// effect.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Growing pauses after failed snapshots, because writing a large state takes long.
const RETRY_PAUSE: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(60) };

impl Replica {
    /// Keeps the log's size in proportion to the state, for as long as the replica lives.
    pub(super) async fn compact(self: Arc<Self>, every: u64) {
        let (mut applied, progress) = (self.shared.applied(), &self.shared.snapshots);
        // An earlier version may have kept more entries.
        self.purge().await;
        let mut failures = 0;
        loop {
            // Even if nothing can be purged, the encoded states speed up the next start.
            let is_due = |now: &u64| {
                progress.has_due_candidate(self.shared.read().needed_log())
                    || progress.newest().is_due(&self.parts.config, every, *now, progress.applied_bytes())
            };
            if applied.wait_for(is_due).await.is_err() {
                return;
            }
            let mut attempts = progress.watch_attempts();
            // An error means that the core has ended, which `watch` takes care of.
            let is_triggered = self.raft().trigger().snapshot().await.is_ok();
            let has_ended = async { is_triggered && attempts.changed().await.is_ok() };
            if matches!(tiebeam_world::timeout(SNAPSHOT_TIMEOUT, has_ended).await, Ok(true))
                && !progress.newest().has_failed
            {
                failures = 0;
                self.purge().await;
            } else {
                tiebeam_world::sleep(RETRY_PAUSE.delay(failures, tiebeam_world::random())).await;
                failures += 1;
            }
        }
    }

    /// Purges the entries that the newest snapshot covers, except for those that lagging followers may still need.
    async fn purge(&self) {
        let newest = self.shared.snapshots.newest();
        let store = self.store();
        let purgeable_count = newest.purgeable_count(&self.parts.config, |bytes| store.first_within(bytes));
        if purgeable_count <= store.first() {
            return;
        }
        // The core purges only up to the snapshot that it knows of, and it learns of a new one a little later.
        let raft = self.raft();
        let mut metrics = raft.data_metrics();
        while metrics.borrow_watched().snapshot.map_or(0, |id| id.index() + 1) < newest.applied() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        if let Err(error) = raft.trigger().purge_log(purgeable_count - 1).await {
            tracing::warn!(group = %self.id, %error, "log not purged");
        }
    }
}
