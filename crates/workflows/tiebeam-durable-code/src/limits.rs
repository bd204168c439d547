//! The limits of durable actors, and what happens when they are exceeded.

use std::time::Duration;

/// Longest kind, method or name of a timer, in bytes. If exceeded: the call is refused, or the method fails.
pub const NAME_BYTES_MAX: usize = 128;

/// Longest key of an actor or of a row, and longest idempotency key, in bytes. If exceeded: the call is refused, or the
/// method fails.
pub const KEY_BYTES_MAX: usize = 512;

/// Largest state, row, event, record, reply or arguments of a method, in bytes of JSON. If exceeded: the call is
/// refused, or the method fails.
pub const VALUE_BYTES_MAX: usize = 256 * 1024;

/// Largest size of the effects of one method, in bytes. Each counts its JSON, three times its names, and 128 bytes. If
/// exceeded: the method fails.
pub const EFFECTS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Largest size of the rows that one method reads, in bytes. If exceeded: the method fails.
pub const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of calls that wait in one partition. If exceeded: callers wait, until their timeout.
pub const WAITING_CALLS_MAX: usize = 16_384;

/// Maximum number of messages, records or workflows that wait in one outbox. If exceeded: methods that add to it wait.
pub const OUTBOX_MAX: u64 = 1_000_000;

/// Attempts of a message or a timer whose method fails. If exceeded: it becomes a dead letter.
pub const ATTEMPTS_MAX: u32 = 5;

/// Attempts of a message or a timer whose method or arguments no code knows. They outlast a rolling deployment. If
/// exceeded: it becomes a dead letter.
pub const MISMATCH_ATTEMPTS_MAX: u32 = 12;

/// How long the reply to a call with an idempotency key is kept, at least. Afterwards the key counts as new.
pub const KEY_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Longest time for which a reply waits for the workflows that its method has started. If exceeded: the caller gets the
/// reply, and they start later.
pub const START_WAIT_MAX: Duration = Duration::from_secs(5);

/// Longest time for which a signal waits until its workflow instance exists. If exceeded: it becomes a dead letter.
pub const SIGNAL_WAIT_MAX: Duration = Duration::from_secs(10);

/// Longest time for which signals wait while their instance has too many unread ones and reads none. If exceeded: they
/// become dead letters.
pub const INBOX_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a call is repeated unless it has another timeout.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest timeout of a call. If exceeded: the call is refused.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(30 * 60);

/// Maximum number of actors or dead letters in a page. If exceeded: the request is refused.
pub const PAGE_MAX: u32 = 1_000;

/// Maximum number of updates that wait in the memory of one follower, which also holds at most 1 MiB. If exceeded: it
/// loses the notices among them, and reads the events from the store.
pub const FOLLOWER_BACKLOG_MAX: usize = 4_096;

/// The default number of partitions of workflows. It is repeated here, because this crate can't depend on workflows.
#[doc(hidden)]
pub const PARTITIONS: u32 = 16;
/// The longest id of a workflow instance. It is repeated here, because this crate can't depend on workflows.
#[doc(hidden)]
pub const WORKFLOW_ID_BYTES_MAX: usize = 256;
/// The longest name of a topic. It is repeated here, because this crate can't depend on topics.
#[doc(hidden)]
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Checks the length of a name or a key.
#[doc(hidden)]
pub fn check_length(what: &str, text: &str, bytes_max: usize) -> Result<(), String> {
    if (1..=bytes_max).contains(&text.len()) {
        return Ok(());
    }
    Err(format!("{what} has {} bytes, expected 1 to {bytes_max}", text.len()))
}

#[doc(hidden)]
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX)
}
