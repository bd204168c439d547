//! Kafka's record batch, version 2 (magic 2): producers, the log and consumers use the same bytes.
//!
//! ```text
//! base offset i64 | length i32 | leader epoch i32 | magic i8 = 2 | crc u32 |
//! attributes i16 | last offset delta i32 | base timestamp i64 | max timestamp i64 |
//! producer id i64 | producer epoch i16 | base sequence i32 | count i32 | records
//! ```
//!
//! Big-endian; `length` counts what follows it, `crc` is the CRC-32C of everything after itself. Base offset and leader
//! epoch lie before the checksum, so the partition sets them without computing it again, and what the producer
//! checksummed is what the consumer verifies.
//!
//! # Invariants
//!
//! - A [`RecordBatch`] is valid to the last varint: only decoding and [`BatchBuilder`] make one.
//! - Producers send batches without gaps. A compacted batch lacks records, and the remaining ones keep their offsets.
//! - No bytes panic the decoder. It allocates only to decompress, and at most [`STORED_BATCH_BYTES_MAX`].
//! - A compressed batch keeps the bytes of its producer. Code that only passes it on uses [`EncodedBatch`], which never
//!   decompresses.
//! - Only the coordinator of a transaction makes control batches. A producer's is refused with
//!   [`BatchError::Attributes`].
//!
//! Further reading: Kafka's `DefaultRecordBatch.java` and `DefaultRecord.java`.

mod builder;
mod compacted;
mod compression;
mod encoded;
mod record;
mod stored;
mod transactional;
mod varint;

use std::ops::Range;

use bytes::Bytes;
use tiebeam_wire::checksum;

pub(crate) use self::builder::check as check_record;
pub use self::builder::{BatchBuilder, PushError};
pub use self::compression::{Compression, DecompressError};
pub use self::encoded::EncodedBatch;
pub(crate) use self::record::PLAIN_HEADERS_MAX;
use self::record::RawRecord;
pub use self::record::{HEADERS_MAX, Header, Record, RecordError};
pub(crate) use self::stored::StoredBatch;
pub use self::transactional::Outcome;
use self::varint::Cursor;
use crate::Offset;

/// The largest batch of a topic that sets no limit, in bytes with its header.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// The highest limit that a topic can set for its batches, in bytes. A batch and the headers around it must fit into a
/// message between nodes, which has 16 MiB.
pub const LARGE_BATCH_BYTES_MAX: usize = 16_312 * 1024;

/// The largest batch that can be stored and read, in bytes, both compressed and decompressed. It has room for a record
/// that holds a batch of [`LARGE_BATCH_BYTES_MAX`], as transactions need it. A larger one is refused, but that of a
/// Kafka client is split.
pub const STORED_BATCH_BYTES_MAX: usize = 16_316 * 1024;

/// The most records in a batch; more are refused.
pub const BATCH_RECORDS_MAX: u32 = 65_536;

/// Bytes before the first record.
pub const BATCH_HEADER_BYTES: usize = 61;

/// The header of a dead letter that names the topic in which its record failed. The record has that topic's schemas.
pub(crate) const ORIGIN_TOPIC_HEADER: &str = "tiebeam-origin-topic";

/// The position of each field.
mod at {
    pub(super) const LENGTH: usize = 8;
    pub(super) const LEADER_EPOCH: usize = 12;
    pub(super) const MAGIC: usize = 16;
    pub(super) const CRC: usize = 17;
    pub(super) const ATTRIBUTES: usize = 21;
    pub(super) const LAST_OFFSET_DELTA: usize = 23;
    pub(super) const BASE_TIMESTAMP: usize = 27;
    pub(super) const MAX_TIMESTAMP: usize = 35;
    pub(super) const PRODUCER_ID: usize = 43;
    pub(super) const PRODUCER_EPOCH: usize = 51;
    pub(super) const BASE_SEQUENCE: usize = 53;
    pub(super) const COUNT: usize = 57;
}

const MAGIC: u8 = 2;

