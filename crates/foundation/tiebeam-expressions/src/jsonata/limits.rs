//! The limits of one evaluation.

use crate::limits::{JSONATA_EVALUATION_DEPTH_MAX, JSONATA_MEMORY_BYTES_MAX, JSONATA_STEPS_MAX, WORK_BYTES_MAX};

/// What one evaluation may take. Beyond that it fails with `U1001`. The default is what workflows, routes and filters
/// have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of steps.
    pub steps_max: u64,
    /// Maximum number of bytes that it allocates, and of its result.
    pub memory_bytes_max: usize,
    /// Maximum number of bytes that it copies, compares or searches.
    pub work_bytes_max: usize,
    /// Maximum number of parts within each other. A higher limit than the default needs more than 2 MiB of stack.
    /// `$eval` needs 175 of them to parse its text.
    pub depth_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            steps_max: JSONATA_STEPS_MAX,
            memory_bytes_max: JSONATA_MEMORY_BYTES_MAX,
            work_bytes_max: WORK_BYTES_MAX,
            depth_max: JSONATA_EVALUATION_DEPTH_MAX,
        }
    }
}
