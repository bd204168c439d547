use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tiebeam_wire::GroupId;

use crate::disk::{is_full, is_shortage};

/// Errors of opening a log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process uses the directory.
    #[error("data directory {} is in use by another process", dir.display())]
    Locked {
        /// The directory whose [lock file](super::LOCK_FILE) is held.
        dir: PathBuf,
    },
    /// A field of the configuration is zero or exceeds its limit.
    #[error("configured {field} is out of range")]
    Config {
        /// The field's name.
        field: &'static str,
    },
    /// The operating system returned an error.
    #[error("{operation} failed for {}", path.display())]
    Io {
        /// The call that failed, as a verb such as `open` or `sync`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Durable data has changed. Nothing was removed or repaired.
    #[error(
        "{} is corrupt at byte {offset}: {reason}; hint: tiebeam storage repair sets the node's data aside, \
         and the node gets back only what other replicas have",
        path.display()
    )]
    Corrupt {
        /// The segment in which the damage was noticed, or their directory if there is none.
        path: PathBuf,
        /// The offset in the file, in bytes.
        offset: u64,
        /// What is damaged.
        reason: Corruption,
    },
    /// A segment or blob file that is still needed is missing.
    #[error(
        "segment {} is missing; hint: put it back, or run tiebeam storage repair, which sets the node's data aside \
         and the node gets back only what other replicas have",
        path.display()
    )]
    MissingSegment {
        /// The path of the missing segment.
        path: PathBuf,
    },
    /// Another version of this program wrote the segment.
    #[error("{} has format version {found}, this program reads version {supported}", path.display())]
    Version {
        /// The segment that this program can't read.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The format version that this program reads.
        supported: u32,
    },
}

/// The kind of damage in a segment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Corruption {
    /// The file doesn't start with a valid segment header.
    #[error("no valid segment header")]
    Header,
    /// A record has a wrong checksum, length or kind, and is not the torn tail of the last segment.
    #[error("record is damaged")]
    Record,
    /// A sealed segment ends in the middle of a batch.
    #[error("sealed segment ends within a batch")]
    Unfinished,
    /// A record belongs to another batch than the expected one.
    #[error("found a record of batch {found}, expected batch {expected}")]
    Batch {
        /// The number that follows that of the last complete batch.
        expected: u64,
        /// The number in the header of the record or segment.
        found: u64,
    },
    /// The segment header has the number of another segment.
    #[error("found the header of segment {found}, expected segment {expected}")]
    Sequence {
        /// The number in the file's name.
        expected: u64,
        /// The number in the header.
        found: u64,
    },
    /// The length of the segment differs from what the next segment recorded.
    #[error("sealed segment has {found} bytes, expected {expected}")]
    Length {
        /// The length in bytes, as the header of the next segment has it.
        expected: u64,
        /// The length of the file.
        found: u64,
    },
    /// The index of an entry doesn't follow the previous one.
    #[error("found entry {found} of group {group}, expected entry {expected}")]
    Index {
        /// The group that the entry belongs to.
        group: GroupId,
        /// The index after the group's last entry so far.
        expected: u64,
        /// The index in the record.
        found: u64,
    },
    /// A checkpoint differs from the result of the records before it.
    #[error("checkpoint differs from the records before it")]
    Checkpoint,
    /// The record has a valid checksum but no valid content.
    #[error("record has a valid checksum but no valid content")]
    Shape,
    /// The file that counts the logs is invalid.
    #[error("number of logs is invalid")]
    LogCount,
    /// An entry that was not purged is missing from all segments.
    #[error("entry {index} of group {group} is missing from all segments")]
    Entry {
        /// The group whose log has the gap.
        group: GroupId,
        /// The index of the missing entry.
        index: u64,
    },
}

/// Why writes are waiting: a resource of the operating system is exhausted and nothing was written, or the disk hangs.
/// The writes continue by themselves when that ends.
#[derive(Clone, Debug)]
pub struct Blocked {
    /// The call that waits, as a verb such as `write`.
    pub operation: &'static str,
    /// The file or directory of that call, which tells the volume.
    pub path: PathBuf,
    /// The error of the operating system, or [`io::ErrorKind::TimedOut`] if the disk hangs.
    pub source: Arc<io::Error>,
}