/// Returns the offsets from the first of several batches to the last, by their headers alone. Returns none if there is
/// no batch, or if the bytes end within one.
pub(crate) fn offsets_of_batches(bytes: &[u8]) -> Option<Range<Offset>> {
    let (mut offsets, mut rest) = first_batch(bytes)?;
    while !rest.is_empty() {
        let (next, after) = first_batch(rest)?;
        offsets.end = next.end;
        rest = after;
    }
    Some(offsets)
}

/// Leaves out the batches that end at or before `offset`, by their headers alone. Returns none if the bytes end within
/// one of those.
pub(crate) fn batches_from(bytes: &Bytes, offset: Offset) -> Option<Bytes> {
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let (offsets, after) = first_batch(rest)?;
        if offsets.end > offset {
            break;
        }
        rest = after;
    }
    Some(bytes.slice(bytes.len() - rest.len()..))
}

/// Returns the offsets of the first batch, and the bytes after it.
fn first_batch(bytes: &[u8]) -> Option<(Range<Offset>, &[u8])> {
    let (batch, rest) = bytes.split_at_checked(claimed_size(bytes).ok()?)?;
    let base = Offset::new(u64::from_be_bytes(batch.get(..at::LENGTH)?.try_into().ok()?))?;
    let last = u32::from_be_bytes(batch.get(at::LAST_OFFSET_DELTA..at::BASE_TIMESTAMP)?.try_into().ok()?);
    Some((base..base.advance(u64::from(last) + 1), rest))
}

/// Returns the producer of a batch and the number of offsets that it takes, by its header alone. Returns none if the
/// header is incomplete or names no producer.
pub(crate) fn claimed_producer(batch: &[u8]) -> Option<(ProducerStamp, u64)> {
    let header = batch.get(..BATCH_HEADER_BYTES)?;
    let stamp = producer(header).ok()??;
    let last_delta = u32::from_be_bytes(array(header, at::LAST_OFFSET_DELTA));
    Some((stamp, u64::from(last_delta) + 1))
}

/// Splits several batches by their headers alone. Returns each with the number of offsets that it takes.
pub(crate) fn split_batches(mut bytes: Bytes) -> Result<Vec<(u32, Bytes)>, BatchError> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let size = claimed_size(&bytes)?;
        if size > bytes.len() {
            return Err(BatchError::Length { claimed: size as i64, size: bytes.len() });
        }
        let last_delta = u32::from_be_bytes(array(&bytes, at::LAST_OFFSET_DELTA));
        batches.push((last_delta.saturating_add(1), bytes.split_to(size)));
    }
    Ok(batches)
}

/// The leader epoch of a batch without one; Kafka's `NO_PARTITION_LEADER_EPOCH`.
const NO_LEADER_EPOCH: i32 = -1;

/// Sequences count records modulo 2^31: after [`i32::MAX`] comes 0, as in Kafka's `incrementSequence`.
pub const SEQUENCE_MODULUS: u64 = 1 << 31;

/// The former name of [`SEQUENCE_MODULUS`].
#[deprecated(note = "renamed to `SEQUENCE_MODULUS`")]
#[doc(hidden)]
pub const SEQUENCES: u64 = SEQUENCE_MODULUS;

/// The producer of a batch, with which partitions recognise repetitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerStamp {
    /// The producer's id; not negative.
    pub id: i64,
    /// Counts the incarnations of the producer; not negative.
    pub epoch: i16,
    /// The sequence of the batch's first record; not negative, except in a control batch.
    pub base_sequence: i32,
}

/// Whether a batch may lack records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gaps {
    Refused,
    Allowed,
}

