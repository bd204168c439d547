//! Writes blobs to their files, and removes the files that no entry needs.

use std::collections::BTreeSet;
use std::collections::btree_map::{self, BTreeMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_wire::GroupId;

use super::Writer;
use crate::disk::DiskFile;
use crate::wal::WriteError;
use crate::wal::blob::{BLOB_OWNER_BYTES, BlobLocation};
use crate::wal::write::{Change, Write};

/// The blob files of all groups.
#[derive(Debug, Default)]
pub(super) struct BlobFiles {
    /// The number of needed blobs in each file.
    needed: BTreeMap<u64, u64>,
    /// The files that have lost their last needed blob in this batch.
    released: BTreeSet<u64>,
    /// The last blob of each group whose file can be continued.
    last: BTreeMap<GroupId, BlobLocation>,
    last_file: u64,
}

impl BlobFiles {
    pub(super) fn add(&mut self, blob: &BlobLocation) {
        *self.needed.entry(blob.file).or_default() += 1;
        self.released.remove(&blob.file);
        self.last_file = self.last_file.max(blob.file);
    }

    pub(super) fn release(&mut self, blobs: impl IntoIterator<Item = BlobLocation>) {
        for blob in blobs {
            let needed = self.needed.get_mut(&blob.file).expect("a file with needed blobs is never removed");
            *needed -= 1;
            if *needed == 0 {
                self.needed.remove(&blob.file);
                self.released.insert(blob.file);
            }
        }
    }

    /// Chooses the location of the next blob of `group`.
    fn place(&mut self, group: GroupId, blob: &[u8], begins_file: bool) -> BlobLocation {
        let (file, offset) = match self.last.get(&group).filter(|_| !begins_file) {
            Some(last) => (last.file, last.end()),
            None => {
                self.last_file += 1;
                (self.last_file, 0)
            }
        };
        let location = BlobLocation::new(file, offset, blob);
        self.last.insert(group, location);
        location
    }
}

impl Writer {
    /// Makes the blobs of a batch durable, which must precede their records. Returns their locations, in order.
    pub(super) fn write_blobs(&mut self, batch: &[Write]) -> Result<Vec<BlobLocation>, WriteError> {
        let mut locations = Vec::new();
        let mut files = BTreeMap::new();
        for write in batch {
            let Change::Append { entries, blobs } = &write.change else { continue };
            for (index, blob) in blobs {
                let payload = &entries[(index - entries[0].index) as usize].payload;
                let bytes = &payload[payload.len() - blob.bytes..];
                let location = self.blob_files.place(write.group.id, bytes, blob.begins_file);
                let file = match files.entry(location.file) {
                    btree_map::Entry::Occupied(open) => open.into_mut(),
                    btree_map::Entry::Vacant(vacant) => vacant.insert(self.open_blob_file(&location)?),
                };
                self.write_blob(&**file, &location, bytes)?;
                locations.push(location);
            }
        }

        for (number, file) in files.into_iter().filter(|_| !tiebeam_world::mutation("blob-without-sync")) {
            file.sync_data().map_err(|e| WriteError::new("sync", &self.shared.files.blob_path(number), e))?;
            self.shared.note_progress();
        }

        if locations.iter().any(|location| location.offset == 0) {
            self.retry_on_shortage(|| {
                self.disk.sync_dir(&self.dir).map_err(|e| WriteError::new("sync", &self.dir, e))
            })?;
        }

        Ok(locations)
    }

    fn open_blob_file(&self, location: &BlobLocation) -> Result<Arc<dyn DiskFile>, WriteError> {
        let path = self.shared.files.blob_path(location.file);
        self.retry_on_shortage(|| match location.offset {
            0 => self.disk.create(&path).map_err(|e| WriteError::new("create", &path, e)),
            _ => self.disk.open(&path).map_err(|e| WriteError::new("open", &path, e)),
        })
    }

    fn write_blob(&self, file: &dyn DiskFile, location: &BlobLocation, blob: &[u8]) -> Result<(), WriteError> {
        self.retry_on_shortage(|| {
            file.write_at(&[0xff; BLOB_OWNER_BYTES], location.offset)
                .and_then(|()| file.write_at(&blob[BLOB_OWNER_BYTES..], location.offset + BLOB_OWNER_BYTES as u64))
                .map_err(|e| WriteError::new("write", &self.shared.files.blob_path(location.file), e))
        })?;
        self.shared.writer_metrics.bytes.fetch_add(blob.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Removes the files whose last needed blob is gone. If the power fails first, recovery removes them.
    pub(super) fn drop_blob_files(&mut self) -> Result<(), WriteError> {
        for file in std::mem::take(&mut self.blob_files.released) {
            self.blob_files.last.retain(|_, last| last.file != file);
            let path = self.shared.files.blob_path(file);
            self.disk.remove(&path).map_err(|source| WriteError::new("remove", &path, source))?;
        }
        Ok(())
    }
}