impl Blocked {
    /// Describes an `operation` that doesn't return.
    #[must_use]
    pub fn by_hang(operation: &'static str, path: PathBuf) -> Self {
        Self { operation, path, source: Arc::new(io::ErrorKind::TimedOut.into()) }
    }
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, path, source } = self;
        if source.kind() == io::ErrorKind::TimedOut {
            return write!(f, "disk hangs: the {operation} of {} doesn't return", path.display());
        }
        let reason = if is_full(source) {
            "disk is full: nothing is written until there is room"
        } else {
            "nothing is written until the system has more file handles or memory"
        };
        write!(f, "{reason} ({operation} failed for {}: {source})", path.display())
    }
}

/// Errors of writing. After [`WriteError::Failed`], [`WriteError::DiskFull`] and [`WriteError::Shortage`] the log stays
/// stopped, and it is unknown whether the write is on the disk until the log is opened again.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// A write or sync failed. The log stops for good, without a retry.
    #[error("log stopped for good: {operation} failed for {}", path.display())]
    Failed {
        /// The call that failed, as a verb such as `write` or `sync`.
        operation: &'static str,
        /// The file or directory of that call.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// The disk was still full when the log was closed. Writes wait for space until then.
    #[error("log stopped: disk is full, {operation} failed for {}", path.display())]
    DiskFull {
        /// The call that found no space, as a verb such as `write`.
        operation: &'static str,
        /// The file or directory of that call, which tells the volume that is full.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// File handles or memory were still exhausted when the log was closed. Writes wait for them until then.
    #[error("log stopped: {operation} failed for {}", path.display())]
    Shortage {
        /// The call that found no file handle or memory, as a verb such as `write`.
        operation: &'static str,
        /// The file or directory of that call.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// The writer thread panicked. The log stops for good.
    #[error("log stopped for good: its writer panicked")]
    Panicked,
    /// The log was closed.
    #[error("log is closed")]
    Closed,
    /// The index of an entry doesn't follow the previous one. Nothing was written.
    #[error("entry {found} of group {group} is out of order, expected entry {expected}")]
    NotConsecutive {
        /// The group that was appended to.
        group: GroupId,
        /// The index that would have left no gap.
        expected: u64,
        /// The index of the entry that the caller passed.
        found: u64,
    },
    /// The write exceeds [`super::WRITE_BYTES_MAX`]. Nothing was written.
    #[error("write to group {group} has {bytes} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The group that was written to. It takes further writes.
        group: GroupId,
        /// The size in bytes, including record headers.
        bytes: u64,
        /// The largest size of one write, in bytes.
        limit: u64,
    },
}

impl WriteError {
    pub(super) fn new(operation: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        let source = Arc::new(source);
        if is_full(&source) {
            return Self::DiskFull { operation, path, source };
        }
        if is_shortage(&source) {
            Self::Shortage { operation, path, source }
        } else {
            Self::Failed { operation, path, source }
        }
    }

    /// Returns the exhausted resource, if that is the only reason for this error.
    pub(super) fn blocked(&self) -> Option<Blocked> {
        match self {
            Self::DiskFull { operation, path, source } | Self::Shortage { operation, path, source } => {
                Some(Blocked { operation, path: path.clone(), source: Arc::clone(source) })
            }
            _ => None,
        }
    }

    /// Returns whether the log has stopped. No later write can succeed before it is opened again.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        !matches!(self, Self::NotConsecutive { .. } | Self::TooLarge { .. })
    }
}

/// Errors of reading entries.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The range starts at or below the purged index.
    #[error("entry {index} of group {group} was purged, the first one is {first}")]
    Purged {
        /// The group that was read.
        group: GroupId,
        /// The start of the requested range.
        index: u64,
        /// The index after the purged ones.
        first: u64,
    },
    /// The entry on the disk is damaged.
    #[error("entry {index} of group {group} is corrupt in {} at byte {offset}", path.display())]
    Corrupt {
        /// The group that was read.
        group: GroupId,
        /// The index of the damaged entry in its group.
        index: u64,
        /// The file that holds the damaged bytes.
        path: PathBuf,
        /// The offset in the file, in bytes.
        offset: u64,
    },
    /// The operating system returned an error.
    #[error("read failed for {}", path.display())]
    Io {
        /// The file that was being read.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The log has stopped. Its entries in memory may not be on the disk.
    #[error("log is stopped")]
    Stopped(#[source] WriteError),
}
