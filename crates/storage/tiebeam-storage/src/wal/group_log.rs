use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{GroupId, checksum};

use super::group::{Group, GroupState};
use super::open_log::OpenLog;
use super::read::read;
use super::write::{Change, Write};
use super::{
    BLOB_OWNER_BYTES, Blob, BlobPosition, Entry, ReadError, SplitEntry, StateSlot, WRITE_BYTES_MAX, WriteError,
};
use crate::format::RECORD_HEADER_BYTES;

/// From this size on, the caller's thread computes the checksum of a body, and the writer passes it to the system as it
/// is. Smaller ones are copied more quickly than that.
const SHARED_BYTES_MIN: usize = 4 * 1024;

/// The log of one group within the node's [`super::Wal`]. Cheap to clone; all clones refer to the same log.
///
/// A write takes effect in memory when its method returns: it can be read at once, and writes to a group are ordered by
/// these calls. A write is durable when `done` is called with `Ok`. `done` runs on the writer thread, in the order of
/// the writes to a group. It must be quick and must not block; sending a message is best. If a method returns an error,
/// its `done` is never called; otherwise it is called exactly once.
///
/// When [`super::Config::queue_writes_max`] writes are queued, further writes wait. That is how the disk slows its
/// callers down.
#[derive(Clone)]
pub struct GroupLog {
    group: Arc<Group>,
    shared: Arc<OpenLog>,
}

impl GroupLog {
    pub(crate) const fn new(group: Arc<Group>, shared: Arc<OpenLog>) -> Self {
        Self { group, shared }
    }

    /// Appends `entries`, whose indexes must follow the last one without a gap. All of them become durable, or none. An
    /// empty list changes nothing, and is done when all earlier writes of this group are.
    ///
    /// # Errors
    /// Returns [`WriteError::NotConsecutive`] or [`WriteError::TooLarge`], which leave the log unchanged. Any other
    /// error is final.
    pub fn append(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        self.append_with_blobs(entries, |_| None, done)
    }

    /// As [`GroupLog::append`], but writes the end of an entry to a blob file if `blob_of` says so. That is called for
    /// each entry, in order. Readers get the whole entry. That file needs a sync of its own, for which this append and
    /// the group's later writes wait. The writes of other groups pass them.
    ///
    /// # Errors
    /// Fails as [`GroupLog::append`] does.
    ///
    /// # Panics
    /// If a blob is larger than its entry, or smaller than [`BLOB_OWNER_BYTES`].
    pub fn append_with_blobs(
        &self,
        entries: Vec<Entry>,
        mut blob_of: impl FnMut(&Entry) -> Option<Blob>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let with_blob = |entry: Entry| {
            let blob = blob_of(&entry);
            (entry.into(), blob)
        };
        self.append_split(entries.into_iter().map(with_blob), done)
    }

    /// As [`GroupLog::append_with_blobs`], for entries in two parts. A blob lies within the body of its entry.
    ///
    /// # Errors
    /// Fails as [`GroupLog::append`] does.
    ///
    /// # Panics
    /// If a blob is larger than that body, or smaller than [`BLOB_OWNER_BYTES`].
    pub fn append_split(
        &self,
        appended: impl IntoIterator<Item = (SplitEntry, Option<Blob>)>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let mut entries = Vec::new();
        let mut blobs = Vec::new();
        let mut checksums = Vec::new();
        for (entry, blob) in appended {
            if let Some(blob) = blob {
                let sizes = BLOB_OWNER_BYTES..=entry.body.len();
                assert!(sizes.contains(&blob.bytes), "blob has {} bytes, expected {sizes:?}", blob.bytes);
                blobs.push((entry.index, blob));
            } else if entry.body.len() >= SHARED_BYTES_MIN || !entry.head.is_empty() {
                checksums.push((entry.index, checksum::crc32c(&entry.body)));
            }
            entries.push(entry);
        }

        let bytes = entries.iter().map(|entry| (RECORD_HEADER_BYTES + entry.len()) as u64).sum();
        self.write(bytes, done, |state| {
            let added = state.append(self.group.id, &entries)?;
            self.shared.cached_bytes.fetch_add(added, Ordering::Relaxed);
            if entries.is_empty() {
                return Ok(Change::Barrier);
            }
            Ok(Change::Append { entries, checksums, blobs, blob_locations: Vec::new() })
        })
    }

