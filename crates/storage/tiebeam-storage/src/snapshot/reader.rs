use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_wire::{GroupId, checksum};

use super::header::{BadHeader, HEADER_BYTES, Header, VERSION};
use super::{SnapshotError, io_error};
use crate::disk::{Disk, DiskFile};

/// Reads a saved snapshot from start to end, in parts of any size. All methods block.
///
/// The data may be damaged until [`SnapshotReader::finish`] has verified it.
#[derive(Debug)]
pub struct SnapshotReader {
    pub(super) path: PathBuf,
    pub(super) meta: Bytes,
    file: Arc<dyn DiskFile>,
    header: Header,
    /// The number of data bytes read so far.
    read_bytes: u64,
    /// The checksum of the metadata and the data read so far.
    checksum: u32,
}

impl SnapshotReader {
    pub(super) fn open(disk: &dyn Disk, group: GroupId, number: u64, path: PathBuf) -> Result<Self, SnapshotError> {
        let corrupt = |path: &PathBuf| SnapshotError::Corrupt { group, path: path.clone() };
        let file = disk.open(&path).map_err(io_error("open", &path))?;
        let len = file.len().map_err(io_error("read", &path))?;
        let Some(body) = len.checked_sub(HEADER_BYTES as u64) else { return Err(corrupt(&path)) };

        let mut start = [0; HEADER_BYTES];
        file.read_at(&mut start, 0).map_err(io_error("read", &path))?;
        let header = match Header::decode(&start) {
            Ok(header) => header,
            Err(BadHeader::Damaged) => return Err(corrupt(&path)),
            Err(BadHeader::Version(found)) => {
                return Err(SnapshotError::Version { path, found, supported: VERSION });
            }
        };

        let is_whole = header.meta_bytes.checked_add(header.data_bytes) == Some(body);
        if !is_whole || (header.group, header.number) != (group, number) {
            return Err(corrupt(&path));
        }

        let mut meta = vec![0; usize::try_from(header.meta_bytes).map_err(|_| corrupt(&path))?];
        file.read_at(&mut meta, HEADER_BYTES as u64).map_err(io_error("read", &path))?;
        Ok(Self { path, file, header, read_bytes: 0, checksum: checksum::crc32c(&meta), meta: meta.into() })
    }

    /// Returns the snapshot's metadata.
    #[must_use]
    pub const fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// Returns the length of the data in bytes.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.header.data_bytes
    }

    /// Returns whether the snapshot has no data.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.header.data_bytes == 0
    }

    /// Reads the next bytes into `part`. Returns their number, which is 0 at the end.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`].
    pub fn read(&mut self, part: &mut [u8]) -> Result<usize, SnapshotError> {
        let left = usize::try_from(self.header.data_bytes - self.read_bytes).unwrap_or(usize::MAX);
        let bytes = left.min(part.len());
        let part = &mut part[..bytes];
        let at = HEADER_BYTES as u64 + self.header.meta_bytes + self.read_bytes;
        self.file.read_at(part, at).map_err(io_error("read", &self.path))?;
        self.checksum = checksum::extend(self.checksum, part);
        self.read_bytes += bytes as u64;
        Ok(bytes)
    }

    /// Verifies all data that was read. Call this at the end.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Corrupt`] if the data is damaged or was not read to the end.
    pub fn finish(&self) -> Result<(), SnapshotError> {
        let is_whole = self.read_bytes == self.header.data_bytes && self.checksum == self.header.checksum;
        is_whole
            .then_some(())
            .ok_or_else(|| SnapshotError::Corrupt { group: self.header.group, path: self.path.clone() })
    }
}
