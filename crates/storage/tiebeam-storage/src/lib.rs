//! Stores the write-ahead log and the snapshots of a node, with checksums and crash recovery.
//!
//! # The log
//! [`Wal`] is one write-ahead log for all groups of a node, and [`GroupLog`] is the log of one group within it. A write
//! takes effect in memory at once, and runs a callback when it is durable. A writer thread collects the pending writes
//! of all groups into one *batch*: one write, one `fdatasync`, then the callbacks. Meanwhile the next batch collects.
//!
//! ```text
//! append ─┐                       ┌─ write ── fdatasync ── callbacks ─┐
//! vote   ─┼─► queue (bounded) ─► batch n                              ├─► batch n+1 ...
//! purge  ─┘                       └───────────────────────────────────┘
//! ```
//!
//! Entries may stay for ever. [`GroupLog::purge`] marks entries as
//! unneeded. A sealed segment is removed when no group needs an entry in it. If only a few entries in it are still
//! needed, they are first copied to the current segment. Each segment starts with a checkpoint of all groups' bounds
//! and state, so only entries keep old segments alive.
//!
//! The end of a large entry can be a [`Blob`], in a file that the group's owner may take over. The blobs of
//! several groups are synced side by side. Writes keep their order within a group, but may pass another group's blobs.
//!
//! # Invariants
//! - A write is acknowledged only after it is durable. Acknowledged data is found again, or opening fails.
//! - A batch is on the disk completely, or recovery removes all of it. After a power loss, the log is a prefix of the
//!   written batches.
//! - A batch is written only after the previous one was synced. A valid record of a later batch therefore proves that
//!   earlier damage is corruption and not a torn tail. Corruption is reported and never repaired here.
//! - After a failed write or sync the log stops for good, without a retry. The exception is a write that certainly
//!   wrote nothing, because disk space, file handles or memory were exhausted: it is retried until it succeeds.
//! - Recovery drops only a torn tail. Other data that can't be decoded makes opening fail, which leaves the disk
//!   unchanged.
//!
//! # What it does not do
//! This crate doesn't know Raft, only indexes and opaque bytes. After a crash it can't distinguish a flipped bit in the
//! very last batch from a torn write; after a proper close it can. It doesn't notice when whole files are missing at
//! the end.
//!
//! All disk access goes through [`disk::Disk`]. [`fault::MemDisk`] injects faults for tests.
#![doc = include_str!("wal.md")]

mod ballast;
mod deprecated;
pub mod disk;
pub mod fault;
mod format;
mod set_aside;
mod snapshot;
mod wal;

pub use ballast::{BALLAST_FILE, Ballast};
#[allow(deprecated, reason = "programs written against a release use these names")]
pub use deprecated::{ASIDE, LOCK, Torn};
pub use set_aside::{DAMAGED_DIR_PREFIX, set_aside};
pub use snapshot::{Snapshot, SnapshotDraft, SnapshotError, SnapshotReader, SnapshotStore};
pub use wal::{
    BLOB_OWNER_BYTES, Blob, BlobPosition, Blocked, Config, Corruption, Driver, Entry, GroupLog, LOCK_FILE, LOGS_MAX,
    OpenError, QUEUE_BATCHES_MAX, ReadError, Recovered, SEGMENT_BYTES_LIMIT, SplitEntry, StateSlot, TornTail,
    WRITE_BYTES_MAX, Wal, WriteError,
};
