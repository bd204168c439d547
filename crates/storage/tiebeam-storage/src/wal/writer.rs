mod blob_files;
mod blob_writer;
mod closer;
mod encoded_batch;
mod relocate;
mod usage;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use tiebeam_wire::GroupId;
use tiebeam_world::{error_chain, lock};

use super::checkpoint::GroupCheckpoint;
use super::entry::Location;
use super::group::Group;
use super::open_log::OpenLog;
use super::recovery::RecoveredLog;
use super::segment::{Segment, SegmentStart, StartStep, start_segment};
use super::write::{Change, Write};
use super::writer_id::WriterId;
use super::{OpenError, SEGMENT_BYTES_LIMIT, StateSlot, WriteError};
use crate::disk::{Disk, is_shortage};
use crate::format::{Batch, BatchBuilder, RecordKind};
use blob_files::BlobFiles;
use blob_writer::{BlobThreads, BlobWriter};
use closer::Closer;
use encoded_batch::{BatchPosition, EncodedBatch, PreparedBatch};
use usage::SegmentUsage;

/// The length of the eviction queue. Beyond it, the oldest entries leave the cache early.
const CACHE_STEPS_MAX: usize = 1 << 16;
/// A buffer larger than this many full batches is freed after use.
const BUFFER_BATCHES_MAX: usize = 2;

/// Starts the writer thread, which ends after all other threads of the log.
pub(crate) fn start(mut writer: Writer) -> Result<JoinHandle<()>, OpenError> {
    let shared = Arc::clone(&writer.shared);
    let dir = writer.dir.clone();
    let not_started = |source| OpenError::Io { operation: "start the writer thread", path: dir.clone(), source };
    writer.closer = Closer::start().map_err(not_started)?;
    let blob_threads = BlobThreads::start(writer.blob_writer(WriterId::FIRST_OF_BLOBS)).map_err(not_started)?;

    let run = move || {
        tiebeam_world::shorten_time_slices();
        shared.queue.register_writer_thread();
        if catch_unwind(AssertUnwindSafe(|| writer.run())).is_err() {
            tracing::error!(dir = %writer.dir.display(), "write-ahead log stopped for good: its writer panicked");
            complete_all(shared.queue.fail(WriteError::Panicked), &Err(WriteError::Panicked));
        }
        drop(blob_threads);
    };

    // The writer has its own thread, since a sync takes milliseconds and must not block an async worker.
    let spawned = std::thread::Builder::new().name("wal-writer".to_owned()).spawn(run);
    spawned.map_err(not_started)
}

/// Writes queued batches on the caller's thread, for logs without a writer thread.
pub struct Driver(Writer);

impl Driver {
    pub(crate) fn new(writer: Writer) -> Self {
        writer.shared.queue.register_writer_thread();
        Self(writer)
    }

    /// Writes and syncs one batch, and runs its callbacks. Returns whether there was one. Must be called on the thread
    /// that opened the log.
    ///
    /// Also writes the next blobs of each group. If other writes are due, they pass the entries of these blobs, as they
    /// do in a log with threads.
    pub fn write(&mut self) -> bool {
        let writer = &mut self.0;
        let passing = writer.shared.queue.take_batch_if_due();

        let blob_writer = writer.blob_writer(WriterId::SEGMENTS);
        let written = writer.shared.queue.take_blob_jobs().iter().try_for_each(|job| blob_writer.write(job));
        if written.is_err() {
            // The batch was taken before the writes that are still queued, so it is answered before them.
            complete_all(passing.unwrap_or_default(), &written);
            writer.stop_on_error(&written);
            return false;
        }

        let batch = passing.or_else(|| writer.shared.queue.take_batch_if_due());
        batch.is_some_and(|batch| writer.process_batch(batch))
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("dir", &self.0.dir).finish_non_exhaustive()
    }
}

/// Writes the current segment, and tracks the state of all groups on the disk.
pub(crate) struct Writer {
    shared: Arc<OpenLog>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    current: Segment,
    next_batch: u64,
    usage: SegmentUsage,
    /// Shared with the threads that write blobs.
    blob_files: Arc<Mutex<BlobFiles>>,
    closer: Closer,
    /// The size of the blobs that this process has written for the current segment. They count as a part of it.
    blob_bytes: u64,
    /// Whether the current batch started a new segment.
    has_rolled: bool,
    /// The content of a checkpoint at this moment.
    groups: BTreeMap<GroupId, GroupCheckpoint>,
    /// The order in which cached entries reached the disk: a group, and the index of its last entry at that point.
    eviction_queue: VecDeque<(Arc<Group>, u64)>,
    buffer: Vec<u8>,
    prepared: Option<PreparedBatch>,
}

