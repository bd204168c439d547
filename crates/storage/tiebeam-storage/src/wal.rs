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
//! [`Wal::open`] rebuilds the groups from the segments (`wal/recovery.rs`). `wal.md` describes the files.

mod blob;
mod checkpoint;
mod config;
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

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use tiebeam_metrics::Scrape;
use tiebeam_wire::{GroupId, Instant};

pub use blob::{BLOB_OWNER_BYTES, Blob, BlobPosition};
pub use config::{Config, QUEUE_BATCHES_MAX, SEGMENT_BYTES_LIMIT, WRITE_BYTES_MAX};
pub use entry::Entry;
pub use error::{Blocked, Corruption, OpenError, ReadError, WriteError};
pub use group_log::GroupLog;
pub use recovery::{Recovered, TornTail};
pub use state_slot::StateSlot;
use tiebeam_world::lock;
pub use writer::Driver;

use crate::disk::Disk;
use group::Group;
use metrics::WriterMetrics;
use open_files::OpenFiles;
use open_log::OpenLog;
use queue::{Queue, WakeWriter};
use writer::Writer;
use writer_id::WriterId;

/// The lock file in the data directory.
pub const LOCK_FILE: &str = "lock";

/// The directory of the segments and blob files, within the data directory.
const SEGMENTS_DIR: &str = "wal";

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
    /// The queue, the groups and the open files, which the writer and each [`GroupLog`] use too.
    shared: Arc<OpenLog>,
    /// The writer thread. `None` after [`Wal::close`], and if a [`Driver`] writes instead.
    writer: Mutex<Option<JoinHandle<()>>>,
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
        let (shared, writer, recovered) = Self::load(config, disk, None)?;
        let writer = Mutex::new(Some(writer::start(writer)?));
        Ok((Self { shared, writer }, recovered))
    }

    /// Opens a log without threads, for simulations. It writes only when its [`Driver`] is called. `wake` is
    /// called when there is something to write, and must not access the log. Callers never wait for room in the queue.
    ///
    /// # Errors
    /// Fails as [`Wal::open`] does.
    pub fn open_driven(
        config: Config,
        disk: Arc<dyn Disk>,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Self, Driver, Recovered), OpenError> {
        let (shared, writer, recovered) = Self::load(config, disk, Some(Box::new(wake)))?;
        Ok((Self { shared, writer: Mutex::default() }, Driver::new(writer), recovered))
    }

    /// Locks the directory and recovers the log. The caller decides where the returned writer runs.
    fn load(
        config: Config,
        disk: Arc<dyn Disk>,
        wake: Option<WakeWriter>,
    ) -> Result<(Arc<OpenLog>, Writer, Recovered), OpenError> {
        config.check()?;
        let start = tiebeam_world::now();

        create_dir(&*disk, &config.dir)?;
        let directory_lock = disk.lock(&config.dir.join(LOCK_FILE)).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => OpenError::Locked { dir: config.dir.clone() },
            _ => OpenError::Io { operation: "lock", path: config.dir.join(LOCK_FILE), source },
        })?;

        let wal_dir = config.dir.join(SEGMENTS_DIR);
        create_dir(&*disk, &wal_dir)?;
        let log = recovery::recover(&wal_dir, &*disk)?;

        let shared = Arc::new(OpenLog {
            queue: Queue::new(&config, wake),
            files: OpenFiles::new(wal_dir.clone(), Arc::clone(&disk)),
            groups: Mutex::new(BTreeMap::new()),
            cached_bytes: AtomicU64::new(0),
            current_segment: AtomicU64::new(log.current.seq),
            writer_metrics: WriterMetrics::default(),
            opening: start..tiebeam_world::now(),
            blocked: Mutex::default(),
            stalled_ticks: Default::default(),
            directory_lock: Mutex::new(Some(directory_lock)),
            config,
        });

        let recovered = log.recovered.clone();
        let writer = Writer::new(Arc::clone(&shared), disk, wal_dir, log);
        Ok((shared, writer, recovered))
    }

    /// Returns the log of a group, which is empty if nothing was written to it. Cheap.
    #[must_use]
    pub fn group(&self, group: GroupId) -> GroupLog {
        let mut groups = self.shared.groups();
        let group = groups.entry(group).or_insert_with(|| Arc::new(Group::empty(group)));
        GroupLog::new(Arc::clone(group), Arc::clone(&self.shared))
    }

    /// Returns all groups that have data, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.shared.groups().values().filter(|group| group.lock().exists).map(|group| group.id).collect()
    }

    /// Lets a full queue accept writes instead of blocking their threads, which a hung disk would do for ever. Callers
    /// must then wait for [`GroupLog::poll_room`] or for their earlier writes.
    pub fn never_block_callers(&self) {
        self.shared.queue.never_block();
    }

    /// Checks whether each thread that writes makes progress. Call it once a second.
    pub fn tick(&self) {
        for writer in WriterId::all() {
            if self.shared.queue.has_work(writer) {
                self.shared.stalled_ticks[writer.index()].fetch_add(1, Ordering::Relaxed);
            } else {
                self.shared.note_progress(writer);
            }
        }
    }

    /// Returns whether a thread has writes to do, and the disk hasn't answered it for ten [ticks](Wal::tick).
    #[must_use]
    pub fn is_hung(&self) -> bool {
        self.shared.stalled_ticks.iter().any(|ticks| ticks.load(Ordering::Relaxed) >= STALLED_TICKS_MAX)
    }

    /// Returns whether writes are waiting for disk space, file handles, memory or a hung disk. They continue by
    /// themselves.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.is_hung() || self.shared.shortage().is_some()
    }

    /// Returns why writes are waiting, or none if they are not.
    #[must_use]
    pub fn blocked(&self) -> Option<Blocked> {
        if self.is_hung() {
            return Some(Blocked::by_hang("write", self.shared.config.dir.join(SEGMENTS_DIR)));
        }
        self.shared.shortage()
    }

    /// Returns when opening the log began.
    #[must_use]
    pub fn opened_at(&self) -> Instant {
        self.shared.opening.start
    }

    /// Writes the metrics of the log.
    pub fn measure(&self, scrape: &mut Scrape) {
        self.shared.writer_metrics.measure(scrape);

        let took = self.shared.opening.end.since(self.shared.opening.start).as_secs_f64();
        scrape.gauge("tiebeam_storage_recovery_seconds", "How long the start took to read and verify the log.", took);

        let help = "1 while writes wait for disk space, file handles or memory.";
        scrape.gauge("tiebeam_storage_full", help, u32::from(self.shared.shortage().is_some()));
    }

    /// Writes all queued writes, marks the log as closed properly, and ends its threads. Blocks until then.
    /// Afterwards [`GroupLog`] refuses writes, and the directory can be opened again.
    ///
    /// After a proper close, any damage to the log is reported and can't be mistaken for a torn tail.
    pub fn close(&self) {
        self.shared.queue.close();

        let writer = lock(&self.writer).take();
        // If a callback drops the last handle, this runs on the writer thread, which can't wait for itself.
        if let Some(writer) = writer.filter(|writer| writer.thread().id() != std::thread::current().id()) {
            // A panic of the writer was logged, and has stopped the log.
            drop(writer.join());
            // Nothing is written any more, even if handles still exist.
            drop(lock(&self.shared.directory_lock).take());
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.close();
    }
}

fn create_dir(disk: &dyn Disk, path: &Path) -> Result<(), OpenError> {
    disk.create_dir(path).map_err(|source| OpenError::Io {
        operation: "create directory",
        path: path.to_owned(),
        source,
    })
}
