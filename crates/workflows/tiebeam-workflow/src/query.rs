//! The queries that a partition answers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::command::Definition;
use crate::event::{Event, RecordedEvent};
use crate::limits::JOURNAL_FULL;

const QUERY_VERSION: u8 = 1;

/// The status of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// It runs, or is queued to run.
    Running,
    /// It failed; compensations run.
    Compensating,
    /// It stopped because of a bug or a limit, until it is retried or resolved.
    Stuck,
    /// It succeeded.
    Completed,
    /// It failed and everything is compensated.
    Compensated,
    /// It failed and there was nothing to compensate.
    Failed,
    /// It was cancelled and there was nothing to compensate.
    Cancelled,
}

impl Status {
    /// All statuses.
    pub const ALL: [Self; 7] = [
        Self::Running,
        Self::Compensating,
        Self::Stuck,
        Self::Completed,
        Self::Compensated,
        Self::Failed,
        Self::Cancelled,
    ];

    /// Whether nothing will happen to the instance any more.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::Completed | Self::Compensated | Self::Failed | Self::Cancelled)
    }

    /// Returns the status as the API and the command line write it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Compensating => "compensating",
            Self::Stuck => "stuck",
            Self::Completed => "completed",
            Self::Compensated => "compensated",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The counts of a partition since it was created. They depend only on its log, so they are exact: `started == running
/// + stuck + completed + compensated + failed`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Instances that were started.
    pub started: u64,
    /// Instances that run, compensate or are queued to run now.
    pub running: u64,
    /// Instances that are stuck now.
    pub stuck: u64,
    /// Instances that succeeded.
    pub completed: u64,
    /// Instances that failed and were compensated.
    pub compensated: u64,
    /// Instances that failed or were cancelled with nothing to compensate.
    pub failed: u64,
    /// Step attempts with a recorded outcome.
    pub attempts: u64,
    /// Failed attempts after which the step was tried again.
    pub retries: u64,
    /// Compensations that succeeded.
    pub compensations: u64,
    /// Steps and compensations started again because a takeover left their outcome unknown: an upper bound on the
    /// effects that happened more than once for that reason.
    pub reexecutions: u64,
    /// Starts of an id that existed.
    pub duplicate_starts: u64,
    /// Records that were duplicates, or came after the end.
    pub duplicate_records: u64,
    /// Records refused because another leader was faster.
    pub conflicts: u64,
}

impl Counts {
    /// Adds up the counts of partitions.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            started: self.started + other.started,
            running: self.running + other.running,
            stuck: self.stuck + other.stuck,
            completed: self.completed + other.completed,
            compensated: self.compensated + other.compensated,
            failed: self.failed + other.failed,
            attempts: self.attempts + other.attempts,
            retries: self.retries + other.retries,
            compensations: self.compensations + other.compensations,
            reexecutions: self.reexecutions + other.reexecutions,
            duplicate_starts: self.duplicate_starts + other.duplicate_starts,
            duplicate_records: self.duplicate_records + other.duplicate_records,
            conflicts: self.conflicts + other.conflicts,
        }
    }
}

/// The status and the outcome of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceView {
    /// The id with which the instance was started, unique in the cluster.
    pub id: String,
    /// The name of its code or its deployed definition; empty if it finished under version 0.1.0.
    pub definition: String,
    /// Whether the instance runs, is stuck, or how it has ended.
    pub status: Status,
    /// Events in its journal, also after the journal is gone.
    pub position: u32,
    /// Step attempts with a recorded outcome.
    pub attempts: u32,
    /// The result if it completed, else empty.
    pub result: Bytes,
    /// Why it failed or is stuck, else empty.
    pub error: String,
}

/// How the error of an instance begins that was compensated because it was cancelled.
pub(crate) const CANCELLED_PREFIX: &str = "cancelled: ";

/// Returns whether an instance with this status and error has ended because it was cancelled.
pub(crate) fn was_cancelled(status: Status, error: &str) -> bool {
    status == Status::Cancelled || (status == Status::Compensated && error.starts_with(CANCELLED_PREFIX))
}

impl InstanceView {
    /// Returns whether it has ended because it was cancelled, with or without compensations.
    #[must_use]
    pub fn was_cancelled(&self) -> bool {
        was_cancelled(self.status, &self.error)
    }

    /// Returns whether it has failed because its journal is full, which no retry changes.
    #[must_use]
    #[doc(hidden)]
    pub fn has_filled_journal(&self) -> bool {
        self.error == JOURNAL_FULL
    }
}

/// The details of an instance, without its journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceDetails {
    /// Its status and outcome. Lists omit the result.
    pub view: InstanceView,
    /// The version of its definition; 0 for code.
    pub version: u32,
    /// Its input. Empty in lists.
    pub input: Bytes,
    /// When it was started, in milliseconds since 1970; 0 if version 0.1.0 started it.
    pub started_ms: i64,
    /// When it finished; 0 if it hasn't, or if version 0.1.0 recorded it.
    pub finished_ms: i64,
    /// When its sleep ends, if it sleeps.
    pub sleeps_until_ms: Option<i64>,
    /// Whether its journal can be read. The journals of finished instances are removed eventually.
    pub has_history: bool,
    /// The note of the operator who resolved it; none if it isn't resolved.
    pub resolution: Option<String>,
}

