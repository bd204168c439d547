//! The reasons for which intrinsic functions refuse their arguments.

use crate::limits::INTRINSIC_ITEMS_MAX;
use crate::work::TooMuchWork;

/// Why a function has no result. The texts become causes in histories, so a replay must give the same ones.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FunctionError {
    /// `position` counts from 1, and `beginning` is that of the argument's JSON text.
    #[error("argument {position} must be {wanted}, not {kind} {beginning}")]
    WrongType { position: usize, wanted: &'static str, kind: &'static str, beginning: String },
    #[error("index {index} is outside the array of {length} items")]
    IndexOutOfRange { index: i64, length: usize },
    #[error("the size of a chunk must be at least 1")]
    EmptyChunk,
    #[error("the step must not be 0")]
    ZeroStep,
    #[error("the range has more than {INTRINSIC_ITEMS_MAX} items")]
    RangeTooLong,
    #[error("the array has more than {items_max} different items")]
    TooManyDifferentItems { items_max: usize },
    #[error("the text has more than {bytes_max} bytes")]
    TextTooLong { bytes_max: usize },
    #[error("the text has more than {INTRINSIC_ITEMS_MAX} parts")]
    TooManyParts,
    #[error("no Base64: {0}")]
    NotBase64(base64::DecodeError),
    #[error("the decoded bytes are no UTF-8")]
    NotUtf8,
    #[error("no JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("the algorithms are MD5, SHA-1, SHA-256, SHA-384, SHA-512")]
    UnknownAlgorithm,
    #[error("deep merging is not supported; use false")]
    DeepMerge,
    #[error("it merges two objects; the third argument is false")]
    NotMergeable,
    #[error("the sum is out of range")]
    SumOutOfRange,
    #[error("the end must be greater than the start")]
    EmptyInterval,
    #[error("the template has more than {values} places")]
    TooFewValues { values: usize },
    #[error("the template has {places} places for {values} values")]
    TooManyValues { places: usize, values: usize },
    #[error("`{0}` of the template needs a backslash")]
    UnescapedBrace(char),
    #[error(transparent)]
    TooMuchWork(#[from] TooMuchWork),
}
