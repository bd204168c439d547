use std::io;
use std::time::Duration;

use crate::limits::{CONNECT_TIME_MAX, LINE_BYTES_MAX, OPEN_REQUESTS_MAX};

/// Why the session of a program has ended, or hasn't begun. The program gets the text too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionEnd {
    /// The node has handed the program's work back, because the program, its instance or the node stops.
    #[error("the program's work was handed back")]
    Stopped,
    /// Usually the program has ended.
    #[error("the program has closed its connection")]
    Closed,
    /// The connection has broken.
    #[error("the connection to the program has failed: {0}")]
    Io(io::ErrorKind),
    /// A deployed program hasn't connected.
    #[error("the program hasn't connected within {CONNECT_TIME_MAX:?}; hint: does it call app.run()?")]
    NotConnected,
    /// A line exceeds its limit.
    #[error("the program has written a line of more than {LINE_BYTES_MAX} bytes")]
    LineTooLong,
    /// A line isn't part of the protocol.
    #[error("the program has written a malformed {what}: {reason}")]
    Malformed {
        /// The line or its part.
        what: &'static str,
        /// Why it can't be read.
        reason: String,
    },
    /// A line is well-formed, but not allowed at this point.
    #[error("the program has answered out of turn: {0}")]
    OutOfTurn(String),
    /// The node can't use what the program has declared.
    #[error("the program is refused: {0}")]
    Refused(String),
    /// The program has answered a request with an error.
    #[error("the program has given up: {0}")]
    GaveUp(String),
    /// The program is alive, but doesn't answer.
    #[error("the program has answered nothing for {0:?}; hint: does a method or a workflow block or loop?")]
    Hung(Duration),
    /// The program forgets requests.
    #[error("the program has left {OPEN_REQUESTS_MAX} requests unanswered")]
    TooManyRequests,
    /// The rights with which it has connected have changed.
    #[error("the rights of the program's user have changed")]
    RightsChanged,
    /// An actor that offers its code has ended, or hasn't started.
    #[error("the node can't offer the program's code: {0}")]
    Host(String),
}

impl SessionEnd {
    pub(crate) fn malformed(what: &'static str, reason: impl ToString) -> Self {
        // Errors of serde quote their input.
        Self::Malformed { what, reason: tiebeam_durable_code::json::shortened(reason.to_string()) }
    }

    /// Returns whether the connection was lost, so that the program's own exit probably says more.
    #[must_use]
    pub const fn is_lost_connection(&self) -> bool {
        matches!(self, Self::Closed | Self::Io(_))
    }
}

impl From<io::Error> for SessionEnd {
    fn from(error: io::Error) -> Self {
        Self::Io(error.kind())
    }
}