/// Why bytes are not a valid record batch. Retrying can't help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// Fewer bytes than a header has.
    #[error("batch has {size} bytes, fewer than its header of {BATCH_HEADER_BYTES}")]
    Short {
        /// The actual size in bytes.
        size: usize,
    },
    /// More bytes than [`STORED_BATCH_BYTES_MAX`].
    #[error("batch has {size} bytes, more than the limit of {STORED_BATCH_BYTES_MAX}")]
    TooLarge {
        /// The actual size, or the size that the length field claims.
        size: usize,
    },
    /// The length field contradicts the bytes.
    #[error("batch has {size} bytes, its length field says {claimed}")]
    Length {
        /// The size that the field claims, including the 12 bytes up to the end of the field.
        claimed: i64,
        /// The actual size in bytes.
        size: usize,
    },
    /// Another format of batch.
    #[error("batch has magic {0}, expected {MAGIC}")]
    Magic(u8),
    /// The bytes are not those that were checksummed.
    #[error("batch has checksum {found:08x}, its bytes give {computed:08x}")]
    Checksum {
        /// The checksum in the batch.
        found: u32,
        /// The checksum of its bytes.
        computed: u32,
    },
    /// An unknown codec or attribute, or the bits of a transaction or a control batch where they aren't allowed.
    #[error("batch has attributes {0:#06x}: its codec is unknown, or it can't be of a transaction or a control batch")]
    Attributes(u16),
    /// The base offset is negative, or too large for the batch to end within [`Offset::MAX`].
    #[error("batch has base offset {0}, which is out of range")]
    BaseOffset(i64),
    /// No record, more than [`BATCH_RECORDS_MAX`], or a last offset delta that isn't one less.
    #[error("batch says {count} records with last offset delta {last_delta}, limit {BATCH_RECORDS_MAX}")]
    Count {
        /// The number of records that the batch's header claims.
        count: i32,
        /// The last offset delta field.
        last_delta: i32,
    },
    /// A producer id with a negative epoch or sequence, or an id below -1.
    #[error("batch has producer {id} with epoch {epoch} and sequence {sequence}, which don't fit together")]
    Producer {
        /// The id in the batch's header; -1 stands for no producer.
        id: i64,
        /// The epoch in the batch's header. With an id, it must not be negative.
        epoch: i16,
        /// The sequence of the batch's first record. With an id, it must not be negative.
        sequence: i32,
    },
    /// The header's maximum is not the records' maximum.
    #[error("batch says maximum timestamp {said}, its records have {found}")]
    MaxTimestamp {
        /// The maximum in the header.
        said: i64,
        /// The maximum of the records.
        found: i64,
    },
    /// A record that can't be read.
    #[error("record {number} of the batch can't be read")]
    Record {
        /// The number of the record, from 0.
        number: u32,
        /// What is wrong with it.
        #[source]
        source: RecordError,
    },
    /// Bytes after the last record.
    #[error("batch has {0} bytes after its last record")]
    Trailing(usize),
    /// The records can't be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
}

/// A valid batch: 1 to [`BATCH_RECORDS_MAX`] records in at most [`STORED_BATCH_BYTES_MAX`] bytes, or fewer if it was
/// compacted. A compressed one also holds its decompressed records. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    encoded: EncodedBatch,
    /// The records, if the batch is compressed.
    decompressed: Option<Bytes>,
}

impl RecordBatch {
    /// Decodes one whole batch from a producer, after checking the checksum and every record.
    ///
    /// # Errors
    /// The first [`BatchError`] that was found. A batch that was compacted is [`BatchError::Count`].
    pub fn decode(bytes: Bytes) -> Result<Self, BatchError> {
        EncodedBatch::check(bytes, Gaps::Refused, 0)?.try_into()
    }

    /// Decodes one whole batch that a partition stores, after checking the checksum and every record. It may have been
    /// compacted.
    ///
    /// # Errors
    /// The first [`BatchError`] that was found.
    pub fn decode_stored(bytes: Bytes) -> Result<Self, BatchError> {
        EncodedBatch::new(bytes)?.try_into()
    }

    /// Decodes the first of `batches`, and further ones until the compressed ones among them have decompressed to
    /// `bytes_max` bytes. This bounds the memory of a reader, however well the records compress.
    pub(crate) fn decode_within(batches: Vec<EncodedBatch>, bytes_max: usize) -> Result<Vec<Self>, BatchError> {
        let mut decoded = Vec::with_capacity(batches.len());
        let mut bytes = 0;
        for batch in batches {
            let batch = Self::try_from(batch)?;
            bytes += batch.decompressed.as_ref().map_or(0, Bytes::len);
            decoded.push(batch);
            if bytes > bytes_max {
                break;
            }
        }
        Ok(decoded)
    }

