//! Converts the batches of Kafka's producers to those that partitions store.
//!
//! A partition keeps batches in Kafka's own format, but without compression. A batch that is not compressed is
//! therefore kept byte for byte. Any other is unpacked, and its records are put into as many batches as they need.

mod compression;

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;
use tiebeam_topics::batch::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BATCH_RECORDS_MAX, BatchBuilder, BatchError, ProducerStamp, PushError,
    RecordBatch, SEQUENCE_MODULUS, iter_records,
};
use tiebeam_wire::checksum;
use tiebeam_world::error_chain;

pub(crate) use self::compression::UNCOMPRESSED_BYTES_MAX;
use self::compression::decompress;
use crate::transactions::staged::STAGED_BATCH_BYTES_MAX;

/// The batch format of Kafka 0.11 and newer.
const MAGIC: u8 = 2;
/// The bits of the attributes that name the compression.
const COMPRESSION: u16 = 0b111;
const TRANSACTION: u16 = 1 << 4;
/// The checksum covers the batch from this byte on.
pub(crate) const CHECKED: usize = 21;

/// Which kinds of batches a request may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    /// Parts of a transaction. The converted batches have no transaction flag, and a slightly lower size limit.
    Transaction,
}

impl Kind {
    fn builder(self) -> BatchBuilder {
        match self {
            Self::Plain => BatchBuilder::default(),
            Self::Transaction => BatchBuilder::new(STAGED_BATCH_BYTES_MAX, BATCH_RECORDS_MAX),
        }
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
        let (magic, checksum, attributes) = (batch.get_u8(), batch.get_u32(), batch.get_u16());
        batch.advance(4);
        let base_timestamp_ms = batch.get_i64();
        batch.advance(8);
        let (producer_id, producer_epoch) = (batch.get_i64(), batch.get_i16());
        let (base_sequence, count) = (batch.get_i32(), batch.get_i32());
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

/// Returns the size of the first batch in bytes; `None` if it is incomplete.
fn first_length(records: &[u8]) -> Option<usize> {
    let length = usize::try_from(records.get(8..12)?.get_i32()).ok()?.saturating_add(12);
    (BATCH_HEADER_BYTES..=records.len()).contains(&length).then_some(length)
}

/// Reads all batches that a producer sent for a partition; at least one.
pub(crate) fn read_batches(mut records: Bytes, kind: Kind) -> Result<Vec<RecordBatch>, InvalidRecords> {
    let (mut batches, mut room) = (Vec::new(), UNCOMPRESSED_BYTES_MAX);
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
        if header.attributes == 0 && kind == Kind::Plain && batch.len() <= BATCH_BYTES_MAX {
            match RecordBatch::decode(batch.clone()) {
                Ok(batch) => {
                    batches.push(batch);
                    continue;
                }
                // Some clients send a wrong maximum. Kafka recomputes it too.
                Err(BatchError::MaxTimestamp { .. }) => {}
                Err(error @ BatchError::Checksum { .. }) => {
                    return Err(InvalidRecords::new(ResponseError::CorruptMessage, error));
                }
                Err(error) => return Err(InvalidRecords::new(ResponseError::InvalidRecord, error_chain(&error))),
            }
        }
        unpack(&header, &batch, kind, &mut room, &mut batches)?;
    }
    match batches.is_empty() {
        true => Err(InvalidRecords::new(ResponseError::InvalidRecord, "there are no records")),
        false => Ok(batches),
    }
}

fn old_format(magic: u8) -> InvalidRecords {
    let reason = format!("records have format {magic}, expected {MAGIC}, which Kafka 0.11 introduced");
    InvalidRecords::new(ResponseError::UnsupportedForMessageFormat, reason)
}

/// Repacks the records of a batch that can't be stored unchanged. They use up `room`, in bytes.
fn unpack(
    header: &Header,
    batch: &Bytes,
    kind: Kind,
    room: &mut usize,
    batches: &mut Vec<RecordBatch>,
) -> Result<(), InvalidRecords> {
    let computed = checksum::crc32c(&batch[CHECKED..]);
    if computed != header.checksum {
        let reason = format!("batch has checksum {:08x}, its bytes give {computed:08x}", header.checksum);
        return Err(InvalidRecords::new(ResponseError::CorruptMessage, reason));
    }
    if header.attributes & TRANSACTION != 0 && kind == Kind::Plain {
        let reason = "batch belongs to a transaction, but its producer has no transactional id";
        return Err(InvalidRecords::new(ResponseError::InvalidTxnState, reason));
    }
    if header.attributes & !(COMPRESSION | TRANSACTION) != 0 {
        let reason = format!("batch has attributes {:#06x}, only compression is supported", header.attributes);
        return Err(InvalidRecords::new(ResponseError::InvalidRecord, reason));
    }
    if header.producer_id >= 0 && (header.producer_epoch < 0 || header.base_sequence < 0) {
        let Header { producer_id: id, producer_epoch: epoch, base_sequence: sequence, .. } = *header;
        return Err(InvalidRecords::new(ResponseError::InvalidRecord, BatchError::Producer { id, epoch, sequence }));
    }
    let invalid = |error: &BatchError| InvalidRecords::new(ResponseError::InvalidRecord, error_chain(error));
    let records = decompress(header.attributes & COMPRESSION, batch.slice(BATCH_HEADER_BYTES..), *room)?;
    *room = room.saturating_sub(records.len());
    let count = u32::try_from(header.count).ok().filter(|count| *count > 0);
    let count = count.ok_or_else(|| {
        InvalidRecords::new(ResponseError::InvalidRecord, format!("batch has {} records", header.count))
    })?;
    let mut stamp = header.stamp();
    let mut builder = kind.builder();
    for record in iter_records(&records, count, header.base_timestamp_ms) {
        let record = record.map_err(|error| invalid(&error))?;
        let mut pushed = builder.push(&record);
        if pushed == Err(PushError::Full) {
            finish(std::mem::replace(&mut builder, kind.builder()), &mut stamp, batches);
            pushed = builder.push(&record);
        }
        pushed.map_err(|error| {
            let code = match error {
                PushError::TooLarge { .. } => ResponseError::MessageTooLarge,
                PushError::Timestamp(_) => ResponseError::InvalidTimestamp,
                _ => ResponseError::InvalidRecord,
            };
            InvalidRecords::new(code, error)
        })?;
    }
    finish(builder, &mut stamp, batches);
    Ok(())
}

/// Finishes a batch, and advances the producer's sequence by its records.
fn finish(builder: BatchBuilder, stamp: &mut Option<ProducerStamp>, batches: &mut Vec<RecordBatch>) {
    let records = u64::from(builder.records_count());
    batches.extend(builder.build(*stamp));
    if let Some(stamp) = stamp {
        let next = (u64::from(stamp.base_sequence.unsigned_abs()) + records) % SEQUENCE_MODULUS;
        // Below 2^31, so it fits.
        stamp.base_sequence = i32::try_from(next).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests;
