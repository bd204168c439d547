//! Converts the batches of Kafka's producers to those that partitions store.
//!
//! A partition keeps batches in Kafka's own format, so a batch is kept byte for byte if its topic allows that. If the
//! topic names another codec, the batch gets that one. If it exceeds a limit, its records are put into as many batches
//! as they need.

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use tiebeam_topics::batch::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BATCH_RECORDS_MAX, BatchBuilder, BatchError, Compression, DecompressError,
    ProducerStamp, PushError, RecordBatch, SEQUENCE_MODULUS, iter_records,
};
use tiebeam_topics::partition::APPEND_BYTES_MAX;
use tiebeam_topics::settings::TopicSettings;
use tiebeam_wire::{ClusterVersion, checksum};
use tiebeam_world::error_chain;

use crate::staging::staged::STAGING_BYTES;

/// The most bytes that the batches for a partition in one request may decompress to. More are refused.
pub(crate) const UNCOMPRESSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The batch format of Kafka 0.11 and newer.
const MAGIC: u8 = 2;
const COMPRESSION: u16 = Compression::ATTRIBUTE_BITS;
const TRANSACTION: u16 = 1 << 4;
/// The checksum covers the batch from this byte on.
pub(crate) const CHECKED: usize = 21;

/// Which kinds of batches a request may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    /// Parts of a transaction.
    Transaction,
    /// Parts of a transaction that are staged. The converted batches have no transaction flag.
    Staged,
}

/// How the batches for a partition are stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Format {
    kind: Kind,
    /// The largest batch, in bytes.
    bytes_max: usize,
    /// `None`: as the producer sent them.
    compression: Option<Compression>,
}

impl Format {
    pub(crate) fn new(kind: Kind, settings: &TopicSettings, version: ClusterVersion) -> Self {
        if version >= ClusterVersion::V3 {
            return Self { kind, bytes_max: settings.batch_bytes_max, compression: settings.compression };
        }
        // A staged batch must fit into a record of a batch that all nodes can read.
        let bytes_max = BATCH_BYTES_MAX - if kind == Kind::Staged { STAGING_BYTES } else { 0 };
        Self { kind, bytes_max, compression: Some(Compression::None) }
    }

    /// Returns whether uncompressed batches get a codec.
    pub(crate) fn compresses(self) -> bool {
        self.compression.is_some_and(|compression| compression != Compression::None)
    }
}

/// Why records are refused, with the error code for the producer.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct InvalidRecords {
    pub(crate) code: ResponseError,
    pub(crate) reason: String,
}

impl InvalidRecords {
    fn new(code: ResponseError, reason: impl ToString) -> Self {
        Self { code, reason: reason.to_string() }
    }
}

impl From<BatchError> for InvalidRecords {
    fn from(error: BatchError) -> Self {
        let code = match error {
            BatchError::Checksum { .. } | BatchError::Decompress(DecompressError::Corrupt { .. }) => {
                ResponseError::CorruptMessage
            }
            BatchError::Decompress(DecompressError::TooLarge { .. }) => return too_large(),
            _ => ResponseError::InvalidRecord,
        };
        Self::new(code, error_chain(&error))
    }
}

impl From<PushError> for InvalidRecords {
    fn from(error: PushError) -> Self {
        let code = match error {
            PushError::TooLarge { .. } => ResponseError::MessageTooLarge,
            PushError::Timestamp(_) => ResponseError::InvalidTimestamp,
            _ => ResponseError::InvalidRecord,
        };
        Self::new(code, error)
    }
}

/// The fields of a batch's header that are needed to unpack it.
struct Header {
    magic: u8,
    checksum: u32,
    attributes: u16,
    base_timestamp_ms: i64,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    count: i32,
}

impl Header {
    fn read(mut batch: &[u8]) -> Self {
        batch.advance(16);
        let magic = batch.get_u8();
        let checksum = batch.get_u32();
        let attributes = batch.get_u16();
        batch.advance(4);
        let base_timestamp_ms = batch.get_i64();
        batch.advance(8);
        let producer_id = batch.get_i64();
        let producer_epoch = batch.get_i16();
        let base_sequence = batch.get_i32();
        let count = batch.get_i32();
        Self { magic, checksum, attributes, base_timestamp_ms, producer_id, producer_epoch, base_sequence, count }
    }

    fn stamp(&self) -> Option<ProducerStamp> {
        let Self { producer_id: id, producer_epoch: epoch, base_sequence, .. } = *self;
        (id >= 0).then_some(ProducerStamp { id, epoch, base_sequence })
    }
}

/// Returns whether one of the batches that a producer sent is compressed.
pub(crate) fn is_compressed(mut records: &[u8]) -> bool {
    while let Some(length) = first_length(records) {
        if Header::read(records).attributes & COMPRESSION != 0 {
            return true;
        }
        records = &records[length..];
    }
    false
}