impl InstanceDetails {
    /// Returns whether the workflow is written in Rust, and is no deployed definition.
    pub(crate) const fn is_code(&self) -> bool {
        self.version == CODE_VERSION
    }
}

/// Stands for the version of a workflow in Rust, which has none.
pub(crate) const CODE_VERSION: u32 = 0;

/// Selects instances for a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceFilter {
    /// Only those of this definition.
    pub definition: Option<String>,
    /// Only those with this status.
    pub status: Option<Status>,
    /// Only stuck and failed instances that aren't resolved.
    pub dead_letters: bool,
    /// Only those before this one in the list: its start and its id.
    pub before: Option<(i64, String)>,
}

/// A name under which definitions are deployed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionSummary {
    /// The name under which the definition is deployed.
    pub name: String,
    /// The number of its newest version, from 1.
    pub version: u32,
    /// When that was deployed, in milliseconds since 1970.
    pub deployed_ms: i64,
}

/// A task that waits for a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTask {
    /// The instance that it belongs to.
    pub id: String,
    /// Number of the task in its execution.
    pub task: u64,
    /// The token with which the worker reports the outcome.
    pub token: String,
    /// The input for the worker, as JSON text.
    pub input: Bytes,
}

/// A query to a partition. The order of variants and fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The counts of the partition.
    Counts,
    /// One instance.
    Instance {
        /// Which instance.
        id: String,
    },
    /// Instances that have not finished, in order of id.
    Unfinished {
        /// The id after which to begin; none for the first page.
        after: Option<String>,
        /// The maximum number of instances, capped at [`crate::limits::PAGE_MAX`].
        limit: u32,
    },
    /// The journal of an unfinished instance.
    Journal {
        /// Which instance.
        id: String,
        /// The position of the first event to return, from 0.
        from: u32,
        /// The maximum number of events, capped at [`crate::limits::PAGE_MAX`].
        limit: u32,
    },
    /// One instance with all but its journal.
    Details {
        /// Which instance.
        id: String,
    },
    /// Instances, finished or not, newest first.
    List {
        /// Which instance.
        filter: InstanceFilter,
        /// The maximum number of instances, capped at [`crate::limits::PAGE_MAX`].
        limit: u32,
    },
    /// The journal of an instance, finished or not, with times.
    History {
        /// Which instance.
        id: String,
        /// The position of the first event to return, from 0.
        from: u32,
        /// The maximum number of events, capped at [`crate::limits::PAGE_MAX`].
        limit: u32,
    },
    /// A deployed definition.
    Definition {
        /// The name under which the definition is deployed.
        name: String,
        /// Which version; none for the newest.
        version: Option<u32>,
    },
    /// The definitions that were deployed in this partition, in order of name.
    Definitions {
        /// The name after which to begin; none for the first page.
        after: Option<String>,
        /// The maximum number of definitions, capped at [`crate::limits::PAGE_MAX`].
        limit: u32,
    },
    /// As [`Query::Details`]. If the query waits, the replica answers once the instance has ended or is stuck.
    Outcome {
        /// Which instance.
        id: String,
    },
    /// What the last step of a name returned, in an instance of code.
    StepResult {
        /// Which instance.
        id: String,
        /// The name of the step.
        step: String,
    },
    /// The tasks of an activity that wait for a worker, the oldest first. If the query waits, the replica answers once
    /// there are any.
    OpenTasks {
        /// Which activity.
        activity: String,
    },
}

/// A partition's answer to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to [`Query::Counts`].
    Counts(Counts),
    /// The answer to [`Query::Instance`]; none if there is no such instance or it was removed.
    Instance(Option<InstanceView>),
    /// The answer to [`Query::Unfinished`]; empty after the last.
    Unfinished(Vec<InstanceView>),
    /// The answer to [`Query::Journal`]; empty after the last, and for an instance that is unknown or finished.
    Journal(Vec<Event>),
    /// The query can't be decoded.
    Refused(String),
    /// The answer to [`Query::Details`] and [`Query::Outcome`]; none if there is no such instance or it was removed.
    Details(Option<Box<InstanceDetails>>),
    /// The answer to [`Query::List`].
    List(Vec<InstanceDetails>),
    /// The answer to [`Query::History`]; empty after the last, and if the history was removed.
    History(Vec<RecordedEvent>),
    /// The answer to [`Query::Definition`]; none if there is no such version.
    Definition(Option<Definition>),
    /// The answer to [`Query::Definitions`]; empty after the last.
    Definitions(Vec<DefinitionSummary>),
    /// The answer to [`Query::StepResult`], encoded; none if no such step has succeeded, or if the history was removed.
    StepResult(Option<Bytes>),
    /// The answer to [`Query::OpenTasks`]; only the oldest tasks.
    OpenTasks(Vec<OpenTask>),
}

impl Query {
    /// Encodes the query.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(QUERY_VERSION, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(QUERY_VERSION, bytes)
    }
}

impl Answer {
    /// Reads an answer.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not an answer of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(QUERY_VERSION, bytes)
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(QUERY_VERSION, self).into()
    }
}
