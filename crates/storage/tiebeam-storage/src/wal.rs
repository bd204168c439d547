//! The write-ahead log that all groups of a node share.
//!
//! An entry takes this way:
//!
//! 1. [`GroupLog::append`] keeps it in its group's memory, where readers find it at once, and puts the write into the
//!    queue of the node (`wal/queue.rs`).
//! 2. If it has a blob, the queue holds it and its group's later writes (`wal/held_writes.rs`), until one of several
//!    threads has synced that blob (`wal/writer/blob_writer.rs`).
//! 3. The writer thread takes all waiting writes as one batch, appends them to the current segment, and syncs once
//!    (`wal/writer.rs`).
//! 4. Only then does it run the callback of each write. That is the acknowledgement on which Raft relies.
//!
//! A node may have several logs, each with its own queue and threads (`wal/directory.rs`). A group stays in one of them.
//!
//! [`Wal::open`] rebuilds the groups from the segments (`wal/recovery.rs`). `wal.md` describes the files.

mod blob;
mod checkpoint;
mod config;
pub(crate) mod directory;
mod entry;
mod error;
mod group;
mod group_log;
mod held_writes;
mod metrics;
mod open_files;
mod open_log;
mod queue;
mod read;
mod recovery;
mod segment;
mod state_slot;
mod write;
mod writer;
mod writer_id;

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use tiebeam_metrics::Scrape;
use tiebeam_wire::{GroupId, Instant};

pub use blob::{BLOB_OWNER_BYTES, Blob, BlobPosition};
pub use config::{Config, LOGS_MAX, QUEUE_BATCHES_MAX, SEGMENT_BYTES_LIMIT, WRITE_BYTES_MAX};
pub use entry::{Entry, SplitEntry};
pub use error::{Blocked, Corruption, OpenError, ReadError, WriteError};
pub use group_log::GroupLog;
pub use recovery::{Recovered, TornTail};
pub use state_slot::StateSlot;
use tiebeam_world::lock;
pub use writer::Driver;

use crate::disk::Disk;
use directory::{Directory, log_dir};
use group::Group;
use open_log::OpenLog;

/// The lock file in the data directory.
pub const LOCK_FILE: &str = "lock";

/// The number of [ticks](Wal::tick) without any progress after which the log hangs.
const STALLED_TICKS_MAX: u64 = 10;

/// The write-ahead log of a node, shared by all groups.
///
/// The writes of all groups enter one queue. A writer thread takes all pending writes as one batch, writes and syncs
/// them, and runs their callbacks. Meanwhile the next batch collects, so no timer is needed. A failed write or sync
/// stops the log for good. If the disk is full or no file handles are available, writes wait.
///
/// Dropping the log closes it; see [`Wal::close`].
#[derive(Debug)]
pub struct Wal {
    /// The queue, the groups and the open files of each log, which its writer and each [`GroupLog`] use too.
    logs: Vec<Arc<OpenLog>>,
    /// How many of them get new groups.
    used_logs: usize,
    /// When reading the segments began and ended.
    opening: Range<Instant>,
    /// The writer threads. None after [`Wal::close`], and if a [`Driver`] writes instead.
    writers: Mutex<Vec<JoinHandle<()>>>,
}

impl Wal {
    /// Opens or creates the log in `config.dir`: locks the directory, verifies every record, and removes a torn tail.
    ///
    /// Blocks until all segments are read.
    ///
    /// # Errors
    /// Returns [`OpenError::Locked`] if another process uses the directory, [`OpenError::Corrupt`] or
    /// [`OpenError::MissingSegment`] if data is damaged, which leaves the disk unchanged, and [`OpenError::Io`] or
    /// [`OpenError::Config`].
    pub fn open(config: Config, disk: Arc<dyn Disk>) -> Result<(Self, Recovered), OpenError> {
        Self::open_with_logs(config, 1, disk)
    }

    /// As [`Wal::open`], but spreads new groups over `logs` logs, which write and sync side by side. Existing groups
    /// stay where they are, also in a log beyond that number. The logs share the cache; other limits hold for each.
    ///
    /// # Errors
    /// Fails as [`Wal::open`] does, and with [`OpenError::Config`] unless `logs` is from 1 to [`LOGS_MAX`].
    pub fn open_with_logs(config: Config, logs: usize, disk: Arc<dyn Disk>) -> Result<(Self, Recovered), OpenError> {
        if !(1..=LOGS_MAX).contains(&logs) {
            return Err(OpenError::Config { field: "logs" });
        }
        let began = tiebeam_world::now();
        let directory = Directory::lock(config, disk)?;
        let count = directory.existing_logs()?.max(logs);

        let mut all = Recovered::default();
        let mut loaded = Vec::new();
        let mut writers = Vec::new();
        for number in 0..count {
            let (log, writer, recovered) = directory.load(number, count, None)?;
            all.segments += recovered.segments;
            all.records += recovered.records;
            all.torn = all.torn.or(recovered.torn);
            loaded.push(log);
            writers.push(writer);
        }
        directory.record_count(count)?;

        let wal =
            Self { logs: loaded, used_logs: logs, opening: began..tiebeam_world::now(), writers: Mutex::default() };
        for writer in writers {
            let thread = writer::start(writer)?;
            lock(&wal.writers).push(thread);
        }
        Ok((wal, all))
    }

