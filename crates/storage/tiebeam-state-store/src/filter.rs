//! A Bloom filter of the keys in a file. It is part of the file, so the hash must never change.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::checksum::crc32c;

/// Keys that begin with this byte or a higher one are in no filter, which saves its memory. Use them for indexes and
/// other rows that are only scanned, or are known to exist.
pub const FIRST_SCANNED_TABLE: u8 = 128;

/// With these, about one in a hundred missing keys passes.
const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 7;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Filter(Bytes);

/// Returns the hash of `key`, or `None` if its table has no filter.
pub(crate) fn hash(key: &[u8]) -> Option<u32> {
    key.first().is_some_and(|table| *table < FIRST_SCANNED_TABLE).then(|| crc32c(key))
}

impl Filter {
    pub(crate) fn new(hashes: &[u32]) -> Self {
        let mut bits = vec![0; (hashes.len() * BITS_PER_KEY).div_ceil(8)];
        let bytes = bits.len();
        for (byte, mask) in hashes.iter().flat_map(|hash| probes(*hash, bytes)) {
            bits[byte] |= mask;
        }
        Self(bits.into())
    }

    pub(crate) fn may_contain(&self, hash: u32) -> bool {
        !self.0.is_empty() && probes(hash, self.0.len()).all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}

/// Derives the bits of a key from two hashes (Kirsch and Mitzenmacher, 2006). A CRC is linear, so it is mixed first.
fn probes(hash: u32, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let mixed = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let first = mixed >> 32;
    let step = (mixed & 0xffff_ffff) | 1;
    (0..PROBES).map(move |probe| {
        let bit = (first + probe * step) % (bytes as u64 * 8);
        ((bit / 8) as usize, 1 << (bit % 8))
    })
}
