//! The limits of a workflow partition, and what happens when they are exceeded.

#[doc(hidden)]
pub use crate::deprecated::limits::*;

/// The number of partitions of a cluster that was founded without `cluster.workflow_partitions`.
pub const PARTITIONS: u32 = 16;

/// Longest instance id, in bytes. If exceeded: the start is refused.
pub const ID_BYTES_MAX: usize = 256;

/// Longest name of a definition or a step, in bytes. If exceeded: the start is refused; the instance is stuck.
pub const NAME_BYTES_MAX: usize = 128;

/// Largest input of an instance, in bytes. If exceeded: the start is refused.
pub const INPUT_BYTES_MAX: usize = 256 * 1024;

/// Largest result and largest arguments of a step, in bytes, encoded. If exceeded: the instance is stuck.
pub const STEP_BYTES_MAX: usize = 256 * 1024;

/// Largest result of an instance, in bytes. If exceeded: the instance is stuck.
pub const RESULT_BYTES_MAX: usize = 256 * 1024;

/// Largest result that a partition remembers after it removed the instance's history, in bytes, which it does only
/// before cluster version 3. If exceeded: the result is removed with the history.
pub const RESULT_KEPT_BYTES_MAX: usize = 16 * 1024;

/// Longest error or reason that is recorded, in bytes. If exceeded: it is truncated at a character boundary.
pub const ERROR_BYTES_MAX: usize = 1024;

/// Longest reason for cancelling or stopping an instance, in bytes: room for the 256 characters of an error and the
/// 32,768 of a cause that AWS Step Functions takes, as JSON. Before cluster version 3 the limit is [`ERROR_BYTES_MAX`].
/// If exceeded: the request is refused.
pub const REASON_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of attributes of one instance. If exceeded: the start or the change is refused.
pub const ATTRIBUTES_MAX: usize = 64;

/// Longest value of an attribute, in bytes. If exceeded: the start or the change is refused.
pub const ATTRIBUTE_VALUE_BYTES_MAX: usize = 1024;

/// Largest journal of one instance since its last compaction, in bytes. At half of it, the instance gets the attribute
/// [`JOURNAL_ATTRIBUTE`](crate::JOURNAL_ATTRIBUTE). If exceeded: an instance of a definition fails, and one of code is
/// stuck. From cluster version 3 on, compensations may add half as much again.
pub const JOURNAL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Largest checkpoint that replaces the journal of a definition, in bytes. If exceeded: the journal isn't compacted.
pub const CHECKPOINT_BYTES_MAX: usize = 14 * 1024 * 1024;

/// Largest size of that checkpoint and of the history before it, in bytes. If exceeded: the journal isn't compacted.
pub const COMPACTED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The error of a definition whose journal is full, and the reason of the request to cancel that leads to it. Replays
/// recognise this text, so it is part of the journal's format.
pub(crate) const JOURNAL_FULL: &str = "States.Runtime: The execution reached the maximum size of its journal (8 MiB), \
    which keeps the results of all its tasks. Return smaller results, or continue in a new execution.";

const _: () = assert!(JOURNAL_BYTES_MAX == 8 << 20, "JOURNAL_FULL names the limit");

/// Maximum number of instances of a partition that have not finished, stuck ones included. If exceeded: starts are
/// refused.
pub const STORED_UNFINISHED_MAX: usize = 1_000_000;

/// As [`STORED_UNFINISHED_MAX`], before cluster version 3.
pub const UNFINISHED_MAX: usize = 100_000;

/// Maximum number of finished instances that a partition remembers before cluster version 3. If exceeded: the one that
/// finished first is removed, and its id can be started again.
pub const FINISHED_MAX: usize = 250_000;

/// Largest size of the histories of finished instances in one partition before cluster version 3, in bytes. If
/// exceeded: the history of the instance that finished first is removed; its status, result and error stay.
pub const HISTORIES_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Longest name of a deployed definition, in bytes. If exceeded: it is refused.
pub const DEFINITION_NAME_BYTES_MAX: usize = 80;

/// Largest deployed definition, in bytes of its source text. If exceeded: it is refused.
pub const DEFINITION_BYTES_MAX: usize = tiebeam_states::limits::DEFINITION_BYTES_MAX;

/// Maximum number of versions of one definition that are in memory. If exceeded: the oldest version that no unfinished
/// instance runs leaves the memory; before cluster version 3 it is lost.
pub const VERSIONS_MAX: usize = 100;

/// Largest size of all definitions in one partition, in bytes. If exceeded: versions that no unfinished instance runs
/// leave the memory, the oldest ones first but never the newest of a name; if that is not enough, the definition is
/// refused.
pub const DEFINITIONS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of signals that wait for one instance, and of results of its tasks. If exceeded: another one is
/// refused, except for the first signal of a name that the instance waits for. Before cluster version 4, all messages
/// count together.
pub const INBOX_MESSAGES_MAX: usize = 1_000;

/// Largest size of the messages that count towards [`INBOX_MESSAGES_MAX`], in bytes. If exceeded: as there.
pub const INBOX_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Longest idempotency key of a signal, in bytes. If exceeded: the signal is refused.
pub const SIGNAL_KEY_BYTES_MAX: usize = 1024;

/// Longest cause of a failed task and, from cluster version 4 on, longest final error of a step, in bytes. If exceeded:
/// it is truncated at a character boundary.
pub const CAUSE_BYTES_MAX: usize = 32 * 1024;

/// Longest name of an activity, in bytes. If exceeded: the definition is refused.
pub const ACTIVITY_NAME_BYTES_MAX: usize = 80;

/// Longest token of a task, in bytes: the id of its instance and a random part.
pub const TASK_TOKEN_BYTES_MAX: usize = ID_BYTES_MAX + 64;

/// Maximum number of tasks of an activity that a worker is shown at once; it takes one of them.
pub(crate) const OPEN_TASKS_PAGE_MAX: usize = 16;

/// Maximum number of requests of one definition to one endpoint that a node has open, unless the endpoint has a limit
/// on concurrency. If exceeded: further ones wait.
pub const ENDPOINT_REQUESTS_MAX: usize = 1_024;

/// Maximum number of instances of a definition in a partition that wait for their children, without counting towards
/// the limit of running instances. If exceeded: further ones count.
pub const WAITING_PARENTS_MAX: usize = 16_384;

/// Maximum number of commands in one batch. If exceeded: the batch is refused.
pub const BATCH_COMMANDS_MAX: usize = 1_024;

/// Bytes of commands after which a batch is closed. One larger command makes a batch of its own.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of instances or events in one page of an answer. If exceeded: the page is shorter than asked for.
pub const PAGE_MAX: u32 = 1_000;

/// Bytes of events after which a page of a journal is closed.
pub const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Largest state of a partition in a backup, in bytes. If exceeded: the backup fails.
pub const DUMP_BYTES_MAX: u64 = 1 << 40;

/// Largest state that a restore reads from a backup made before cluster version 3, in bytes. If exceeded: it fails.
pub const SNAPSHOT_BYTES_MAX: u64 = 3 * 1024 * 1024 * 1024;

/// Truncates `text` to [`ERROR_BYTES_MAX`].
pub(crate) fn truncate_error(text: String) -> String {
    truncate_to(text, ERROR_BYTES_MAX)
}

/// Truncates `text` at the last character that fits into `bytes_max`.
pub(crate) fn truncate_to(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text
}
