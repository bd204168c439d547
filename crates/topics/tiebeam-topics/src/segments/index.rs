//! The index of a segment, by offset and by time.
//!
//! It is a header and one entry for each block of batches, all in the form `[u64][u64][u64][CRC-32C]`, little-endian.
//! Every field of the entries only grows, so a search is binary and needs no memory. The index is derived from its
//! segment and never synced. An entry is written after its block is durable, so a start reads only what follows the
//! last entry.

use std::io;
use std::sync::Arc;

use tiebeam_storage::disk::DiskFile;
use tiebeam_wire::checksum;

use crate::Offset;

/// The size of the header, and of each entry.
pub(super) const ENTRY_BYTES: u64 = 28;

const FORMAT: u64 = 1;

/// The metadata of a segment that can't be derived from its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// When the segment was created, in milliseconds since 1970.
    pub(super) created_ms: i64,
    /// The offset before which the compaction that wrote the segment left one record for each key; otherwise 0.
    pub(super) compacted_to: Offset,
}

/// Describes a segment from its start to the end of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The offset after the last batch.
    pub(super) end: Offset,
    /// The size of the batches.
    pub(super) bytes: u64,
    /// The largest timestamp; -1 if no record has one.
    pub(super) max_timestamp_ms: i64,
}

impl Header {
    pub(super) fn write_to(self, buffer: &mut Vec<u8>) {
        put(buffer, [FORMAT, self.created_ms.cast_unsigned(), self.compacted_to.get()]);
    }
}

impl Entry {
    /// Describes the empty start of the segment that begins at `base`.
    pub(super) const fn start(base: Offset) -> Self {
        Self { end: base, bytes: 0, max_timestamp_ms: -1 }
    }

    pub(super) fn write_to(self, buffer: &mut Vec<u8>) {
        put(buffer, [self.end.get(), self.bytes, self.max_timestamp_ms.cast_unsigned()]);
    }
}

fn put(buffer: &mut Vec<u8>, fields: [u64; 3]) {
    let start = buffer.len();
    buffer.extend(fields.into_iter().flat_map(u64::to_le_bytes));
    let crc = checksum::crc32c(&buffer[start..]);
    buffer.extend(crc.to_le_bytes());
}

/// An open index. Damage is reported as [`io::ErrorKind::InvalidData`].
pub(super) struct Index {
    pub(super) file: Arc<dyn DiskFile>,
    /// The first offset of the segment.
    pub(super) base: Offset,
    /// The number of entries.
    pub(super) count: u64,
}

impl Index {
    pub(super) fn header(&self) -> io::Result<Header> {
        let [FORMAT, created_ms, compacted_to] = self.fields(0)? else { return Err(io::ErrorKind::InvalidData.into()) };
        Ok(Header { created_ms: created_ms.cast_signed(), compacted_to: Offset::ZERO.advance(compacted_to) })
    }

    /// Returns the entry that describes the first `blocks` blocks.
    pub(super) fn after(&self, blocks: u64) -> io::Result<Entry> {
        if blocks == 0 {
            return Ok(Entry::start(self.base));
        }
        let [end, bytes, timestamp_ms] = self.fields(blocks)?;
        Ok(Entry { end: Offset::ZERO.advance(end), bytes, max_timestamp_ms: timestamp_ms.cast_signed() })
    }

    /// Returns the number of the first blocks whose entries are all `wanted`. No later entry may be.
    pub(super) fn count_while(&self, wanted: impl Fn(Entry) -> bool) -> io::Result<u64> {
        let mut low = 0;
        let mut high = self.count;
        while low < high {
            let middle = (low + high).div_ceil(2);
            (low, high) = if wanted(self.after(middle)?) { (middle, high) } else { (low, middle - 1) };
        }
        Ok(low)
    }

    fn fields(&self, number: u64) -> io::Result<[u64; 3]> {
        let mut bytes = [0; ENTRY_BYTES as usize];
        self.file.read_at(&mut bytes, number * ENTRY_BYTES)?;
        match bytes.as_chunks() {
            (&[a, b, c], crc) if crc == checksum::crc32c(&bytes[..24]).to_le_bytes() => {
                Ok([a, b, c].map(u64::from_le_bytes))
            }
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
