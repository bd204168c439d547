//! Batches that are passed on without reading their records.

use bytes::{Bytes, BytesMut};
use tiebeam_wire::checksum;

use super::transactional::{CONTROL, TRANSACTIONAL};
use super::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BatchError, Compression, Gaps, MAGIC, PLAIN_HEADERS_MAX, ProducerStamp,
    RecordBatch, array, at, base_offset, claimed_size, count, producer, set_base_offset, set_checksum,
};
use crate::Offset;

/// The attribute that gives all records the batch's maximum timestamp; Kafka's `LogAppendTime`.
const APPEND_TIME: u16 = 1 << 3;

/// A batch whose header and checksum are valid. Its records are neither decompressed nor read, so it costs the same
/// with every codec. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedBatch {
    pub(super) bytes: Bytes,
    pub(super) base_offset: Offset,
    /// How many offsets it takes.
    pub(super) offsets: u32,
    /// How many records there are; as many unless it was compacted.
    pub(super) records: u32,
    pub(super) compression: Compression,
    pub(super) has_append_time: bool,
    /// Whether its records were read, and one has more than [`PLAIN_HEADERS_MAX`] headers.
    pub(super) has_many_headers: bool,
    /// Its attributes that concern transactions.
    pub(super) transaction_bits: u16,
    pub(super) base_timestamp_ms: i64,
    pub(super) max_timestamp_ms: i64,
    pub(super) producer: Option<ProducerStamp>,
}

impl EncodedBatch {
    /// Checks the header and the checksum of one whole batch. It may have been compacted.
    ///
    /// # Errors
    /// The first [`BatchError`] that was found.
    pub fn new(bytes: Bytes) -> Result<Self, BatchError> {
        Self::check(bytes, Gaps::Allowed, TRANSACTIONAL | CONTROL)
    }

    /// Of the attributes that concern transactions, accepts those in `allowed_bits`.
    pub(super) fn check(bytes: Bytes, gaps: Gaps, allowed_bits: u16) -> Result<Self, BatchError> {
        let b = &bytes[..];
        let claimed = claimed_size(b)?;
        if claimed != b.len() {
            return Err(BatchError::Length { claimed: claimed as i64, size: b.len() });
        }
        if b[at::MAGIC] != MAGIC {
            return Err(BatchError::Magic(b[at::MAGIC]));
        }

        let found = u32::from_be_bytes(array(b, at::CRC));
        let computed = checksum::crc32c(&b[at::ATTRIBUTES..]);
        if found != computed {
            return Err(BatchError::Checksum { found, computed });
        }

        let attributes = u16::from_be_bytes(array(b, at::ATTRIBUTES));
        let is_served = attributes & !(Compression::ATTRIBUTE_BITS | APPEND_TIME | allowed_bits) == 0;
        let compression = Compression::from_attributes(attributes).filter(|_| is_served);
        let compression = compression.ok_or(BatchError::Attributes(attributes))?;

        let (records, offsets) = count(b, gaps)?;
        Ok(Self {
            base_offset: base_offset(b, offsets)?,
            offsets,
            records,
            compression,
            has_append_time: attributes & APPEND_TIME != 0,
            has_many_headers: false,
            transaction_bits: attributes & allowed_bits,
            base_timestamp_ms: i64::from_be_bytes(array(b, at::BASE_TIMESTAMP)),
            max_timestamp_ms: i64::from_be_bytes(array(b, at::MAX_TIMESTAMP)),
            producer: producer(b)?,
            bytes,
        })
    }

    /// Takes the first of several batches off the front of `bytes`; `None` if they are empty.
    ///
    /// # Errors
    /// As [`EncodedBatch::new`]; `bytes` are unchanged then.
    pub fn take_first(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let size = claimed_size(bytes)?;
        if size > bytes.len() {
            return Err(BatchError::Length { claimed: size as i64, size: bytes.len() });
        }
        let batch = Self::new(bytes.slice(..size))?;
        *bytes = bytes.slice(size..);
        Ok(Some(batch))
    }

    /// Moves the batch, as [`RecordBatch::with_base_offset`] does.
    ///
    /// # Panics
    /// If the batch would end beyond [`Offset::MAX`].
    #[must_use]
    pub fn with_base_offset(self, base_offset: Offset) -> Self {
        let end = base_offset.get().saturating_add(u64::from(self.offsets));
        assert!(Offset::new(end).is_some(), "batch at {base_offset} ends beyond the last offset");
        let mut bytes = BytesMut::from(self.bytes);
        set_base_offset(&mut bytes, base_offset);
        Self { bytes: bytes.freeze(), base_offset, ..self }
    }

