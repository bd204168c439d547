use serde::{Deserialize, Serialize};
use tiebeam_actor::CallError;

/// Explains why a program did not get a request or message, or why it gave no reply. The order of the variants is part
/// of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PortError {
    /// The program answered with this error.
    #[error("the program answered with an error: {0}")]
    Program(String),
    /// The port's protocol can't carry the request or message, for this reason. The program did not get it.
    #[error("could not send to the program: {0}")]
    InvalidRequest(String),
    /// The request or message exceeds the port's limit. The program did not get it.
    #[error("could not send {bytes} bytes to the program: the limit is {bytes_max}")]
    TooLarge {
        /// The size of the request or message, without the protocol's envelope.
        bytes: usize,
        /// The port's limit for one body, which is [`MESSAGE_BYTES_MAX`](crate::MESSAGE_BYTES_MAX) by default.
        bytes_max: usize,
    },
    /// The program answered, but its answer is too large or malformed, or has another type than the caller expects.
    #[error("could not read the program's answer: {0}")]
    InvalidReply(String),
    /// The port did not reply, for example because the timeout expired or the program ended.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl PortError {
    /// Returns whether the same request to the same port can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Call(error) if error.is_retryable())
    }

    /// Returns whether the program may have handled the request, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Program(_) | Self::InvalidReply(_) => true,
            Self::InvalidRequest(_) | Self::TooLarge { .. } => false,
            Self::Call(error) => error.may_have_been_done(),
        }
    }
}