impl Writer {
    /// Continues from a recovered log.
    pub(crate) fn new(shared: Arc<OpenLog>, disk: Arc<dyn Disk>, dir: PathBuf, recovered: RecoveredLog) -> Self {
        let mut usage = SegmentUsage::default();
        for seq in &recovered.segments {
            usage.add_segment(*seq);
        }

        let mut groups = BTreeMap::new();
        let mut blob_files = BlobFiles::default();
        for (id, group) in recovered.groups {
            for blob in group.blobs.values() {
                blob_files.add(blob.file);
            }
            for location in &group.located {
                usage.add(location.segment, [location]);
            }
            groups.insert(id, GroupCheckpoint { purged: group.purged, last: group.last, slots: group.slots.clone() });
            shared.groups().insert(id, Arc::new(Group::recovered(id, group)));
        }

        Self {
            disk,
            dir,
            current: recovered.current,
            next_batch: recovered.next_batch,
            has_rolled: false,
            usage,
            blob_files: Arc::new(Mutex::new(blob_files)),
            closer: Closer::default(),
            blob_bytes: 0,
            groups,
            eviction_queue: VecDeque::new(),
            buffer: Vec::new(),
            prepared: None,
            shared,
        }
    }

    fn blob_writer(&self, id: WriterId) -> BlobWriter {
        BlobWriter {
            id,
            shared: Arc::clone(&self.shared),
            disk: Arc::clone(&self.disk),
            files: Arc::clone(&self.blob_files),
        }
    }

    fn run(&mut self) {
        while let Some(batch) = self.shared.queue.wait_for_batch() {
            if !self.process_batch(batch) {
                return;
            }
        }

        let closed = match self.shared.queue.failure() {
            Some(error_of_blobs) => Err(error_of_blobs),
            None => self.close(),
        };
        self.stop_on_error(&closed);
    }

    fn close(&mut self) -> Result<(), WriteError> {
        self.write_to_current_segment(|records| {
            records.push(RecordKind::Closed, GroupId(0), 0, b"");
        })?;
        self.trim()?;
        tracing::debug!(segment = self.current.seq, bytes = self.current.len, "log closed properly");
        Ok(())
    }

    /// Writes a batch, runs its callbacks, and cleans up segments and cache. Returns whether the log can continue.
    fn process_batch(&mut self, batch: Vec<Write>) -> bool {
        let written = self.write(&batch).map(|locations| self.apply_batch(&batch, locations));
        let result = written.and_then(|()| self.replace_entries(&batch));

        let has_failed = self.stop_on_error(&result);
        complete_all(batch, &result);
        if has_failed {
            return false;
        }

        self.evict();
        // Relocate entries after the callbacks, so that no caller waits for it.
        let relocated = if std::mem::take(&mut self.has_rolled) { self.relocate() } else { Ok(()) };
        let dropped = relocated.and_then(|()| self.drop_segments()).and_then(|()| self.drop_blob_files());

        self.shared.queue.finish_batch();
        self.shared.note_progress(WriterId::SEGMENTS);
        !self.stop_on_error(&dropped)
    }

    /// Stops the log if `result` is an error. The contents of the disk are then unknown, so nothing more may be
    /// written.
    fn stop_on_error(&self, result: &Result<(), WriteError>) -> bool {
        let Err(error) = result else { return false };
        tracing::error!(error = %error_chain(error), "write-ahead log stopped for good");
        complete_all(self.shared.queue.fail(error.clone()), result);
        true
    }

    /// Writes and syncs the records of one batch. Returns the locations of its entries, in order.
    fn write(&mut self, batch: &[Write]) -> Result<Vec<Location>, WriteError> {
        // The blobs are durable, but the name of a new file isn't yet.
        let blobs = || batch.iter().flat_map(Write::blob_locations);
        if blobs().any(|blob| blob.offset == 0) {
            self.retry_on_shortage(|| {
                self.disk.sync_dir(&self.dir).map_err(|e| WriteError::new("sync", &self.dir, e))
            })?;
        }

        self.make_room(batch.iter().map(|write| write.bytes).sum())?;
        let encoded = self.encode(batch);
        self.prepare_next_batch(self.position().behind(&encoded.bytes));
        self.write_and_sync(encoded.bytes)?;

        self.blob_bytes += blobs().map(|blob| u64::from(blob.length)).sum::<u64>();
        Ok(encoded.locations)
    }

