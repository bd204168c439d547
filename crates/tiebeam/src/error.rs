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
use std::sync::Arc;

use self::advice::Advice;
use self::area::Area;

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
/// convert your errors. A library returns the error of an area instead, such as
/// [`ActorError`](crate::actors::ActorError).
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

    /// Returns the error that was converted, or the first of its sources, that has the type `E`. It also looks
    /// into the error of an area.
    #[must_use]
    pub fn downcast_ref<E: StdError + 'static>(&self) -> Option<&E> {
        chain(&*self.0).find_map(|error| error.downcast_ref())
    }

    fn advice(&self) -> Advice {
        first_advice(&*self.0)
    }
}

/// Returns `first` and its causes. Unlike `source`, it doesn't skip the error that an area's error or an `Arc` holds.
fn chain<'a>(first: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(first), |&error| held_by(error).or_else(|| error.source()))
}

fn held_by<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a (dyn StdError + 'static)> {
    if let Some(shared) = error.downcast_ref::<Arc<dyn StdError + Send + Sync>>() {
        return Some(&**shared);
    }
    AREAS.iter().find_map(|area| (area.held_by)(error))
}

/// Returns the advice of the first error of Tiebeam among `error` and its causes.
fn first_advice(error: &(dyn StdError + 'static)) -> Advice {
    let advice_of = |error| AREAS.iter().find_map(|area| (area.advice_of)(error)).or_else(|| others::advice_of(error));
    chain(error).find_map(advice_of).unwrap_or(Advice::UNKNOWN)
}

const AREAS: &[Area] = &[
    actors::ActorError::AREA,
    #[cfg(feature = "cluster")]
    cluster::Error::AREA,
    #[cfg(feature = "cluster")]
    kv::Error::AREA,
    #[cfg(feature = "cluster")]
    node::NodeError::AREA,
    #[cfg(feature = "durable")]
    topics::Error::AREA,
    #[cfg(feature = "durable")]
    workflow::Error::AREA,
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
