//! Locates the batches that a replica hasn't moved from its log to its segments yet.

use std::collections::VecDeque;

use bytes::Bytes;
use tiebeam_wire::Instant;

use super::command::{appended_batch, appended_batches};
use super::index::BatchLocation;
use crate::Offset;
use crate::batch::{BATCH_HEADER_BYTES, StoredBatch};

/// The last batches of a partition that uses segments. All kept batches before them are durable in the segments.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Each batch with its size.
    batches: VecDeque<(BatchLocation, u64)>,
    bytes: u64,
    /// The offset after the last batch that it ever had.
    end: Offset,
    /// Since when no batch has left it; `None` if it is empty.
    since: Option<Instant>,
}

/// Describes the batches that a replica hasn't moved to its segments yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unmoved {
    /// Their size.
    pub bytes: u64,
    /// Since when they wait.
    pub since: Instant,
}

impl Tail {
    /// Adds an applied batch, unless it is applied again because the replica is rebuilt from its log.
    pub(super) fn push(&mut self, location: BatchLocation, bytes: u64) {
        if location.base_offset >= self.end {
            self.batches.push_back((location, bytes));
            self.bytes += bytes;
            self.end = location.end();
            self.since.get_or_insert_with(tiebeam_world::now);
        }
    }

    /// Removes the batches that end at or before `offset`, because they were moved or deleted.
    pub(crate) fn remove_before(&mut self, offset: Offset) {
        let count = self.count_before(offset);
        self.bytes -= self.batches.drain(..count).map(|(_, bytes)| bytes).sum::<u64>();
        self.end = self.end.max(offset);
        if self.batches.is_empty() {
            *self = Self { end: self.end, ..Self::default() };
        } else if count > 0 {
            self.since = Some(tiebeam_world::now());
        }
    }

    /// Returns the offset of its first batch; its end if it has none.
    pub(super) fn start(&self) -> Offset {
        self.batches.front().map_or(self.end, |(location, _)| location.base_offset)
    }

    pub(crate) const fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn unmoved(&self) -> Option<Unmoved> {
        self.since.map(|since| Unmoved { bytes: self.bytes, since })
    }

    /// Returns the batch that holds `from`, or the first one, and those after it that begin before `end`.
    pub(crate) fn locations(&self, from: Offset, end: Offset, batches_max: usize) -> Vec<BatchLocation> {
        let locations = self.batches.range(self.count_before(from)..).map(|(location, _)| *location);
        locations.take_while(|location| location.base_offset < end).take(batches_max).collect()
    }

    fn count_before(&self, offset: Offset) -> usize {
        self.batches.partition_point(|(location, _)| location.end() <= offset)
    }
}

impl BatchLocation {
    const fn end(&self) -> Offset {
        self.base_offset.advance(self.records as u64)
    }

    /// Adds the batches of `command`, which is the entry at this location, to `batches`. Returns false if it isn't.
    pub(crate) fn unpack(&self, command: &Bytes, batches: &mut Vec<StoredBatch>) -> bool {
        if let Some(bytes) = appended_batch(command).filter(|bytes| bytes.len() >= BATCH_HEADER_BYTES) {
            batches.push(StoredBatch { base: self.base_offset, bytes });
            return true;
        }
        let mut base = self.base_offset;
        for (records, bytes) in appended_batches(command).and_then(Result::ok).unwrap_or_default() {
            batches.push(StoredBatch { base, bytes });
            base = base.advance(u64::from(records));
        }
        base == self.end()
    }
}