    /// Sets `slot` to `value`. For a lazy slot, `done` is called at once on this thread; see [`StateSlot::is_lazy`].
    ///
    /// # Errors
    /// Returns [`WriteError::TooLarge`], which leaves the log unchanged. Any other error is final.
    pub fn put_state(
        &self,
        slot: StateSlot,
        value: Bytes,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let bytes = record_bytes(&value);
        let change = |state: &mut GroupState| {
            state.put(slot, value.clone());
            Ok(Change::State(slot, value))
        };
        if !slot.is_lazy() {
            return self.write(bytes, done, change);
        }
        self.write(bytes, |_| (), change)?;
        done(Ok(()));
        Ok(())
    }

    /// Removes all entries after `index`. With 0, removes all. Purged entries stay purged, so the log then continues
    /// after the purged index.
    ///
    /// # Errors
    /// Any error is final.
    pub fn truncate_after(
        &self,
        index: u64,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        self.write(RECORD_HEADER_BYTES as u64, done, |state| {
            let after = index.max(state.purged);
            if after >= state.last {
                return Ok(Change::Barrier);
            }
            self.shrink_cache(state.truncate_and_count_freed_bytes(after));
            state.cuts_pending += 1;
            Ok(Change::Truncate { after })
        })
    }

    /// Marks all entries up to and including `upto` as unneeded, and sets [`StateSlot::Purged`] to `value`. `upto` may
    /// be above the last index, as after a snapshot from another replica. The log is then empty and continues at
    /// `upto + 1`.
    ///
    /// If `upto` was already purged, nothing changes. Disk space is freed when no group needs the segment any more.
    ///
    /// # Errors
    /// Returns [`WriteError::TooLarge`], which leaves the log unchanged. Any other error is final.
    pub fn purge(
        &self,
        upto: u64,
        value: Bytes,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        self.write(record_bytes(&value), done, |state| {
            if upto <= state.purged {
                return Ok(Change::Barrier);
            }
            self.shrink_cache(state.purge(upto));
            state.put(StateSlot::Purged, value.clone());
            state.cuts_pending += 1;
            Ok(Change::Purge { upto, value })
        })
    }

    /// Removes the group with its entries, purged index and state. It can be written again later.
    ///
    /// # Errors
    /// Any error is final.
    pub fn remove(&self, done: impl FnOnce(Result<(), WriteError>) + Send + 'static) -> Result<(), WriteError> {
        self.write(RECORD_HEADER_BYTES as u64, done, |state| {
            self.shrink_cache(state.remove());
            state.cuts_pending += 1;
            Ok(Change::Remove)
        })
    }

    /// Replaces the payloads of entries by others that mean the same, so that less of the disk is needed. Entries that
    /// were purged or truncated by then are left out.
    ///
    /// # Errors
    /// Returns [`WriteError::TooLarge`], which leaves the log unchanged. Any other error is final.
    pub fn replace(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let bytes = entries.iter().map(|entry| record_bytes(&entry.payload)).sum();
        self.write(bytes, done, |state| {
            let (added, freed) = state.replace_cached(&entries);
            self.shared.cached_bytes.fetch_add(added, Ordering::Relaxed);
            self.shrink_cache(freed);
            Ok(Change::Replace(entries))
        })
    }