    /// Starts a new segment if the current one has no room for `bytes`, unless that is 0.
    fn make_room(&mut self, bytes: u64) -> Result<(), WriteError> {
        let is_full = self.current.len + self.blob_bytes + bytes > self.shared.config.segment_bytes_max
            && !self.current.has_only_checkpoint();
        if is_full && bytes > 0 {
            self.roll()?;
        }
        Ok(())
    }

    /// Returns where the next batch is written.
    const fn position(&self) -> BatchPosition {
        BatchPosition { segment: self.current.seq, offset: self.current.len, number: self.next_batch }
    }

    /// Returns the records of `batch`, which may have been prepared.
    fn encode(&mut self, batch: &[Write]) -> EncodedBatch {
        let position = self.position();
        if let Some(prepared) = self.prepared.take()
            && let Some(encoded) = prepared.finish(position, batch.len())
        {
            return encoded;
        }

        let changes = batch.iter().map(|write| (write.group.id, &write.change));
        EncodedBatch::new(position, changes, std::mem::take(&mut self.buffer))
    }

    /// Lets another thread encode the next batch for `position`, if that batch is full. Any other batch still takes the
    /// writes that arrive during the sync, and so a lone write passes through no further thread.
    fn prepare_next_batch(&mut self, position: BatchPosition) {
        if !self.shared.queue.is_driven()
            && let Some(changes) = self.shared.queue.peek_full_batch()
        {
            self.prepared = PreparedBatch::start(position, changes, std::mem::take(&mut self.buffer));
        }
    }

    /// Writes and syncs the records that `fill` adds, and never starts a new segment for them.
    fn write_to_current_segment(&mut self, fill: impl FnOnce(&mut BatchBuilder)) -> Result<(), WriteError> {
        let mut records = self.position().begin(std::mem::take(&mut self.buffer));
        fill(&mut records);
        self.write_and_sync(records.finish_shared())
    }

    /// Writes and syncs a batch that was encoded for the [position](Self::position).
    fn write_and_sync(&mut self, batch: Batch) -> Result<(), WriteError> {
        let length = batch.len();
        if length == 0 {
            return Ok(());
        }

        let began = tiebeam_world::now();
        let path = self.shared.files.path(self.current.seq);
        self.current.preallocate(length, self.shared.config.segment_bytes_max);
        self.retry_on_shortage(|| self.current.write(&batch).map_err(|e| WriteError::new("write", &path, e)))?;

        let before = tiebeam_world::now();
        if !tiebeam_world::mutation("acknowledge-before-sync") {
            self.current.file.sync_data().map_err(|e| WriteError::new("sync", &path, e))?;
        }
        self.shared.note_progress(WriterId::SEGMENTS);

        let ended = tiebeam_world::now();
        self.shared.busy_nanos.fetch_add(ended.nanos.saturating_sub(began.nanos), Ordering::Relaxed);
        self.shared.writer_metrics.syncs.record(ended.since(before).as_secs_f64());
        self.shared.writer_metrics.bytes.fetch_add(length, Ordering::Relaxed);
        self.current.len += length;
        self.next_batch += 1;

        if batch.buffer.capacity() <= self.shared.config.batch_bytes_max.saturating_mul(BUFFER_BATCHES_MAX) {
            self.buffer = batch.buffer;
        }
        Ok(())
    }

    fn retry_on_shortage<T>(&self, write: impl FnMut() -> Result<T, WriteError>) -> Result<T, WriteError> {
        self.shared.retry_on_shortage(WriterId::SEGMENTS, write)
    }

