//! Decompresses batches, up to a limit: a few kilobytes may decompress to gigabytes.

use std::io::Read;

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;

use super::InvalidRecords;

/// The most bytes that a compressed batch may decompress to.
pub(crate) const UNCOMPRESSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The header of the snappy format of Kafka's Java clients: a name, its version, and the oldest compatible version.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;

/// Decompresses records. `codec` is the number in the attributes of the batch.
pub(super) fn decompress(codec: u16, records: Bytes) -> Result<Bytes, InvalidRecords> {
    let (name, decompressed) = match codec {
        0 => return Ok(records),
        1 => ("gzip", read(flate2::read::MultiGzDecoder::new(&records[..]))),
        2 => ("snappy", snappy(&records)),
        3 => ("lz4", lz4::Decoder::new(&records[..]).and_then(read)),
        4 => ("zstd", zstd::Decoder::with_buffer(&records[..]).and_then(read)),
        other => {
            let reason = format!("batch has compression {other}, which is unknown");
            return Err(InvalidRecords::new(ResponseError::UnsupportedCompressionType, reason));
        }
    };
    let decompressed = decompressed.map_err(|error| {
        InvalidRecords::new(ResponseError::CorruptMessage, format!("{name} data can't be decompressed: {error}"))
    })?;
    match decompressed.len() > UNCOMPRESSED_BYTES_MAX {
        false => Ok(decompressed.into()),
        true => Err(too_large()),
    }
}

fn too_large() -> InvalidRecords {
    let reason = format!("batch decompresses to more than the limit of {UNCOMPRESSED_BYTES_MAX} bytes");
    InvalidRecords::new(ResponseError::MessageTooLarge, reason)
}

/// Reads at most one byte more than the limit, so that the caller can detect the excess.
fn read(decoder: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    decoder.take(UNCOMPRESSED_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Java's clients write blocks, each after its length; librdkafka writes one block without a header.
fn snappy(records: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if !records.starts_with(SNAPPY_MAGIC) || records.len() < SNAPPY_HEADER_BYTES {
        snappy_block(records, &mut bytes)?;
        return Ok(bytes);
    }
    let mut blocks = &records[SNAPPY_HEADER_BYTES..];
    while !blocks.is_empty() && bytes.len() <= UNCOMPRESSED_BYTES_MAX {
        let length = blocks.try_get_u32().map_err(std::io::Error::other)? as usize;
        let short = || std::io::Error::other("block ends after the data");
        let (block, rest) = blocks.split_at_checked(length).ok_or_else(short)?;
        snappy_block(block, &mut bytes)?;
        blocks = rest;
    }
    Ok(bytes)
}

fn snappy_block(block: &[u8], bytes: &mut Vec<u8>) -> std::io::Result<()> {
    let length = snap::raw::decompress_len(block)?;
    let start = bytes.len();
    if length > UNCOMPRESSED_BYTES_MAX {
        return Err(std::io::Error::other(format!("block claims {length} bytes")));
    }
    bytes.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut bytes[start..])?;
    Ok(())
}