    /// Is pending while the queue of the log is full; see
    /// [`Wal::never_block_callers`](super::Wal::never_block_callers).
    pub fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        self.shared.queue.poll_room(self.group.id, cx)
    }

    /// Returns the group's id.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.group.id
    }

    /// Returns the newest value of `slot`, durable or not; `None` if it was never set.
    #[must_use]
    pub fn state(&self, slot: StateSlot) -> Option<Bytes> {
        self.group.lock().slots[usize::from(slot.number())].clone()
    }

    /// Returns the index after the purged ones, whether or not such an entry exists.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.group.lock().purged + 1
    }

    /// Returns the index of the last entry. If the log is empty, returns the purged index, or 0.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.group.lock().last
    }

    /// Returns the lowest index from which all entries together take at most `bytes_max` on the disk. Returns the index
    /// after the last one if even the last entry is larger. Takes time proportional to the number of these entries.
    #[must_use]
    pub fn first_within(&self, bytes_max: u64) -> u64 {
        self.group.lock().first_within(bytes_max)
    }

    /// Returns the index of the last entry that isn't in one of the newest `segments` segments, if there is one. A
    /// purge up to it releases all older segments. Takes time proportional to the number of entries.
    #[must_use]
    pub fn last_before_segments(&self, segments: u64) -> Option<u64> {
        let newest_old = self.shared.current_segment.load(Ordering::Relaxed).checked_sub(segments)?;
        let state = self.group.lock();
        // Entries that were moved break the order of segments.
        let position = state.located.iter().rposition(|location| location.segment <= newest_old)?;
        Some(state.located_purged + position as u64 + 1).filter(|index| *index > state.purged)
    }

    /// Returns where the blob of entry `index` is, if it has one. The answer is about the entry that is durable.
    #[must_use]
    pub fn blob(&self, index: u64) -> Option<BlobPosition> {
        let blob = self.group.lock().blobs.get(&index).copied()?;
        Some(BlobPosition { path: self.shared.files.blob_path(blob.file), offset: blob.offset })
    }

    /// Returns the index of the last entry with a blob, unless the group got a blob within `pause`. A purge up to it
    /// releases all of the group's blob files.
    #[must_use]
    pub fn last_blob_before(&self, pause: Duration) -> Option<u64> {
        let state = self.group.lock();
        let last = state.blobs.last_key_value().map(|(index, _)| *index).filter(|index| *index > state.purged)?;
        state.blob_written.is_none_or(|written| tiebeam_world::now().since(written) >= pause).then_some(last)
    }

    /// Returns whether the log refuses writes, because it was closed or has failed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.queue.is_closed()
    }

    /// Returns whether all entries from `index` on are in memory, so that [reading](Self::read) them doesn't block, and
    /// their payloads take at most `bytes_max`.
    #[must_use]
    pub fn is_cached(&self, index: u64, bytes_max: usize) -> bool {
        self.group.lock().is_cached(index, bytes_max)
    }

    /// Reads entries from the start of `range` until their payloads exceed `bytes_max`, and at least one if it exists.
    /// Indexes above the last one are ignored. Entries that are not cached are read from the disk and verified, which
    /// blocks.
    ///
    /// # Errors
    /// Returns [`ReadError::Purged`] if the range starts too low, [`ReadError::Corrupt`] with the location,
    /// [`ReadError::Io`], or [`ReadError::Stopped`] after a failed write, since memory may then be ahead of the disk.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        Ok(self.read_split(range, bytes_max)?.into_iter().map(Entry::from).collect())
    }

    /// As [`GroupLog::read`], but doesn't join the parts of cached entries.
    ///
    /// # Errors
    /// Fails as [`GroupLog::read`] does.
    pub fn read_split(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<SplitEntry>, ReadError> {
        read(&self.group, &self.shared, range, bytes_max)
    }

    fn write(
        &self,
        bytes: u64,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
        change: impl FnOnce(&mut GroupState) -> Result<Change, WriteError>,
    ) -> Result<(), WriteError> {
        let limit = WRITE_BYTES_MAX as u64;
        if bytes > limit {
            return Err(WriteError::TooLarge { group: self.group.id, bytes, limit });
        }
        self.shared.queue.reserve(bytes)?;
        let mut state = self.group.lock();
        match change(&mut state) {
            Ok(change) => {
                let group = Arc::clone(&self.group);
                self.shared.queue.push(Write { group, change, bytes, done: Box::new(done) })
            }
            Err(error) => {
                drop(state);
                self.shared.queue.release(bytes);
                Err(error)
            }
        }
    }

    fn shrink_cache(&self, bytes: u64) {
        self.shared.cached_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl fmt::Debug for GroupLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog").field("group", &self.group.id).finish_non_exhaustive()
    }
}

fn record_bytes(payload: &Bytes) -> u64 {
    (RECORD_HEADER_BYTES + payload.len()) as u64
}
