use serde::{Deserialize, Serialize};

use crate::{ExitReason, Pid};

/// Explains why a call has no reply. The order of the variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CallError {
    /// The timeout expired. The actor may have handled the message, or may still do so. A late reply is discarded.
    #[error("call timed out")]
    Timeout,
    /// The actor does not exist. The message was not handled.
    #[error("no such process")]
    NoProc,
    /// The node can't be reached, or the connection was lost. The message may have been handled.
    #[error("no connection to the node")]
    NoConnection,
    /// The actor ended before it replied. The message may have been handled in part.
    #[error("actor ended before it replied: {0}")]
    Exit(ExitReason),
    /// The mailbox stayed full. The message was not handled.
    #[error("mailbox is full")]
    Overloaded,
    /// The actor does not handle this message, or the message could not be encoded or decoded. Calls from another node
    /// fail with this error if the actor's [`MessageTable`](crate::MessageTable) lacks the message, or has other types
    /// for it or its reply. The message was not handled.
    #[error("actor does not handle this message, or it could not be decoded")]
    Incompatible,
    /// The actor dropped the [`ReplyTo`](crate::ReplyTo) without a reply, or its reply from another node is too large
    /// or could not be encoded or decoded. The message may have been handled.
    #[error("actor dropped the call without a reply")]
    Unanswered,
    /// The message exceeds the limit of 16 MiB between nodes. It was not sent.
    #[error("message is larger than the limit of 16 MiB between nodes")]
    TooLarge,
}

impl CallError {
    /// Returns whether the same call to the same actor can succeed later. After `NoProc` and `Exit` that actor is
    /// gone, but a call by name may reach its successor.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Timeout | Self::NoConnection | Self::Overloaded)
    }

    /// Returns whether the message may have been handled, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        !self.is_unhandled()
    }

    /// Returns whether the message was certainly not handled, so that a retry can't repeat its effects.
    #[must_use]
    pub const fn is_unhandled(&self) -> bool {
        matches!(self, Self::NoProc | Self::Overloaded | Self::Incompatible | Self::TooLarge)
    }
}

/// The node can't be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no connection to the node")]
pub struct NoConnection;

/// Explains why a process did not get a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// Another process has the name.
    #[error("name {name:?} is taken by {holder}")]
    Taken {
        /// The name that was requested. Its holder keeps it.
        name: String,
        /// The process that has the name.
        holder: Pid,
    },
    /// The process does not exist on this node.
    #[error("{pid} is not a process of this node")]
    NoProc {
        /// The process that was to be registered.
        pid: Pid,
    },
}