    /// Takes the first of several batches that a partition keeps off the front of `bytes`; `None` if they are empty.
    ///
    /// # Errors
    /// As [`RecordBatch::decode_stored`]; `bytes` are unchanged then.
    pub fn take_first(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        let mut rest = bytes.clone();
        let batch = EncodedBatch::take_first(&mut rest)?.map(Self::try_from).transpose()?;
        *bytes = rest;
        Ok(batch)
    }

    /// Moves the batch to `base_offset`. Touches 12 bytes before the checksum; copies the others only if they are
    /// shared.
    ///
    /// # Panics
    /// If the batch would end beyond [`Offset::MAX`].
    #[must_use]
    pub fn with_base_offset(self, base_offset: Offset) -> Self {
        Self { encoded: self.encoded.with_base_offset(base_offset), ..self }
    }

    /// Changes the producer of the batch. Copies the bytes if they are shared, and computes the checksum again.
    #[must_use]
    pub fn with_producer(self, producer: Option<ProducerStamp>) -> Self {
        Self { encoded: self.encoded.with_producer(producer), ..self }
    }

    /// Returns the batch with another codec; `None` if it would have more than `bytes_max` bytes. A batch that has this
    /// codec keeps its bytes. Compressing can take long, so it should not run on an async worker.
    #[must_use]
    pub fn with_compression(&self, compression: Compression, bytes_max: usize) -> Option<Self> {
        let batch = if compression == self.compression() {
            self.clone()
        } else {
            let (bytes, start) = self.uncompressed();
            Self::from_records(EncodedBatch { compression, ..self.encoded.clone() }, bytes.slice(start..))
        };
        (batch.bytes().len() <= bytes_max.min(STORED_BATCH_BYTES_MAX)).then_some(batch)
    }

    /// Compresses a batch of 16 KiB or more with LZ4, if that makes it smaller. This takes about as long as building
    /// the batch did, so it can run on an async worker.
    #[must_use]
    #[doc(hidden)]
    pub fn compress_if_large(self) -> EncodedBatch {
        const BYTES_MIN: usize = 16 * 1024;
        let bytes = self.bytes().len();
        let smaller = (bytes >= BYTES_MIN).then(|| self.with_compression(Compression::Lz4, bytes - 1));
        smaller.flatten().unwrap_or(self).into()
    }

    /// Makes a batch from the fields of `header` and valid, uncompressed `records`.
    fn from_records(header: EncodedBatch, records: Bytes) -> Self {
        let encoded = header.with_records(&records);
        Self { decompressed: (encoded.compression != Compression::None).then_some(records), encoded }
    }

    /// The codec of the records.
    #[must_use]
    pub const fn compression(&self) -> Compression {
        self.encoded.compression
    }

    /// How many bytes the batch would have without compression.
    #[must_use]
    pub fn uncompressed_size(&self) -> usize {
        self.decompressed.as_ref().map_or_else(|| self.bytes().len(), |records| BATCH_HEADER_BYTES + records.len())
    }

