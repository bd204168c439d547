//! Batches that lack some of their records. The others keep their offsets, as with Kafka's log cleaner.

use std::ops::Range;

use super::record::RawRecord;
use super::varint::Cursor;
use super::{Compression, EncodedBatch, Record, RecordBatch, RecordError, STORED_BATCH_BYTES_MAX};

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

    #[inline]
    pub(super) fn next_record<'a>(&mut self, cursor: &mut Cursor<'a>) -> Result<RawRecord<'a>, RecordError> {
        let raw = RawRecord::read(cursor, self.allowed())?;
        self.next = raw.offset_delta() + 1;
        self.left -= 1;
        Ok(raw)
    }
}

impl RecordBatch {
    pub(super) const fn offset_deltas(&self) -> OffsetDeltas {
        OffsetDeltas { next: 0, left: self.records_count(), offsets: self.offsets_count() }
    }

    /// Returns whether there is a record at or after `offset`.
    #[must_use]
    pub fn reaches(&self, offset: crate::Offset) -> bool {
        if self.records_count() == self.offsets_count() {
            offset < self.end_offset()
        } else {
            self.records().any(|record| record.offset >= offset)
        }
    }

    /// Returns the batch without the records that `keep` refuses; `None` if it keeps all. The others keep their
    /// codec.
    #[must_use]
    pub fn filter_if_changed(&self, mut keep: impl FnMut(&Record) -> bool) -> Option<Self> {
        let (bytes, start) = self.uncompressed();
        let mut cursor = Cursor::new(bytes, start);
        let mut deltas = self.offset_deltas();
        let mut kept = Vec::with_capacity(bytes.len());
        let mut records = 0;
        let mut max_timestamp_ms = -1;

        for _ in 0..self.records_count() {
            let start = cursor.at();
            let raw = deltas.next_record(&mut cursor).expect("every record was read when the batch was decoded");
            let record = self.record(raw, bytes);
            if keep(&record) {
                kept.extend_from_slice(&bytes[start..cursor.at()]);
                records += 1;
                max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
            }
        }

        if records == self.records_count() {
            return None;
        }

        let header = match records {
            // Kafka's log cleaner doesn't compress an empty batch either.
            0 => EncodedBatch { records, compression: Compression::None, transaction_bits: 0, ..self.encoded.clone() },
            _ => EncodedBatch { records, max_timestamp_ms, ..self.encoded.clone() },
        };
        let rest = Self::from_records(header, kept.into());

        // A codec enlarges records that don't compress. Without one they always fit.
        if rest.bytes().len() <= STORED_BATCH_BYTES_MAX {
            Some(rest)
        } else {
            rest.with_compression(Compression::None, STORED_BATCH_BYTES_MAX)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offset;
    use crate::batch::{BATCH_HEADER_BYTES, BatchBuilder, BatchError};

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
