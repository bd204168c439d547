use std::time::Duration;

use http::StatusCode;

pub(crate) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a request failed. If the node refused it, the message is the node's reason.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    retry_after: Option<Duration>,
    #[source]
    cause: Option<Cause>,
}

/// The kind of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// There is no connection, so the request wasn't sent.
    Unreachable,
    /// One side doesn't accept the other's credentials in the handshake, or the server doesn't speak TLS. The request
    /// wasn't sent.
    Tls,
    /// The request was sent, but the connection ended or the time ran out. A change may have been made.
    NoAnswer,
    /// The server doesn't speak HTTP.
    NotHttp,
    /// The answer isn't that of a node of a compatible version.
    UnexpectedAnswer,
    /// A parameter or the body is invalid.
    Invalid,
    /// The body is larger than a node accepts.
    TooLarge,
    /// The token is missing, wrong or revoked.
    Unauthenticated,
    /// The caller may not do this.
    Forbidden,
    /// The key, topic, workflow or other object doesn't exist.
    NotFound,
    /// The present state doesn't allow the change, as when a key has another revision.
    Conflict,
    /// The requested revisions were compacted.
    Compacted,
    /// The caller has sent too many requests.
    RateLimited,
    /// The cluster didn't answer the node in time. A change may have been made.
    Unavailable,
    /// The node ended a stream of events because it can't deliver all of them.
    Interrupted,
    /// The node answered with a server error that doesn't mean an outage. A change may have been applied.
    Internal,
}

impl ErrorKind {
    pub(crate) fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            401 => Self::Unauthenticated,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            409 => Self::Conflict,
            410 => Self::Compacted,
            413 => Self::TooLarge,
            429 => Self::RateLimited,
            400..500 => Self::Invalid,
            502..=504 | 507 => Self::Unavailable,
            500.. => Self::Internal,
            _ => Self::UnexpectedAnswer,
        }
    }
}

impl Error {
    /// Creates an error, for a [`Transport`](crate::Transport).
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), retry_after: None, cause: None }
    }

    /// Adds the error that caused this one.
    #[must_use]
    pub fn caused_by(self, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    pub(crate) fn with_retry_after(self, retry_after: Option<Duration>) -> Self {
        Self { retry_after, ..self }
    }

    /// Returns its kind.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns whether the same request can succeed later. Check [`Error::may_have_been_applied`] before you repeat a
    /// change that must happen only once, such as publishing records.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Unreachable | ErrorKind::NoAnswer | ErrorKind::RateLimited | ErrorKind::Unavailable
        )
    }

    /// Returns whether a change may have been made in spite of the error.
    #[must_use]
    pub const fn may_have_been_applied(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::NoAnswer | ErrorKind::UnexpectedAnswer | ErrorKind::Unavailable | ErrorKind::Internal
        )
    }

    /// Returns how long to wait before the next request, if the node has said so.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }
}