    /// The batch as it is sent and stored in the log.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.encoded.bytes
    }

    /// The offset of the first record; [`Offset::ZERO`] until a partition assigns the offset.
    #[must_use]
    pub const fn base_offset(&self) -> Offset {
        self.encoded.base_offset
    }

    /// The offset after the last record.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.encoded.end_offset()
    }

    /// How many offsets the batch takes; at least 1, and as many as it has records unless it was compacted.
    #[must_use]
    pub const fn offsets_count(&self) -> u32 {
        self.encoded.offsets
    }

    /// How many records there are; at least 1 unless the batch was compacted.
    #[must_use]
    pub const fn records_count(&self) -> u32 {
        self.encoded.records
    }

    /// The largest timestamp of a record, in milliseconds since 1970; -1 if none has one.
    #[must_use]
    pub const fn max_timestamp_ms(&self) -> i64 {
        self.encoded.max_timestamp_ms
    }

    /// The producer of the batch; `None` if it isn't to be deduplicated.
    #[must_use]
    pub const fn producer(&self) -> Option<ProducerStamp> {
        self.encoded.producer
    }

    /// Reads the records, in order of offset. Keys and values share the batch's memory.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let (bytes, start) = self.uncompressed();
        let mut cursor = Cursor::new(bytes, start);
        let mut deltas = self.offset_deltas();
        (0..self.encoded.records).map(move |_| {
            let raw = deltas.next_record(&mut cursor).expect("every record was read when the batch was decoded");
            self.record(raw, bytes)
        })
    }

    /// Returns the bytes that hold the uncompressed records, and the position of the first one.
    const fn uncompressed(&self) -> (&Bytes, usize) {
        match &self.decompressed {
            Some(records) => (records, 0),
            None => (&self.encoded.bytes, BATCH_HEADER_BYTES),
        }
    }

    #[inline]
    fn record(&self, raw: RawRecord<'_>, bytes: &Bytes) -> Record {
        let mut record = raw.into_record(bytes, self.encoded.base_offset, self.encoded.base_timestamp_ms);
        if self.encoded.has_append_time {
            record.timestamp_ms = self.encoded.max_timestamp_ms;
        }
        record
    }

    /// Returns whether a record has more than [`PLAIN_HEADERS_MAX`] headers.
    fn check_records(&self) -> Result<bool, BatchError> {
        let EncodedBatch { records, base_timestamp_ms, max_timestamp_ms, has_append_time, .. } = self.encoded;
        let (bytes, start) = self.uncompressed();
        let mut cursor = Cursor::new(bytes, start);
        let mut deltas = self.offset_deltas();

        // A batch without records keeps its timestamp.
        let mut found = if records == 0 { max_timestamp_ms } else { i64::MIN };
        let mut has_many_headers = false;
        for number in 0..records {
            let record = |source| BatchError::Record { number, source };
            let raw = deltas.next_record(&mut cursor).map_err(record)?;
            found = found.max(raw.timestamp_ms(base_timestamp_ms).map_err(record)?);
            has_many_headers |= raw.headers_count() > PLAIN_HEADERS_MAX;
        }

        if cursor.left() > 0 {
            return Err(BatchError::Trailing(cursor.left()));
        }
        if found != max_timestamp_ms && !has_append_time {
            return Err(BatchError::MaxTimestamp { said: max_timestamp_ms, found });
        }
        Ok(has_many_headers)
    }
}

/// Decompresses the batch, and checks every record. Decompressing can take long, so it should not run on an async
/// worker.
impl TryFrom<EncodedBatch> for RecordBatch {
    type Error = BatchError;

    fn try_from(encoded: EncodedBatch) -> Result<Self, BatchError> {
        let limit = STORED_BATCH_BYTES_MAX - BATCH_HEADER_BYTES;
        let decompressed = match encoded.compression {
            Compression::None => None,
            codec => Some(codec.decompress(encoded.bytes.slice(BATCH_HEADER_BYTES..), limit)?),
        };
        let mut batch = Self { encoded, decompressed };
        batch.encoded.has_many_headers = batch.check_records()?;
        Ok(batch)
    }
}

impl From<RecordBatch> for EncodedBatch {
    fn from(batch: RecordBatch) -> Self {
        batch.encoded
    }
}

impl AsRef<EncodedBatch> for RecordBatch {
    fn as_ref(&self) -> &EncodedBatch {
        &self.encoded
    }
}

/// Reads `count` consecutive records, which may be larger than a batch. For adapters whose producers compress batches.
/// Keys and values share the memory of `bytes`.
///
/// # Errors
/// [`BatchError::Record`] or [`BatchError::Trailing`].
pub fn read_records(bytes: &Bytes, count: u32, base_timestamp_ms: i64) -> Result<Vec<Record>, BatchError> {
    iter_records(bytes, count, base_timestamp_ms).collect()
}

/// Reads records as [`read_records`] does, but one at a time: a decoded record can take many times the memory of its
/// bytes. An error is the last item.
pub fn iter_records(
    bytes: &Bytes,
    count: u32,
    base_timestamp_ms: i64,
) -> impl Iterator<Item = Result<Record, BatchError>> + '_ {
    let mut cursor = Cursor::new(bytes, 0);
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let number = next.take()?;
        if number == count {
            return (cursor.left() > 0).then(|| Err(BatchError::Trailing(cursor.left())));
        }
        let record = RawRecord::read(&mut cursor, number..number + 1).and_then(|raw| {
            raw.timestamp_ms(base_timestamp_ms)?;
            Ok(raw.into_record(bytes, Offset::ZERO, base_timestamp_ms))
        });
        next = record.is_ok().then_some(number + 1);
        Some(record.map_err(|source| BatchError::Record { number, source }))
    })
}

