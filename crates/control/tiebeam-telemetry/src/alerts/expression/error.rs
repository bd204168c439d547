//! The mistakes in a condition. Their messages are for the rule's author.

/// Why a text isn't a condition that a node can evaluate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("expected {expected} at the end")]
    UnexpectedEnd { expected: String },
    /// `column` counts characters from 1, and `found` is the beginning of the text there.
    #[error("expected {expected} at column {column}, found {found:?}")]
    Unexpected { expected: String, column: usize, found: String },
    #[error("it has more than {max} terms")]
    TooManyTerms { max: usize },
    #[error("expected a metric, found only numbers")]
    NoMetric,
    #[error("expected a metric beside {operator}, found only numbers")]
    NoMetricBeside { operator: &'static str },
    #[error("{modifier} is not supported; an operator takes only on (label)")]
    UnsupportedModifier { modifier: String },
    #[error(
        "{function} is not supported; the functions are rate, increase, histogram_quantile, abs, sum, min, max, \
         avg and count"
    )]
    UnsupportedFunction { function: String },
    #[error("the quantile must be a number from 0 to 1, such as 0.99")]
    InvalidQuantile,
    #[error("histogram_quantile needs buckets, such as {metric}_bucket")]
    NoBuckets { metric: String },
    #[error("the label __name__ is not supported; hint: write a rule for each metric")]
    NameLabel,
    #[error("{label:?} is not the name of a label")]
    InvalidLabel { label: String },
    #[error("the pattern for label {label} is not valid: {error}")]
    InvalidPattern { label: String, error: regex_lite::Error },
}

/// Why a condition has no result for the series that a node has now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EvaluateError {
    #[error("several series of one side match the same labels; hint: aggregate them")]
    AmbiguousMatch,
    #[error("histogram_quantile needs the label le; hint: aggregate with by (le)")]
    NoBucketBound,
}
