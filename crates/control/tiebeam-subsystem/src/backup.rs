//! The interface by which a subsystem takes part in backups.
//!
//! A subsystem exports its data as **pieces**: byte strings of at most [`PIECE_BYTES_MAX`] with a name of its choice.
//! The repository compresses them, packs small ones together, checks them when they are read, and stores equal content
//! once. So there are two ways to keep a backup incremental:
//!
//! - Data that never changes, such as a range of records, gets a name that says exactly what it is.
//!   [`BackupWriter::previous`] lists such names, and [`BackupWriter::keep`] takes a piece over without reading it.
//! - Data that changes is [put](BackupWriter::put) again each time, cut at boundaries that stay where they are. Only
//!   pieces with new content are sent.
//!
//! # Contract
//!
//! - Any one core exports or restores the data of the whole cluster, so a source asks the other nodes for what it
//!   lacks.
//! - Sources are restored in the order of the node's subsystems, each after the one before has finished, and exported
//!   in the reverse order. The backup therefore has every write that a workflow's journal records.
//! - Each future may be dropped at any `await`. An interrupted restore is run again with the same [`Restore::id`].

use std::any::Any;
use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use futures::future::BoxFuture;

/// The largest piece. Pieces of 1 to 4 MiB are best; each one takes about 200 bytes of memory and of the manifest.
pub const PIECE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The longest name of a piece, in bytes.
pub const PIECE_NAME_BYTES_MAX: usize = 1024;

/// The data of one subsystem, as backups see it.
pub trait BackupSource: Send + Sync + 'static {
    /// Returns the name under which backups list the pieces, such as `topics`. It never changes.
    fn name(&self) -> &'static str;

    /// Returns whether a backup names the source even without pieces. A release that doesn't know a named source refuses
    /// the backup. Default: true.
    fn is_listed_when_empty(&self) -> bool {
        true
    }

    /// Writes what must be older than the data of all sources, such as the offsets of consumers. All sources are called
    /// before the first one exports, each with the writer that its export gets. Default: nothing.
    fn prepare_export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        let _ = to;
        Box::pin(async { Ok(()) })
    }

    /// Writes all data of the cluster to `to`. Success means that nothing was left out.
    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>>;

    /// Refuses a restore that would overwrite data or can't succeed, and changes nothing. All sources are asked before
    /// the first one restores. They aren't asked again when an interrupted restore is repeated.
    fn check_restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>>;

    /// Writes the data of `from` into the cluster. If [`Restore::resumed`], some or all of it is there already, and must
    /// not be written twice.
    fn restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>>;

    /// Fails if data that [`BackupSource::restore`] has written was deleted since. A repeated restore then calls that
    /// again, perhaps after [`BackupSource::finish_restore`]. Default: success, for data that nobody can delete before
    /// it is in use.
    fn check_complete<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        let _ = (from, restore);
        Box::pin(async { Ok(()) })
    }

    /// Returns the keys of the routes and bridges in the backup, for [`SavedReaders`]. Default: none.
    fn saved_readers<'a>(
        &'a self,
        from: &'a dyn BackupReader,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Bytes>, BackupError>> {
        let _ = from;
        Box::pin(async { Ok(BTreeMap::new()) })
    }

    /// Says what the topic `name` had in this source, and lacks when it is restored alone as `target`. Default: nothing.
    fn topic_warning<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        name: &'a str,
        target: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, BackupError>> {
        let _ = (from, name, target);
        Box::pin(async { Ok(None) })
    }

    /// Lets the restored data be used, after all sources have restored theirs. It may be called again. Default: nothing.
    fn finish_restore<'a>(&'a self, restore: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        let _ = restore;
        Box::pin(async { Ok(()) })
    }

    /// Returns whether [`BackupSource::finish_restore`] starts work that may act outside the cluster. A
    /// [drill](crate::drill) postpones that call until it ends. Default: false.
    fn starts_work(&self) -> bool {
        false
    }
}

/// Takes the pieces of one source. Its methods may be called concurrently.
pub trait BackupWriter: Send + Sync {
    /// Returns the pieces of this source in the previous backup of this cluster whose names start with `prefix`, ordered
    /// by name. Pieces that the repository has lost are left out, so a series may have gaps.
    fn previous(&self, prefix: &str) -> Vec<Piece>;

