use std::error::Error;
use std::fmt;
use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::checksum;
use tiebeam_world::error_chain;

/// How an attempt of a step, or of a compensation, failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The outcome is unknown, or a later attempt may succeed. The step is retried, and compensated if the workflow
    /// fails.
    #[error("{0}")]
    Transient(String),
    /// The attempt had no effect, and another one would fail as well. The step isn't retried.
    #[error("{0}")]
    Permanent(String),
}

/// A [`StepError`] into which `?` converts any error, for the work of [`Wf::call_with`](crate::Wf::call_with).
///
/// An ordinary error is transient: the step is retried, and may have had an effect. Use [`AttemptError::permanent`] or
/// [`Permanent::permanent`] if another attempt is pointless. The history shows the error and its sources as text.
// This type can't implement `Error`, because the conversion would then overlap with that of each type into itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptError(StepError);

impl AttemptError {
    /// Makes the error of an attempt that had no effect and isn't repeated.
    pub fn permanent(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(StepError::Permanent(error_chain(&*error.into())))
    }

    pub(crate) fn into_inner(self) -> StepError {
        self.0
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for AttemptError {
    fn from(error: E) -> Self {
        Self(error.into().downcast().map_or_else(|other| StepError::Transient(error_chain(&*other)), |error| *error))
    }
}

impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Marks the error of a result as permanent within a step: `text.parse::<u32>().permanent()?`.
pub trait Permanent<T> {
    /// Converts the error with [`AttemptError::permanent`].
    ///
    /// # Errors
    /// If `self` is an error.
    fn permanent(self) -> Result<T, AttemptError>;
}

impl<T, E: Into<Box<dyn Error + Send + Sync>>> Permanent<T> for Result<T, E> {
    fn permanent(self) -> Result<T, AttemptError> {
        self.map_err(AttemptError::permanent)
    }
}

/// When a failed step is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// How long to wait between attempts. Default: 100 ms doubling up to 10 s.
    pub backoff: Backoff,
    /// The maximum number of attempts, at least 1. Then the step fails. Default: 8.
    pub attempts: u32,
    /// How long one attempt may take. Then it is dropped and counts as a transient failure. Default: 30 s.
    pub attempt_timeout: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };
        Self { backoff, attempts: 8, attempt_timeout: Duration::from_secs(30) }
    }
}

impl Retry {
    /// Tries up to `attempts` times, at least once, with the default pauses.
    #[must_use]
    pub fn attempts(attempts: u32) -> Self {
        Self { attempts, ..Self::default() }
    }

    /// Sets the pauses between attempts.
    #[must_use]
    pub const fn backoff(self, backoff: Backoff) -> Self {
        Self { backoff, ..self }
    }

    /// Sets the time limit of an attempt.
    #[must_use]
    pub const fn attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }

    /// Returns the pause after `failed` failed attempts with this idempotency key, of which there is at least one. Its
    /// jitter depends only on these two, so that the pause ends at the same time on every node.
    pub(crate) fn pause(&self, key: &str, failed: u32) -> Duration {
        let checksum = checksum::extend(checksum::crc32c(key.as_bytes()), &failed.to_le_bytes());
        // The factor spreads the checksum over all 64 bits.
        let jitter = u64::from(checksum).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.backoff.delay(failed.saturating_sub(1), jitter)
    }
}

/// Why a workflow failed. It makes the compensations of its steps run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkflowError {
    /// A step failed permanently.
    #[error("step {step} failed at attempt {attempts}: {error}")]
    Step {
        /// The step, as `name#occurrence`.
        step: String,
        /// How many attempts there were.
        attempts: u32,
        /// The error of the last attempt.
        error: StepError,
    },
    /// The code returned this error itself.
    #[error("{0}")]
    Abort(String),
    /// The instance was cancelled. Code never sees this error, because it isn't run any further.
    #[error("cancelled: {0}")]
    Cancelled(String),
}

impl WorkflowError {
    /// Makes an error that aborts the workflow with `reason`.
    pub fn abort(reason: impl Into<String>) -> Self {
        Self::Abort(reason.into())
    }

    /// Converts any error that a workflow function returned.
    pub(crate) fn from_boxed(error: &(dyn Error + 'static)) -> Self {
        error.downcast_ref().cloned().unwrap_or_else(|| Self::Abort(error_chain(error)))
    }
}
