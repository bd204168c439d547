use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tiebeam_wire::{GroupId, checksum};

use super::header::{HEADER_BYTES, Header};
use super::{PART_BYTES, SnapshotError, SnapshotStore, io_error};
use crate::disk::DiskFile;

/// The number of snapshots kept per group. The previous one is for manual recovery only. It never replaces a damaged
/// newest one, since the log between the two may have been purged.
const KEPT: usize = 2;

/// A snapshot that is being written to a temporary file. It becomes visible with [`SnapshotDraft::commit`]. Dropping it
/// earlier removes the file.
///
/// The data is not buffered in memory. All methods block.
#[derive(Debug)]
pub struct SnapshotDraft {
    store: SnapshotStore,
    group: GroupId,
    meta: Bytes,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    data_bytes: u64,
    unsynced_bytes: usize,
    /// The checksum of the metadata and the data written so far.
    checksum: u32,
    /// The snapshot's number, once the file has its final name.
    number: Option<u64>,
}

impl SnapshotDraft {
    pub(super) fn create(store: SnapshotStore, group: GroupId, meta: &[u8]) -> Result<Self, SnapshotError> {
        let temporary = store.names.temporary.fetch_add(1, Ordering::Relaxed);
        let path = store.dir.join(format!("{:020}-{temporary}.tmp", group.0));
        let file = store.disk.create(&path).map_err(io_error("create", &path))?;
        let draft = Self {
            store,
            group,
            meta: Bytes::copy_from_slice(meta),
            path,
            file,
            data_bytes: 0,
            unsynced_bytes: 0,
            checksum: checksum::crc32c(meta),
            number: None,
        };

        // The header is written last. Reserving its space now reveals a full disk early.
        let start = [&[0; HEADER_BYTES], meta].concat();
        draft.file.write_at(&start, 0).map_err(io_error("write", &draft.path))?;
        Ok(draft)
    }

    /// Returns the snapshot's metadata.
    #[must_use]
    pub const fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// Returns the number of data bytes written so far.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.data_bytes
    }

    /// Returns whether no data was written yet.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.data_bytes == 0
    }

    /// Appends `data` to the snapshot's data.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`]. The draft can't be used any more.
    pub fn write(&mut self, data: &[u8]) -> Result<(), SnapshotError> {
        for part in data.chunks(PART_BYTES) {
            if self.unsynced_bytes + part.len() > PART_BYTES {
                self.sync()?;
            }
            let at = (HEADER_BYTES + self.meta.len()) as u64 + self.data_bytes;
            self.file.write_at(part, at).map_err(io_error("write", &self.path))?;
            self.checksum = checksum::extend(self.checksum, part);
            self.data_bytes += part.len() as u64;
            self.unsynced_bytes += part.len();
        }
        Ok(())
    }

    /// Reads back the data written so far.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`], or [`SnapshotError::Corrupt`] if the data has changed.
    pub fn data(&self) -> Result<Vec<u8>, SnapshotError> {
        let bytes = usize::try_from(self.data_bytes).map_err(io::Error::other).map_err(io_error("read", &self.path))?;
        let mut data = vec![0; bytes];
        let at = (HEADER_BYTES + self.meta.len()) as u64;
        self.file.read_at(&mut data, at).map_err(io_error("read", &self.path))?;
        let is_same = checksum::extend(checksum::crc32c(&self.meta), &data) == self.checksum;
        is_same.then_some(data).ok_or_else(|| SnapshotError::Corrupt { group: self.group, path: self.path.clone() })
    }

    /// Makes this the newest snapshot of its group, and keeps the previous one. `replaces` gets the metadata of the
    /// current newest snapshot and decides whether this one may replace it. If not, nothing changes and this returns
    /// false. When it returns true, the snapshot is durable.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`]. If it [is a shortage](SnapshotError::is_shortage), this can be called again.
    /// Returns [`SnapshotError::Corrupt`] or [`SnapshotError::Version`] if the current newest snapshot can't be read.
    pub fn commit(&mut self, replaces: impl FnOnce(&[u8]) -> bool) -> Result<bool, SnapshotError> {
        if self.unsynced_bytes > 0 {
            self.sync()?;
        }

        let store = self.store.clone();
        let mut names = store.names.lock(self.group);
        let saved = names.entry(self.group).or_default();
        let number = match (self.number, saved.last().copied()) {
            (Some(number), _) => number,
            (None, Some(newest))
                if !replaces(store.reader(self.group, newest)?.meta())
                    && !tiebeam_world::mutation("replace-newer-snapshot") =>
            {
                return Ok(false);
            }
            (None, newest) => {
                let number = self.finalize(newest.map_or(1, |newest| newest + 1))?;
                saved.push(number);
                number
            }
        };

        store.disk.sync_dir(&store.dir).map_err(io_error("sync", &store.dir))?;
        let older = saved.partition_point(|old| *old < number);
        store.remove_oldest(self.group, saved, older.saturating_sub(KEPT - 1))?;
        Ok(true)
    }

    /// Writes the header and gives the file its final name.
    fn finalize(&mut self, number: u64) -> Result<u64, SnapshotError> {
        let header = Header {
            group: self.group,
            number,
            meta_bytes: self.meta.len() as u64,
            data_bytes: self.data_bytes,
            checksum: self.checksum,
        };
        self.file.write_at(&header.encode(), 0).map_err(io_error("write", &self.path))?;
        self.sync()?;
        let path = self.store.path(self.group, number);
        self.store.disk.rename(&self.path, &path).map_err(io_error("rename", &self.path))?;
        self.path = path;
        self.number = Some(number);
        Ok(number)
    }

    fn sync(&mut self) -> Result<(), SnapshotError> {
        self.file.sync_data().map_err(io_error("sync", &self.path))?;
        self.unsynced_bytes = 0;
        Ok(())
    }
}

impl Drop for SnapshotDraft {
    fn drop(&mut self) {
        if self.number.is_none()
            && let Err(error) = self.store.disk.remove(&self.path)
        {
            // The next start removes the file.
            tracing::debug!(path = %self.path.display(), %error, "unfinished snapshot was not removed");
        }
    }
}
