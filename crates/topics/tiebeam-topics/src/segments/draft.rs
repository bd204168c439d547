//! A segment that replaces others at once, after a compaction, a copy or a split.

use std::io;
use std::sync::Arc;

use tiebeam_storage::disk::Disk;
use tiebeam_world::{read_lock, write_lock};

use super::Segments;
use super::files::{DRAFT, LOG, SegmentId};
use super::segment::State;
use super::writer::SegmentWriter;
use crate::Offset;
use crate::batch::StoredBatch;

/// How many bytes are written before each sync. The log shares the disk, and its next sync waits for these writes.
pub(super) const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// Collects consecutive batches under a temporary name. Dropping it removes them. All methods block.
#[derive(Debug)]
pub(crate) struct Draft {
    file: DraftFile,
    writer: SegmentWriter,
    /// The last batches if they have no records, as one batch.
    empty: Option<StoredBatch>,
    synced_bytes: u64,
    /// The segments when it was begun. It replaces no later one, whose records it may not have seen.
    replaceable: Vec<SegmentId>,
}

#[derive(Debug)]
struct DraftFile {
    segments: Arc<Segments>,
    id: SegmentId,
}

impl Draft {
    /// Begins a segment at `base`. A compaction names the offset before which it leaves one record for each key.
    pub(crate) fn begin(segments: Arc<Segments>, base: Offset, compacted_to: Offset) -> io::Result<Self> {
        Self::begin_on(&segments.files.reserving(), segments, base, compacted_to)
    }

    /// As [`Draft::begin`], on a view of the segments' disk.
    pub(super) fn begin_on(
        disk: &dyn Disk,
        segments: Arc<Segments>,
        base: Offset,
        compacted_to: Offset,
    ) -> io::Result<Self> {
        let replaceable = read_lock(&segments.list).all().iter().map(|old| old.id).collect();
        let mut segment = segments.changes()?.new_segment(base);
        segment.header.compacted_to = compacted_to;
        segment.state = State::Sealed;
        segments.files.create_dir()?;
        let file = disk.create(&segments.files.path(segment.id, DRAFT))?;
        let writer = SegmentWriter::new(segment, file, segments.settings.get().index_interval_bytes);
        Ok(Self { file: DraftFile { segments, id: segment.id }, writer, empty: None, synced_bytes: 0, replaceable })
    }

    /// Returns the offset after its last batch.
    pub(crate) fn end(&self) -> Offset {
        self.empty.as_ref().map_or_else(|| self.writer.segment.end(), StoredBatch::end)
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
        let Self { file, mut writer, empty, replaceable, .. } = self;
        if let Some(batch) = &empty {
            writer.push(batch)?;
        }
        if writer.segment.whole.bytes == 0 {
            return Ok(());
        }
        writer.sync()?;

        let segments = &file.segments;
        let files = &file.segments.files;
        let _changes = segments.changes()?;
        let list = read_lock(&segments.list);
        let is_unchanged = list.overlapping(&writer.segment).iter().all(|old| replaceable.contains(&old.id));
        if !is_unchanged || !list.accepts(&writer.segment) {
            return Err(io::Error::other("the segments that it replaces have changed"));
        }
        drop(list);

        files.disk.rename(&files.path(file.id, DRAFT), &files.path(file.id, LOG))?;
        let segment = writer.finish(files).inspect_err(|_| drop(files.remove_segment(file.id)))?;
        let replaced = write_lock(&segments.list).insert(segment);
        replaced.iter().try_for_each(|old| files.remove_segment(old.id))
    }
}

impl Drop for DraftFile {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        drop(self.segments.files.remove(self.id, DRAFT));
    }
}