/// Writes the fields before the checksum of the batch that `bytes` begin with.
pub(crate) fn set_base_offset(bytes: &mut [u8], base_offset: Offset) {
    bytes[..at::LENGTH].copy_from_slice(&base_offset.get().to_be_bytes());
    bytes[at::LEADER_EPOCH..at::MAGIC].copy_from_slice(&NO_LEADER_EPOCH.to_be_bytes());
}

/// Writes the leader epoch of the batch that `bytes` begin with.
pub(crate) fn set_leader_epoch(bytes: &mut [u8], epoch: u64) {
    bytes[at::LEADER_EPOCH..at::MAGIC].copy_from_slice(&i32::try_from(epoch).unwrap_or(i32::MAX).to_be_bytes());
}

/// Computes the checksum of the whole batch in `bytes`, and writes it.
fn set_checksum(bytes: &mut [u8]) {
    let crc = checksum::crc32c(&bytes[at::ATTRIBUTES..]);
    bytes[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
}

/// The size of the batch that `bytes` begin with, according to its length field.
fn claimed_size(bytes: &[u8]) -> Result<usize, BatchError> {
    if bytes.len() < BATCH_HEADER_BYTES {
        return Err(BatchError::Short { size: bytes.len() });
    }
    let claimed = i64::from(i32::from_be_bytes(array(bytes, at::LENGTH))) + at::LEADER_EPOCH as i64;
    let size = usize::try_from(claimed).unwrap_or(0);
    if size < BATCH_HEADER_BYTES {
        return Err(BatchError::Length { claimed, size: bytes.len() });
    }
    if size > STORED_BATCH_BYTES_MAX {
        return Err(BatchError::TooLarge { size });
    }
    Ok(size)
}

/// How many records there are, and how many offsets they take.
fn count(header: &[u8], gaps: Gaps) -> Result<(u32, u32), BatchError> {
    let count = i32::from_be_bytes(array(header, at::COUNT));
    let last_delta = i32::from_be_bytes(array(header, at::LAST_OFFSET_DELTA));
    match (u32::try_from(count), u32::try_from(last_delta)) {
        (Ok(records), Ok(last))
            if last < BATCH_RECORDS_MAX && (records == last + 1 || gaps == Gaps::Allowed && records <= last) =>
        {
            Ok((records, last + 1))
        }
        _ => Err(BatchError::Count { count, last_delta }),
    }
}

fn base_offset(header: &[u8], records: u32) -> Result<Offset, BatchError> {
    let base = i64::from_be_bytes(array(header, 0));
    let end = u64::try_from(base).ok().and_then(|base| base.checked_add(u64::from(records)));
    match end.and_then(Offset::new) {
        Some(end) => {
            Ok(Offset::new(end.get() - u64::from(records)).expect("a number below a valid offset is a valid offset"))
        }
        None => Err(BatchError::BaseOffset(base)),
    }
}

fn producer(header: &[u8]) -> Result<Option<ProducerStamp>, BatchError> {
    let id = i64::from_be_bytes(array(header, at::PRODUCER_ID));
    let epoch = i16::from_be_bytes(array(header, at::PRODUCER_EPOCH));
    let sequence = i32::from_be_bytes(array(header, at::BASE_SEQUENCE));
    let is_control = u16::from_be_bytes(array(header, at::ATTRIBUTES)) & transactional::CONTROL != 0;
    match id {
        -1 => Ok(None),
        0.. if epoch >= 0 && (sequence >= 0 || is_control) => {
            Ok(Some(ProducerStamp { id, epoch, base_sequence: sequence }))
        }
        _ => Err(BatchError::Producer { id, epoch, sequence }),
    }
}

/// Returns the `N` bytes at `at`. The caller has checked the length.
fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the header's length is checked before its fields are read")
}

#[cfg(test)]
mod tests;
