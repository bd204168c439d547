//! The values that a module shares with native actors. Their fields and variants must be the same as in `tiebeam-actor`.
//! They are copies because that crate needs tokio, which a module doesn't have.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{Incarnation, NodeId};

/// Identifies an actor within the cluster, from its start to its end. An upgrade doesn't change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pid {
    node: NodeId,
    incarnation: Incarnation,
    serial: u64,
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}.{}.{}>", self.node, self.incarnation, self.serial)
    }
}

/// Identifies a monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ref {
    node: NodeId,
    incarnation: Incarnation,
    serial: u64,
}

/// Notifies an actor of an event that is not a message.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Info {
    /// A monitored actor has ended.
    Down {
        /// The reference that the actor got when it began to monitor.
        monitor: Ref,
        /// The actor that was monitored.
        pid: Pid,
        /// Why it has ended.
        reason: ExitReason,
    },
    /// An exit signal has arrived, and the actor traps exits.
    Exit {
        /// The actor that has ended or has sent it.
        from: Pid,
        /// Why `from` has ended, or the reason that it chose for the signal.
        reason: ExitReason,
    },
    /// A timer has fired. Holds its tag.
    Timer(u64),
    /// Nothing has arrived within the time of [`Ctx::set_timeout`](crate::Ctx::set_timeout).
    Timeout,
}

/// Explains why an actor has ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExitReason {
    /// It has finished its work. Linked actors that don't trap exits ignore this.
    #[error("normal")]
    Normal,
    /// It was asked to stop.
    #[error("shutdown")]
    Shutdown,
    /// Kills the receiver, even if it traps exits.
    #[error("kill")]
    Kill,
    /// It was killed.
    #[error("killed")]
    Killed,
    /// It did not exist.
    #[error("no such process")]
    NoProc,
    /// The connection to its node was lost.
    #[error("no connection")]
    NoConnection,
    /// It has panicked, trapped, or exceeded a limit.
    #[error("panicked: {0}")]
    Panic(String),
    /// A reason that the application defines.
    #[error("{0}")]
    Other(String),
    /// Returned by `init` if the actor is not needed.
    #[error("ignore")]
    Ignore,
}

impl ExitReason {
    /// Creates a reason from an error.
    pub fn other(error: impl fmt::Display) -> Self {
        Self::Other(error.to_string())
    }
}

/// Explains why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CallError {
    /// The timeout has expired. The message may be handled all the same.
    #[error("call timed out")]
    Timeout,
    /// The actor does not exist, or the module may not reach it. The message was not handled.
    #[error("no such process")]
    NoProc,
    /// The actor's node can't be reached. The message may have been handled.
    #[error("no connection to the node")]
    NoConnection,
    /// The actor has ended before it replied.
    #[error("actor ended before it replied: {0}")]
    Exit(ExitReason),
    /// The mailbox stayed full. The message was not handled.
    #[error("mailbox is full")]
    Overloaded,
    /// The actor lacks the tag, or has other types for it. The message was not handled.
    #[error("actor does not handle this message, or it could not be decoded")]
    Incompatible,
    /// The actor has dropped the call, or its reply can't be decoded.
    #[error("actor dropped the call without a reply")]
    Unanswered,
    /// The message exceeds 16 MiB. It was not sent.
    #[error("message is larger than the limit of 16 MiB between nodes")]
    TooLarge,
}