    /// Seals the current segment and starts the next one with a checkpoint.
    fn roll(&mut self) -> Result<(), WriteError> {
        self.trim()?;

        let seq = self.current.seq + 1;
        let path = self.shared.files.path(seq);
        let sealed = self.usage.segments();
        let start = SegmentStart { seq, batch: self.next_batch, previous_bytes: self.current.len };
        let mut may_grow = self.current.len <= SEGMENT_BYTES_LIMIT;

        let begun =
            self.retry_on_shortage(|| match start_segment(&*self.disk, &self.dir, start, &sealed, &self.groups) {
                Ok(segment) => Ok(Some(segment)),
                // No new file was created, so the current segment can continue.
                Err((StartStep::Create, source)) if may_grow && is_shortage(&source) => {
                    tracing::debug!(
                        segment = seq,
                        %source,
                        "new segment can't be created yet; the current one keeps growing"
                    );
                    Ok(None)
                }
                Err((step, source)) => {
                    // The new file may exist, with the present length of the current segment in its header.
                    may_grow = false;
                    Err(WriteError::new(step.name(), &path, source))
                }
            })?;
        let Some(begun) = begun else { return Ok(()) };

        self.shared.files.close(self.current.seq);
        self.current = begun;
        self.blob_bytes = 0;
        self.shared.current_segment.store(seq, Ordering::Relaxed);
        self.shared.files.insert(seq, Arc::clone(&self.current.file));
        self.next_batch += 1;
        self.usage.add_segment(seq);
        self.has_rolled = true;
        tracing::debug!(segment = seq, "started a segment");
        Ok(())
    }

    /// Cuts unused space off the end of the current segment.
    fn trim(&mut self) -> Result<(), WriteError> {
        let path = self.shared.files.path(self.current.seq);
        self.current.trim().map_err(|source| WriteError::new("truncate", &path, source))
    }

    /// Updates the disk view of all groups with a written batch.
    fn apply_batch(&mut self, batch: &[Write], locations: Vec<Location>) {
        let mut locations = locations.into_iter();
        for write in batch {
            let id = write.group.id;
            if matches!(write.change, Change::Barrier | Change::Replace(_)) {
                continue;
            }

            let checkpoint = self.groups.entry(id).or_default();
            let mut state = write.group.lock();
            let last = state.located_last();
            match &write.change {
                Change::Barrier | Change::Replace(_) => {}
                Change::Append { entries, blobs, blob_locations, .. } => {
                    for ((index, _), blob) in blobs.iter().zip(blob_locations) {
                        state.blobs.insert(*index, *blob);
                        state.blob_written = Some(tiebeam_world::now());
                    }
                    let before = state.located.len();
                    state.located.extend(locations.by_ref().take(entries.len()));
                    self.usage.add(self.current.seq, state.located.range(before..));
                    checkpoint.last = last + entries.len() as u64;
                    self.eviction_queue.push_back((Arc::clone(&write.group), checkpoint.last));
                }
                Change::State(slot, value) => checkpoint.put(*slot, value.clone()),
                Change::Truncate { after } => {
                    let keep =
                        usize::try_from(after - state.located_purged).expect("a position in a deque fits in usize");
                    self.usage.release(state.located.drain(keep..));
                    lock(&self.blob_files).release(state.take_blobs(after + 1..));
                    checkpoint.last = *after;
                    state.cuts_pending -= 1;
                    self.eviction_queue.push_back((Arc::clone(&write.group), u64::MAX));
                }
                Change::Purge { upto, value } => {
                    let gone = usize::try_from(*upto.min(&last) - state.located_purged)
                        .expect("a position in a deque fits in usize");
                    self.usage.release(state.located.drain(..gone));
                    lock(&self.blob_files).release(state.take_blobs(..=*upto));
                    state.located_purged = *upto;
                    checkpoint.purged = *upto;
                    checkpoint.last = last.max(*upto);
                    checkpoint.put(StateSlot::Purged, value.clone());
                    state.cuts_pending -= 1;
                    self.eviction_queue.push_back((Arc::clone(&write.group), u64::MAX));
                }
                Change::Remove => {
                    self.usage.release(state.located.drain(..));
                    lock(&self.blob_files).release(state.take_blobs(..));
                    state.located_purged = 0;
                    state.cuts_pending -= 1;
                    drop(state);
                    self.groups.remove(&id);
                }
            }
        }
    }

    /// Evicts the oldest entries until the cache is within its limit.
    fn evict(&mut self) {
        let limit = self.shared.cache_limit();
        while self.shared.cached_bytes.load(Ordering::Relaxed) > limit || self.eviction_queue.len() > CACHE_STEPS_MAX {
            let Some((group, upto)) = self.eviction_queue.pop_front() else { return };
            let freed = group.lock().evict_located(upto);
            self.shared.cached_bytes.fetch_sub(freed, Ordering::Relaxed);
        }
    }

