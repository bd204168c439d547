//! The work that an engine gives to code, and its outcome. The order of variants and fields is part of the wire format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::effects::{ActorId, Destination, Effects};

/// The size after which a job takes no further input or event, and after which its outcome ends.
pub(crate) const JOB_BYTES: usize = 1024 * 1024;

/// Calls of methods of one actor, with all that they need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) actor: ActorId,
    pub(crate) now_ms: i64,
    /// `None` if the actor has stored nothing.
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) event_count: u64,
    /// The next events that the snapshot lacks, while it is rebuilt.
    pub(crate) events: Vec<String>,
    pub(crate) inputs: Vec<Input>,
    /// The rows that an earlier attempt of this job has asked for.
    pub(crate) pages: Vec<Page>,
    /// The outboxes that take nothing more.
    pub(crate) full: Vec<Destination>,
}

/// The stored state of an actor. This is also a format on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) version: u32,
    pub(crate) json: String,
    /// The number of events that the state reflects.
    pub(crate) event_count: u64,
    /// Whether the state follows from its events alone, so that it can be rebuilt.
    pub(crate) is_folded: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) method: String,
    pub(crate) arguments: String,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// A caller or a sender that has the actor's type.
    Typed,
    /// HTTP, a route or a task of a workflow.
    Outside,
    Timer {
        missed_ticks: u64,
    },
}

/// Asks for up to `count` rows whose keys begin with `prefix`, from the key `from` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowRange {
    pub(crate) prefix: String,
    pub(crate) from: String,
    pub(crate) count: u32,
}

/// All rows of an actor with `prefix`, from the key `from` up to the last of `rows`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) prefix: String,
    pub(crate) from: String,
    pub(crate) rows: Vec<(String, String)>,
    /// Whether no such row follows.
    pub(crate) is_last: bool,
}

/// Reads the rows of a job's actor, for code that runs beside the store.
pub(crate) type RowSource = Arc<dyn Fn(&RowRange) -> Page + Send + Sync>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The results of the first inputs. The others go into a later job.
    pub(crate) steps: Vec<Step>,
    /// The state after these steps, if it is to be stored.
    pub(crate) snapshot: Option<Snapshot>,
    /// Why the next input wasn't handled.
    pub(crate) obstacle: Option<Obstacle>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    /// The reply of a method that can change nothing.
    Read(Reply),
    Done {
        reply: String,
        effects: Box<Effects>,
    },
    Rejected(Reply),
}

/// The answer of a method. This is also a format on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Value(String),
    /// The method has returned this error.
    Refused(String),
    /// The method has panicked or exceeded a limit.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    NeedsRows(RowRange),
    Mismatch(Mismatch),
    OutboxFull(Destination),
}

/// Why this code can't handle an input, though other code may. A later variant tells an operator more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Mismatch {
    /// The state has a higher version than the code.
    Newer(String),
    Method(String),
    Arguments(String),
    /// The state, a row or an event can't be read.
    Data(String),
}

impl Job {
    pub(crate) fn bytes(&self) -> usize {
        let inputs = self.inputs.iter().map(|input| input.method.len() + input.arguments.len());
        let stored = self.events.iter().chain(self.snapshot.as_ref().map(|snapshot| &snapshot.json)).map(String::len);
        self.actor.key.len() + inputs.chain(stored).chain(self.pages.iter().map(Page::bytes)).sum::<usize>()
    }
}

impl Page {
    pub(crate) fn bytes(&self) -> usize {
        self.from.len() + self.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }

    /// Returns whether the page tells which row with `prefix` is the first from `key` on.
    pub(crate) fn covers(&self, prefix: &str, key: &str) -> bool {
        let reaches = self.is_last || self.rows.last().is_some_and(|(last, _)| key <= &**last);
        prefix.starts_with(&self.prefix) && *self.from <= *key && reaches
    }
}
