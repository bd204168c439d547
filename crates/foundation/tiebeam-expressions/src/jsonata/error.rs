//! Errors of expressions, with the codes and words of the reference implementation.

use std::fmt;

use crate::value::Value;
use crate::work::TooMuchWork;

/// Longest message, in bytes. Expressions choose messages, and histories keep them.
const MESSAGE_BYTES_MAX: usize = 32 * 1024;

/// Why an expression can't be parsed or evaluated.
///
/// Users know the codes from the reference implementation of JSONata, and AWS Step Functions shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// For instance `T1006`.
    pub code: &'static str,
    /// What is wrong.
    pub message: String,
    /// Number of characters before the error, where it is known.
    pub at: Option<usize>,
}

impl Error {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message: message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned(), at: None }
    }

    pub(crate) fn too_much_work(error: TooMuchWork) -> Self {
        Self::new("U1001", error.to_string())
    }

    pub(crate) fn at(self, at: usize) -> Self {
        Self { at: self.at.or(Some(at)), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for Error {}

/// The beginning of a value's text.
pub(super) fn short(value: &Value) -> String {
    const CHARS_MAX: usize = 100;
    value.abbreviated(CHARS_MAX)
}
