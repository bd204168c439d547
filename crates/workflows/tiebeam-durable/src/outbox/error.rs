//! The reasons for which the rows of an outbox must be sent again.

use std::time::Duration;

use tiebeam_log::ProposeError;
use tiebeam_topics::producer::{OpenError, ProducerError, SendError};
use tiebeam_world::error_chain;

use crate::error::DurableError;

/// Why an attempt to send a chunk has failed. The next attempt may succeed, and meanwhile operators see the text.
#[derive(Debug, thiserror::Error)]
pub(super) enum OutboxError {
    #[error("it gave no answer within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    MissingRow(#[from] MissingRow),
    /// This node may have lost the leadership of the outbox's own partition.
    #[error(transparent)]
    Log(#[from] ProposeError),
    /// The partition of the receiving actors hasn't taken the messages.
    #[error("{0}")]
    Partition(DurableError<String>),
    #[error("{}", error_chain(.0))]
    OpenProducer(OpenError),
    #[error("{}", error_chain(.0))]
    Send(SendError),
    #[error("{}", error_chain(.0))]
    Flush(ProducerError),
    /// A start or a signal hasn't arrived.
    #[error("{reason}")]
    Workflow { reason: String },
}

/// A committed row can't be read from this replica.
#[derive(Debug, thiserror::Error)]
#[error("row {number} of the outbox is missing")]
pub(super) struct MissingRow {
    pub(super) number: u64,
}
