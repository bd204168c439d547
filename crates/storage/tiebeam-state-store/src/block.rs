//! A block of a file: the unit of reads, compression and checksums.
//!
//! ```text
//! block: [CRC-32C of the rest: u32][size before compression: u32][LZ4 block]
//! row:   [length of the key: u32][length of the value plus 1, or 0 if it is deleted: u32][key][value]
//! ```
//!
//! Numbers are little-endian.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use tiebeam_wire::checksum::crc32c;

use crate::buffer::Row;

const ROW_HEADER_BYTES: usize = 8;

/// Compresses `contents`, and appends them to `out` as a block.
pub(crate) fn seal(contents: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let compressed = lz4::block::compress(contents, None, true)?;
    out.put_u32_le(crc32c(&compressed));
    out.put_slice(&compressed);
    Ok(())
}

/// Returns the contents of `block`, or `None` if it is damaged.
pub(crate) fn open(block: &[u8]) -> Option<Bytes> {
    let (checksum, compressed) = block.split_first_chunk()?;
    if u32::from_le_bytes(*checksum) != crc32c(compressed) {
        return None;
    }
    lz4::block::decompress(compressed, None).ok().map(Bytes::from)
}

pub(crate) fn put_row(contents: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
    contents.put_u32_le(key.len() as u32);
    contents.put_u32_le(value.map_or(0, |value| value.len() as u32 + 1));
    contents.put_slice(key);
    contents.put_slice(value.unwrap_or_default());
}

/// The remaining rows of a block, in order.
#[derive(Debug, Default)]
pub(crate) struct Rows(pub(crate) Bytes);

impl Rows {
    /// Skips the rows before `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) {
        while let Some((key_bytes, value_bytes)) = self.lengths()
            && self.0[ROW_HEADER_BYTES..][..key_bytes] < *key
        {
            self.0.advance(ROW_HEADER_BYTES + key_bytes + value_bytes.unwrap_or(0));
        }
    }

    /// Returns the lengths of the next key and value, if the block has that many bytes.
    fn lengths(&self) -> Option<(usize, Option<usize>)> {
        let mut header = self.0.get(..ROW_HEADER_BYTES)?;
        let key = header.get_u32_le() as usize;
        let value = (header.get_u32_le() as usize).checked_sub(1);
        (ROW_HEADER_BYTES + key + value.unwrap_or(0) <= self.0.len()).then_some((key, value))
    }
}

impl Iterator for Rows {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        let (key_bytes, value_bytes) = self.lengths()?;
        self.0.advance(ROW_HEADER_BYTES);
        Some((self.0.split_to(key_bytes), value_bytes.map(|bytes| self.0.split_to(bytes))))
    }
}
