use std::error::Error;

use crate::consumer::ProcessError;

/// An error of a handler that no further attempt can repair. The record goes to the dead letters at once, and doesn't
/// count for a circuit breaker. It is also recognised as the source of another error. A stage of a pipeline
/// treats it as any other error.
///
/// ```
/// # mod tiebeam { pub mod topics { pub use tiebeam_topics::{consumer::ProcessError, group::PermanentError}; } }
/// use tiebeam::topics::{PermanentError, ProcessError};
///
/// fn amount(text: &str) -> Result<u32, ProcessError> {
///     Ok(text.parse::<u32>().map_err(PermanentError::new)?)
/// }
/// assert!(amount("ten").unwrap_err().is::<PermanentError>());
/// ```
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct PermanentError(ProcessError);

impl PermanentError {
    /// Marks an error or a message as permanent.
    pub fn new(error: impl Into<ProcessError>) -> Self {
        Self(error.into())
    }
}

/// Returns whether `error` or one of its sources is a [`PermanentError`].
pub(crate) fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source()).any(<dyn Error>::is::<PermanentError>)
}
