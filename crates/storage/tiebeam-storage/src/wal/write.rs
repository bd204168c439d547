use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::group::Group;
use super::{Blob, Entry, StateSlot, WriteError};

/// Called exactly once with the result of a write.
pub(crate) type Callback = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// The change that a write makes.
#[derive(Debug)]
pub(crate) enum Change {
    Append {
        entries: Vec<Entry>,
        /// The blobs of some of the entries, by ascending index.
        blobs: Vec<(u64, Blob)>,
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
    /// Changes nothing. It is done when all earlier writes are.
    Barrier,
}

/// A queued change of one group.
pub(crate) struct Write {
    pub(crate) group: Arc<Group>,
    pub(crate) change: Change,
    /// The size of its records in a segment.
    pub(crate) bytes: u64,
    pub(crate) done: Callback,
}

impl Write {
    pub(super) fn is_lazy(&self) -> bool {
        matches!(self.change, Change::State(slot, _) if slot.is_lazy())
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Write").field("group", &self.group.id).field("change", &self.change).finish_non_exhaustive()
    }
}
