//! Makes a blob file of the log a segment, by a second name. Its batches lack only their base offsets.
//!
//! The log keeps appending to the file, and not all of that gets committed. So the segment is sealed for other writers,
//! and grows only by batches that are applied. No recovery takes the others for batches, since their base offset is -1.

use std::io;

use tiebeam_storage::BlobPosition;
use tiebeam_storage::disk::is_shortage;
use tiebeam_world::{read_lock, write_lock};

use super::Segments;
use super::files::LOG;
use super::segment::{Segment, State};
use super::writer::SegmentWriter;
use crate::batch::StoredBatch;

/// Why batches must be copied from their blob file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotAdopted {
    /// They neither begin their file, nor follow the last segment in it.
    OutOfPlace,
    /// The segments are on another volume, or on one without hard links.
    NoLinks,
}

impl Segments {
    /// Appends `batches`, which follow each other from `first` on, without copying them. Makes them durable. Blocks.
    pub(crate) fn adopt(&self, first: &BlobPosition, batches: &[StoredBatch]) -> io::Result<Result<(), NotAdopted>> {
        let mut changes = self.changes()?;
        let last = read_lock(&self.list).all().last().copied();
        let base = batches[0].base;
        let is_continued = |last: &Segment| {
            changes.linked.as_ref().is_some_and(|(id, path)| (*id, path) == (last.id, &first.path))
                && (last.state, last.end(), last.whole.bytes) == (State::Sealed, base, first.offset)
        };
        let segment = match last.filter(is_continued) {
            Some(last) => last,
            None if first.offset > 0 || base < self.end() => return Ok(Err(NotAdopted::OutOfPlace)),
            None => Segment { state: State::Sealed, ..changes.new_segment(base) },
        };

        let file = self.files.disk.open(&first.path)?;
        let mut writer = SegmentWriter::new(segment, file, self.settings.get().index_interval_bytes);
        batches.iter().try_for_each(|batch| writer.push_in_place(batch))?;
        writer.sync()?;

        let grown = if segment.blocks > 0 {
            writer.finish(&self.files)?
        } else {
            self.files.create_dir()?;
            match self.files.disk.link(&first.path, &self.files.path(segment.id, LOG)) {
                Ok(()) => writer.finish(&self.files).inspect_err(|_| drop(self.files.remove_segment(segment.id)))?,
                Err(error) if is_shortage(&error) || error.kind() == io::ErrorKind::NotFound => return Err(error),
                Err(error) => {
                    tracing::info!(
                        dir = %self.dir().display(),
                        %error,
                        "large batches are copied from the log, not linked"
                    );
                    return Ok(Err(NotAdopted::NoLinks));
                }
            }
        };

        changes.linked = Some((grown.id, first.path.clone()));
        write_lock(&self.list).insert(grown);
        Ok(Ok(()))
    }
}
