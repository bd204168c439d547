//! The commands in a partition's log, and the partition's replies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::event::{Event, RecordedEvent};
use crate::limits::ERROR_BYTES_MAX;
use crate::query::{CODE_VERSION, Status};

/// Version of commands and replies; tests with golden bytes detect changes of the format.
pub(crate) const COMMAND_VERSION: u8 = 1;

/// Version of commands with a reason beyond [`ERROR_BYTES_MAX`], which version 1 refuses. The encoding is the same.
/// Needs cluster version 3.
pub(crate) const LONG_REASON_VERSION: u8 = 2;

/// A command to a partition. The order of variants and fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Starts an instance. Idempotent by id: a second start changes nothing, whatever it carries.
    Start {
        /// The id of the instance, unique across all partitions.
        id: String,
        /// The name under which the workflow code is registered.
        definition: String,
        /// The input of the code.
        input: Bytes,
    },
    /// Adds events to a journal, if it has exactly `position` events: a compare-and-set.
    Record {
        /// Which instance.
        id: String,
        /// The expected length of the journal, in events.
        position: u32,
        /// The Raft term of the leader that runs the instance; a lower one than was seen before is fenced off.
        term: u64,
        /// At least one; only the last may end the instance.
        events: Vec<Event>,
    },
    /// Resumes a stuck instance, for instance after its code was fixed.
    Resume {
        /// Which instance.
        id: String,
    },
    /// Many commands in one log entry, applied in order, each answered. Batches don't nest.
    Batch(Vec<Self>),
    /// As [`Command::Start`], with a time, and for definitions that were deployed.
    StartInstance(StartInstance),
    /// As [`Command::Record`], with a time.
    Append(Append),
    /// Wakes all instances that sleep until `until_ms` or earlier.
    Wake {
        /// In milliseconds since 1970.
        until_ms: i64,
    },
    /// Adds a version of a definition, unless its newest version has the same source. Only the partition of the name
    /// accepts this.
    Deploy {
        /// The name of the definition.
        name: String,
        /// The text of the definition, JSON or YAML.
        source: String,
        /// When it was deployed, in milliseconds since 1970.
        at_ms: i64,
    },
    /// Adds a copy of a version that is deployed in another partition, so that instances can start in this one.
    CopyDefinition(Definition),
    /// Puts a message into the inbox of an instance. Sent again with the same `message_id`, it changes nothing.
    Send {
        /// Which instance.
        id: String,
        /// A random id that the sender chooses.
        message_id: u64,
        /// The signal, request or report that waits in the inbox until the instance handles it.
        message: Message,
    },
    /// Resumes a stuck instance, or a failed one from before the event that made it fail.
    Retry {
        /// Which instance.
        id: String,
        /// When the retry was requested, in milliseconds since 1970.
        at_ms: i64,
    },
    /// Marks a stuck or failed instance as resolved, so that it is no longer a dead letter.
    Resolve {
        /// Which instance.
        id: String,
        /// A human-readable note on what was done.
        note: String,
    },
    /// Starts an instance with the history of another one up to some event.
    Fork(Fork),
    /// Removes finished instances.
    Forget {
        /// The ids. Unfinished instances are not removed.
        ids: Vec<String>,
    },
    /// Removes a definition, so that no further instance starts with it. Running instances keep their version. Only the
    /// partition of the name accepts this.
    RemoveDefinition {
        /// The name of the definition.
        name: String,
        /// When the removal was requested, in milliseconds since 1970.
        at_ms: i64,
    },
}

/// A message to an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks the instance to end. Code runs its compensations first.
    Cancel {
        /// The human-readable reason.
        reason: String,
    },
    /// A signal that the instance waits for, or will wait for.
    Signal {
        /// The name of the signal.
        name: String,
        /// The payload; JSON text for deployed definitions.
        payload: Bytes,
    },
    /// Takes the task of an activity for a worker. Refused unless the task waits for one.
    TakeTask {
        /// Number of the task in its execution.
        task: u64,
        /// The name of the worker; may be empty.
        worker: String,
    },
    /// Reports the progress or the outcome of a task. Refused unless the instance waits for it.
    ReportTask {
        /// The task's token.
        token: String,
        /// When the worker reported it, in milliseconds since 1970.
        at_ms: i64,
        /// A heartbeat, or the outcome of the task.
        report: TaskReport,
    },
}

