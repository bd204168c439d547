//! The work that an engine gives to code, and its outcome. The order of variants and fields is part of the wire format.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize, Serializer};

use crate::effects::{ActorId, Destination, Effects, WorkflowSignal};

/// The size after which a job takes no further input or event, and after which its outcome ends.
pub const JOB_BYTES: usize = 1024 * 1024;

/// Calls of methods of one actor, with all that they need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub actor: ActorId,
    pub now_ms: i64,
    /// `None` if the actor has stored nothing.
    pub snapshot: Option<Snapshot>,
    pub event_count: u64,
    /// The next events that the snapshot lacks, while it is rebuilt.
    pub events: Vec<String>,
    pub inputs: Vec<Input>,
    /// The rows that an earlier attempt of this job has asked for.
    pub pages: Vec<Page>,
    /// The outboxes that take nothing more.
    pub full: Vec<Destination>,
}

/// The stored state of an actor. This is also a format on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub version: u32,
    pub json: String,
    /// The number of events that the state reflects.
    pub event_count: u64,
    /// Whether the state follows from its events alone, so that it can be rebuilt.
    pub is_folded: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    pub method: String,
    pub arguments: String,
    pub origin: Origin,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A caller or a sender that has the actor's type.
    Typed,
    /// HTTP, a route or a task of a workflow.
    Outside,
    Timer {
        missed_ticks: u64,
    },
    /// The bearer of a token for the actor. Needs cluster version 5.
    Token {
        caller: String,
    },
}

/// Asks for up to `count` rows whose keys begin with `prefix`, from the key `from` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    pub prefix: String,
    pub from: String,
    pub count: u32,
}

/// All rows of an actor with `prefix`, from the key `from` up to the last of `rows`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub prefix: String,
    pub from: String,
    pub rows: Vec<(String, String)>,
    /// Whether no such row follows.
    pub is_last: bool,
}

/// Reads the rows of a job's actor, for code that runs beside the store.
pub type RowSource = Arc<dyn Fn(&RowRange) -> Page + Send + Sync>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The results of the first inputs. The others go into a later job.
    pub steps: Vec<Step>,
    /// The state after these steps, if it is to be stored.
    pub snapshot: Option<Snapshot>,
    /// Why the next input wasn't handled.
    pub obstacle: Option<Obstacle>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "EncodedStep<'static>")]
pub enum Step {
    /// The reply of a method that can change nothing.
    Read(Reply),
    Done {
        reply: String,
        effects: Box<Effects>,
    },
    Rejected(Reply),
    /// The reply of a method that can change nothing, with its notices.
    Notified {
        reply: String,
        notices: Vec<String>,
    },
}

/// The format of a [`Step`]. One without signals and notices has the same bytes as before cluster version 4.
#[derive(Serialize, Deserialize)]
enum EncodedStep<'a> {
    Read(Cow<'a, Reply>),
    Done(Cow<'a, str>, Cow<'a, Effects>),
    Rejected(Cow<'a, Reply>),
    DoneWithSignals(Cow<'a, str>, Cow<'a, Effects>, Cow<'a, [WorkflowSignal]>),
    // These need cluster version 5.
    DoneWithNotices(Cow<'a, str>, Cow<'a, Effects>, Cow<'a, [WorkflowSignal]>, Cow<'a, [String]>),
    Notified(Cow<'a, str>, Cow<'a, [String]>),
}

/// The answer of a method. This is also a format on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Value(String),
    /// The method has returned this error.
    Refused(String),
    /// The method has panicked or exceeded a limit.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    NeedsRows(RowRange),
    Mismatch(Mismatch),
    OutboxFull(Destination),
}

/// Why this code can't handle an input, though other code may. A later variant tells an operator more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mismatch {
    /// The state has a higher version than the code.
    Newer(String),
    Method(String),
    Arguments(String),
    /// The state, a row or an event can't be read.
    Data(String),
}

