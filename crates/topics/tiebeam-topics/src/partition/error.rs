//! The reasons for which a partition refuses a command. Their texts are sent to clients as the `reason` of a reply.

use tiebeam_world::error_chain;

use crate::Offset;
use crate::batch::{BatchError, PushError};

/// Why the batches of a command can't be appended. Sending them again doesn't help.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidAppend {
    #[error("{}", error_chain(.0))]
    Batch(BatchError),
    #[error("command has no batches")]
    NoBatches,
    #[error("batch belongs to a transaction, which this command doesn't allow")]
    Transactional,
    #[error("batch has attributes or more than 1 MiB, which this command doesn't allow")]
    NotPlain,
    /// A record has more headers than replicas of earlier releases take.
    #[error("{reason}")]
    Headers { reason: String },
    #[error("batches must have consecutive sequences, and 1 to {bytes_max} bytes")]
    NotConsecutive { bytes_max: usize },
    #[error("batches of a transaction need its producer, and can't be mixed with others")]
    MixedTransaction,
}

/// Why the leader keeps a batch out of the log, by the settings of its topic.
#[derive(Debug, thiserror::Error)]
pub(super) enum LimitExceeded {
    #[error("batch has {size} bytes, more than the topic's limit of {limit}")]
    Size { size: usize, limit: usize },
    #[error(transparent)]
    Timestamp(PushError),
    /// The records can't be read, so their timestamps are unknown.
    #[error(transparent)]
    Unreadable(BatchError),
}

/// A partition can't track another producer, because each one that it knows has an open transaction.
#[derive(Debug, thiserror::Error)]
#[error("partition has {limit} open transactions, the most it may")]
pub(super) struct TooManyTransactions {
    pub(super) limit: usize,
}

/// Why a transaction can't commit an offset for a group.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidGroup {
    #[error("group name of {bytes} bytes")]
    Name { bytes: usize },
    #[error("consumer {group} keeps state that follows from the records before its offset")]
    Stateful { group: String },
    #[error("partition has {limit} consumers, the most it may")]
    TooMany { limit: usize },
}

/// Why batches from a backup can't be appended.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidRestore {
    #[error("{}", error_chain(.0))]
    Batch(BatchError),
    #[error("command has no batch")]
    NoBatch,
    #[error("batches must have consecutive offsets, and fewer than 2^32")]
    NotConsecutive,
    #[error("batches begin at offset {base_offset}, but the partition ends at {end}")]
    NotAtEnd { base_offset: Offset, end: Offset },
}

/// Why a consumer or a producer from a backup can't be added.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidProgress {
    #[error("consumer {name:?} at offset {offset} doesn't fit a partition up to {end}")]
    Consumer { name: String, offset: Offset, end: Offset },
    #[error("producer {name:?} with {appended} records doesn't fit a partition up to {end}")]
    Producer { name: String, appended: u64, end: Offset },
    /// A commit of that state, or an opening of that producer, would be refused as well.
    #[error("{reason}")]
    Refused { reason: String },
}
