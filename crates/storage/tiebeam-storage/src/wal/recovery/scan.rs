mod window;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::replay::{Record, Replay};
use crate::disk::DiskFile;
use crate::format::{
    BadHeader, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SEGMENT_HEADER_BYTES, SEGMENT_VERSION, SegmentHeader,
    verify,
};
use crate::wal::segment::Segment;
use crate::wal::{Corruption, OpenError};
use window::Window;

/// The number of bytes examined at a time.
const STEP_BYTES: u64 = 64 * 1024;

/// The result of scanning a segment.
#[derive(Debug)]
pub(super) enum Scan {
    /// The segment is valid. From `len` up to `reserved` it has only unused space. Its last batch starts at
    /// `last_batch`, which is 0 if there is only the checkpoint.
    Whole { len: u64, checkpoint_end: u64, records: u64, reserved: u64, last_batch: u64 },
    /// The last batch was not written completely. It starts at `len`.
    Torn { len: u64, checkpoint_end: u64, records: u64, bytes: u64 },
    /// Not even the checkpoint was written completely.
    Incomplete { bytes: u64 },
}

/// Reads one segment.
pub(super) struct Scanner<'a> {
    path: &'a Path,
    seq: u64,
    window: Window<'a>,
}

/// The batches that were read from a segment.
struct ScannedBatches {
    /// The number of records applied.
    records: u64,
    /// The end of the checkpoint; `None` if it is incomplete.
    checkpoint_end: Option<u64>,
    /// The start of the last complete batch, or 0 if that is the checkpoint.
    last_batch: u64,
    /// The end of the last complete batch.
    end: u64,
    /// Why reading stopped before the end.
    stop: Option<Stop>,
}

/// The location of the first record that is missing or damaged.
struct Stop {
    offset: u64,
    /// The start of the incomplete batch.
    batch_start: u64,
    batch: u64,
    /// Whether there are damaged bytes at `offset`. Otherwise there are none.
    damaged: bool,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(path: &'a Path, seq: u64, file: &'a dyn DiskFile) -> Result<Self, OpenError> {
        let window = Window::new(file).map_err(|source| io_error(path, source))?;
        Ok(Self { path, seq, window })
    }

    /// Applies the segment's records to `replay`. `before` is the previous segment, if it was read. Only the last
    /// segment may have a torn tail.
    pub(super) fn scan(
        mut self,
        replay: &mut Replay,
        before: Option<&Segment>,
        is_last: bool,
    ) -> Result<Scan, OpenError> {
        let len = self.window.len();
        let Some(header) = self.header(replay, before.is_some(), is_last)? else {
            return Ok(Scan::Incomplete { bytes: len });
        };
        self.check_header(&header, replay, before)?;

        let ScannedBatches { records, checkpoint_end, last_batch, end, stop } =
            self.records(replay, before.is_some())?;
        let Some(stop) = stop else {
            let checkpoint_end = checkpoint_end.unwrap_or(end);
            return Ok(Scan::Whole { len: end, checkpoint_end, records, reserved: len, last_batch });
        };

        let reason = if stop.damaged { Corruption::Record } else { Corruption::Unfinished };
        if !is_last || self.later_batch_follows(stop.offset, stop.batch)? {
            tracing::debug!(
                segment = self.seq,
                offset = stop.offset,
                batch = stop.batch,
                is_last,
                "damage is no torn tail: a later segment or batch proves that this one was synced"
            );
            return Err(self.corrupt(stop.offset, reason));
        }
        match checkpoint_end {
            Some(checkpoint_end) => {
                Ok(Scan::Torn { len: stop.batch_start, checkpoint_end, records, bytes: len - stop.batch_start })
            }
            None if self.may_be_incomplete(before.is_some(), is_last) => Ok(Scan::Incomplete { bytes: len }),
            None => Err(self.corrupt(stop.offset, reason)),
        }
    }

    /// Reads the header; `None` if it was not written completely.
    fn header(&mut self, replay: &Replay, follows: bool, is_last: bool) -> Result<Option<SegmentHeader>, OpenError> {
        let bytes = self.bytes(0, SEGMENT_HEADER_BYTES)?;
        let bytes: Option<[u8; SEGMENT_HEADER_BYTES]> = bytes.and_then(|bytes| bytes.try_into().ok());
        match bytes.map(|bytes| SegmentHeader::decode(&bytes)) {
            Some(Ok(header)) => return Ok(Some(header)),
            Some(Err(BadHeader::Version(found))) => {
                return Err(OpenError::Version { path: self.path.to_owned(), found, supported: SEGMENT_VERSION });
            }
            Some(Err(BadHeader::Magic | BadHeader::Checksum)) | None => {}
        }

        if self.may_be_incomplete(follows, is_last) && !self.later_batch_follows(0, replay.next_batch())? {
            return Ok(None);
        }
        Err(self.corrupt(0, Corruption::Header))
    }

    /// Returns whether this segment may be incomplete. That is possible for the very first segment, and for one whose
    /// predecessor exists. Any other segment must be complete, since its predecessor was removed only after its own
    /// start had been synced.
    const fn may_be_incomplete(&self, follows: bool, is_last: bool) -> bool {
        is_last && (follows || self.seq == 1)
    }

