//! A segment that replaces others at once, after a compaction or a repair.

use std::io;
use std::sync::Arc;

use tiebeam_world::{read_lock, write_lock};

use super::files::{DRAFT, LOG, SegmentId};
use super::segment::{Segment, State};
use super::writer::SegmentWriter;
use super::{Segments, segment_bytes_max};
use crate::Offset;
use crate::batch::StoredBatch;

/// How many bytes are written before each sync. The log shares the disk, and its next sync waits for these writes.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// Collects consecutive batches under a temporary name. Dropping it removes them. All methods block.
#[derive(Debug)]
pub(crate) struct Draft {
    file: DraftFile,
    writer: SegmentWriter,
    /// The last batches if they have no records, as one batch.
    empty: Option<StoredBatch>,
    synced_bytes: u64,
}

#[derive(Debug)]
struct DraftFile {
    segments: Arc<Segments>,
    id: SegmentId,
}

impl Draft {
    /// Begins a segment at `base`. A compaction names the offset before which it leaves one record for each key.
    pub(crate) fn begin(segments: Arc<Segments>, base: Offset, compacted_to: Offset) -> io::Result<Self> {
        let mut segment = segments.changes()?.new_segment(base);
        (segment.header.compacted_to, segment.state) = (compacted_to, State::Sealed);
        segments.files.create_dir()?;
        let file = segments.files.disk.create(&segments.files.path(segment.id, DRAFT))?;
        let writer = SegmentWriter::new(segment, file, segments.settings.get().index_interval_bytes);
        Ok(Self { file: DraftFile { segments, id: segment.id }, writer, empty: None, synced_bytes: 0 })
    }

    /// Returns the size of its batches.
    pub(crate) const fn bytes(&self) -> u64 {
        self.writer.segment.whole.bytes
    }

    /// Adds the next batch. Consecutive batches without records become one, so that they take no room.
    pub(crate) fn push(&mut self, batch: StoredBatch) -> io::Result<()> {
        if let Some(before) = self.empty.take() {
            let follows = batch.is_empty() && batch.base == before.end();
            self.empty = StoredBatch::empty(before.base..batch.end()).filter(|_| follows);
            if self.empty.is_some() {
                return Ok(());
            }
            self.writer.push(&before)?;
        }
        if batch.is_empty() {
            self.empty = Some(batch);
            return Ok(());
        }
        self.writer.push(&batch)?;
        if self.bytes() - self.synced_bytes >= SYNC_BYTES {
            self.synced_bytes = self.bytes();
            self.writer.sync()?;
        }
        Ok(())
    }

    /// Makes the segment durable, and removes those with the same offsets. After a crash there is either this segment
    /// or all of those.
    pub(crate) fn commit(self) -> io::Result<()> {
        let Self { file, mut writer, empty, .. } = self;
        empty.iter().try_for_each(|batch| writer.push(batch))?;
        if writer.segment.whole.bytes == 0 {
            return Ok(());
        }
        writer.sync()?;
        let (segments, files) = (&file.segments, &file.segments.files);
        let _changes = segments.changes()?;
        let is_newest = |old: &Segment| old.id.generation < file.id.generation || !overlap(old, &writer.segment);
        let list = read_lock(&segments.list);
        if !list.accepts(&writer.segment) || !list.all().iter().all(is_newest) {
            return Err(io::Error::other("the segments that it replaces have changed"));
        }
        drop(list);
        files.disk.rename(&files.path(file.id, DRAFT), &files.path(file.id, LOG))?;
        let segment = writer.finish(files).inspect_err(|_| drop(files.remove_segment(file.id)))?;
        let replaced = write_lock(&segments.list).insert(segment);
        replaced.iter().try_for_each(|old| files.remove_segment(old.id))
    }
}

impl Segments {
    /// Returns whether the segment with `start` has deleted records, and is much larger than the topic's limits allow
    /// now. That happens when a limit is lowered.
    #[must_use]
    pub fn has_oversized(&self, start: Offset) -> bool {
        let is_oversized = |first: &Segment| first.whole.bytes / 2 > segment_bytes_max(&self.settings.get());
        self.find(start).is_some_and(|first| first.base() < start && is_oversized(&first))
    }

    /// Copies the records from `start` on out of their segment if they are less than half of it, so that the rest can
    /// be removed. Otherwise a lower limit would free nothing on a full disk, which takes no newer records. Blocks.
    ///
    /// # Errors
    /// The error of the disk; the segment is unchanged then.
    pub fn split_at(self: &Arc<Self>, start: Offset) -> io::Result<()> {
        if self.find(start).is_none_or(|first| self.bytes_before(start) <= first.whole.bytes / 2) {
            return Ok(());
        }
        self.seal()?;
        let Some(first) = self.find(start) else { return Ok(()) };
        let read = |offset| self.read(offset, SYNC_BYTES as usize).map_err(io::Error::other);
        let mut next = read(start)?[0].base;
        let mut draft = Draft::begin(Arc::clone(self), next, first.header.compacted_to)?;
        while next < first.end() {
            for batch in read(next)? {
                next = batch.end();
                draft.push(batch)?;
            }
        }
        draft.commit()
    }
}

fn overlap(one: &Segment, other: &Segment) -> bool {
    one.base() < other.end() && other.base() < one.end()
}

impl Drop for DraftFile {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        drop(self.segments.files.remove(self.id, DRAFT));
    }
}
