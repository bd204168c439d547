use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tiebeam_wire::GroupId;

use super::checkpoint::{GroupCheckpoint, encode_segments};
use crate::disk::{Disk, DiskFile};
use crate::format::{BatchBuilder, RecordKind, SEGMENT_HEADER_BYTES, SegmentHeader, segment_name};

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

/// Creates a segment with its header and checkpoint, and makes it durable. Returns the failed step with an error.
///
/// Until this returns, nothing in the new segment was acknowledged, so recovery may remove an incomplete one.
pub(crate) fn start_segment(
    disk: &dyn Disk,
    dir: &Path,
    (seq, batch, previous_bytes): (u64, u64, u64),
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
