//! Keeps the batches of one replica in files of their own.
//!
//! A segment is a file of Kafka record batches with consecutive offsets, as readers get them. It has an index by offset
//! and by time. Only committed batches get here, so a segment is never cut back. Replicas divide the same batches into
//! segments independently of each other.
//!
//! | Event | Result |
//! |---|---|
//! | a start | reads the ends of each index, and the batches that were written after its last entry |
//! | a torn write | the segment is sealed; the batches are appended again from the log |
//! | a damaged or missing index | it is rebuilt from the segment |
//! | a damaged or missing segment | reads of these offsets fail, and [`Segments::first_missing`] names them for a repair |
//! | a crash while segments are replaced | the new segment counts if it is complete, and otherwise the old ones |
//!
//! No file stays open, so the number of partitions isn't limited by that of file handles.

mod adopt;
mod append;
mod draft;
mod files;
mod index;
mod list;
mod segment;
mod split;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use tiebeam_storage::disk::{Disk, is_shortage};
use tiebeam_wire::GroupId;
use tiebeam_world::{lock, read_lock, write_lock};

pub(crate) use self::adopt::NotAdopted;
pub(crate) use self::append::{segment_age_max, segment_bytes_max};
pub(crate) use self::draft::Draft;
use self::files::{DRAFT, Files, INDEX, LOG, SegmentId};
pub(crate) use self::files::{group_of, list as list_dir, remove as remove_file, with_path};
use self::index::Header;
pub use self::list::Missing;
use self::list::SegmentList;
use self::segment::{ReadFailure, Segment, State};
use crate::Offset;
use crate::batch::StoredBatch;
use crate::settings::SharedSettings;

/// The segments of one replica.
#[derive(Debug)]
pub struct Segments {
    files: Files,
    settings: SharedSettings,
    /// Half of the volume's reserve. A segment of at most this size can be split, compacted or repaired on a full
    /// volume.
    volume_bytes_max: u64,
    list: RwLock<SegmentList>,
    /// The offset before which all records are known to be deleted. A lagging replica may not have applied that yet.
    deleted_before: AtomicU64,
    /// Locked while files change. Readers don't wait for it.
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    next_generation: u64,
    /// Whether the partition was deleted or the node has stopped, so that no file may be created.
    is_closed: bool,
    /// The segment that is also a blob file of the log and may still grow, and that file.
    linked: Option<(SegmentId, PathBuf)>,
}

/// Describes a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentInfo {
    /// From the offset of the segment's first batch to the one after its last.
    pub offsets: Range<Offset>,
    /// The size of its batches.
    pub bytes: u64,
    /// The largest timestamp of its records, in milliseconds since 1970; -1 if none has one.
    pub max_timestamp_ms: i64,
    /// When it was created, by this node's clock.
    pub created_ms: i64,
}

