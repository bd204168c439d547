use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::blob::{BLOB_LOCATION_BYTES, BlobLocation};
use super::group::Group;
use super::{Blob, Entry, SplitEntry, StateSlot, WriteError};

/// Called exactly once with the result of a write.
pub(crate) type Callback = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// The change that a write makes.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Append {
        entries: Vec<SplitEntry>,
        /// The CRC-32C of the larger bodies, by ascending index. The writer neither reads nor copies these.
        checksums: Vec<(u64, u32)>,
        /// The blobs of some of the entries, by ascending index.
        blobs: Vec<(u64, Blob)>,
        /// Where these blobs are. Empty until they are durable.
        blob_locations: Vec<BlobLocation>,
    },
    State(StateSlot, Bytes),
    Truncate {
        after: u64,
    },
    Purge {
        upto: u64,
        value: Bytes,
    },
    Remove,
    /// Replaces the payloads of entries that are on the disk. Those that were removed meanwhile are left out.
    Replace(Vec<Entry>),
    /// Changes nothing. It is done when all earlier writes of its group are.
    Barrier,
}

/// A queued change of one group.
pub(crate) struct Write {
    pub(crate) group: Arc<Group>,
    pub(crate) change: Change,
    /// The size of its records, including their blobs.
    pub(crate) bytes: u64,
    pub(crate) done: Callback,
}

impl Write {
    pub(super) fn is_lazy(&self) -> bool {
        matches!(self.change, Change::State(slot, _) if slot.is_lazy())
    }

    /// Returns where its blobs are, once they are durable.
    pub(super) fn blob_locations(&self) -> &[BlobLocation] {
        match &self.change {
            Change::Append { blob_locations, .. } => blob_locations,
            _ => &[],
        }
    }

    /// Returns the size of its records in a segment, once its blobs are durable.
    pub(super) fn segment_bytes(&self) -> u64 {
        let blobs = self.blob_locations();
        let outside: usize = blobs.iter().map(BlobLocation::outside_bytes).sum();
        self.bytes - outside as u64 + (blobs.len() * BLOB_LOCATION_BYTES) as u64
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Write").field("group", &self.group.id).field("change", &self.change).finish_non_exhaustive()
    }
}
