use tiebeam_wire::UpgradeNeeded;

use super::job::Receipt;
use crate::catalog::TopicError;

/// Why a request to a queue has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The topic can't be looked up, or there is none.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The cluster's version has no queues.
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
    /// The request exceeds a limit, which the text names.
    #[error("{0}")]
    Invalid(String),
    /// The topic has no such queue.
    #[error("topic {topic} has no queue {queue:?}; hint: tiebeam queue create {topic} {queue}")]
    NotFound {
        /// The topic in which the queue was looked for.
        topic: String,
        /// The name that no queue of the topic has.
        queue: String,
    },
    /// The leases of these receipts have ended, so their jobs are unchanged. All other receipts have taken effect.
    #[error(
        "lease has ended, because its job was settled, taken again or became a dead letter: {}; \
         hint: extend a lease before it expires",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Stale(Vec<Receipt>),
    /// A partition gave no answer. The request may have taken effect; repeating it is safe.
    #[error("partition {partition} of {topic} doesn't answer: {reason}")]
    Unavailable {
        /// The topic, which may be that of the dead letters.
        topic: String,
        /// The number of the partition that gave no answer.
        partition: u32,
        /// The error of the last attempt.
        reason: String,
    },
}

impl QueueError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Topic(error) => error.is_retryable(),
            Self::Unavailable { .. } => true,
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        self.is_retryable() || matches!(self, Self::Stale(_))
    }
}
