use std::ops::Range;

use bytes::BufMut;

use super::record::{HEADERS_MAX, PLAIN_HEADERS_MAX, Record, put_record, record_size};
use super::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BATCH_RECORDS_MAX, Compression, EncodedBatch, MAGIC, NO_LEADER_EPOCH,
    ProducerStamp, RecordBatch, STORED_BATCH_BYTES_MAX, at, set_checksum,
};
use crate::Offset;

/// Timestamps that a record may have: any two of them have a difference, as the format needs it.
const TIMESTAMPS_MS: Range<i64> = -1..i64::MAX;

/// Why a record was not added to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PushError {
    /// The batch is full: send it, and put the record into the next one.
    #[error("batch is full")]
    Full,
    /// The record doesn't fit even into an empty batch.
    #[error("record takes {size} bytes, more than a batch of at most {limit} has room for")]
    TooLarge {
        /// The size of the record in bytes.
        size: usize,
        /// The largest size of the whole batch in bytes.
        limit: usize,
    },
    /// The timestamp is below -1 or is `i64::MAX`.
    #[error("record has timestamp {0}, expected -1 or more")]
    Timestamp(i64),
    /// More than 65,536 headers.
    #[error("record has {0} headers, limit {HEADERS_MAX}")]
    Headers(usize),
    /// The timestamp lies further in the past than the topic allows.
    #[error("record has timestamp {timestamp_ms}, but the topic accepts none before {earliest_ms}")]
    TooOld {
        /// The record's timestamp, in milliseconds since 1970.
        timestamp_ms: i64,
        /// The earliest one that the topic accepts now.
        earliest_ms: i64,
    },
    /// The timestamp lies further in the future than the topic allows.
    #[error("record has timestamp {timestamp_ms}, but the topic accepts none after {latest_ms}")]
    TooNew {
        /// The record's timestamp, in milliseconds since 1970.
        timestamp_ms: i64,
        /// The latest one that the topic accepts now.
        latest_ms: i64,
    },
}

/// Returns how many bytes `record` takes at the front of a batch, or why no batch of at most `bytes_max` bytes can hold
/// it.
pub(crate) fn check(record: &Record, bytes_max: usize) -> Result<usize, PushError> {
    check_fields(record)?;
    let (_, size) = record_size(record, 0, 0);
    if size > bytes_max.saturating_sub(BATCH_HEADER_BYTES) {
        Err(PushError::TooLarge { size, limit: bytes_max })
    } else {
        Ok(size)
    }
}

fn check_fields(record: &Record) -> Result<(), PushError> {
    if !TIMESTAMPS_MS.contains(&record.timestamp_ms) {
        return Err(PushError::Timestamp(record.timestamp_ms));
    }
    if record.headers.len() > HEADERS_MAX as usize {
        return Err(PushError::Headers(record.headers.len()));
    }
    Ok(())
}

/// Gathers records into a [`RecordBatch`].
#[derive(Debug)]
pub struct BatchBuilder {
    bytes: Vec<u8>,
    bytes_max: usize,
    records_max: u32,
    records: u32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    has_many_headers: bool,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new(BATCH_BYTES_MAX, BATCH_RECORDS_MAX)
    }
}

impl BatchBuilder {
    /// Begins a batch of at most `bytes_max` bytes and `records_max` records; they are capped at
    /// [`BATCH_BYTES_MAX`] and [`BATCH_RECORDS_MAX`].
    #[must_use]
    pub fn new(bytes_max: usize, records_max: u32) -> Self {
        Self {
            bytes: vec![0; BATCH_HEADER_BYTES],
            bytes_max: bytes_max.min(BATCH_BYTES_MAX),
            records_max: records_max.clamp(1, BATCH_RECORDS_MAX),
            records: 0,
            base_timestamp_ms: 0,
            max_timestamp_ms: -1,
            has_many_headers: false,
        }
    }

    /// Begins a batch for a topic with a limit of its own: `bytes_max` is capped only at [`STORED_BATCH_BYTES_MAX`].
    #[must_use]
    pub fn large(bytes_max: usize, records_max: u32) -> Self {
        Self { bytes_max: bytes_max.min(STORED_BATCH_BYTES_MAX), ..Self::new(bytes_max, records_max) }
    }

    /// Adds `record`; its offset is ignored.
    ///
    /// # Errors
    /// [`PushError::Full`] concerns this batch, all others concern the record itself. Nothing was added then.
    pub fn push(&mut self, record: &Record) -> Result<(), PushError> {
        check_fields(record)?;
        let first = self.records == 0;
        // Both lie in `TIMESTAMPS_MS`, so the difference can't overflow.
        let delta = if first { 0 } else { record.timestamp_ms - self.base_timestamp_ms };
        let (body, size) = record_size(record, delta, self.records);
        if self.records == self.records_max || size > self.bytes_max.saturating_sub(self.bytes.len()) {
            check(record, self.bytes_max)?;
            return Err(PushError::Full);
        }
        if first {
            self.base_timestamp_ms = record.timestamp_ms;
        }
        put_record(&mut self.bytes, record, body, delta, self.records);
        self.max_timestamp_ms = self.max_timestamp_ms.max(record.timestamp_ms);
        self.has_many_headers |= record.headers.len() > PLAIN_HEADERS_MAX as usize;
        self.records += 1;
        Ok(())
    }

    /// Allocates `bytes` for the whole batch at once, so that it isn't copied while it grows.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve_exact(bytes.saturating_sub(self.bytes.len()));
    }

    /// Returns whether there is no record yet.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// How many records there are.
    #[must_use]
    pub const fn records_count(&self) -> u32 {
        self.records
    }

    /// How many bytes the batch has so far, its header included.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Closes the batch; `None` if it has no record. A batch without a `producer` is not deduplicated.
    #[must_use]
    pub fn build(mut self, producer: Option<ProducerStamp>) -> Option<RecordBatch> {
        if self.is_empty() {
            return None;
        }

        self.put_header(producer.unwrap_or(ProducerStamp { id: -1, epoch: -1, base_sequence: -1 }));
        set_checksum(&mut self.bytes);

        let encoded = EncodedBatch {
            bytes: self.bytes.into(),
            base_offset: Offset::ZERO,
            offsets: self.records,
            records: self.records,
            base_timestamp_ms: self.base_timestamp_ms,
            max_timestamp_ms: self.max_timestamp_ms,
            compression: Compression::None,
            has_append_time: false,
            has_many_headers: self.has_many_headers,
            transaction_bits: 0,
            producer,
        };
        Some(RecordBatch { encoded, decompressed: None })
    }

    fn put_header(&mut self, producer: ProducerStamp) {
        let length = (self.bytes.len() - at::LEADER_EPOCH) as i32;
        let mut header = &mut self.bytes[..BATCH_HEADER_BYTES];
        header.put_i64(0);
        header.put_i32(length);
        header.put_i32(NO_LEADER_EPOCH);
        header.put_u8(MAGIC);
        header.put_u32(0);
        header.put_u16(0);
        header.put_u32(self.records - 1);
        header.put_i64(self.base_timestamp_ms);
        header.put_i64(self.max_timestamp_ms);
        header.put_i64(producer.id);
        header.put_i16(producer.epoch);
        header.put_i32(producer.base_sequence);
        header.put_u32(self.records);
        assert!(header.is_empty(), "header has {} bytes too many", header.len());
    }
}
