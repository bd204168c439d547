//! The limits of values and expressions, and what happens in a workflow when they are exceeded.

/// Maximum number of levels of arrays and objects within a value. If exceeded: a document is refused; an execution
/// fails with `States.DataLimitExceeded`.
pub const NESTING_MAX: usize = 100;

/// Largest input, result or output of a state, in bytes of JSON text. If exceeded: `States.DataLimitExceeded`.
pub const PAYLOAD_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of items that an intrinsic function such as `States.ArrayRange` or `States.StringSplit` returns. If
/// exceeded: `States.IntrinsicFailure`.
pub const INTRINSIC_ITEMS_MAX: usize = 1_000;

/// Longest text that `States.Hash`, `States.Base64Encode` and `States.Base64Decode` take, in bytes. If exceeded:
/// `States.IntrinsicFailure`.
pub const INTRINSIC_TEXT_BYTES_MAX: usize = 10_000;

/// Maximum number of nested intrinsic functions. If exceeded: the definition is refused.
pub const INTRINSIC_NESTING_MAX: usize = 10;

/// Longest JSONPath or intrinsic function, in bytes. If exceeded: the definition is refused.
pub const EXPRESSION_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of nodes that one JSONPath visits, each filter counted for each element it tests. If exceeded:
/// `States.Runtime`.
pub const PATH_VISITS_MAX: usize = 1_000_000;

/// Maximum number of levels of parts of a JSONata expression. If exceeded: the definition is refused.
pub const JSONATA_NESTING_MAX: usize = 100;

/// Maximum number of nested parts while a JSONata expression is evaluated, calls counted with what is between them. If
/// exceeded: `States.QueryEvaluationError`.
pub const JSONATA_EVALUATION_DEPTH_MAX: usize = 250;

/// Maximum number of steps of one evaluation of a JSONata expression; counted, not timed, so that every node gets the
/// same result. If exceeded: `States.QueryEvaluationError`.
pub const JSONATA_STEPS_MAX: u64 = 500_000;

/// Maximum number of bytes that one evaluation of a JSONata expression allocates for texts, arrays and objects. If
/// exceeded: `States.QueryEvaluationError`.
pub const JSONATA_MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Largest value of a field other than `Items`, in bytes of memory with every shared part counted each time it appears:
/// 24 for each value, and the bytes of its texts and keys. Values within a JSONata expression may be larger. If
/// exceeded: the state fails.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of bytes that the expressions of a state copy, compare or search for its input, for its choice or for
/// its output. A step of an expression counts as 64 bytes. If exceeded: the state fails.
pub const WORK_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Maximum number of bytes of memory that the parsed expressions of one definition take, with their regular
/// expressions. If exceeded: the definition is refused.
pub const EXPRESSIONS_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of segments and filters within each other that a JSONPath follows. If exceeded: the state fails.
pub const PATH_DEPTH_MAX: usize = 250;

/// Longest picture of a number in JSONata, in bytes. If exceeded: `States.QueryEvaluationError`.
pub const JSONATA_PICTURE_BYTES_MAX: usize = 1024;
