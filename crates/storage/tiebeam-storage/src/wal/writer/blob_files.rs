//! Chooses the places of blobs, and finds the files that no entry needs.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::GroupId;

use crate::wal::blob::BlobLocation;

/// The blob files of all groups.
#[derive(Debug, Default)]
pub(super) struct BlobFiles {
    /// The number of needed blobs in each file. A blob counts from the moment it gets its place, so that a purge of the
    /// blobs before it doesn't remove the file while it is written.
    needed: BTreeMap<u64, u64>,
    /// The files that have lost their last needed blob, and still exist.
    released: BTreeSet<u64>,
    /// The end of each group's last blob, if its file can be continued.
    ends: BTreeMap<GroupId, BlobPlace>,
    last_file: u64,
}

/// A position in a blob file.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlobPlace {
    pub(super) file: u64,
    pub(super) offset: u64,
}

impl BlobFiles {
    /// Counts a needed blob in `file`.
    pub(super) fn add(&mut self, file: u64) {
        *self.needed.entry(file).or_default() += 1;
        self.last_file = self.last_file.max(file);
    }

    pub(super) fn release(&mut self, blobs: impl IntoIterator<Item = BlobLocation>) {
        for blob in blobs {
            let needed = self.needed.get_mut(&blob.file).expect("a file with needed blobs is never removed");
            *needed -= 1;
            if *needed == 0 {
                self.needed.remove(&blob.file);
                self.ends.retain(|_, end| end.file != blob.file);
                self.released.insert(blob.file);
            }
        }
    }

    /// Returns the files that are to be removed. No blob is placed in them any more.
    pub(super) fn take_released(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.released)
    }

    /// Lets the next blob of `group` begin a file.
    pub(super) fn end_file(&mut self, group: GroupId) {
        self.ends.remove(&group);
    }

    /// Chooses the place of the next blob of `group`, which has `bytes`, and counts it as needed.
    pub(super) fn place(&mut self, group: GroupId, bytes: u64) -> BlobPlace {
        let new_file = BlobPlace { file: self.last_file + 1, offset: 0 };
        let place = self.ends.get(&group).copied().unwrap_or(new_file);

        self.add(place.file);
        self.ends.insert(group, BlobPlace { file: place.file, offset: place.offset + bytes });
        place
    }
}