/// Returns the number of records in the batches that a producer sent, by their headers.
pub(crate) fn count(mut records: &[u8]) -> i64 {
    let mut count = 0;
    while let Some(length) = first_length(records) {
        count += i64::from(Header::read(records).count);
        records = &records[length..];
    }
    count
}

/// Returns the producer of the first batch that a producer sent, and whether the batch belongs to a transaction.
pub(crate) fn first_producer(records: &[u8]) -> Option<(ProducerStamp, bool)> {
    let header = Header::read(&records[..first_length(records)?]);
    Some((header.stamp().filter(|_| header.magic == MAGIC)?, header.attributes & TRANSACTION != 0))
}

/// Returns the size of the first batch in bytes; `None` if it is incomplete.
fn first_length(records: &[u8]) -> Option<usize> {
    let length = usize::try_from(records.get(8..12)?.get_i32()).ok()?.saturating_add(12);
    (BATCH_HEADER_BYTES..=records.len()).contains(&length).then_some(length)
}

/// Reads all batches that a producer sent for a partition; at least one.
pub(crate) fn read_batches(mut records: Bytes, format: Format) -> Result<Vec<RecordBatch>, InvalidRecords> {
    let mut batches = Vec::new();
    let mut room = UNCOMPRESSED_BYTES_MAX;
    while !records.is_empty() {
        let short = || InvalidRecords::new(ResponseError::CorruptMessage, "records end before their batch does");
        if records.len() < BATCH_HEADER_BYTES {
            // Older formats have shorter headers.
            return Err(match records.get(16) {
                Some(magic) if *magic < MAGIC => old_format(*magic),
                _ => short(),
            });
        }
        let header = Header::read(&records);
        if header.magic != MAGIC {
            return Err(old_format(header.magic));
        }

        let batch = records.split_to(first_length(&records).ok_or_else(short)?);
        let batch = check_attributes(&header, batch, format.kind)?;
        let sent = Compression::from_attributes(header.attributes).ok_or_else(|| {
            let reason = format!("batch has compression {}, which is unknown", header.attributes & COMPRESSION);
            InvalidRecords::new(ResponseError::UnsupportedCompressionType, reason)
        })?;
        match keep_whole(&batch, sent, format, &mut room)? {
            Some(batch) => batches.push(batch),
            None => repack(&header, &batch, sent, format, &mut room, &mut batches)?,
        }
    }

    if batches.is_empty() {
        Err(InvalidRecords::new(ResponseError::InvalidRecord, "there are no records"))
    } else {
        Ok(batches)
    }
}

/// As [`read_batches`], but the records keep their producer's codec if only that makes them fit into one append. Other
/// records can get between several appends, and then the producer learns no offset. Needs cluster version 3.
pub(crate) fn read_for_one_append(records: Bytes, format: Format) -> Result<Vec<RecordBatch>, InvalidRecords> {
    if format.compression.is_some() {
        for compression in [format.compression, None] {
            let batches = read_batches(records.clone(), Format { compression, ..format })?;
            let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
            if bytes <= APPEND_BYTES_MAX {
                return Ok(batches);
            }
        }
    }
    // The caller has reserved no memory for keeping the first result.
    read_batches(records, format)
}

fn old_format(magic: u8) -> InvalidRecords {
    let reason = format!("records have format {magic}, expected {MAGIC}, which Kafka 0.11 introduced");
    InvalidRecords::new(ResponseError::UnsupportedForMessageFormat, reason)
}

fn too_large() -> InvalidRecords {
    let reason = format!("batch decompresses to more than the limit of {UNCOMPRESSED_BYTES_MAX} bytes");
    InvalidRecords::new(ResponseError::MessageTooLarge, reason)
}

fn check_checksum(found: u32, batch: &[u8]) -> Result<(), BatchError> {
    let computed = checksum::crc32c(&batch[CHECKED..]);
    if computed == found { Ok(()) } else { Err(BatchError::Checksum { found, computed }) }
}