    /// Changes the producer of the batch. Copies the bytes if they are shared, and computes the checksum again.
    #[must_use]
    pub fn with_producer(self, producer: Option<ProducerStamp>) -> Self {
        let ProducerStamp { id, epoch, base_sequence } =
            producer.unwrap_or(ProducerStamp { id: -1, epoch: -1, base_sequence: -1 });
        let mut bytes = BytesMut::from(self.bytes);
        bytes[at::PRODUCER_ID..at::PRODUCER_EPOCH].copy_from_slice(&id.to_be_bytes());
        bytes[at::PRODUCER_EPOCH..at::BASE_SEQUENCE].copy_from_slice(&epoch.to_be_bytes());
        bytes[at::BASE_SEQUENCE..at::COUNT].copy_from_slice(&base_sequence.to_be_bytes());
        set_checksum(&mut bytes);
        Self { bytes: bytes.freeze(), producer, ..self }
    }

    /// Gives all records the timestamp `now_ms`. Only the header changes.
    #[must_use]
    pub fn with_append_time(mut self, now_ms: i64) -> Self {
        let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
        self.has_append_time = true;
        self.max_timestamp_ms = now_ms;
        self.write_header(&mut bytes);
        Self { bytes: bytes.freeze(), ..self }
    }

    pub(super) fn with_transaction_bits(mut self, transaction_bits: u16) -> Self {
        let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
        self.transaction_bits = transaction_bits;
        self.write_header(&mut bytes);
        Self { bytes: bytes.freeze(), ..self }
    }

    /// Returns a batch with this header and these uncompressed `records`, which it compresses with its codec.
    pub(super) fn with_records(self, records: &[u8]) -> Self {
        let mut bytes = self.bytes[..BATCH_HEADER_BYTES].to_vec();
        self.compression.compress(records, &mut bytes);
        self.write_header(&mut bytes);
        Self { bytes: bytes.into(), ..self }
    }

    /// Writes the fields that can change with the records, and the checksum.
    fn write_header(&self, bytes: &mut [u8]) {
        let length = (bytes.len() - at::LEADER_EPOCH) as i32;
        let append_time = if self.has_append_time { APPEND_TIME } else { 0 };
        let attributes = self.compression.attributes() | append_time | self.transaction_bits;
        bytes[at::LENGTH..at::LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
        bytes[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
        bytes[at::MAX_TIMESTAMP..at::PRODUCER_ID].copy_from_slice(&self.max_timestamp_ms.to_be_bytes());
        bytes[at::COUNT..BATCH_HEADER_BYTES].copy_from_slice(&self.records.to_be_bytes());
        set_checksum(bytes);
    }

    /// The batch as it is sent and stored.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The offset of the first record.
    #[must_use]
    pub const fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// The offset after the last record.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.base_offset.advance(self.offsets as u64)
    }

    /// How many offsets the batch takes.
    #[must_use]
    pub const fn offsets_count(&self) -> u32 {
        self.offsets
    }

    /// How many records there are.
    #[must_use]
    pub const fn records_count(&self) -> u32 {
        self.records
    }

    /// The codec of the records.
    #[must_use]
    pub const fn compression(&self) -> Compression {
        self.compression
    }

    /// The timestamp of the first record that the producer wrote, in milliseconds since 1970.
    #[must_use]
    pub const fn base_timestamp_ms(&self) -> i64 {
        self.base_timestamp_ms
    }

    /// The largest timestamp of a record, in milliseconds since 1970; -1 if none has one.
    #[must_use]
    pub const fn max_timestamp_ms(&self) -> i64 {
        self.max_timestamp_ms
    }

    /// The time that the cluster gave all records; `None` if they have the times of their producer.
    #[must_use]
    pub fn append_time_ms(&self) -> Option<i64> {
        self.has_append_time.then_some(self.max_timestamp_ms)
    }

    /// The producer of the batch; `None` if it isn't to be deduplicated.
    #[must_use]
    pub const fn producer(&self) -> Option<ProducerStamp> {
        self.producer
    }

    /// Checks that no record has more headers than a cluster before version 3 allows.
    ///
    /// # Errors
    /// A message for the producer.
    #[doc(hidden)]
    pub fn check_plain_headers(&self) -> Result<(), String> {
        if self.has_many_headers {
            Err(format!("record has more than {PLAIN_HEADERS_MAX} headers, which needs cluster version 3"))
        } else {
            Ok(())
        }
    }

    /// Returns whether nodes of cluster version 2 can read the batch.
    pub(crate) const fn is_plain(&self) -> bool {
        matches!(self.compression, Compression::None)
            && !self.has_append_time
            && !self.has_many_headers
            && !self.is_transactional()
            && self.bytes.len() <= BATCH_BYTES_MAX
    }

    /// Returns whether there is a record at or after `offset`. Reads the records only if `offset` lies within a
    /// compacted batch.
    pub(crate) fn reaches(&self, offset: Offset) -> bool {
        if self.records == 0 || offset >= self.end_offset() {
            return false;
        }
        let is_certain = self.records == self.offsets || offset <= self.base_offset;
        // A batch that can't be read is not skipped, so that its reader gets the error.
        is_certain || RecordBatch::try_from(self.clone()).map_or(true, |batch| batch.reaches(offset))
    }
}

impl AsRef<Self> for EncodedBatch {
    fn as_ref(&self) -> &Self {
        self
    }
}
