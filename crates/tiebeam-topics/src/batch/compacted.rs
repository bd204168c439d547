//! Batches that lack some of their records. The others keep their offsets, as with Kafka's log cleaner.

use std::ops::Range;

use bytes::BytesMut;
use tiebeam_wire::checksum;

use super::record::RawRecord;
use super::varint::Cursor;
use super::{BATCH_HEADER_BYTES, Record, RecordBatch, RecordError, at};

/// The offset deltas that the next record of a batch may have. There is one if the batch has no gaps.
pub(super) struct OffsetDeltas {
    next: u32,
    /// Records that are not read yet.
    left: u32,
    offsets: u32,
}

impl OffsetDeltas {
    const fn allowed(&self) -> Range<u32> {
        self.next..(self.offsets + 1).saturating_sub(self.left)
    }

    pub(super) fn next_record<'a>(&mut self, cursor: &mut Cursor<'a>) -> Result<RawRecord<'a>, RecordError> {
        let raw = RawRecord::read(cursor, self.allowed())?;
        self.next = raw.offset_delta() + 1;
        self.left -= 1;
        Ok(raw)
    }
}

impl RecordBatch {
    pub(super) const fn offset_deltas(&self) -> OffsetDeltas {
        OffsetDeltas { next: 0, left: self.records, offsets: self.offsets }
    }

    /// Returns whether there is a record at or after `offset`.
    #[must_use]
    pub fn reaches(&self, offset: crate::Offset) -> bool {
        match self.records == self.offsets {
            true => offset < self.end_offset(),
            false => self.records().any(|record| record.offset >= offset),
        }
    }

    /// Returns the batch without the records that `keep` refuses; `None` if it keeps all.
    #[must_use]
    pub fn filter_if_changed(&self, mut keep: impl FnMut(&Record) -> bool) -> Option<Self> {
        let (mut cursor, mut deltas) = (Cursor::new(&self.bytes, BATCH_HEADER_BYTES), self.offset_deltas());
        let mut bytes = BytesMut::with_capacity(self.bytes.len());
        bytes.extend_from_slice(&self.bytes[..BATCH_HEADER_BYTES]);
        let (mut records, mut max_timestamp_ms) = (0, -1);
        for _ in 0..self.records {
            let start = cursor.at();
            let raw = deltas.next_record(&mut cursor).expect("every record was read when the batch was decoded");
            let record = raw.into_record(&self.bytes, self.base_offset, self.base_timestamp_ms);
            if keep(&record) {
                bytes.extend_from_slice(&self.bytes[start..cursor.at()]);
                records += 1;
                max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
            }
        }
        if records == self.records {
            return None;
        }
        if records == 0 {
            max_timestamp_ms = self.max_timestamp_ms;
        }
        let length = (bytes.len() - at::LEADER_EPOCH) as i32;
        bytes[at::LENGTH..at::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
        bytes[at::MAX_TIMESTAMP..at::PRODUCER_ID].copy_from_slice(&max_timestamp_ms.to_be_bytes());
        bytes[at::COUNT..BATCH_HEADER_BYTES].copy_from_slice(&records.to_be_bytes());
        let crc = checksum::crc32c(&bytes[at::ATTRIBUTES..]);
        bytes[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
        Some(Self { bytes: bytes.freeze(), records, max_timestamp_ms, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offset;
    use crate::batch::{BatchBuilder, BatchError};

    /// Fails if a record moved to another offset, or if a producer could send a batch with gaps.
    #[test]
    fn remaining_records_keep_their_offsets() {
        let mut builder = BatchBuilder::default();
        for number in 0..6 {
            let record = Record { timestamp_ms: 1_000 - number, ..Record::new(number.to_string()) };
            builder.push(&record).unwrap();
        }
        let batch = builder.build(None).unwrap().with_base_offset(Offset::ZERO.advance(100));
        assert_eq!(batch.filter_if_changed(|_| true), None);
        let offsets = |batch: &RecordBatch| batch.records().map(|record| record.offset.get()).collect::<Vec<_>>();
        let some = batch.filter_if_changed(|record| [102, 104].contains(&record.offset.get())).unwrap();
        let read = RecordBatch::decode_stored(some.bytes().clone()).unwrap();
        assert_eq!(read, some);
        assert_eq!((offsets(&read), read.end_offset().get(), read.max_timestamp_ms()), (vec![102, 104], 106, 998));
        assert_eq!([104, 105].map(|offset| read.reaches(Offset::ZERO.advance(offset))), [true, false]);
        assert!(matches!(
            RecordBatch::decode(some.bytes().clone()),
            Err(BatchError::Count { count: 2, last_delta: 5 })
        ));

        let none = some.filter_if_changed(|_| false).unwrap();
        let read = RecordBatch::decode_stored(none.bytes().clone()).unwrap();
        assert_eq!((offsets(&read), read.end_offset().get(), read.bytes().len()), (vec![], 106, BATCH_HEADER_BYTES));
        assert!(!read.reaches(Offset::ZERO));
    }
}
