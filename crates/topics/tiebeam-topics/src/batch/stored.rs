//! Reads the header of a batch for segments. Its records aren't read, so they may be compressed.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use tiebeam_wire::checksum;

use super::transactional::{CONTROL, TRANSACTIONAL};
use super::{BATCH_HEADER_BYTES, BATCH_RECORDS_MAX, MAGIC, array, at, claimed_size, set_base_offset};
use crate::Offset;

/// A whole batch with its offsets. Its bytes may have another base offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredBatch {
    pub(crate) base: Offset,
    pub(crate) bytes: Bytes,
}

impl StoredBatch {
    /// Returns the size of the batch that begins with `header`; `None` if no batch begins so.
    pub(crate) fn size(header: &[u8]) -> Option<usize> {
        claimed_size(header).ok().filter(|_| header[at::MAGIC] == MAGIC)
    }

    /// Takes the first batch off `bytes`; `None` if it is incomplete or its checksum is wrong.
    pub(crate) fn take_verified(bytes: &mut Bytes) -> Option<Self> {
        let batch = bytes.get(..Self::size(bytes)?)?;
        let base = Offset::new(u64::from_be_bytes(array(batch, 0)))?;
        let is_intact = checksum::crc32c(&batch[at::ATTRIBUTES..]) == u32::from_be_bytes(array(batch, at::CRC));
        let size = batch.len();
        is_intact.then(|| Self { base, bytes: bytes.split_to(size) })
    }

    /// Makes a batch without records that takes `offsets`; `None` if there are none, or more than a batch can take.
    pub(crate) fn empty(offsets: Range<Offset>) -> Option<Self> {
        let last_delta = u32::try_from(offsets.end.since(offsets.start)).ok()?.checked_sub(1)?;
        if last_delta >= BATCH_RECORDS_MAX {
            return None;
        }
        let mut bytes = BytesMut::zeroed(BATCH_HEADER_BYTES);
        set_base_offset(&mut bytes, offsets.start);
        let length = (BATCH_HEADER_BYTES - at::LEADER_EPOCH) as u32;
        bytes[at::LENGTH..at::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
        bytes[at::MAGIC] = MAGIC;
        bytes[at::LAST_OFFSET_DELTA..at::BASE_TIMESTAMP].copy_from_slice(&last_delta.to_be_bytes());
        // -1 for both timestamps, and for the producer's id, epoch and sequence.
        bytes[at::BASE_TIMESTAMP..at::COUNT].fill(0xff);
        let crc = checksum::crc32c(&bytes[at::ATTRIBUTES..]);
        bytes[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
        Some(Self { base: offsets.start, bytes: bytes.freeze() })
    }

    /// Returns the offset after its last one.
    pub(crate) fn end(&self) -> Offset {
        self.base.advance(u64::from(u32::from_be_bytes(array(&self.bytes, at::LAST_OFFSET_DELTA))) + 1)
    }

    pub(crate) fn records_count(&self) -> u32 {
        u32::from_be_bytes(array(&self.bytes, at::COUNT))
    }

    /// Returns whether compaction has removed all its records.
    pub(crate) fn is_empty(&self) -> bool {
        array(&self.bytes, at::COUNT) == [0; 4]
    }

    /// Returns whether compaction has removed any of its records.
    pub(crate) fn is_compacted(&self) -> bool {
        u64::from(self.records_count()) < self.end().since(self.base)
    }

    /// Returns the id of its producer, if it has records of a transaction or is a marker.
    pub(crate) fn transactional_producer(&self) -> Option<i64> {
        let id = i64::from_be_bytes(array(&self.bytes, at::PRODUCER_ID));
        (self.has_attribute(TRANSACTIONAL) && id >= 0).then_some(id)
    }

    /// Returns whether it is the marker that ends a transaction.
    pub(crate) fn is_control(&self) -> bool {
        self.has_attribute(CONTROL)
    }

    fn has_attribute(&self, bit: u16) -> bool {
        u16::from_be_bytes(array(&self.bytes, at::ATTRIBUTES)) & bit != 0
    }

    pub(crate) fn max_timestamp_ms(&self) -> i64 {
        i64::from_be_bytes(array(&self.bytes, at::MAX_TIMESTAMP))
    }

    /// Appends its bytes to `buffer`, with the right base offset.
    pub(crate) fn write_to(&self, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.extend_from_slice(&self.bytes);
        set_base_offset(&mut buffer[start..], self.base);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::RecordBatch;

    #[test]
    fn empty_batch_is_one_that_readers_accept() {
        let at = |offset| Offset::ZERO.advance(offset);
        let most = at(7 + u64::from(BATCH_RECORDS_MAX));
        let read = RecordBatch::decode_stored(StoredBatch::empty(at(7)..most).unwrap().bytes).unwrap();
        assert_eq!((read.base_offset(), read.end_offset(), read.records_count()), (at(7), most, 0));
        assert_eq!((StoredBatch::empty(at(6)..most), StoredBatch::empty(at(7)..at(7))), (None, None));
    }
}
