//! The results of requests, as callers and as peers see them. Does no IO.

use bytes::Bytes;

use crate::frames::FRAME_BYTES_MAX;

/// Describes why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The connection was lost. The peer may have handled the request.
    #[error("connection was lost")]
    Lost,
    /// The peer doesn't admit this node's role to the service. Nothing was done.
    #[error("peer forbids the service to this node's role")]
    Forbidden,
    /// The peer doesn't serve this service. Nothing was done.
    #[error("peer doesn't offer the service")]
    NoService,
    /// The peer's handler failed with this message.
    #[error("{0}")]
    Failed(String),
    /// The request, which then was not sent, or its response is larger than [`FRAME_BYTES_MAX`].
    #[error("body has {size} bytes, more than the limit of {FRAME_BYTES_MAX}")]
    TooLarge {
        /// Size in bytes.
        size: usize,
    },
    /// The maximum number of requests is running or waiting. Nothing was sent.
    #[error("{limit} requests are already waiting, the limit")]
    Overloaded {
        /// How many requests to one peer may run or wait at once.
        limit: usize,
    },
}

/// The result of a request. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum ResponseStatus {
    Ok = 0,
    Failed = 1,
    Forbidden = 2,
    NoService = 3,
    TooLarge = 4,
}

impl ResponseStatus {
    pub(super) const fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            0 => Self::Ok,
            1 => Self::Failed,
            2 => Self::Forbidden,
            3 => Self::NoService,
            4 => Self::TooLarge,
            _ => return None,
        })
    }

    /// Converts a response with this status and `body` to a result.
    pub(super) fn read(self, body: Bytes) -> Result<Bytes, RequestError> {
        Err(match self {
            Self::Ok => return Ok(body),
            Self::Forbidden => RequestError::Forbidden,
            Self::NoService => RequestError::NoService,
            Self::Failed => RequestError::Failed(String::from_utf8_lossy(&body).into_owned()),
            // In a short response, the body contains the size.
            Self::TooLarge => {
                let size = body.iter().fold(0, |size, byte| size << 8 | usize::from(*byte));
                RequestError::TooLarge { size }
            }
        })
    }
}

/// Returns the part of an error message that is sent.
pub(super) fn truncated_text(mut text: String) -> Bytes {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text.into()
}

/// The maximum size of an error message in bytes; longer text is truncated.
const TEXT_BYTES_MAX: usize = 4096;