/// The progress or the outcome of a task, as the worker that has the task's token reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskReport {
    /// A heartbeat: the worker is still working on the task.
    Alive,
    /// The task is done.
    Succeeded {
        /// Its result, as JSON text.
        output: Bytes,
    },
    /// The task failed. The `Retry` and `Catch` of its state decide what follows.
    Failed {
        /// Name of the error, which definitions can retry and catch.
        error: String,
        /// A human-readable description of the failure.
        cause: String,
    },
}

/// Starts an instance. Idempotent by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartInstance {
    /// The id of the instance, unique across all partitions.
    pub id: String,
    /// The name of the definition or the code.
    pub definition: String,
    /// The version of the deployed definition, from 1; 0 for code.
    pub version: u32,
    /// The input of the instance.
    pub input: Bytes,
    /// When it was started, in milliseconds since 1970.
    pub at_ms: i64,
}

impl StartInstance {
    /// Returns whether the workflow is written in Rust, and is no deployed definition.
    pub(crate) const fn is_code(&self) -> bool {
        self.version == CODE_VERSION
    }
}

/// Starts an instance with a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The start of the new instance.
    pub start: StartInstance,
    /// What happened to it so far, at least one event.
    pub events: Vec<RecordedEvent>,
}

/// Adds events to a journal, if it has exactly `position` events: a compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// Which instance.
    pub id: String,
    /// The expected length of the journal, in events.
    pub position: u32,
    /// The Raft term of the leader that runs the instance; a lower one than was seen before is fenced off.
    pub term: u64,
    /// That leader.
    pub node: u64,
    /// When the leader proposed this, in milliseconds since 1970.
    pub at_ms: i64,
    /// Only the last may end the instance.
    pub events: Vec<Event>,
    /// Numbers of the messages that led to these events. They leave the inbox.
    pub received: Vec<u64>,
    /// Puts the instance to sleep: it isn't kept in memory until the given time.
    pub sleep: Option<Sleep>,
}

/// The sleep of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sleep {
    /// When the instance continues, in milliseconds since 1970. A new message wakes it earlier.
    pub until_ms: i64,
    /// The highest number of a message that the instance has handled. If there is a newer one, it doesn't fall asleep.
    pub seen: u64,
}

