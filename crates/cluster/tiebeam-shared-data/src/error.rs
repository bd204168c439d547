//! The limits of shared data, and its errors.

use tiebeam_wire::UpgradeNeeded;

/// The maximum number of entries of all collections whose names have the same hash modulo 64. More are refused.
pub const SHARED_ENTRIES_MAX: usize = 100_000;

/// The maximum size in bytes of the sets and maps whose names have the same hash modulo 64. More is refused.
pub const SHARED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The maximum size of an entry in bytes, including its name and the name of its collection. A larger one is refused.
pub const SHARED_ENTRY_BYTES_MAX: usize = 64 * 1024;

/// Why shared data was not changed or stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SharedDataError {
    /// There is no room for another entry; removals still work.
    #[error(
        "shared data is full: {collection:?} and the other collections in its shard have {limit} entries, the limit"
    )]
    Full {
        /// The name of the collection that was to be changed.
        collection: String,
        /// [`SHARED_ENTRIES_MAX`].
        limit: usize,
    },
    /// The entry is too large.
    #[error("entry of {collection:?} has {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The name of the collection that was to get the entry.
        collection: String,
        /// The size of the entry in bytes.
        size: usize,
        /// [`SHARED_ENTRY_BYTES_MAX`].
        limit: usize,
    },
    /// Another process has changed data under this node's identity, so the two can't be distinguished. The node must be
    /// restarted.
    #[error("shared data of this node has stopped, because another process uses its identity; restart the node")]
    Stopped,
    /// Nodes of an earlier release wouldn't understand the change.
    #[error(transparent)]
    Version(#[from] UpgradeNeeded),
    /// Too few cores have confirmed a [flush](crate::SharedData::flush). The changes stay in this node's copy, and reach
    /// the cores later.
    #[error("shared data is stored on {stored} cores, and {needed} are needed; hint: tiebeam cluster members")]
    NotStored {
        /// How many voting cores have stored the changes.
        stored: usize,
        /// A majority of the voting cores.
        needed: usize,
    },
    /// There is no room for the bytes of another entry; removals still work.
    #[error("shared data is full: {collection:?} and the other collections in its shard have {limit} bytes, the limit")]
    NoRoom {
        /// The name of the collection that was to be changed.
        collection: String,
        /// [`SHARED_BYTES_MAX`].
        limit: usize,
    },
}

impl SharedDataError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::NoRoom { .. } | Self::NotStored { .. })
    }
}
