//! Runs a consumer beside the leader of each partition, and commits its state and its offset together.
//!
//! ```text
//! start: wait until this replica leads, read offset and state as committed
//! turn: read records -> process -> commit (expected offset, next offset, new state) -> turn
//! ```
//!
//! A commit is one entry of the partition's own log, and is valid only if the consumer's offset is still the one that
//! was read from. So each record changes the state once, although it may be processed more than once: after a crash, a
//! lost leadership or a conflict the consumer begins again from what is committed, and its uncommitted changes are
//! lost. External side effects of a processor are not undone; they happen at least once.
//!
//! A processor may also act on a pause between records. That depends on a clock, so it is decided in the log first:
//!
//! ```text
//! no record for the idle time -> commit the mark "idle", unless a record came -> idle -> commit the new state
//! ```
//!
//! A consumer that finds the mark calls [`Processor::idle`] before the next record, whatever its own clock says.
//!
//! | Event | Effect |
//! |---|---|
//! | the processor fails or panics | its supervisor restarts it from the committed state; records are redelivered |
//! | it fails too often | its supervisor gives up; the host restarts it with backoff; other partitions continue |
//! | the replica loses leadership | the host stops the consumer; a commit in flight may or may not succeed |
//! | a commit gets no answer | the consumer retries while its node leads in the same term; commits are idempotent |
//! | a commit gets no answer, and another term begins | the next consumer continues from what is committed |

mod host;
mod session;
mod spec;

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use self::host::{AddPartition, ConsumerHost, ConsumerHostArgs};
pub use self::session::ConsumerSessionError;
pub use self::spec::{BoxProcessor, ConsumerSpec};
use crate::batch::Record;

/// The former name of [`ConsumerSessionError`].
#[deprecated(note = "renamed to `ConsumerSessionError`")]
#[doc(hidden)]
pub type TurnError = ConsumerSessionError;

/// The error of a processor.
pub type ProcessError = Box<dyn Error + Send + Sync>;

/// Identifies a partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The name of the topic that the partition belongs to.
    pub topic: Arc<str>,
    /// The partition's number in it.
    pub partition: u32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Processes the records of a partition, and holds the state that results from them.
///
/// One processor belongs to one partition. Each start of the consumer makes a new processor, and restores the committed
/// state before the first record.
pub trait Processor: Send + 'static {
    /// Processes `records`, in order of offset and without gaps; at least one. Their processing is final once the state
    /// after them is committed. Until then, a processor with the state before them may get them again.
    ///
    /// # Errors
    /// Ends the consumer; its supervisor starts it again from the committed state.
    fn process(
        &mut self,
        partition: &TopicPartition,
        records: &[Record],
    ) -> impl Future<Output = Result<(), ProcessError>> + Send;

    /// Returns after how long without records [`idle`](Self::idle) is called. The default is never. The time begins
    /// anew when the consumer starts. Needs cluster version 3; until then the consumer logs an error and is never idle.
    fn idle_time(&self) -> Option<Duration> {
        None
    }

    /// Acts on a pause after a record. The default does nothing.
    ///
    /// The pause is committed before this call, so a processor that gets the next record again has had this call
    /// before it, too. The call may be repeated on the state that resulted from it, and must change nothing then.
    ///
    /// # Errors
    /// As [`Processor::process`].
    fn idle(&mut self, partition: &TopicPartition) -> impl Future<Output = Result<(), ProcessError>> + Send {
        let _ = partition;
        std::future::ready(Ok(()))
    }

    /// Returns the state of the processor; at most 1 MiB.
    fn state(&self) -> Bytes;

    /// Restores the state that [`Processor::state`] returned. Not called before the first commit.
    ///
    /// # Errors
    /// As [`Processor::process`].
    fn restore(&mut self, state: &Bytes) -> Result<(), ProcessError>;
}

/// How a consumer reads.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// About the most bytes of batches that are read at a time. Default 1 MiB.
    pub fetch_bytes_max: usize,
    /// The most records that are processed and committed together. Default 10,000.
    pub records_max: usize,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self { fetch_bytes_max: 1024 * 1024, records_max: 10_000 }
    }
}
