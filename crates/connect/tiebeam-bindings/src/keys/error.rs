//! Why a task's item, or an expression on it, is refused.

use std::sync::Arc;

use tiebeam_kv::VALUE_BYTES_MAX;
use tiebeam_states::limits::NESTING_MAX;

/// A key that no binding may write.
#[derive(Debug, thiserror::Error)]
#[error("a key that begins with {prefix} belongs to the cluster")]
pub(crate) struct ReservedKey {
    pub(crate) prefix: &'static str,
}

/// Why an item has no key, or can't be stored. A task that is repeated fails again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ItemError {
    #[error("its key has no {{Key.ATTRIBUTE}}, so all items would be one")]
    NoPlaceholder,
    #[error("its key has a {{ without a }}")]
    UnclosedPlaceholder,
    #[error("the task needs the object Item or Key")]
    NotGiven,
    #[error("the key of the item has no attribute {name}")]
    MissingKeyPart { name: String },
    #[error("{name} is a part of the item's key, so it needs the type S, N or B")]
    KeyPartType { name: String },
    #[error("{name} is a part of the item's key, so it can't be updated")]
    KeyPartUpdated { name: Arc<str> },
    #[error("key {key:?} holds no item")]
    NotAnItem { key: String },
    #[error("the item would have more than {} bytes", VALUE_BYTES_MAX)]
    TooLarge,
    #[error("the item would have {} levels of JSON or more", NESTING_MAX)]
    TooDeep,
    #[error("ReturnValues can't be {given:?}")]
    UnknownReturnValues { given: String },
    #[error(transparent)]
    Attribute(#[from] AttributeError),
    #[error(transparent)]
    Expression(#[from] ExpressionError),
}

/// Why DynamoDB would refuse an attribute.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttributeError {
    /// The mistake is within the attribute `name` of an item or a map.
    #[error("{name}: {cause}")]
    Within { name: Arc<str>, cause: Box<Self> },
    #[error("an attribute needs one type, as in {{\"N\": \"5\"}}")]
    NoType,
    #[error("a set must have members, each of them once")]
    InvalidSet,
    #[error("this {found} isn't a value of the type {expected}")]
    WrongType { found: &'static str, expected: String },
}

/// Why a condition or an update can't be evaluated on an item.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExpressionError {
    #[error("{parameter} isn't valid: {reason}")]
    Syntax { parameter: &'static str, reason: String },
    #[error("the item has nothing that contains {path}")]
    NoParent { path: String },
    #[error("the item has no attribute {path}")]
    NoAttribute { path: String },
    #[error("the item lacks an attribute that the update reads")]
    NoOperand,
    #[error("BETWEEN needs the lower bound first")]
    ReversedBounds,
    #[error("{function} takes {expected}")]
    WrongArgument { function: &'static str, expected: &'static str },
    #[error("a set of the type {kind} can change only another one")]
    OtherSetType { kind: &'static str },
    #[error("a list has at most {limit} items")]
    ListTooLong { limit: usize },
    #[error("a sum takes numbers, and has at most 38 digits")]
    InvalidSum,
}
