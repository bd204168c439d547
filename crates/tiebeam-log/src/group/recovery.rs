//! Measures how long the replicas on a node's disk take after its start until they are up to date.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_world::lock;
use tokio::sync::watch;

use super::replica::Replica;

/// The recovery of all replicas of a node.
#[derive(Default)]
pub(crate) struct Recovery {
    pending: AtomicU64,
    /// The time from opening the log until the latest replica had recovered.
    took: Mutex<Duration>,
}

/// The number of entries that were committed when a replica first heard from a leader.
pub(super) type RecoveryTarget = watch::Sender<Option<u64>>;

/// Counts a replica as recovering until it is dropped, which also happens if the replica is removed.
struct Pending(Arc<Recovery>);

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Recovery {
    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let help = "Time from opening the log at the start until the latest of its replicas had caught up.";
        scrape.gauge("tiebeam_log_recovery_seconds", help, lock(&self.took).as_secs_f64());
        let help = "Replicas that were opened from the log and have not caught up yet.";
        scrape.gauge("tiebeam_log_recovering_replicas", help, self.pending.load(Ordering::Relaxed));
    }
}

impl Replica {
    /// Takes note that a leader has `committed` entries.
    pub(super) fn set_recovery_target(&self, committed: u64) {
        self.recovery_target.send_if_modified(|target| target.is_none() && target.replace(committed).is_none());
    }

    /// Returns the task that waits until this replica has caught up with its leader, or leads and has applied its log.
    pub(super) fn measure_recovery(self: Arc<Self>) -> impl Future<Output = ()> {
        self.parts.recovery.pending.fetch_add(1, Ordering::Relaxed);
        let pending = Pending(Arc::clone(&self.parts.recovery));
        async move {
            let (mut targets, mut leadership) = (self.recovery_target.subscribe(), self.watch_leadership());
            // The senders live as long as the replica, so no wait fails.
            let target = tokio::select! {
                target = targets.wait_for(Option::is_some) => target.ok().and_then(|target| *target),
                _ = leadership.wait_for(|now| now.leader == Some(self.parts.node)) => None,
            };
            let target = target.unwrap_or_else(|| self.store().count());
            let _ = self.shared.applied().wait_for(|applied| *applied >= target).await;
            *lock(&pending.0.took) = tiebeam_world::now().since(self.parts.wal.opened_at());
        }
    }
}
