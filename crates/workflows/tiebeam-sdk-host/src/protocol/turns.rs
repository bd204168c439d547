//! The turns of a workflow's code, and the operations that it asks for.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_workflow::{Backoff, Retry};

use super::Json;

/// The reply to `begin` and `resume`: what the code has done until nothing in it could go on.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Turn {
    /// The new operations, in order.
    #[serde(default)]
    pub(crate) operations: Vec<Operation>,
    /// The earlier operations for which the code no longer waits.
    #[serde(default)]
    pub(crate) dropped: Vec<u64>,
    pub(crate) end: Option<End>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Operation {
    /// Higher than those of the run's earlier operations.
    pub(crate) id: u64,
    /// The file and the line.
    pub(crate) at: String,
    pub(crate) action: Action,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Action {
    Step(Step),
    /// In this and the next, `fingerprint` is as the `input` of a step.
    Call {
        call: ActorCall,
        undo: Option<ActorCall>,
        fingerprint: Json,
    },
    Child {
        workflow: String,
        is_definition: bool,
        input: Json,
        fingerprint: Json,
    },
    Sleep {
        ms: u64,
    },
    SleepUntil {
        at_ms: i64,
    },
    Now {},
    Receive {
        signal: String,
        within_ms: Option<u64>,
    },
    Emit {
        event: Json,
    },
    /// Has no outcome.
    Notify {
        notice: Json,
    },
    Answer {
        name: String,
        value: Json,
    },
    Attribute {
        name: String,
        value: String,
    },
    /// Says that the code takes the new path of a patch. Has no outcome.
    Patch {
        name: String,
        is_deprecated: bool,
    },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    pub(crate) name: String,
    /// Stands for the arguments. The journal keeps its fingerprint.
    pub(crate) input: Json,
    pub(crate) retry: Option<RetryRule>,
    pub(crate) undo: Option<Undo>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Undo {
    /// `None` to try for ever.
    pub(crate) retry: Option<RetryRule>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RetryRule {
    attempts: u32,
    first_pause_ms: u32,
    pause_ms_max: u32,
    timeout_ms: u32,
}

/// A call of a durable actor.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ActorCall {
    pub(crate) kind: String,
    pub(crate) key: String,
    pub(crate) method: String,
    pub(crate) arguments: Json,
}

/// How the code has ended.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum End {
    Result(Json),
    /// The workflow fails, after its compensations.
    Failed(String),
    /// It continues as new with this input.
    Continue(Json),
    UnreadableInput(String),
    /// It can't read an outcome, though other code may.
    UnreadableOutcome(String),
    /// It has a bug, so the instance is stuck.
    Crashed(String),
}

/// How an operation has ended.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Value(Json),
    /// A durable actor has refused the call with this error.
    Refused(Json),
    Failed {
        step: String,
        attempts: u32,
        error: String,
    },
    TimedOut {},
}

/// The reply to `attempt` and `undo`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum AttemptReply {
    Value(Json),
    Transient(String),
    Permanent(String),
    /// The step has had its effect, but its result can't be written. The instance is stuck.
    Unrecordable(String),
}

/// The reply to `check`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckReply {
    pub(crate) error: Option<String>,
}

impl Action {
    pub(crate) const fn has_outcome(&self) -> bool {
        !matches!(self, Self::Notify { .. } | Self::Patch { .. })
    }
}

impl From<RetryRule> for Retry {
    fn from(rule: RetryRule) -> Self {
        let millis = |ms: u32| Duration::from_millis(ms.into());
        let backoff = Backoff { first: millis(rule.first_pause_ms), max: millis(rule.pause_ms_max) };
        Self::attempts(rule.attempts).backoff(backoff).attempt_timeout(millis(rule.timeout_ms))
    }
}
