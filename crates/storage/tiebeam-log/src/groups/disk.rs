//! Notices a disk whose calls don't return, and moves the node's leaderships away from it.
//!
//! If the write-ahead log hangs, replicas take no entries. If only another file does, they go on: a volume for old
//! records that all cores share must not stop the keys.
//!
//! Time is counted in [ticks](Groups::tick), so a process that was suspended doesn't blame its disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use futures::{FutureExt, StreamExt, stream};
use tiebeam_cluster::Exclusion;
use tiebeam_storage::Blocked;
use tiebeam_storage::disk::{Disk, PendingCall};
use tiebeam_wire::GroupId;
use tiebeam_world::{Task, lock};

use super::{CONCURRENT_GROUPS_MAX, Groups};
use crate::checkpoints::wait_until_flushed;
use crate::group::Replica;

/// The number of ticks after which one call of the disk hangs. The log gets fewer, because its writes are small.
const CALL_TICKS_MAX: u32 = 20;

/// What the last ticks have found.
#[derive(Default)]
pub(super) struct DiskWatch {
    /// The oldest call that hasn't returned.
    call: Option<PendingCall>,
    /// For how many ticks it has been the oldest.
    call_ticks: u32,
    /// The latest attempt to transfer all leaderships.
    transfers: Option<Task<()>>,
}

impl Groups {
    /// Returns which call of the disk hangs, in words, if one does.
    #[must_use]
    pub fn hung_disk(&self) -> Option<String> {
        if self.inner.wal.is_hung() {
            return self.inner.wal.blocked().map(|blocked| blocked.to_string());
        }
        lock(&self.inner.disk_watch).hang().map(|hang| hang.to_string())
    }

    /// Returns whether the disk hangs, but not for the log, so that the replicas still take entries.
    #[must_use]
    pub fn hangs_beside_log(&self) -> bool {
        !self.inner.wal.is_blocked() && self.hung_disk().is_some()
    }

    /// Returns whether the log and each volume complete a write within `timeout`.
    pub fn probe_disk(&self, timeout: Duration) -> BoxFuture<'_, bool> {
        let probe = async move {
            if self.blocked().is_some() || self.exclusions().current().is_some() {
                return false;
            }

            // The thread keeps the turn, so that a hung disk takes only one thread.
            let turn = Arc::clone(&self.inner.probe_turn).lock_owned().await;
            let disk = self.disk();
            let volumes = tiebeam_world::blocking(move || {
                disk.probe();
                drop(turn);
            });
            let log = self.inner.wal.group(GroupId::META);
            let (is_flushed, probed) = join(wait_until_flushed(&log), volumes).await;
            is_flushed && probed.is_ok()
        };
        tiebeam_world::timeout(timeout, probe).map(|works| works.unwrap_or(false)).boxed()
    }

    /// Waits until a call of the disk hangs, and describes it. It needs no [ticks](Groups::tick), so it also works
    /// while the node stops.
    pub async fn until_disk_hangs(&self) -> String {
        let mut watch = {
            let known = lock(&self.inner.disk_watch);
            DiskWatch { call: known.call.clone(), call_ticks: known.call_ticks, transfers: None }
        };
        loop {
            tiebeam_world::sleep(Duration::from_secs(1)).await;
            watch.observe(self.disk().pending_call());
            if let Some(hang) = watch.hang() {
                return hang.to_string();
            }
        }
    }

    /// Returns the disk on which the replicas are.
    #[must_use]
    pub fn disk(&self) -> Arc<dyn Disk> {
        let (disk, _) = self.inner.snapshots.location();
        Arc::clone(disk)
    }

    pub(super) fn watch_disk(&self) {
        self.inner.wal.tick();
        lock(&self.inner.disk_watch).observe(self.disk().pending_call());

        let hang = self.hung_disk();
        let was_hung = self.inner.rules.has_hung_disk.swap(hang.is_some(), Ordering::Relaxed);
        match &hang {
            Some(hang) if !was_hung => tracing::error!("{hang}; hint: check the volume; other cores lead meanwhile"),
            None if was_hung => tracing::info!("disk answers again"),
            _ => {}
        }

        if hang.is_some() {
            self.give_up_leaderships(self.inner.replicas());
        } else if self.exclusions().contains(Exclusion::FilesLost) {
            let mut replicas = self.inner.replicas();
            replicas.retain(|replica| replica.leaves_leading_to_others());
            self.give_up_leaderships(replicas);
        }
    }

    /// Begins to transfer the leaderships of `replicas`, unless the last attempt is still under way.
    fn give_up_leaderships(&self, replicas: Vec<Arc<Replica>>) {
        let mut watch = lock(&self.inner.disk_watch);
        if watch.transfers.as_ref().is_none_or(Task::is_finished) {
            let transfer = |replica: Arc<Replica>| async move {
                replica.recall_heard_leader();
                replica.transfer_leadership().await;
            };
            let transfers = stream::iter(replicas).for_each_concurrent(CONCURRENT_GROUPS_MAX, transfer);
            watch.transfers = Some(tiebeam_world::spawn("log.hung_disk", transfers.boxed()));
        }
    }
}

impl DiskWatch {
    fn observe(&mut self, call: Option<PendingCall>) {
        self.call_ticks = if call == self.call { self.call_ticks.saturating_add(1) } else { 1 };
        self.call = call;
    }

    fn hang(&self) -> Option<Blocked> {
        let call = self.call.as_ref().filter(|_| self.call_ticks >= CALL_TICKS_MAX)?;
        Some(Blocked::by_hang(call.operation, call.path.to_path_buf()))
    }
}
