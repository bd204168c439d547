//! The limits of definitions and executions, and what happens when they are exceeded.

pub use tiebeam_expressions::limits::{
    EXPRESSION_BYTES_MAX, EXPRESSIONS_MEMORY_BYTES_MAX, INTRINSIC_ITEMS_MAX, INTRINSIC_NESTING_MAX,
    INTRINSIC_TEXT_BYTES_MAX, JSONATA_EVALUATION_DEPTH_MAX, JSONATA_MEMORY_BYTES_MAX, JSONATA_NESTING_MAX,
    JSONATA_PICTURE_BYTES_MAX, JSONATA_STEPS_MAX, NESTING_MAX, PATH_DEPTH_MAX, PATH_VISITS_MAX, PAYLOAD_BYTES_MAX,
    VALUE_BYTES_MAX, WORK_BYTES_MAX,
};

#[doc(hidden)]
pub use crate::deprecated::limits::*;

/// Largest definition, in bytes; the limit of AWS Step Functions. If exceeded: the definition is refused.
pub const DEFINITION_BYTES_MAX: usize = 1024 * 1024;

/// Largest size of all variables of one scope, in bytes of JSON text. If exceeded: `States.DataLimitExceeded`.
pub const VARIABLES_BYTES_MAX: usize = 10 * 1024 * 1024;

/// Maximum number of events in the history of an execution whose definition has no `MaxEvents`; the limit of AWS Step
/// Functions. If exceeded: the execution fails with `States.Runtime`, which also ends loops without a task or a wait.
pub const EVENTS_MAX: u64 = 25_000;

/// Largest `MaxEvents` of a definition. If exceeded: the definition is refused.
pub const DECLARED_EVENTS_MAX: u64 = 250_000;

/// The number of events of each iteration of a distributed map that don't count towards [`EVENTS_MAX`]. If exceeded:
/// its further events count.
pub const ITERATION_FREE_EVENTS: u32 = 100;

/// Longest text of one item in a file that a map reads, in bytes. If exceeded: `States.ItemReaderFailed`.
pub const ITEM_TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest size of the inputs of the running iterations of a map with an `ItemReader`, in bytes of JSON text. If
/// exceeded: further iterations wait.
pub const RUNNING_ITEMS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The approximate size at which a `ResultWriter` writes a file and begins the next, in bytes.
pub const RESULT_FILE_BYTES: usize = 1024 * 1024;

/// Largest size of the tolerated failures that a map keeps for a redrive, in bytes. If exceeded: they are written or
/// discarded, and no redrive repeats them.
pub const REDRIVABLE_BYTES_MAX: usize = 6 * 1024 * 1024;

/// Largest size of the text that an `ItemReader` reads for tasks with `Compensate`, with 32 bytes more for each item
/// that is sure to have a task of its own. If exceeded: the map fails before its first iteration.
pub const COMPENSABLE_ITEMS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Largest size of the results that a distributed map collects for its output, in bytes. If exceeded:
/// `States.DataLimitExceeded`.
pub const MAP_RESULTS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Largest input, output or cause that a history keeps from before a checkpoint, counted as for [`VALUE_BYTES_MAX`]. If
/// exceeded: it is omitted; a cause is truncated.
pub const ARCHIVED_PAYLOAD_BYTES_MAX: usize = 2 * 1024;

/// Maximum number of problems of one definition that are reported. If exceeded: only the first ones are reported.
pub const PROBLEMS_MAX: usize = 1_000;

/// Longest name of a state, in characters. If exceeded: the definition is refused.
pub const STATE_NAME_CHARS_MAX: usize = 80;

/// Largest input of a branch, an iteration or a compensation, and largest `Credentials`, in bytes of JSON text. It
/// leaves room for a full batch with its `BatchInput`. If exceeded: `States.DataLimitExceeded`.
pub const BRANCH_INPUT_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of bytes of all values, branches and iterations that the states of one execution create between two
/// checkpoints; its history keeps them. If exceeded: `States.Runtime`.
pub const EXECUTION_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Maximum number of bytes that the aliases of a YAML document repeat, counted as for [`VALUE_BYTES_MAX`]. If exceeded:
/// the document is refused.
pub const ALIAS_BYTES_MAX: usize = 16 * 1024 * 1024;
