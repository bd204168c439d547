//! The four codecs of Kafka's batches. Decompression has a limit: a few kilobytes may decompress to gigabytes.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};

/// The header of the snappy format of Kafka's Java clients: a name, its version, and the oldest compatible version.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;

/// No snappy block grows by a larger factor: its densest element takes 3 bytes for 64.
const SNAPPY_FACTOR_MAX: usize = 22;

/// The compression of a batch of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// Why the records of a batch can't be decompressed. Retrying can't help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecompressError {
    /// They decompress to more bytes than the limit.
    #[error("batch decompresses to more than the limit of {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The codec refuses the bytes.
    #[error("{compression:?} data can't be decompressed: {reason}")]
    Corrupt {
        /// The codec that the batch names.
        compression: Compression,
        /// The codec's message.
        reason: String,
    },
}

impl Compression {
    /// The bits of a batch's attributes that name the codec.
    #[doc(hidden)]
    pub const ATTRIBUTE_BITS: u16 = 0b111;

    /// Returns the codec that the attributes of a batch name; `None` if it is unknown.
    #[doc(hidden)]
    #[must_use]
    pub fn from_attributes(attributes: u16) -> Option<Self> {
        let all = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];
        all.into_iter().find(|codec| codec.attributes() == attributes & Self::ATTRIBUTE_BITS)
    }

    pub(super) const fn attributes(self) -> u16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Appends the compressed `records` to `bytes`, at the level that Kafka's producers use by default.
    pub(super) fn compress(self, records: &[u8], bytes: &mut Vec<u8>) {
        let mut write = || match self {
            Self::None => bytes.write_all(records),
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(&mut *bytes, flate2::Compression::default());
                encoder.write_all(records)?;
                encoder.try_finish()
            }
            Self::Snappy => bytes.write_all(&snap::raw::Encoder::new().compress_vec(records)?),
            Self::Lz4 => {
                // Kafka's Java clients refuse linked blocks.
                let mut builder = lz4::EncoderBuilder::new();
                builder.block_mode(lz4::BlockMode::Independent).checksum(lz4::ContentChecksum::NoChecksum);
                let mut encoder =
                    builder.block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum).build(&mut *bytes)?;
                encoder.write_all(records)?;
                let (_, finished) = encoder.finish();
                finished
            }
            Self::Zstd => bytes.write_all(&zstd::bulk::compress(records, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        };

        write().expect("each codec takes any bytes of the size of a batch");
    }

    /// Decompresses the records of a batch to at most `limit` bytes. Returns uncompressed records as they are.
    ///
    /// # Errors
    /// [`DecompressError`].
    #[doc(hidden)]
    pub fn decompress(self, records: Bytes, limit: usize) -> Result<Bytes, DecompressError> {
        let decompressed = match self {
            Self::None => return Ok(records),
            Self::Gzip => read(flate2::read::MultiGzDecoder::new(&records[..]), limit),
            Self::Snappy => snappy(&records, limit),
            Self::Lz4 => lz4_frame(&records, limit),
            Self::Zstd => zstd::Decoder::with_buffer(&records[..]).and_then(|decoder| read(decoder, limit)),
        };
        match decompressed {
            Ok(bytes) => bytes.map(Bytes::from).ok_or(DecompressError::TooLarge { limit }),
            Err(error) => Err(DecompressError::Corrupt { compression: self, reason: error.to_string() }),
        }
    }
}

/// Returns `None` if there are more than `limit` bytes.
fn read(decoder: impl Read, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    decoder.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= limit).then_some(bytes))
}

fn lz4_frame(records: &[u8], limit: usize) -> io::Result<Option<Vec<u8>>> {
    let mut decoder = lz4::Decoder::new(records)?;
    let Some(bytes) = read(&mut decoder, limit)? else { return Ok(None) };
    // Reading alone accepts a frame without its end, which Kafka's consumers refuse.
    decoder.finish().1.map(|()| Some(bytes))
}

/// Java's clients write blocks, each after its length; librdkafka writes one block without a header. Returns `None` if
/// there are more than `limit` bytes.
fn snappy(records: &[u8], limit: usize) -> io::Result<Option<Vec<u8>>> {
    if !records.starts_with(SNAPPY_MAGIC) || records.len() < SNAPPY_HEADER_BYTES {
        return append_snappy_block(Vec::new(), records, limit);
    }
    let mut bytes = Vec::new();
    let mut blocks = &records[SNAPPY_HEADER_BYTES..];
    while !blocks.is_empty() {
        let length = blocks.try_get_u32().map_err(io::Error::other)? as usize;
        let short = || io::Error::other("block ends after the data");
        let (block, rest) = blocks.split_at_checked(length).ok_or_else(short)?;
        let Some(longer) = append_snappy_block(bytes, block, limit)? else { return Ok(None) };
        bytes = longer;
        blocks = rest;
    }
    Ok(Some(bytes))
}

fn append_snappy_block(mut bytes: Vec<u8>, block: &[u8], limit: usize) -> io::Result<Option<Vec<u8>>> {
    let length = snap::raw::decompress_len(block)?;
    if length > block.len().saturating_mul(SNAPPY_FACTOR_MAX) {
        return Err(io::Error::other(format!("block of {} bytes claims {length} bytes", block.len())));
    }
    let start = bytes.len();
    if length > limit - start {
        return Ok(None);
    }
    bytes.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut bytes[start..])?;
    Ok(Some(bytes))
}