    /// Takes over the piece `name` of the previous backup. Returns `false` if there is none; then put it.
    fn keep(&self, name: &str) -> bool;

    /// Adds a piece, or replaces the one of that name. Waits while earlier pieces are being sent, which bounds memory.
    fn put(&self, name: String, data: Bytes) -> BoxFuture<'_, Result<(), BackupError>>;

    /// Adds `count` to a figure that describes the backup to operators, such as `records`.
    fn count(&self, unit: &'static str, count: u64);

    /// Tells operators what the source is working on or waiting for, such as `topic orders`.
    fn report(&self, activity: String);

    /// Tells operators of a problem that doesn't stop the backup. Default: it is logged.
    fn warn(&self, warning: String) {
        tracing::warn!("{warning}");
    }

    /// Keeps a value from [`BackupSource::prepare_export`] for the export, and drops it if the backup ends before.
    /// Default: it is dropped at once.
    fn set_prepared(&self, prepared: Box<dyn Any + Send>) {
        drop(prepared);
    }

    /// Returns the value of [`BackupWriter::set_prepared`], once.
    fn take_prepared(&self) -> Option<Box<dyn Any + Send>> {
        None
    }
}

/// Gives the pieces of one source. Its methods may be called concurrently.
pub trait BackupReader: Send + Sync {
    /// Returns the pieces whose names start with `prefix`, ordered by name.
    fn list(&self, prefix: &str) -> Vec<Piece>;

    /// Reads a piece, and verifies its checksum. Each call is a request to the repository, so read several at once.
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, BackupError>>;

    /// Tells operators what the source is working on or waiting for.
    fn report(&self, activity: String);

    /// Tells operators of something that they may not expect. Default: it is logged.
    fn warn(&self, warning: String) {
        tracing::warn!("{warning}");
    }
}

/// A piece of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Piece {
    /// Its name within its source.
    pub name: String,
    /// Its size before compression.
    pub bytes: u64,
}

impl Piece {
    /// Describes a piece.
    #[must_use]
    pub fn new(name: impl Into<String>, bytes: u64) -> Self {
        Self { name: name.into(), bytes }
    }
}

/// One attempt to restore a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restore {
    /// A random number that all attempts of this restore share.
    pub id: u64,
    /// Whether an earlier attempt has begun to write.
    pub resumed: bool,
    /// What is restored.
    pub scope: RestoreScope,
    /// The routes and bridges of the backup; none if they aren't known, so that all saved offsets count.
    pub readers: Option<SavedReaders>,
}

/// The routes and bridges that a backup has. They tell whether saved offsets belong to a present one with that name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedReaders {
    /// The keys that declare them, with their values.
    pub keys: BTreeMap<String, Bytes>,
    /// When the backup began, in milliseconds since 1970.
    pub started_ms: i64,
}

impl Restore {
    /// Describes the first attempt of the restore `id`.
    #[must_use]
    pub fn new(id: u64, scope: RestoreScope) -> Self {
        Self { id, resumed: false, scope, readers: None }
    }
}

/// What a restore writes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreScope {
    /// Everything, into an empty cluster of any size.
    Everything,
    /// One topic with its groups, into a cluster that may be in use. Only the source `topics` restores.
    Topic {
        /// Its name in the backup.
        name: String,
        /// The name that it gets. No topic may have it yet.
        target: String,
    },
}

/// Why a backup or a restore can't go on. The message says what failed, for which object, and what helps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The request conflicts with the state of the cluster or of the backup. Trying again doesn't help.
    #[error("{0}")]
    Refused(String),
    /// The cluster or the repository failed. Trying again may help.
    #[error("{0}")]
    Failed(String),
    /// Stored data is missing, or isn't what was written.
    #[error("{0}")]
    Damaged(String),
    /// The cluster has changed, so that the pieces of a backup don't fit together. Its job begins it again.
    #[error("{0}")]
    Outdated(String),
}

impl BackupError {
    /// Says that `what` failed, with `error` and its causes.
    pub fn failed(what: impl std::fmt::Display, error: &(dyn Error + 'static)) -> Self {
        Self::Failed(format!("{what}: {}", tiebeam_world::error_chain(error)))
    }
}
