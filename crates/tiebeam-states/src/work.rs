//! Counts the work of expressions, so that it ends at the same point on every node.

use crate::limits::WORK_BYTES_MAX;

/// The work that one step of an expression counts as, in bytes.
pub(crate) const STEP_BYTES: usize = 64;

/// The bytes that expressions have copied, compared or searched.
#[derive(Debug, Default)]
pub(crate) struct Work {
    bytes: usize,
}

/// The work has exceeded [`WORK_BYTES_MAX`].
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("The expressions of the state copy, compare or search more than {WORK_BYTES_MAX} bytes")]
pub(crate) struct TooMuchWork;

impl Work {
    /// Counts `bytes` of work before it is done.
    pub(crate) const fn add(&mut self, bytes: usize) -> Result<(), TooMuchWork> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > WORK_BYTES_MAX { Err(TooMuchWork) } else { Ok(()) }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}
