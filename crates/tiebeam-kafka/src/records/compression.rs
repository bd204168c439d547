//! Decompresses batches, up to a limit: a few kilobytes may decompress to gigabytes.

use std::io::Read;

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;

use super::InvalidRecords;

/// The most bytes that the batches for a partition in one request may decompress to.
pub(crate) const UNCOMPRESSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The header of the snappy format of Kafka's Java clients: a name, its version, and the oldest compatible version.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;

/// No snappy block grows by a larger factor: its densest element takes 3 bytes for 64.
const SNAPPY_FACTOR_MAX: usize = 22;

/// Decompresses records to at most `room` bytes. `codec` is the number in the attributes of the batch.
pub(super) fn decompress(codec: u16, records: Bytes, room: usize) -> Result<Bytes, InvalidRecords> {
    let (name, decompressed) = match codec {
        0 => return Ok(records),
        1 => ("gzip", read(flate2::read::MultiGzDecoder::new(&records[..]), room)),
        2 => ("snappy", snappy(&records, room)),
        3 => ("lz4", lz4::Decoder::new(&records[..]).and_then(|decoder| read(decoder, room))),
        4 => ("zstd", zstd::Decoder::with_buffer(&records[..]).and_then(|decoder| read(decoder, room))),
        other => {
            let reason = format!("batch has compression {other}, which is unknown");
            return Err(InvalidRecords::new(ResponseError::UnsupportedCompressionType, reason));
        }
    };
    let decompressed = decompressed.map_err(|error| {
        InvalidRecords::new(ResponseError::CorruptMessage, format!("{name} data can't be decompressed: {error}"))
    })?;
    decompressed.map(Bytes::from).ok_or_else(too_large)
}

fn too_large() -> InvalidRecords {
    let reason = format!("batch decompresses to more than the limit of {UNCOMPRESSED_BYTES_MAX} bytes");
    InvalidRecords::new(ResponseError::MessageTooLarge, reason)
}

/// Returns `None` if there are more than `room` bytes.
fn read(decoder: impl Read, room: usize) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    decoder.take(room as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= room).then_some(bytes))
}

/// Java's clients write blocks, each after its length; librdkafka writes one block without a header. Returns `None` if
/// there are more than `room` bytes.
fn snappy(records: &[u8], room: usize) -> std::io::Result<Option<Vec<u8>>> {
    if !records.starts_with(SNAPPY_MAGIC) || records.len() < SNAPPY_HEADER_BYTES {
        return append_snappy_block(Vec::new(), records, room);
    }
    let (mut bytes, mut blocks) = (Vec::new(), &records[SNAPPY_HEADER_BYTES..]);
    while !blocks.is_empty() {
        let length = blocks.try_get_u32().map_err(std::io::Error::other)? as usize;
        let short = || std::io::Error::other("block ends after the data");
        let (block, rest) = blocks.split_at_checked(length).ok_or_else(short)?;
        let Some(longer) = append_snappy_block(bytes, block, room)? else { return Ok(None) };
        (bytes, blocks) = (longer, rest);
    }
    Ok(Some(bytes))
}

fn append_snappy_block(mut bytes: Vec<u8>, block: &[u8], room: usize) -> std::io::Result<Option<Vec<u8>>> {
    let length = snap::raw::decompress_len(block)?;
    if length > block.len().saturating_mul(SNAPPY_FACTOR_MAX) {
        return Err(std::io::Error::other(format!("block of {} bytes claims {length} bytes", block.len())));
    }
    let start = bytes.len();
    if length > room - start {
        return Ok(None);
    }
    bytes.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut bytes[start..])?;
    Ok(Some(bytes))
}