    /// Opens a log without threads, for simulations. It writes only when its [`Driver`] is called. `wake` is
    /// called when there is something to write, and must not access the log. Callers never wait for room in the queue.
    ///
    /// # Errors
    /// Fails as [`Wal::open`] does, and with [`OpenError::Config`] if the directory has several logs.
    pub fn open_driven(
        config: Config,
        disk: Arc<dyn Disk>,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Self, Driver, Recovered), OpenError> {
        let began = tiebeam_world::now();
        let directory = Directory::lock(config, disk)?;
        if directory.existing_logs()? > 1 {
            return Err(OpenError::Config { field: "logs" });
        }

        let (log, writer, recovered) = directory.load(0, 1, Some(Box::new(wake)))?;
        let wal =
            Self { logs: vec![log], used_logs: 1, opening: began..tiebeam_world::now(), writers: Mutex::default() };
        Ok((wal, Driver::new(writer), recovered))
    }

    /// Returns the log of a group, which is empty if nothing was written to it. Cheap.
    #[must_use]
    pub fn group(&self, group: GroupId) -> GroupLog {
        let known = |log: &Arc<OpenLog>| Some(GroupLog::new(Arc::clone(log.groups().get(&group)?), Arc::clone(log)));
        if let Some(known) = self.logs.iter().find_map(known) {
            return known;
        }

        let log = &self.logs[(group.0 % self.used_logs as u64) as usize];
        let mut groups = log.groups();
        let group = groups.entry(group).or_insert_with(|| Arc::new(Group::empty(group)));
        GroupLog::new(Arc::clone(group), Arc::clone(log))
    }

    /// Returns all groups that have data, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        let mut groups = Vec::new();
        for log in &self.logs {
            groups.extend(log.groups().values().filter(|group| group.lock().exists).map(|group| group.id));
        }
        groups.sort_unstable();
        groups
    }

    /// Returns for each log how many groups have data in it.
    #[must_use]
    pub fn groups_by_log(&self) -> Vec<usize> {
        self.logs.iter().map(|log| log.groups().values().filter(|group| group.lock().exists).count()).collect()
    }

    /// Lets a full queue accept writes instead of blocking their threads, which a hung disk would do for ever. Callers
    /// must then wait for [`GroupLog::poll_room`] or for their earlier writes.
    pub fn never_block_callers(&self) {
        self.logs.iter().for_each(|log| log.queue.never_block());
    }

    /// Checks whether each thread that writes makes progress. Call it once a second.
    pub fn tick(&self) {
        self.logs.iter().for_each(|log| log.tick());
    }

    /// Returns whether a thread has writes to do, and the disk hasn't answered it for ten [ticks](Wal::tick).
    #[must_use]
    pub fn is_hung(&self) -> bool {
        let mut stalls = self.logs.iter().flat_map(|log| &log.stalled_ticks);
        stalls.any(|ticks| ticks.load(Ordering::Relaxed) >= STALLED_TICKS_MAX)
    }

    fn shortage(&self) -> Option<Blocked> {
        self.logs.iter().find_map(|log| log.shortage())
    }

    /// Returns whether writes are waiting for disk space, file handles, memory or a hung disk. They continue by
    /// themselves.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.is_hung() || self.shortage().is_some()
    }

    /// Returns why writes are waiting, or none if they are not.
    #[must_use]
    pub fn blocked(&self) -> Option<Blocked> {
        if self.is_hung() {
            return Some(Blocked::by_hang("write", log_dir(&self.logs[0].config.dir, 0)));
        }
        self.shortage()
    }

    /// Returns when opening the log began.
    #[must_use]
    pub fn opened_at(&self) -> Instant {
        self.opening.start
    }

    /// Writes the metrics of the log.
    pub fn measure(&self, scrape: &mut Scrape) {
        self.logs[0].writer_metrics.measure(scrape);

        let labels = || (0..self.logs.len()).map(|number| [number.to_string()]);
        let help = "Replicas that write to each of the node's logs.";
        scrape.gauges("tiebeam_storage_log_replicas", help, ["log"], labels().zip(self.groups_by_log()));

        let busy_seconds = self.logs.iter().map(|log| log.busy_nanos.load(Ordering::Relaxed) as f64 / 1e9);
        let help = "Time in which the thread of each log has written or synced.";
        scrape.counters("tiebeam_storage_log_busy_seconds_total", help, ["log"], labels().zip(busy_seconds));

        let took = self.opening.end.since(self.opening.start).as_secs_f64();
        scrape.gauge("tiebeam_storage_recovery_seconds", "How long the start took to read and verify the log.", took);

        let help = "1 while writes wait for disk space, file handles or memory.";
        scrape.gauge("tiebeam_storage_full", help, u32::from(self.shortage().is_some()));
    }

    /// Writes all queued writes, marks the log as closed properly, and ends its threads. Blocks until then.
    /// Afterwards [`GroupLog`] refuses writes, and the directory can be opened again.
    ///
    /// After a proper close, any damage to the log is reported and can't be mistaken for a torn tail.
    pub fn close(&self) {
        self.logs.iter().for_each(|log| log.queue.close());

        // If a callback drops the last handle, this runs on a writer thread, which can't wait for itself.
        let writers = std::mem::take(&mut *lock(&self.writers));
        let is_writer = writers.iter().any(|writer| writer.thread().id() == std::thread::current().id());
        if is_writer || writers.is_empty() {
            return;
        }

        for writer in writers {
            // A panic of the writer was logged, and has stopped its log.
            drop(writer.join());
        }
        // Nothing is written any more, even if handles still exist.
        drop(lock(&self.logs[0].directory_lock).take());
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.close();
    }
}
