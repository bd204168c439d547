//! The error of a whole application, and below it the error of each area.

pub(crate) mod actors;
mod advice;
mod area;
#[cfg(feature = "cluster")]
pub(crate) mod cluster;
#[cfg(feature = "cluster")]
pub(crate) mod kv;
#[cfg(feature = "cluster")]
pub(crate) mod node;
mod others;
#[cfg(feature = "durable")]
pub(crate) mod topics;
#[cfg(feature = "durable")]
pub(crate) mod workflow;

use std::error::Error as StdError;
use std::fmt;
use std::ops::Deref;

use self::advice::Advice;

/// The result of a function that uses Tiebeam, `main` included. See [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error, of Tiebeam or of your own code. It says whether a retry can help.
///
/// `?` converts every [`std::error::Error`] into it:
///
/// ```
/// use tiebeam::{CallError, Error};
///
/// fn seats(reply: Result<&str, CallError>) -> tiebeam::Result<u32> {
///     let seats: u32 = reply?.parse()?;
///     if seats == 0 {
///         return Err(Error::new("sold out"));
///     }
///     Ok(seats)
/// }
///
/// assert!(seats(Err(CallError::Timeout)).unwrap_err().is_retryable());
/// assert!(!seats(Ok("many")).unwrap_err().is_retryable());
/// assert_eq!(seats(Ok("0")).unwrap_err().to_string(), "sold out");
/// ```
///
/// An actor's `init` and a workflow may return it, and `?` passes it on in a step, a consumer and wherever else a boxed
/// error is expected. `{}` prints its message, and `{:#}` and `{:?}` add its causes.
///
/// Like `anyhow::Error`, it dereferences to a [`std::error::Error`] but isn't one, because `?` could otherwise not
/// convert your errors. A library returns the error of an area instead, such as [`ActorError`](crate::actor::ActorError).
pub struct Error(Box<dyn StdError + Send + Sync>);

impl Error {
    /// Makes an error from a message, or from a boxed error. `?` converts all other errors.
    pub fn new(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(error.into())
    }

    /// Returns whether the same request can succeed later.
    ///
    /// For an error of your own, the first error of Tiebeam among its sources decides. Without one, this is false.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.advice().is_retryable
    }

    /// Returns whether the request may have taken effect. Repeat such a request only if doing it twice is harmless.
    ///
    /// For an error of your own, the first error of Tiebeam among its sources decides. Without one, this is true.
    #[must_use]
    pub fn may_have_been_done(&self) -> bool {
        self.advice().may_have_been_done
    }

    /// Returns the error that was converted, or the first of its sources, that has the type `E`.
    #[must_use]
    pub fn downcast_ref<E: StdError + 'static>(&self) -> Option<&E> {
        self.chain().find_map(|error| error.downcast_ref())
    }

    fn chain(&self) -> impl Iterator<Item = &(dyn StdError + 'static)> {
        let first: &(dyn StdError + 'static) = &*self.0;
        std::iter::successors(Some(first), |&error| error.source())
    }

    fn advice(&self) -> Advice {
        let advice_of = |error| AREAS.iter().find_map(|area| area(error));
        self.chain().find_map(advice_of).unwrap_or(Advice::UNKNOWN)
    }
}

/// Returns the advice of an error, if the error belongs to a certain area.
type Area = fn(&(dyn StdError + 'static)) -> Option<Advice>;

const AREAS: &[Area] = &[
    actors::ActorError::advice_of,
    #[cfg(feature = "cluster")]
    cluster::Error::advice_of,
    #[cfg(feature = "cluster")]
    kv::Error::advice_of,
    #[cfg(feature = "cluster")]
    node::NodeError::advice_of,
    #[cfg(feature = "durable")]
    topics::Error::advice_of,
    #[cfg(feature = "durable")]
    workflow::Error::advice_of,
    others::advice_of,
];

impl<E: StdError + Send + Sync + 'static> From<E> for Error {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

// The box holds the original error, because consumers and steps recognise permanent errors by their type.
impl From<Error> for Box<dyn StdError + Send + Sync> {
    fn from(error: Error) -> Self {
        error.0
    }
}

impl From<Error> for Box<dyn StdError> {
    fn from(error: Error) -> Self {
        error.0
    }
}

impl Deref for Error {
    type Target = dyn StdError + Send + Sync;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { fmt::Debug::fmt(self, f) } else { fmt::Display::fmt(&self.0, f) }
    }
}

// A program prints this when `main` fails, so it is a sentence and not a structure.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&tiebeam_world::error_chain(&*self.0))
    }
}