/// Refuses attributes that `kind` doesn't allow. A staged batch loses its transaction flag, since its partition gets it
/// after the commit, as an ordinary one.
fn check_attributes(header: &Header, batch: Bytes, kind: Kind) -> Result<Bytes, InvalidRecords> {
    let expected_flags = if kind == Kind::Transaction { TRANSACTION } else { 0 };
    if header.attributes & !COMPRESSION == expected_flags {
        return Ok(batch);
    }

    check_checksum(header.checksum, &batch)?;

    if header.attributes & TRANSACTION != 0 && kind == Kind::Plain {
        let reason = "batch belongs to a transaction, but its producer has no transactional id";
        return Err(InvalidRecords::new(ResponseError::InvalidTxnState, reason));
    }
    if header.attributes & !(COMPRESSION | TRANSACTION) != 0 {
        let reason = format!("batch has attributes {:#06x}, only compression is supported", header.attributes);
        return Err(InvalidRecords::new(ResponseError::InvalidRecord, reason));
    }
    if kind == Kind::Transaction {
        return Err(InvalidRecords::new(ResponseError::InvalidRecord, "only some batches belong to the transaction"));
    }

    let mut batch = BytesMut::from(batch);
    batch[CHECKED..CHECKED + 2].copy_from_slice(&(header.attributes & COMPRESSION).to_be_bytes());
    let checksum = checksum::crc32c(&batch[CHECKED..]);
    batch[CHECKED - 4..CHECKED].copy_from_slice(&checksum.to_be_bytes());
    Ok(batch.freeze())
}

/// Returns a batch that came with the codec `sent` as it is stored; `None` if its records need new batches. They use up
/// `room`, in bytes.
fn keep_whole(
    batch: &Bytes,
    sent: Compression,
    format: Format,
    room: &mut usize,
) -> Result<Option<RecordBatch>, InvalidRecords> {
    let stored = format.compression.unwrap_or(sent);
    // The decompressed records may need several batches, and would be decompressed twice then.
    let loses_codec = sent != stored && stored == Compression::None;
    if batch.len() > format.bytes_max || loses_codec {
        return Ok(None);
    }
    let batch = match RecordBatch::decode_transactional(batch.clone()) {
        Ok(batch) => batch,
        // Some clients send a wrong maximum. Kafka recomputes it too.
        Err(BatchError::MaxTimestamp { .. }) => return Ok(None),
        Err(BatchError::Count { .. } | BatchError::Decompress(DecompressError::TooLarge { .. })) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let Some(batch) = batch.with_compression(stored, format.bytes_max) else { return Ok(None) };
    *room = room.checked_sub(batch.uncompressed_size() - BATCH_HEADER_BYTES).ok_or_else(too_large)?;
    Ok(Some(batch))
}

/// Puts the records of a batch into new ones. They use up `room`, in bytes.
fn repack(
    header: &Header,
    batch: &Bytes,
    sent: Compression,
    format: Format,
    room: &mut usize,
    batches: &mut Vec<RecordBatch>,
) -> Result<(), InvalidRecords> {
    // The checksum has changed if the batch had the flag of a transaction.
    check_checksum(Header::read(batch).checksum, batch)?;
    if header.producer_id >= 0 && (header.producer_epoch < 0 || header.base_sequence < 0) {
        let Header { producer_id: id, producer_epoch: epoch, base_sequence: sequence, .. } = *header;
        return Err(BatchError::Producer { id, epoch, sequence }.into());
    }

    let records = sent.decompress(batch.slice(BATCH_HEADER_BYTES..), *room).map_err(BatchError::from)?;
    *room = room.saturating_sub(records.len());
    let count = u32::try_from(header.count).ok().filter(|count| *count > 0);
    let count = count.ok_or_else(|| {
        InvalidRecords::new(ResponseError::InvalidRecord, format!("batch has {} records", header.count))
    })?;

    let mut stamp = header.stamp();
    let new_builder = || BatchBuilder::large(format.bytes_max, BATCH_RECORDS_MAX);
    let mut finish = |builder: BatchBuilder| {
        let Some(plain) = builder.build(stamp) else { return };
        let plain = if format.kind == Kind::Transaction { plain.in_transaction() } else { plain };
        stamp = stamp.map(|stamp| advance(stamp, plain.records_count()));
        // A codec enlarges records that don't compress, and a full batch would then exceed the limit.
        batches.push(plain.with_compression(format.compression.unwrap_or(sent), format.bytes_max).unwrap_or(plain));
    };

    let mut builder = new_builder();
    for record in iter_records(&records, count, header.base_timestamp_ms) {
        let record = record?;
        let mut pushed = builder.push(&record);
        if pushed == Err(PushError::Full) {
            finish(std::mem::replace(&mut builder, new_builder()));
            pushed = builder.push(&record);
        }
        pushed?;
    }
    finish(builder);
    Ok(())
}

/// Returns the stamp of the batch after one with `records` records.
fn advance(stamp: ProducerStamp, records: u32) -> ProducerStamp {
    let next = (u64::from(stamp.base_sequence.unsigned_abs()) + u64::from(records)) % SEQUENCE_MODULUS;
    // Below 2^31, so it fits.
    ProducerStamp { base_sequence: i32::try_from(next).unwrap_or_default(), ..stamp }
}

#[cfg(test)]
mod tests;
