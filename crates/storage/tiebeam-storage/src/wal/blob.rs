//! Keeps the end of a large entry, its *blob*, in a file that holds only blobs of the same group.
//!
//! The group's owner can give that file a second name, and so keeps the blobs beyond a purge without writing them
//! again.

use std::path::PathBuf;

use tiebeam_wire::checksum;

use crate::format::{u32_at, u64_at};

/// How many bytes at the start of each blob in a file belong to the group's owner. The log fills them with `0xff` and
/// never reads them; it keeps these bytes of the entry in its record.
pub const BLOB_OWNER_BYTES: usize = 8;

/// The size of an encoded [`BlobLocation`].
pub(crate) const BLOB_LOCATION_BYTES: usize = 24;

/// Makes the end of an entry a blob; see [`GroupLog::append_with_blobs`](super::GroupLog::append_with_blobs).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blob {
    /// Its size, from [`BLOB_OWNER_BYTES`] up to that of the entry's payload.
    pub bytes: usize,
    /// Whether it begins a new file. Otherwise it follows the group's previous blob, if this process has written that
    /// one and its file is still needed.
    pub begins_file: bool,
}

/// Where a blob is on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlobPosition {
    /// The file. The log removes this name when it needs none of the file's blobs.
    pub path: PathBuf,
    /// The offset in the file, in bytes.
    pub offset: u64,
}

/// Refers to a blob from the record of its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlobLocation {
    pub(crate) file: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
    /// The checksum of all but the owner's bytes.
    checksum: u32,
}

impl BlobLocation {
    /// Describes `blob` at `offset` of file number `file`.
    pub(crate) fn new(file: u64, offset: u64, blob: &[u8]) -> Self {
        let length = u32::try_from(blob.len()).expect("a write is at most 1 GiB");
        Self { file, offset, length, checksum: checksum::crc32c(&blob[BLOB_OWNER_BYTES..]) }
    }

    /// Returns how many bytes of the entry are only in the file.
    pub(crate) const fn outside_bytes(&self) -> usize {
        self.length as usize - BLOB_OWNER_BYTES
    }

    /// Returns whether `outside` is the part of the entry that is only in the file.
    pub(crate) fn matches(&self, outside: &[u8]) -> bool {
        checksum::crc32c(outside) == self.checksum
    }

    /// Returns the payload of the record for an entry of `head` and a `body` that ends with this blob.
    pub(crate) fn encode_with(&self, head: &[u8], body: &[u8]) -> Vec<u8> {
        let file = self.file.to_le_bytes();
        let offset = self.offset.to_le_bytes();
        let length = self.length.to_le_bytes();
        let checksum = self.checksum.to_le_bytes();
        [&file[..], &offset, &length, &checksum, head, &body[..body.len() - self.outside_bytes()]].concat()
    }

    /// Splits the payload of a record into the location and the start of the entry; `None` if it is no such payload.
    pub(crate) fn decode(payload: &[u8]) -> Option<(Self, &[u8])> {
        let (at, start) = payload.split_at_checked(BLOB_LOCATION_BYTES)?;
        let blob =
            Self { file: u64_at(at, 0), offset: u64_at(at, 8), length: u32_at(at, 16), checksum: u32_at(at, 20) };
        (blob.length as usize >= BLOB_OWNER_BYTES).then_some((blob, start))
    }
}

/// Returns the name of blob file number `file`.
pub(crate) fn blob_file_name(file: u64) -> String {
    format!("{file:020}.blob")
}

/// Parses the number in the name of a blob file; `None` if it is not such a name.
pub(crate) fn parse_blob_file_name(name: &str) -> Option<u64> {
    name.strip_suffix(".blob")?.parse().ok().filter(|file| blob_file_name(*file) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden bytes. The checksum is the check value of CRC-32C, for `123456789`.
    #[test]
    fn golden_bytes_of_an_entry_with_a_blob() {
        let entry = b"tie--owner-123456789";
        let blob = BlobLocation::new(2, 0x1122, &entry[3..]);
        let payload = blob.encode_with(&entry[..2], &entry[2..]);
        assert_eq!(hex::encode(&payload[..24]), "0200000000000000221100000000000011000000839206e3");
        assert_eq!(BlobLocation::decode(&payload), Some((blob, &b"tie--owner-"[..])));
        assert_eq!(crate::format::RecordKind::EntryWithBlob as u8, 11);
    }
}