/// What a job is about to do. Code that can't unwind reports this, so that its host knows what a trap has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// It turns to the input with this index, and loads the state.
    Loading(u32),
    /// It calls the method.
    Calling,
    /// It ends, since the method can't go on.
    Interrupted(Obstacle),
}

/// Takes the progress of all jobs, in a program that aborts at a panic.
pub static OBSERVER: OnceLock<fn(&Progress)> = OnceLock::new();

pub(crate) fn report(progress: impl FnOnce() -> Progress) {
    if let Some(observer) = OBSERVER.get() {
        observer(&progress());
    }
}

impl Job {
    pub fn bytes(&self) -> usize {
        let inputs = self.inputs.iter().map(|input| input.method.len() + input.arguments.len());
        let stored = self.events.iter().chain(self.snapshot.as_ref().map(|snapshot| &snapshot.json)).map(String::len);
        self.actor.key.len() + inputs.chain(stored).chain(self.pages.iter().map(Page::bytes)).sum::<usize>()
    }
}

impl Origin {
    /// Returns whether only the methods with `#[call(http)]` may be called.
    pub const fn is_outside(&self) -> bool {
        matches!(self, Self::Outside | Self::Token { .. })
    }
}

impl Step {
    /// Removes the notices, and returns them.
    pub fn take_notices(&mut self) -> Vec<String> {
        match self {
            Self::Done { effects, .. } => std::mem::take(&mut effects.notices),
            Self::Notified { reply, notices } => {
                let notices = std::mem::take(notices);
                *self = Self::Read(Reply::Value(std::mem::take(reply)));
                notices
            }
            Self::Read(_) | Self::Rejected(_) => Vec::new(),
        }
    }

    pub fn has_signals(&self) -> bool {
        matches!(self, Self::Done { effects, .. } if !effects.signals.is_empty())
    }
}

impl Serialize for Step {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match self {
            Self::Read(reply) => EncodedStep::Read(Cow::Borrowed(reply)),
            Self::Rejected(reply) => EncodedStep::Rejected(Cow::Borrowed(reply)),
            Self::Notified { reply, notices } => EncodedStep::Notified(reply.into(), notices.into()),
            Self::Done { reply, effects } => {
                let others = Cow::Borrowed(effects.as_ref());
                match (effects.signals.as_slice(), effects.notices.as_slice()) {
                    ([], []) => EncodedStep::Done(reply.into(), others),
                    (signals, []) => EncodedStep::DoneWithSignals(reply.into(), others, signals.into()),
                    (signals, notices) => {
                        EncodedStep::DoneWithNotices(reply.into(), others, signals.into(), notices.into())
                    }
                }
            }
        };
        encoded.serialize(serializer)
    }
}

impl From<EncodedStep<'_>> for Step {
    fn from(encoded: EncodedStep<'_>) -> Self {
        let (reply, effects, signals, notices) = match encoded {
            EncodedStep::Read(reply) => return Self::Read(reply.into_owned()),
            EncodedStep::Rejected(reply) => return Self::Rejected(reply.into_owned()),
            EncodedStep::Notified(reply, notices) => {
                return Self::Notified { reply: reply.into_owned(), notices: notices.into_owned() };
            }
            EncodedStep::Done(reply, effects) => (reply, effects, Cow::default(), Cow::default()),
            EncodedStep::DoneWithSignals(reply, effects, signals) => (reply, effects, signals, Cow::default()),
            EncodedStep::DoneWithNotices(reply, effects, signals, notices) => (reply, effects, signals, notices),
        };

        let effects = Effects { signals: signals.into_owned(), notices: notices.into_owned(), ..effects.into_owned() };
        Self::Done { reply: reply.into_owned(), effects: Box::new(effects) }
    }
}

impl Page {
    pub fn bytes(&self) -> usize {
        self.from.len() + self.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }

    /// Returns whether the page tells which row with `prefix` is the first from `key` on.
    pub fn covers(&self, prefix: &str, key: &str) -> bool {
        let reaches = self.is_last || self.rows.last().is_some_and(|(last, _)| key <= &**last);
        prefix.starts_with(&self.prefix) && *self.from <= *key && reaches
    }
}
