use std::path::PathBuf;

use super::OpenError;

/// The location and the limits of the log. [`Config::new`] has the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's data directory. The log creates a `lock` file and a `wal` directory in it.
    pub dir: PathBuf,
    /// The size in bytes at which a segment is sealed and the next one started. A batch is never split, so a segment
    /// can exceed this by one batch. It also keeps growing while no file handle is available for the next segment.
    /// Default 128 MiB, at most 1 GiB.
    pub segment_bytes_max: u64,
    /// The size in bytes at which a batch is complete. A single write may be larger. Default 4 MiB.
    pub batch_bytes_max: usize,
    /// The number of writes that may be queued. Further callers wait. The queue is also limited to
    /// [`QUEUE_BATCHES_MAX`] full batches in bytes. Default 4,096.
    pub queue_writes_max: usize,
    /// The size in bytes of the entries of all groups that are cached for reading. Entries that are not on disk yet are
    /// always in memory. Default 64 MiB.
    pub cache_bytes_max: usize,
}

impl Config {
    /// Returns the default configuration for a log in `dir`.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            segment_bytes_max: 128 << 20,
            batch_bytes_max: 4 << 20,
            queue_writes_max: 4096,
            cache_bytes_max: 64 << 20,
        }
    }

    pub(super) fn check(&self) -> Result<(), OpenError> {
        let refuse = |field| Err(OpenError::Config { field });
        match self {
            _ if !(1..=SEGMENT_BYTES_LIMIT).contains(&self.segment_bytes_max) => refuse("segment_bytes_max"),
            _ if !(1..=WRITE_BYTES_MAX).contains(&self.batch_bytes_max) => refuse("batch_bytes_max"),
            _ if self.queue_writes_max == 0 => refuse("queue_writes_max"),
            _ => Ok(()),
        }
    }
}

/// The largest [`Config::segment_bytes_max`]. Offsets within a segment must fit into 32 bits, including a last batch.
pub const SEGMENT_BYTES_LIMIT: u64 = 1 << 30;
/// The largest write, in bytes of payloads and record headers.
pub const WRITE_BYTES_MAX: usize = 1 << 30;
/// The number of full batches that the queue can hold.
pub const QUEUE_BATCHES_MAX: usize = 16;
/// The maximum number of logs of a node.
pub const LOGS_MAX: usize = 16;