/// One version of a definition in Amazon States Language.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The name of the definition.
    pub name: String,
    /// From 1.
    pub version: u32,
    /// Its text, JSON or YAML.
    pub source: String,
    /// When it was deployed, in milliseconds since 1970.
    pub deployed_ms: i64,
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(if self.has_long_reason() { LONG_REASON_VERSION } else { COMMAND_VERSION }, self).into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let is_long = bytes.first() == Some(&LONG_REASON_VERSION);
        codec::decode(if is_long { LONG_REASON_VERSION } else { COMMAND_VERSION }, bytes)
    }

    /// Returns the id of the instance that this starts, if it starts one.
    pub(crate) fn started_id(&self) -> Option<&str> {
        match self {
            Self::Start { id, .. }
            | Self::StartInstance(StartInstance { id, .. })
            | Self::Fork(Fork { start: StartInstance { id, .. }, .. }) => Some(id),
            _ => None,
        }
    }

    /// Returns whether the command needs [`LONG_REASON_VERSION`].
    pub(crate) fn has_long_reason(&self) -> bool {
        self.reason_bytes() > ERROR_BYTES_MAX
    }

    /// Returns the length of the command's longest reason for ending an instance.
    pub(crate) fn reason_bytes(&self) -> usize {
        let of_event = |event: &Event| match event {
            Event::CancelRequested { reason } | Event::Cancelled { reason } => reason.len(),
            _ => 0,
        };
        let longest = match self {
            Self::Send { message: Message::Cancel { reason }, .. } | Self::Resolve { note: reason, .. } => {
                Some(reason.len())
            }
            Self::Record { events, .. } | Self::Append(Append { events, .. }) => events.iter().map(of_event).max(),
            Self::Fork(Fork { events, .. }) => events.iter().map(|recorded| of_event(&recorded.event)).max(),
            Self::Batch(commands) => commands.iter().map(Self::reason_bytes).max(),
            _ => None,
        };
        longest.unwrap_or(0)
    }

    /// Returns the approximate size of the command in the log, in bytes.
    pub(crate) fn approximate_bytes(&self) -> usize {
        const OVERHEAD: usize = 32;
        let events_bytes = |events: &[Event]| events.iter().map(Event::approximate_bytes).sum::<usize>();

        let body = match self {
            Self::Start { id, definition, input } => id.len() + definition.len() + input.len(),
            Self::Record { id, events, .. } => id.len() + events_bytes(events),
            Self::Resume { id } => id.len(),
            Self::Batch(commands) => commands.iter().map(Self::approximate_bytes).sum(),
            Self::StartInstance(start) => start.id.len() + start.definition.len() + start.input.len(),
            Self::Append(append) => append.id.len() + events_bytes(&append.events),
            Self::Fork(Fork { start, events }) => {
                let events = events.iter().map(|recorded| recorded.event.approximate_bytes() + OVERHEAD).sum::<usize>();
                start.id.len() + start.definition.len() + start.input.len() + events
            }
            Self::Forget { ids } => ids.iter().map(String::len).sum(),
            Self::Wake { .. } => 0,
            Self::Send { id, message, .. } => id.len() + message.approximate_bytes(),
            Self::Retry { id, .. } => id.len(),
            Self::Resolve { id, note } => id.len() + note.len(),
            Self::RemoveDefinition { name, .. } => name.len(),
            Self::Deploy { name, source, .. } | Self::CopyDefinition(Definition { name, source, .. }) => {
                name.len() + source.len()
            }
        };
        OVERHEAD + body
    }
}

impl Message {
    /// Returns the approximate size of the message in bytes.
    pub(crate) const fn approximate_bytes(&self) -> usize {
        match self {
            Self::Cancel { reason } => reason.len(),
            Self::Signal { name, payload } => name.len() + payload.len(),
            Self::TakeTask { worker, .. } => worker.len(),
            Self::ReportTask { token, report, .. } => {
                token.len()
                    + match report {
                        TaskReport::Alive => 0,
                        TaskReport::Succeeded { output } => output.len(),
                        TaskReport::Failed { error, cause } => error.len() + cause.len(),
                    }
            }
        }
    }
}

/// A partition's reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The instance was started by this command.
    Started,
    /// An instance of that id exists; nothing changed.
    AlreadyStarted {
        /// The status of the existing instance.
        status: Status,
    },
    /// The events are in the journal, because of this command or an equal earlier one.
    Recorded {
        /// Position after the events.
        position: u32,
    },
    /// The journal already has other events at that position; nothing changed.
    Conflict {
        /// Length of the journal.
        position: u32,
    },
    /// A leader of a later term has written to this partition; nothing changed.
    Fenced {
        /// That term.
        term: u64,
    },
    /// The instance is finished or stuck and takes no events; nothing changed.
    Ended {
        /// How the instance has ended, or [`Status::Stuck`].
        status: Status,
    },
    /// The stuck instance continues.
    Resumed,
    /// The instance isn't stuck; nothing changed.
    NotStuck {
        /// The status that the instance has instead.
        status: Status,
    },
    /// There is no such instance, or it was removed.
    Unknown,
    /// The command breaks a rule; nothing changed.
    Refused(Refusal),
    /// One reply per command of a batch, in order.
    Batch(Vec<Self>),
    /// The partition has no copy of that version of the definition; nothing changed.
    NotDeployed,
    /// The definition is deployed.
    Deployed {
        /// The number of the definition's newest version, from 1.
        version: u32,
        /// Whether this command added the version.
        is_new: bool,
    },
    /// The partition has a copy of the definition.
    Copied,
    /// Sleeping instances were woken.
    Woken {
        /// How many.
        count: u32,
    },
    /// The message is in the inbox, because of this command or an equal earlier one.
    Sent,
    /// The instance is no longer a dead letter.
    Resolved,
    /// The instance doesn't wait for that task, or not for a worker; nothing changed.
    NoTask,
    /// Finished instances were removed.
    Forgotten {
        /// How many.
        count: u32,
    },
    /// The definition is removed.
    DefinitionRemoved,
}

