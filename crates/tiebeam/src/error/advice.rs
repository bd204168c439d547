//! The two questions that each error answers.

/// Says whether to repeat a failed request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Advice {
    pub(super) is_retryable: bool,
    pub(super) may_have_been_done: bool,
}

impl Advice {
    /// The request had no effect, and would fail again.
    pub(super) const REFUSED: Self = Self { is_retryable: false, may_have_been_done: false };

    /// The request had no effect, and can succeed later.
    pub(super) const TEMPORARY: Self = Self { is_retryable: true, may_have_been_done: false };

    /// The request may have had effects, and nothing suggests that a retry helps.
    pub(super) const UNKNOWN: Self = Self { is_retryable: false, may_have_been_done: true };
}

/// Asks an error both questions.
macro_rules! ask {
    ($error:expr) => {
        Advice { is_retryable: $error.is_retryable(), may_have_been_done: $error.may_have_been_done() }
    };
}

/// Asks the error of a request that has no effect when it fails, such as a read.
macro_rules! without_effect {
    ($error:expr) => {
        Advice { is_retryable: $error.is_retryable(), may_have_been_done: false }
    };
}

pub(super) use {ask, without_effect};