    /// Removes the sealed segments that no group needs. The removal is recorded first, since a file that is missing
    /// without such a record counts as damage.
    fn drop_segments(&mut self) -> Result<(), WriteError> {
        let segments = self.usage.unneeded(self.current.seq);
        if segments.is_empty() {
            return Ok(());
        }

        self.write_to_current_segment(|records| {
            for seq in &segments {
                records.push(RecordKind::SegmentDropped, GroupId(0), *seq, b"");
            }
        })?;

        for seq in segments {
            let path = self.shared.files.path(seq);
            let removed = self.closer.remove(&*self.disk, &path, || self.shared.files.close(seq));
            removed.map_err(|source| WriteError::new("remove", &path, source))?;
            self.usage.remove_segment(seq);
            tracing::debug!(segment = seq, "removed a segment that no group needs");
        }
        Ok(())
    }

    /// Removes the files whose last needed blob is gone. If the power fails first, recovery removes them.
    fn drop_blob_files(&self) -> Result<(), WriteError> {
        let files = lock(&self.blob_files).take_released();
        for file in files {
            let path = self.shared.files.blob_path(file);
            self.disk.remove(&path).map_err(|source| WriteError::new("remove", &path, source))?;
        }
        Ok(())
    }
}

fn complete_all(writes: Vec<Write>, result: &Result<(), WriteError>) {
    for write in writes {
        let group = write.group.id;
        let done = write.done;
        // A panicking callback must neither prevent other callbacks nor stop the log.
        if catch_unwind(AssertUnwindSafe(|| done(result.clone()))).is_err() {
            tracing::error!(%group, "callback of a write panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::MemDisk;
    use crate::wal::directory::Directory;
    use crate::wal::{Config, Entry, GroupLog, Wal};

    /// Opens a log in which an entry fills a batch, and queues `count` entries. The test takes the writer's steps.
    fn open(disk: &MemDisk, count: u8) -> (GroupLog, Writer) {
        let config = Config { batch_bytes_max: 200, cache_bytes_max: 0, ..Config::new("/node") };
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let (shared, writer, _) = Directory::lock(config, disk).unwrap().load(0, 1, None).unwrap();
        let group = Arc::new(Group::empty(GroupId(1)));
        shared.groups().insert(group.id, Arc::clone(&group));

        let log = GroupLog::new(group, shared);
        for entry in entries(count) {
            log.append(vec![entry], drop).unwrap();
        }
        (log, writer)
    }

    fn entries(count: u8) -> Vec<Entry> {
        (1..=count).map(|index| Entry { index: index.into(), payload: vec![index; 100].into() }).collect()
    }

    fn write_batch(writer: &mut Writer) {
        let batch = writer.shared.queue.take_batch_if_due().unwrap();
        assert!(writer.process_batch(batch));
    }

    fn recover(disk: &MemDisk) -> Vec<Entry> {
        let (wal, _) = Wal::open(Config::new("/node"), Arc::new(disk.crash(0))).unwrap();
        wal.group(GroupId(1)).read(1..u64::MAX, usize::MAX).unwrap()
    }

    #[test]
    fn full_batch_is_prepared_for_the_position_behind_the_current_one() {
        let (_, mut writer) = open(&MemDisk::new(), 3);
        write_batch(&mut writer);
        assert!(writer.prepared.take().unwrap().finish(writer.position(), 1).is_some());
    }

    #[test]
    fn batch_that_may_still_grow_is_not_prepared() {
        let (_, mut writer) = open(&MemDisk::new(), 2);
        write_batch(&mut writer);
        assert!(writer.prepared.is_none());
    }

    #[test]
    fn prepared_batches_are_readable_also_if_other_records_or_a_new_segment_come_before_them() {
        let disk = MemDisk::new();
        let (log, mut writer) = open(&disk, 6);
        write_batch(&mut writer);
        write_batch(&mut writer);

        let vote = u64::from(StateSlot::Vote.number());
        writer.write_to_current_segment(|records| _ = records.push(RecordKind::State, GroupId(2), vote, b"")).unwrap();
        write_batch(&mut writer);

        writer.roll().unwrap();
        (0..3).for_each(|_| write_batch(&mut writer));

        assert_eq!(log.read(1..u64::MAX, usize::MAX).unwrap(), entries(6));
        assert_eq!(recover(&disk), entries(6));
    }
}
