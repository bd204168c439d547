use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use super::group::Group;
use super::metrics::WriterMetrics;
use super::open_files::OpenFiles;
use super::queue::Queue;
use super::writer_id::WriterId;
use super::{Blocked, Config, WriteError};
use crate::disk::DiskLock;

/// The pause between retries while disk space, file handles or memory are exhausted.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(200);

/// An open log: the state that its handles and its threads share.
pub(crate) struct OpenLog {
    pub(super) config: Config,
    pub(super) queue: Queue,
    pub(super) files: OpenFiles,
    pub(super) groups: Mutex<BTreeMap<GroupId, Arc<Group>>>,
    /// The size of all cached entries of all groups.
    pub(super) cached_bytes: Arc<AtomicU64>,
    /// The same for each log of the node.
    pub(super) cached_by_all: Vec<Arc<AtomicU64>>,
    /// The number of the segment that is being written.
    pub(super) current_segment: AtomicU64,
    pub(super) writer_metrics: Arc<WriterMetrics>,
    /// How long this log's writer has written and synced.
    pub(super) busy_nanos: AtomicU64,
    /// The writers that wait for disk space, file handles or memory.
    pub(super) blocked: Mutex<BTreeMap<WriterId, Blocked>>,
    /// Whether `blocked` has any. Each command asks, and shouldn't take a lock for that.
    pub(super) has_shortage: AtomicBool,
    /// For how many ticks each writer has had work and made no progress.
    pub(super) stalled_ticks: [AtomicU64; WriterId::COUNT],
    /// Locks the directory against other processes and other [`Wal`](super::Wal)s. None after all logs are closed.
    pub(super) directory_lock: Arc<Mutex<Option<Box<dyn DiskLock>>>>,
}

impl OpenLog {
    /// Records that the disk has answered `writer`. One batch may take many syncs, and a slow disk doesn't hang.
    pub(super) fn note_progress(&self, writer: WriterId) {
        self.stalled_ticks[writer.index()].store(0, Ordering::Relaxed);
    }

    /// Returns how much this log may cache: what the others leave of the limit, but at least its equal share. Only a log
    /// that writes can evict, so one that has become idle may keep more than its share.
    pub(super) fn cache_limit(&self) -> u64 {
        let limit = self.config.cache_bytes_max as u64;
        let others = self.cached_by_all.iter().filter(|cached| !Arc::ptr_eq(cached, &self.cached_bytes));
        let left = limit.saturating_sub(others.map(|cached| cached.load(Ordering::Relaxed)).sum());
        left.max(limit / self.cached_by_all.len() as u64)
    }

    /// Counts a tick for each writer that has work.
    pub(super) fn tick(&self) {
        for writer in WriterId::all() {
            if self.queue.has_work(writer) {
                self.stalled_ticks[writer.index()].fetch_add(1, Ordering::Relaxed);
            } else {
                self.note_progress(writer);
            }
        }
    }

    /// Returns what a writer lacks, if one waits for disk space, file handles or memory.
    pub(super) fn shortage(&self) -> Option<Blocked> {
        if !self.has_shortage.load(Ordering::Acquire) {
            return None;
        }
        lock(&self.blocked).values().next().cloned()
    }

    /// Repeats `write` while disk space, file handles or memory are exhausted. Unlike after a failed sync, that is
    /// safe: the operating system has reported that it didn't accept the bytes, and nothing relies on them before they
    /// are synced.
    pub(super) fn retry_on_shortage<T>(
        &self,
        writer: WriterId,
        mut write: impl FnMut() -> Result<T, WriteError>,
    ) -> Result<T, WriteError> {
        loop {
            let result = write();
            self.note_progress(writer);

            let blocked = result.as_ref().err().and_then(WriteError::blocked);
            let Some(blocked) = blocked.filter(|_| self.queue.sleep_unless_closed(SHORTAGE_PAUSE)) else {
                if result.is_ok() {
                    self.end_shortage(writer);
                }
                return result;
            };

            self.note_shortage(writer, blocked);
        }
    }

    fn note_shortage(&self, writer: WriterId, reason: Blocked) {
        let mut blocked = lock(&self.blocked);
        let is_first = blocked.is_empty();
        blocked.insert(writer, reason.clone());
        self.has_shortage.store(true, Ordering::Release);
        drop(blocked);

        if is_first {
            tracing::error!("{reason}");
        }
    }

    fn end_shortage(&self, writer: WriterId) {
        let mut blocked = lock(&self.blocked);
        let was_last = blocked.remove(&writer).is_some() && blocked.is_empty();
        self.has_shortage.store(!blocked.is_empty(), Ordering::Release);
        drop(blocked);

        if was_last {
            tracing::info!("disk accepts writes again");
        }
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Group>>> {
        self.groups.lock().expect("no code panics while it holds the table of groups")
    }
}

impl fmt::Debug for OpenLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenLog").field("dir", &self.config.dir).finish_non_exhaustive()
    }
}
