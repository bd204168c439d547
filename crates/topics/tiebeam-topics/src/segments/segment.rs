//! Reads one segment: a file of batches with consecutive offsets.

use std::io;

use bytes::Bytes;

use super::files::{Files, INDEX, LOG, SegmentId};
use super::index::{ENTRY_BYTES, Entry, Header, Index};
use crate::Offset;
use crate::batch::StoredBatch;

/// The metadata of a segment, which a replica keeps in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) id: SegmentId,
    pub(super) header: Header,
    /// Describes all its batches. Its end is lower if a later segment has replaced the last ones.
    pub(super) whole: Entry,
    /// The number of entries in its index.
    pub(super) blocks: u64,
    pub(super) state: State,
}

/// Whether a segment takes more batches, and whether it needs a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It may get more batches while it is the last one.
    Open,
    /// It gets no more batches.
    Sealed,
    /// A read has failed. Its other batches are still served until a copy from another replica replaces it.
    Damaged,
}

/// Which file of a segment can't be read.
#[derive(Debug)]
pub(super) enum ReadFailure {
    Index(io::Error),
    Batches(io::Error),
}

impl Segment {
    pub(super) const fn empty(id: SegmentId, header: Header) -> Self {
        Self { id, header, whole: Entry::start(id.base), blocks: 0, state: State::Open }
    }

    /// Returns the segment as far as its index describes it.
    pub(super) fn from_index(files: &Files, id: SegmentId) -> io::Result<Self> {
        let file = files.disk.open(&files.path(id, INDEX))?;
        let blocks = (file.len()? / ENTRY_BYTES).saturating_sub(1);
        let index = Index { file, base: id.base, count: blocks };
        Ok(Self { id, header: index.header()?, whole: index.after(blocks)?, blocks, state: State::Open })
    }

    pub(super) const fn base(&self) -> Offset {
        self.id.base
    }

    pub(super) const fn end(&self) -> Offset {
        self.whole.end
    }

    /// Returns the entry before the first block that isn't `earlier`.
    pub(super) fn skip_blocks(&self, files: &Files, earlier: impl Fn(Entry) -> bool) -> io::Result<Entry> {
        let index = self.index(files)?;
        index.after(index.count_while(earlier)?)
    }

    /// Returns the size of its blocks that end at or before `offset`.
    pub(super) fn bytes_before(&self, files: &Files, offset: Offset) -> io::Result<u64> {
        Ok(self.skip_blocks(files, |entry| entry.end <= offset)?.bytes)
    }

    /// Reads verified batches from the one that holds `offset` on: at least one, and beyond that at most `bytes_max`.
    /// Stops before a damaged one.
    pub(super) fn read(
        &self,
        files: &Files,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadFailure> {
        let (from, to) = self.blocks_at(files, offset, bytes_max as u64).map_err(ReadFailure::Index)?;
        let mut buffer = vec![0; to.bytes.saturating_sub(from.bytes) as usize];
        let file = files.disk.open(&files.path(self.id, LOG));
        file.and_then(|file| file.read_at(&mut buffer, from.bytes)).map_err(ReadFailure::Batches)?;

        let mut rest = Bytes::from(buffer);
        let mut next = from.end;
        let mut batches = Vec::new();
        let mut size = 0;
        // The checksum doesn't cover the base offset.
        while let Some(batch) = StoredBatch::take_verified(&mut rest).filter(|batch| batch.base == next) {
            next = batch.end();
            if next <= offset {
                continue;
            }
            size += batch.bytes.len();
            if !batches.is_empty() && (size > bytes_max || next > self.end()) {
                break;
            }
            batches.push(batch);
        }

        if batches.is_empty() {
            let reason = format!("batch at offset {next} is damaged");
            return Err(ReadFailure::Batches(io::Error::new(io::ErrorKind::InvalidData, reason)));
        }
        Ok(batches)
    }

    /// Returns the entries before and after the block that holds `offset` and the next ones that fit into `bytes_max`.
    fn blocks_at(&self, files: &Files, offset: Offset, bytes_max: u64) -> io::Result<(Entry, Entry)> {
        let index = self.index(files)?;
        let before = index.count_while(|entry| entry.end <= offset)?;
        let from = index.after(before)?;
        let upto = index.count_while(|entry| entry.bytes <= from.bytes.saturating_add(bytes_max))?;
        Ok((from, index.after(upto.max(before + 1))?))
    }

    fn index(&self, files: &Files) -> io::Result<Index> {
        Ok(Index { file: files.disk.open(&files.path(self.id, INDEX))?, base: self.base(), count: self.blocks })
    }
}