/// Why batches can't be read from this replica's segments. Another replica may have them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SegmentError {
    /// No segment has the offset.
    #[error("no segment in {} has offset {offset}", dir.display())]
    Missing {
        /// The partition's directory.
        dir: PathBuf,
        /// The offset that was to be read.
        offset: Offset,
    },
    /// The segment is damaged, or the system lacks file handles or memory.
    #[error("segment {} can't be read", path.display())]
    Unreadable {
        /// The file with the segment's batches.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

impl Segments {
    /// Opens the segments of `group` in `dir`, which need not exist, and completes what a crash has interrupted.
    /// Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        group: GroupId,
        settings: SharedSettings,
    ) -> io::Result<Self> {
        let files = Files { disk, dir, group };
        let mut list = SegmentList::default();
        let found = files.list()?;

        for &(id, extension) in &found {
            if extension == DRAFT || (extension == INDEX && found.binary_search(&(id, LOG)).is_err()) {
                tracing::debug!(%group, ?id, "removing a file that an interrupted write has left");
                files.remove(id, extension)?;
            } else if extension == LOG {
                let segment = writer::recover(&files, id, settings.get().index_interval_bytes)?;
                // One without an intact batch stays on the disk if it has bytes, since they may be damaged records.
                if segment.blocks > 0 && list.accepts(&segment) {
                    list.insert(segment).iter().try_for_each(|old| files.remove_segment(old.id))?;
                } else if segment.blocks > 0 || segment.state == State::Open {
                    tracing::debug!(%group, ?id, "removing a segment that is empty or was replaced");
                    files.remove_segment(id)?;
                }
            }
        }

        let next_generation = found.last().map_or(0, |(id, _)| id.generation + 1);
        let changes = Changes { next_generation, is_closed: false, linked: None };
        let volume_bytes_max = files.space().map_or(u64::MAX, |space| space.reserve_bytes() / 2);
        let list = list.into();
        let deleted_before = AtomicU64::new(0);
        let changes = changes.into();
        Ok(Self { files, settings, volume_bytes_max, list, deleted_before, changes })
    }

    /// Returns the directory of the segments.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.files.dir
    }

    /// Returns the offset after the last segment; 0 if there is none.
    #[must_use]
    pub fn end(&self) -> Offset {
        read_lock(&self.list).all().last().map_or(Offset::ZERO, Segment::end)
    }

    /// Returns the size of all segments.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        read_lock(&self.list).all().iter().map(|segment| segment.whole.bytes).sum()
    }

    /// Returns the segments that have every offset from `offset` on, up to the first gap.
    #[must_use]
    pub fn consecutive_from(&self, offset: Offset) -> Vec<SegmentInfo> {
        let describe = |segment: &Segment| SegmentInfo {
            offsets: segment.base()..segment.end(),
            bytes: segment.whole.bytes,
            max_timestamp_ms: segment.whole.max_timestamp_ms,
            created_ms: segment.header.created_ms,
        };
        read_lock(&self.list).consecutive_from(offset).map(describe).collect()
    }

    /// Returns the first of the `wanted` offsets that no segment has, or whose segment has failed a read. Deleted
    /// records aren't missing.
    #[must_use]
    pub fn first_missing(&self, wanted: Range<Offset>) -> Option<Missing> {
        let list = read_lock(&self.list);
        list.first_missing(wanted.start.max(self.deleted_before())..wanted.end)
    }

    /// Returns the highest offset that was given to [`Segments::remove_before`].
    pub(crate) fn deleted_before(&self) -> Offset {
        Offset::ZERO.advance(self.deleted_before.load(Ordering::Relaxed))
    }

    /// Returns the end of the first segment that has `offset` or a later one.
    pub(crate) fn end_after(&self, offset: Offset) -> Option<Offset> {
        read_lock(&self.list).all().iter().map(Segment::end).find(|end| *end > offset)
    }

    /// Returns the offset after the first segment; `None` if there is no segment.
    #[must_use]
    pub fn first_end(&self) -> Option<Offset> {
        read_lock(&self.list).all().first().map(Segment::end)
    }

    /// Removes the segments that end at or before `start`. The deletion of these records must be committed. Blocks.
    ///
    /// # Errors
    /// The first error of the disk, after all other segments were removed.
    pub fn remove_before(&self, start: Offset) -> io::Result<()> {
        let _changes = self.changes()?;
        self.deleted_before.fetch_max(start.get(), Ordering::Relaxed);
        let mut result = Ok(());
        // This also finds files without an intact batch, which aren't in the list.
        for (id, _) in self.files.list()?.into_iter().filter(|(id, extension)| *extension == LOG && id.base < start) {
            if write_lock(&self.list).get_mut(id).is_none_or(|segment| segment.end() <= start) {
                let removed = self.files.remove_segment(id).map(|()| write_lock(&self.list).remove(id));
                result = result.and(removed);
            }
        }
        result
    }

    /// Verifies about `bytes_max` bytes of batches from the one that holds `offset` on, and returns the offset at which
    /// to continue. Blocks.
    ///
    /// # Errors
    /// [`SegmentError`]. [`Segments::first_missing`] names a damaged segment from then on.
    pub fn verify(&self, offset: Offset, bytes_max: usize) -> Result<Offset, SegmentError> {
        Ok(self.read(offset, bytes_max)?.last().map_or(offset, StoredBatch::end))
    }

    /// Verifies all segments and that there is no gap between them, and returns their offsets. Needs no index,
    /// and changes nothing. Blocks.
    ///
    /// # Errors
    /// The first [`SegmentError`].
    pub fn verify_all(&self) -> Result<Range<Offset>, SegmentError> {
        let all = read_lock(&self.list).all().to_vec();
        let start = all.first().map_or(Offset::ZERO, Segment::base);
        let mut next = start;
        for segment in all {
            if segment.base() != next {
                return Err(SegmentError::Missing { dir: self.files.dir.clone(), offset: next });
            }
            let unreadable = |source| SegmentError::Unreadable { path: self.files.path(segment.id, LOG), source };
            writer::verify(&self.files, &segment).map_err(unreadable)?;
            next = segment.end();
        }
        Ok(start..next)
    }

    /// Reads verified batches of one segment, from the one that holds `offset` on: at least one, and beyond that at
    /// most `bytes_max`. Blocks.
    pub(crate) fn read(&self, offset: Offset, bytes_max: usize) -> Result<Vec<StoredBatch>, SegmentError> {
        let mut is_rebuilt = false;
        loop {
            let missing = || SegmentError::Missing { dir: self.files.dir.clone(), offset };
            let segment = self.find(offset).ok_or_else(missing)?;
            let source = match segment.read(&self.files, offset, bytes_max) {
                Ok(batches) => return Ok(batches),
                // It was removed or replaced meanwhile.
                Err(_) if self.find(offset).is_none_or(|now| now.id != segment.id) => continue,
                Err(ReadFailure::Index(error)) if !is_shortage(&error) && !std::mem::replace(&mut is_rebuilt, true) => {
                    tracing::debug!(group = %self.files.group, %offset, %error, "index can't be read, rebuilding it");
                    match self.rebuild_index(segment.id) {
                        Ok(()) => continue,
                        Err(error) => error,
                    }
                }
                Err(ReadFailure::Index(error) | ReadFailure::Batches(error)) => error,
            };

            if !is_shortage(&source) {
                tracing::debug!(group = %self.files.group, %offset, error = %source, "segment is marked as damaged");
                self.set_state(segment.id, State::Damaged);
            }
            return Err(SegmentError::Unreadable { path: self.files.path(segment.id, LOG), source });
        }
    }

    /// Returns an offset at or after `from`, so that no record in between has `timestamp_ms` or a later time. It is at
    /// most a block before the first such record, if the segments have one. Reads an index.
    pub(crate) fn skip_before(&self, from: Offset, timestamp_ms: i64) -> Offset {
        let mut next = from;
        let list = read_lock(&self.list);
        let is_earlier = |entry: index::Entry| entry.max_timestamp_ms < timestamp_ms;
        let passed = |segment: &&Segment| is_earlier(segment.whole).then(|| next = segment.end()).is_some();
        let found = list.consecutive_from(from).skip_while(passed).copied().next();
        drop(list);
        let skipped =
            found.and_then(|segment| Some(segment.skip_blocks(&self.files, is_earlier).ok()?.end.min(segment.end())));
        next.max(skipped.unwrap_or_default())
    }

    /// Returns the offset before which compactions have left one record for each key, from `start` on.
    pub(crate) fn compacted_to(&self, start: Offset) -> Offset {
        let mut clean = start;
        for segment in read_lock(&self.list).consecutive_from(start) {
            clean = clean.max(segment.header.compacted_to.min(segment.end()));
            if clean < segment.end() {
                break;
            }
        }
        clean
    }

    /// Returns the offsets from `start` on of the first segment that begins before `point` and isn't compacted up to
    /// it.
    pub(crate) fn first_outdated(&self, start: Offset, point: Offset) -> Option<Range<Offset>> {
        let list = read_lock(&self.list);
        let found = list.all().iter().find(|segment| segment.end() > start && segment.header.compacted_to < point)?;
        let offsets = found.base().max(start)..found.end();
        (offsets.start < point).then_some(offsets)
    }

    /// Returns the size of the batches before `offset`, exact to a block. Reads an index.
    pub(crate) fn bytes_before(&self, offset: Offset) -> u64 {
        let within =
            self.find(offset).and_then(|found| found.skip_blocks(&self.files, |entry| entry.end <= offset).ok());
        let list = read_lock(&self.list);
        let earlier = list.all().iter().take_while(|segment| segment.end() <= offset);
        earlier.map(|segment| segment.whole).chain(within).map(|entry| entry.bytes).sum()
    }

    /// Returns the size of the batches at `offsets`, exact to a block. Reads the indexes of the segments at both ends.
    pub(crate) fn bytes_within(&self, offsets: Range<Offset>) -> u64 {
        let mut all = read_lock(&self.list).all().to_vec();
        all.retain(|segment| offsets.start < segment.end() && segment.base() < offsets.end);
        let bytes = |segment: &Segment| {
            if offsets.start <= segment.base() && segment.end() <= offsets.end {
                return Some(segment.whole.bytes);
            }
            let before = |offset| segment.bytes_before(&self.files, offset).ok();
            before(offsets.end.min(segment.end()))?.checked_sub(before(offsets.start)?)
        };
        all.iter().filter_map(bytes).sum()
    }

    /// Lets the next batch begin a new segment, so that the present ones can be replaced. Blocks.
    pub(crate) fn seal(&self) -> io::Result<()> {
        let mut changes = self.changes()?;
        changes.linked = None;
        let last = read_lock(&self.list).all().last().copied();
        if let Some(last) = &last {
            self.set_state(last.id, State::Sealed);
        }
        Ok(())
    }

    /// Refuses all further changes. Waits for one that is under way.
    pub(crate) fn close(&self) {
        lock(&self.changes).is_closed = true;
    }

    fn changes(&self) -> io::Result<MutexGuard<'_, Changes>> {
        let changes = lock(&self.changes);
        if changes.is_closed { Err(io::Error::other("the partition is closed")) } else { Ok(changes) }
    }

    fn find(&self, offset: Offset) -> Option<Segment> {
        read_lock(&self.list).consecutive_from(offset).next().copied()
    }

    /// A damaged segment stays damaged.
    fn set_state(&self, id: SegmentId, state: State) {
        if let Some(segment) = write_lock(&self.list).get_mut(id).filter(|segment| segment.state != State::Damaged) {
            segment.state = state;
        }
    }

    fn rebuild_index(&self, id: SegmentId) -> io::Result<()> {
        let _changes = self.changes()?;
        tracing::warn!(index = %self.files.path(id, INDEX).display(), "index can't be read, and is rebuilt");
        let mut rebuilt = writer::rebuild_index(&self.files, id, self.settings.get().index_interval_bytes)?;
        let mut list = write_lock(&self.list);
        match list.get_mut(id) {
            Some(segment) if rebuilt.blocks > 0 => {
                rebuilt.whole.end = rebuilt.end().min(segment.end());
                rebuilt.state = State::Sealed;
                *segment = rebuilt;
            }
            _ => list.remove(id),
        }
        Ok(())
    }
}

impl Changes {
    fn new_segment(&mut self, base: Offset) -> Segment {
        self.next_generation += 1;
        let header = Header { created_ms: tiebeam_world::wall_clock_ms(), compacted_to: Offset::ZERO };
        Segment::empty(SegmentId { generation: self.next_generation - 1, base }, header)
    }
}
