//! Former names of public items, so that programs written against them still compile.

use std::sync::Arc;

use crate::execution::{Execution, Identity};
use crate::value::Value;

/// Former names in [`crate::audit`].
pub(crate) mod audit {
    /// Former name of `Strictness`.
    #[deprecated(note = "renamed to `Strictness`")]
    pub type Level = crate::audit::Strictness;
}

/// Former names in [`crate::failure::names`].
pub(crate) mod failure_names {
    /// Former name of `HTTP_STATUS_PREFIX`.
    #[deprecated(note = "renamed to `HTTP_STATUS_PREFIX`")]
    pub const HTTP_STATUS: &str = crate::failure::names::HTTP_STATUS_PREFIX;
}

/// Former names in [`crate::limits`].
pub(crate) mod limits {
    /// Former name of `JSONATA_MEMORY_BYTES_MAX`.
    #[deprecated(note = "renamed to `JSONATA_MEMORY_BYTES_MAX`")]
    pub const JSONATA_BYTES_MAX: usize = crate::limits::JSONATA_MEMORY_BYTES_MAX;
    /// Former name of `JSONATA_EVALUATION_DEPTH_MAX`.
    #[deprecated(note = "renamed to `JSONATA_EVALUATION_DEPTH_MAX`")]
    pub const JSONATA_DEPTH_MAX: usize = crate::limits::JSONATA_EVALUATION_DEPTH_MAX;
    /// Former name of `PATH_VISITS_MAX`.
    #[deprecated(note = "renamed to `PATH_VISITS_MAX`")]
    pub const PATH_STEPS_MAX: usize = crate::limits::PATH_VISITS_MAX;
}

/// Former names in [`crate::execution`].
pub(crate) mod execution {
    use super::{Identity, Value};

    /// Former name of `TestStateError`.
    #[deprecated(note = "renamed to `TestStateError`")]
    pub type TrialError = crate::execution::TestStateError;

    /// Former name of `test_state`.
    ///
    /// # Errors
    ///
    /// As [`test_state`](crate::execution::test_state).
    #[deprecated(note = "renamed to `test_state`")]
    pub fn try_state(
        request: &Value,
        identity: Identity,
        now_ms: i64,
    ) -> Result<Value, crate::execution::TestStateError> {
        crate::execution::test_state(request, identity, now_ms)
    }
}

#[doc(hidden)]
impl Execution {
    /// Former name of `compensating_state`.
    #[deprecated(note = "renamed to `compensating_state`")]
    #[must_use]
    pub fn compensates(&self) -> Option<(&Arc<str>, u64)> {
        self.compensating_state()
    }

    /// Former name of `needs_compensation`.
    #[deprecated(note = "renamed to `needs_compensation`")]
    #[must_use]
    pub fn has_effects(&self) -> bool {
        self.needs_compensation()
    }
}
