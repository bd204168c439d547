//! Backups of a running cluster in a directory or in S3.
//!
//! [`Backups`] is the subsystem. It knows other subsystems only as
//! [`BackupSource`](tiebeam_subsystem::backup::BackupSource)s, whose pieces it stores in a **repository**:
//!
//! | Object | Content |
//! |---|---|
//! | `backups/ID` | the manifest of a backup: where each of its pieces is, with checksums (`manifest.rs`) |
//! | `packs/NAME` | one large piece or several small ones, each a zstd frame (`blob.rs`) |
//! | `uploads/CLUSTER` | what an unfinished backup has sent, for the next attempt (`checkpoint.rs`) |
//! | `locks/NAME` | empty; a job is using the repository (`lock.rs`) |
//! | `pins/ID.NAME` | empty; a restore of that backup hasn't finished |
//! | `damaged/NAME` | empty; a verification has found that pack damaged, so new backups don't use it |
//!
//! # Contract
//!
//! - A backup exists once its manifest does, which is written last. Manifests and packs never change.
//! - Each manifest lists all pieces of its backup, so any other backup can be removed.
//! - With a key, pieces and their names are encrypted (`keys.rs`). Lists and retention need no key.
//! - Every byte is checked before it is used.
//! - Retention removes only the cluster's own backups, and only packs that no manifest of any cluster lists.
//! - A cluster runs one job at a time: a backup, a verification or a restore. Every node can show its progress.
//! - Only the configuration says where the repository is. No request names a path or a host.

mod backups;
mod blob;
mod check;
mod checkpoint;
mod closure;
mod drill;
mod empty_cluster;
mod job;
mod keys;
mod lock;
mod manifest;
mod operations;
mod page;
mod progress;
mod reader;
mod repository;
mod restore;
mod retention;
mod section;
mod service;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use backups::Backups;
pub use section::BackupSection;
#[doc(hidden)]
pub use store::MemoryStore;
