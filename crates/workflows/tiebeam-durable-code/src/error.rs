//! The errors of calls.

use std::convert::Infallible;
use std::error::Error;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a request to a durable actor has failed. `E` is the error that the method returns.
///
/// The texts name the actor and say what helps.
// Engines send it, so the order of the variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DurableError<E = Infallible> {
    /// The method has returned this error.
    Refused(E),
    /// The method has panicked or exceeded a limit.
    Failed(String),
    /// The key, the arguments or a parameter can't be used.
    Invalid(String),
    /// No code of the actor has the method, or there is no such dead letter.
    NotFound(String),
    /// No code of the actor can read its state, one of its rows or one of its events.
    Unreadable(String),
    /// The idempotency key was used for a call with another method or other arguments.
    KeyReused(String),
    /// The cluster's version is too low for durable actors.
    NeedsUpgrade(String),
    /// Until the timeout, no node had the code, an outbox was full, or the node was overloaded.
    Unavailable(String),
    /// There was no answer until the timeout. The request may have taken effect, or still may.
    NoAnswer(String),
    /// The method has run, but its reply doesn't have the type that the caller expects.
    BadReply(String),
}

/// The source of a retryable [`DurableError`]. Code that has erased the error's type can't name `E`, but finds this.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RetryableCause {
    /// The source of [`DurableError::Unavailable`].
    #[error("the request had no effect")]
    Unavailable,
    /// The source of [`DurableError::NoAnswer`].
    #[error("the request may have taken effect")]
    NoAnswer,
}

impl<E: fmt::Debug> fmt::Display for DurableError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => write!(f, "the actor refused the call: {error:?}"),
            Self::Failed(text)
            | Self::Invalid(text)
            | Self::NotFound(text)
            | Self::Unreadable(text)
            | Self::KeyReused(text)
            | Self::NeedsUpgrade(text)
            | Self::Unavailable(text)
            | Self::NoAnswer(text)
            | Self::BadReply(text) => f.write_str(text),
        }
    }
}

impl<E: fmt::Debug> Error for DurableError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Unavailable(_) => Some(&RetryableCause::Unavailable),
            Self::NoAnswer(_) => Some(&RetryableCause::NoAnswer),
            _ => None,
        }
    }
}

impl<E> DurableError<E> {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::NoAnswer(_))
    }

    /// Returns whether the request may have taken effect. Repeat such a call only with its idempotency key.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::NoAnswer(_) | Self::BadReply(_))
    }

    /// Replaces a refusal by what `convert` returns for it.
    #[doc(hidden)]
    pub fn on_refusal<F>(self, convert: impl FnOnce(E) -> DurableError<F>) -> DurableError<F> {
        match self {
            Self::Refused(error) => convert(error),
            Self::Failed(text) => DurableError::Failed(text),
            Self::Invalid(text) => DurableError::Invalid(text),
            Self::NotFound(text) => DurableError::NotFound(text),
            Self::Unreadable(text) => DurableError::Unreadable(text),
            Self::KeyReused(text) => DurableError::KeyReused(text),
            Self::NeedsUpgrade(text) => DurableError::NeedsUpgrade(text),
            Self::Unavailable(text) => DurableError::Unavailable(text),
            Self::NoAnswer(text) => DurableError::NoAnswer(text),
            Self::BadReply(text) => DurableError::BadReply(text),
        }
    }
}
