//! Counts the work of expressions, so that it ends at the same point on every node.

use crate::limits::WORK_BYTES_MAX;
use crate::value::LongNumbers;

/// The work that one step of an expression counts as, in bytes.
pub(crate) const STEP_BYTES: usize = 64;

/// The bytes that expressions have copied, compared or searched.
#[derive(Debug)]
pub struct Work {
    bytes: usize,
    bytes_max: usize,
    /// Applies to the JSON that expressions parse. Like the limit, it must be the same in a replay.
    pub long_numbers: LongNumbers,
}

/// The work has exceeded this many bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("The expressions of the state copy, compare or search more than {0} bytes")]
pub struct TooMuchWork(usize);

impl Default for Work {
    fn default() -> Self {
        Self::new(WORK_BYTES_MAX)
    }
}

impl Work {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self { bytes: 0, bytes_max, long_numbers: LongNumbers::Kept }
    }

    /// Sets the treatment of long numbers. By default they are kept.
    #[must_use]
    pub const fn with_long_numbers(mut self, long_numbers: LongNumbers) -> Self {
        self.long_numbers = long_numbers;
        self
    }

    /// Counts `bytes` of work before it is done.
    ///
    /// # Errors
    /// [`TooMuchWork`] if the sum exceeds the limit, by default [`WORK_BYTES_MAX`].
    pub const fn add(&mut self, bytes: usize) -> Result<(), TooMuchWork> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.bytes_max { Err(TooMuchWork(self.bytes_max)) } else { Ok(()) }
    }

    /// Returns the work that was counted so far, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn bytes_left(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }
}
