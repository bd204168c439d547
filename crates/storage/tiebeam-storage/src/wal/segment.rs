use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tiebeam_wire::GroupId;

use super::checkpoint::{GroupCheckpoint, encode_segments};
use crate::disk::{Disk, DiskFile};
use crate::format::{Batch, BatchBuilder, RecordKind, SEGMENT_HEADER_BYTES, SegmentHeader, segment_name};

/// The current segment, to which the writer appends.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) seq: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) len: u64,
    /// The length of the header and the checkpoint.
    pub(crate) checkpoint_end: u64,
    /// The end of the space allocated on the disk, which is filled with zeros from `len` on.
    pub(crate) reserved: u64,
}

/// The smallest and the largest amount of space that is allocated ahead. It grows with the segment.
const AHEAD_BYTES: std::ops::RangeInclusive<u64> = 4 * 1024..=4 * 1024 * 1024;

/// The unit in which allocated space is filled with zeros; see [`Segment::padding`].
const PADDING_STEP_BYTES: u64 = 64 * 1024;
/// The largest batch that is padded. Larger ones gain too little from it to write each block twice.
const PADDED_BYTES_MAX: u64 = 8 * 1024;
static PAGE: [u8; 4096] = [0; 4096];

impl Segment {
    /// Returns whether the segment has only its checkpoint. Such a segment is never sealed, since a checkpoint above
    /// the size limit would otherwise start new segments for ever.
    pub(crate) const fn has_only_checkpoint(&self) -> bool {
        self.len == self.checkpoint_end
    }

    /// Allocates space ahead if there is none for `bytes`, up to `bytes_max` for the segment. Errors are ignored, since
    /// the write itself will report them.
    pub(crate) fn preallocate(&mut self, bytes: u64, bytes_max: u64) {
        let end = self.len + bytes;
        if end <= self.reserved {
            return;
        }
        let ahead = end.clamp(*AHEAD_BYTES.start(), *AHEAD_BYTES.end());
        let wanted = (end + ahead).min(bytes_max);
        if wanted > end && self.file.reserve(wanted).is_ok() {
            self.reserved = wanted;
        }
    }

    /// Writes a batch at the end, followed by its padding.
    pub(crate) fn write(&self, batch: &Batch) -> io::Result<()> {
        self.file.write_parts_at(&batch.parts(), self.len)?;
        let mut at = self.len + batch.len();
        let end = at + self.padding(batch.len());
        // After one large write, Linux would cache the step in one piece, and count all of it as written with each
        // batch.
        while at < end {
            let next = (at + 1).next_multiple_of(PAGE.len() as u64).min(end);
            self.file.write_at(&PAGE[..(next - at) as usize], at)?;
            at = next;
        }
        Ok(())
    }

    /// Returns how many zeros to write after a batch of `bytes`.
    ///
    /// The first write to an allocated block makes the sync write the file's metadata too, which nearly doubles its
    /// time. So the small batch that begins a step fills it, and those after it only overwrite.
    fn padding(&self, bytes: u64) -> u64 {
        let end = self.len + bytes;
        let step_end = end.next_multiple_of(PADDING_STEP_BYTES);
        let begins_step = self.len + PADDING_STEP_BYTES <= step_end;
        let is_padded = begins_step && bytes <= PADDED_BYTES_MAX;
        if is_padded { step_end.min(self.reserved).saturating_sub(end) } else { 0 }
    }

    /// Frees allocated space that was not used.
    pub(crate) fn trim(&mut self) -> io::Result<()> {
        if self.reserved > self.len {
            self.file.truncate(self.len)?;
            self.reserved = self.len;
        }
        Ok(())
    }
}

/// A step of creating a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartStep {
    /// If this step fails, no file exists.
    Create,
    Write,
    Sync,
    SyncDirectory,
}

impl StartStep {
    /// Returns the name of the step for error messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::SyncDirectory => "sync the directory of",
        }
    }
}

/// Where a new segment continues the log.
#[derive(Clone, Copy)]
pub(crate) struct SegmentStart {
    /// The number in the segment's file name.
    pub(crate) seq: u64,
    /// The number of its first batch, which is its checkpoint.
    pub(crate) batch: u64,
    /// The length of the segment before it, or 0 if there is none.
    pub(crate) previous_bytes: u64,
}

/// Creates a segment with its header and checkpoint, and makes it durable. Returns the failed step with an error.
///
/// Until this returns, nothing in the new segment was acknowledged, so recovery may remove an incomplete one.
pub(crate) fn start_segment(
    disk: &dyn Disk,
    dir: &Path,
    SegmentStart { seq, batch, previous_bytes }: SegmentStart,
    sealed: &[u64],
    groups: &BTreeMap<GroupId, GroupCheckpoint>,
) -> Result<Segment, (StartStep, io::Error)> {
    let mut records = BatchBuilder::new(seq, SEGMENT_HEADER_BYTES as u64, batch, Vec::new());
    records.push(RecordKind::CheckpointSegments, GroupId(0), 0, &encode_segments(sealed));
    for (id, group) in groups {
        records.push(RecordKind::CheckpointGroup, *id, group.last, &group.encode());
    }
    let mut bytes = SegmentHeader { seq, batch, previous_bytes }.encode().to_vec();
    bytes.extend(records.finish());

    let file = disk.create(&dir.join(segment_name(seq))).map_err(|e| (StartStep::Create, e))?;
    file.write_at(&bytes, 0).map_err(|e| (StartStep::Write, e))?;
    file.sync_data().map_err(|e| (StartStep::Sync, e))?;
    disk.sync_dir(dir).map_err(|e| (StartStep::SyncDirectory, e))?;
    let len = bytes.len() as u64;
    Ok(Segment { seq, file, len, checkpoint_end: len, reserved: len })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn only_the_small_batch_that_begins_a_step_is_padded_within_allocated_space() {
        const STEP: u64 = PADDING_STEP_BYTES;
        let file = MemoryDisk::new(0).create("/segment".as_ref()).unwrap();
        let padding = |len, bytes, reserved| {
            Segment { seq: 1, file: Arc::clone(&file), len, checkpoint_end: 0, reserved }.padding(bytes)
        };
        assert_eq!(
            [STEP - 100, STEP - 40, STEP, STEP + 60].map(|len| padding(len, 100, 9 * STEP)),
            [0, STEP - 60, STEP - 100, 0]
        );
        assert_eq!(padding(STEP, PADDED_BYTES_MAX + 1, 9 * STEP), 0);
        assert_eq!([STEP, STEP + 150].map(|reserved| padding(STEP, 100, reserved)), [0, 50]);
    }
}
