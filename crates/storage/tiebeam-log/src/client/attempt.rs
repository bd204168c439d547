//! The time limits and the outcomes of one attempt at one replica.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::NodeId;
use tiebeam_wire::codec::DecodeError;

use crate::progress::REQUEST_TIME_MAX;
use crate::transport::TransportError;

/// How long an attempt may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The time that it gets in any case.
    pub(super) usual: Duration,
    /// The time that it gets while its replica confirms that it leads.
    pub(super) longest: Duration,
}

/// What the end of the caller's time means for the running attempt.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deadline {
    /// It ends.
    Hard,
    /// It goes on while its replica leads.
    Soft,
}

impl Deadline {
    /// Returns [`Limits::longest`] for a caller that has this much time `left`.
    pub(super) fn longest_attempt(self, left: Duration) -> Duration {
        match self {
            Self::Hard => left,
            Self::Soft => left.max(REQUEST_TIME_MAX),
        }
    }
}

/// The outcome of one attempt at one replica.
pub(super) enum Attempt {
    /// The state machine's reply.
    Done(Bytes),
    /// The named node leads.
    Redirected(NodeId),
    /// The attempt has no outcome: the replica may or may not have acted on it.
    Failed(AttemptError),
    /// The replica has no new answer to a [stale query](crate::Client::query_stale).
    Nothing,
}

/// Why an attempt has no outcome. The text of the last one becomes [`ClientError::last`](crate::ClientError::last).
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttemptError {
    #[error("group has no replicas")]
    NoReplicas,
    #[error("no time left")]
    NoTimeLeft,
    #[error(transparent)]
    Transport(TransportError),
    #[error("{0} knows no leader")]
    NoLeader(NodeId),
    #[error("{node}: {reason}")]
    Unavailable { node: NodeId, reason: String },
    #[error("{node} gave an unreadable answer: {cause}")]
    Unreadable { node: NodeId, cause: DecodeError },
}