    /// Checks that this segment continues the log, and advances `replay` to its first batch. Batches may be missing
    /// only if the segment `before` it is gone.
    fn check_header(
        &self,
        header: &SegmentHeader,
        replay: &mut Replay,
        before: Option<&Segment>,
    ) -> Result<(), OpenError> {
        if header.seq != self.seq {
            return Err(self.corrupt(0, Corruption::Sequence { expected: self.seq, found: header.seq }));
        }

        // Check the length first. A segment that lost its end also lacks batches, and it is the one to report.
        if let Some(before) = before.filter(|before| before.len != header.previous_bytes) {
            let path = self.path.with_file_name(crate::format::segment_name(before.seq));
            let reason = Corruption::Length { expected: header.previous_bytes, found: before.len };
            return Err(OpenError::Corrupt { path, offset: before.len, reason });
        }

        let expected = replay.next_batch();
        let in_order =
            if before.is_some() || self.seq == 1 { header.batch == expected } else { header.batch >= expected };
        if !in_order {
            return Err(self.corrupt(0, Corruption::Batch { expected, found: header.batch }));
        }
        replay.skip_to(header.batch);
        Ok(())
    }

    /// Applies batches until the end, or until one is incomplete.
    fn records(&mut self, replay: &mut Replay, follows: bool) -> Result<ScannedBatches, OpenError> {
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        let mut records = 0;
        let mut checkpoint_end = None;
        let mut last_batch = 0;
        let mut batch_start = offset;
        let mut batch = Vec::new();

        loop {
            let due = replay.next_batch();
            let Some((head, payload)) = self.record(offset)? else {
                let damaged = self.written_until(offset)? > offset;
                let is_end = !damaged && batch.is_empty() && checkpoint_end.is_some();
                let stop = (!is_end).then_some(Stop { offset, batch_start, batch: due, damaged });
                return Ok(ScannedBatches { records, checkpoint_end, last_batch, end: batch_start, stop });
            };
            if head.batch != due {
                return Err(self.corrupt(offset, Corruption::Batch { expected: due, found: head.batch }));
            }

            batch.push(Record { head, offset, payload });
            offset += head.record_bytes();
            if !head.ends_batch {
                continue;
            }

            records += batch.len() as u64;
            let whole = std::mem::take(&mut batch);
            if checkpoint_end.is_some() {
                replay.apply_batch(self.seq, whole).map_err(|(at, reason)| self.corrupt(at, reason))?;
                last_batch = batch_start;
            } else {
                let applied = replay.apply_checkpoint(self.seq, whole, follows || self.seq == 1);
                applied.map_err(|reason| self.corrupt(batch_start, reason))?;
                checkpoint_end = Some(offset);
            }
            batch_start = offset;
        }
    }

    /// Reads the record at `offset`; `None` if there is no valid one. The payload of an entry is verified but not
    /// returned.
    fn record(&mut self, offset: u64) -> Result<Option<(RecordHeader, Bytes)>, OpenError> {
        let seq = self.seq;
        let Some(head) = self.bytes(offset, RECORD_HEADER_BYTES)?.and_then(RecordHeader::decode) else {
            return Ok(None);
        };
        let Ok(length) = usize::try_from(head.record_bytes()) else { return Ok(None) };
        let Some(bytes) = self.bytes(offset, length)? else { return Ok(None) };
        let Some(head) = verify(seq, offset, bytes) else { return Ok(None) };
        let payload = match head.kind {
            RecordKind::Entry | RecordKind::Moved => Bytes::new(),
            _ => Bytes::copy_from_slice(&bytes[RECORD_HEADER_BYTES..]),
        };
        Ok(Some((head, payload)))
    }

    /// Returns the end of the last byte after `offset` that isn't zero. Everything behind it is unused space.
    fn written_until(&mut self, offset: u64) -> Result<u64, OpenError> {
        let mut at = offset;
        let mut end = offset;
        while at < self.window.len() {
            let step = (self.window.len() - at).min(STEP_BYTES);
            let bytes = self.bytes(at, step as usize)?.unwrap_or_default();
            if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
                end = at + last as u64 + 1;
            }
            at += step;
        }
        Ok(end)
    }

    /// Returns whether a valid record of a batch after `batch` starts anywhere after `offset`. Every offset is tried,
    /// since the length of a damaged record can't be trusted. The checksum of a record includes its location, so a copy
    /// of a segment inside a payload doesn't count.
    fn later_batch_follows(&mut self, offset: u64, batch: u64) -> Result<bool, OpenError> {
        let end = self.written_until(offset)?;
        let bytes_left = end.saturating_sub(offset);
        let batch_max = batch.saturating_add(bytes_left / RECORD_HEADER_BYTES as u64);
        for at in offset + 1..end {
            let Some(bytes) = self.bytes(at, RECORD_HEADER_BYTES)? else { return Ok(false) };
            // Check the header first, so that few offsets need a checksum.
            let likely = RecordHeader::decode(bytes).is_some_and(|head| batch < head.batch && head.batch <= batch_max);
            if likely && self.record(at)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn bytes(&mut self, offset: u64, length: usize) -> Result<Option<&[u8]>, OpenError> {
        self.window.bytes(offset, length).map_err(|source| io_error(self.path, source))
    }

    fn corrupt(&self, offset: u64, reason: Corruption) -> OpenError {
        OpenError::Corrupt { path: self.path.to_owned(), offset, reason }
    }
}

fn io_error(path: &Path, source: io::Error) -> OpenError {
    OpenError::Io { operation: "read", path: PathBuf::from(path), source }
}
