//! The outcomes of one attempt at one replica.

use bytes::Bytes;
use tiebeam_wire::NodeId;
use tiebeam_wire::codec::DecodeError;

use crate::transport::TransportError;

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