impl Reply {
    /// Reads a reply.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a reply of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(COMMAND_VERSION, bytes)
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(COMMAND_VERSION, self).into()
    }
}

/// The rule that a command violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The bytes are not a command that this version knows.
    #[error("command can't be decoded: {0}")]
    Undecodable(String),
    /// A part of the command has too few or too many bytes.
    #[error("{what} has {size} bytes; between {min} and {max} are allowed")]
    Size {
        /// Which part.
        what: String,
        /// The size of the value, in bytes.
        size: u64,
        /// The smallest size that is accepted, in bytes.
        min: u64,
        /// The largest size that is accepted, in bytes.
        max: u64,
    },
    /// Too many instances are unfinished.
    #[error("partition has reached its limit of {limit} unfinished instances")]
    Full {
        /// The most unfinished instances that a partition takes.
        limit: u64,
    },
    /// The journal would grow too large.
    #[error("journal would have more than {limit} bytes")]
    JournalFull {
        /// The largest size of a journal, in bytes.
        limit: u64,
    },
    /// A record without events, or with one after the end.
    #[error("record has no events, or events after an end")]
    Shape,
    /// A batch within a batch.
    #[error("batches don't nest")]
    Nested,
    /// A batch has too many commands.
    #[error("batch has {count} commands, more than the limit of {limit}")]
    BatchTooLarge {
        /// How many it has.
        count: u64,
        /// The most commands that a batch may have.
        limit: u64,
    },
    /// Too many messages wait for the instance.
    #[error("inbox would have more than {messages} messages or {bytes} bytes")]
    InboxFull {
        /// The maximum number of messages.
        messages: u64,
        /// The maximum size in bytes.
        bytes: u64,
    },
    /// The instance can't continue without its history, which was removed.
    #[error("the instance can't continue, because its history was removed")]
    HistoryRemoved,
    /// The partition has no room for another definition.
    #[error("definitions would have more than {limit} bytes, even after removing all unused versions")]
    DefinitionsFull {
        /// The most bytes that the definitions of a partition may have together.
        limit: u64,
    },
    /// The reason for ending an instance is too long for the cluster's version.
    #[error(
        "a reason of more than {ERROR_BYTES_MAX} bytes needs cluster version 3; hint: shorten it, or run tiebeam \
         upgrade finalize"
    )]
    ReasonNeedsUpgrade,
    /// The node that leads the partition is short of memory or file handles. From cluster version 3 on.
    #[error("{0}; hint: try again later")]
    Overloaded(String),
    /// The instance would have too many attributes. From cluster version 3 on.
    #[error("an instance has at most {limit} attributes")]
    TooManyAttributes {
        /// The most attributes that an instance may have.
        limit: u64,
    },
    /// The operation is too new for the cluster's version.
    #[error("this needs cluster version 3; hint: run tiebeam upgrade finalize")]
    NeedsUpgrade,
    /// The operation is too new for a cluster of version 3.
    #[error("this needs cluster version 4; hint: run tiebeam upgrade finalize")]
    NeedsVersion4,
    /// The idempotency key of a signal was used with another payload. From cluster version 4 on.
    #[error("it has had a signal of this name with the same idempotency key and another payload")]
    KeyReused,
    /// An instance of another workflow has the id.
    #[error(
        "the id belongs to an instance of the {} {definition:?}; \
         hint: all workflows share their ids, so choose another",
        if *is_code { "workflow code" } else { "definition" }
    )]
    IdTaken {
        /// The name of that workflow.
        definition: String,
        /// Whether it is code, which may have the same name as a deployed definition.
        is_code: bool,
    },
    /// A signal with a start has found a finished instance, which has this status. From cluster version 4 on.
    #[error("the instance with this id is {} and takes no signal; hint: choose another id", .0.as_str())]
    Finished(Status),
}

impl Refusal {
    /// Returns whether the same command can succeed later, when the partition or the instance has room again.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::InboxFull { .. } | Self::Overloaded(_))
    }
}
