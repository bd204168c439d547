//! Frees the deleted records of a segment whose other records are kept, by copying those out of it.
//!
//! The file itself is never changed, since it may also be a blob file of the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::draft::SYNC_BYTES;
use super::index::Entry;
use super::segment::Segment;
use super::{Draft, Segments};
use crate::Offset;

/// A segment of the usual size is split when this fraction of it is deleted, which bounds how often records are copied.
const DELETED_SHARE_DIVISOR: u64 = 8;

impl Segments {
    /// Returns whether the segment with `start` has deleted records.
    #[must_use]
    pub fn has_deleted(&self, start: Offset) -> bool {
        self.find(start).is_some_and(|first| first.base() < start)
    }

    /// Returns whether the segment with `start` has deleted records, and is much larger than the topic's limits allow
    /// now. That happens when a limit is lowered.
    #[must_use]
    pub fn has_oversized(&self, start: Offset) -> bool {
        self.find(start).is_some_and(|first| first.base() < start && self.is_oversized(&first))
    }

    /// Copies the records from `start` on out of their segment, so that it can be removed. Does so if the segment is
    /// oversized, or an eighth of it is deleted. The copy may take three quarters of the volume's reserve. Blocks.
    ///
    /// # Errors
    /// The error of the disk. A repeated call continues where this one has failed.
    pub fn split_at(self: &Arc<Self>, start: Offset) -> io::Result<()> {
        let Some(first) = self.find(start) else { return Ok(()) };
        let deleted = first.bytes_before(&self.files, start)?;
        if deleted == 0 || (deleted < first.whole.bytes / DELETED_SHARE_DIVISOR && !self.is_oversized(&first)) {
            return Ok(());
        }

        let kept = first.bytes_before(&self.files, first.end())? - deleted;
        if self.files.space().is_some_and(|space| kept > space.free_bytes.saturating_sub(space.reserve_bytes() / 4)) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, format!("volume has no room for {kept} bytes")));
        }

        self.seal()?;
        let bytes_max = self.bytes_max(&self.settings.get());
        // The last part comes first, because a draft can only replace the end of a segment.
        while let Some(rest) = self.find(start).filter(|rest| rest.id == first.id) {
            let position = rest.bytes_before(&self.files, rest.end())?.saturating_sub(bytes_max);
            let is_before_part = |entry: Entry| entry.end < rest.end() && entry.bytes <= position;
            let from = rest.skip_blocks(&self.files, is_before_part)?.end.max(start);
            self.copy_out(from..rest.end(), rest.header.compacted_to)?;
        }
        Ok(())
    }

    fn is_oversized(&self, segment: &Segment) -> bool {
        segment.whole.bytes / 2 > self.bytes_max(&self.settings.get())
    }

    fn copy_out(self: &Arc<Self>, offsets: Range<Offset>, compacted_to: Offset) -> io::Result<()> {
        let read = |offset, bytes_max| self.read(offset, bytes_max).map_err(io::Error::other);
        let base = read(offsets.start, 0)?[0].base;
        let mut draft = Draft::begin_on(&*self.files.disk, Arc::clone(self), base, compacted_to)?;
        while draft.end() < offsets.end {
            read(draft.end(), SYNC_BYTES as usize)?.into_iter().try_for_each(|batch| draft.push(batch))?;
        }
        draft.commit()
    }
}
