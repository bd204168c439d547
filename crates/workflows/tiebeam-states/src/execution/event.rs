//! The events that an execution receives, and the outputs that it returns.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::definition::Resource;
use crate::history::HistoryEvent;
use crate::value::{LongNumbers, Value};

/// Identifies a task of one execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId(pub u64);

/// Identifies a timer of one execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimerId(pub u64);

/// An event of an execution. Journals store it as JSON.
///
/// Events of tasks and timers that have ended are ignored, so duplicate and late events are harmless.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// The execution begins. This must be the first event, and the only one of its kind.
    Started {
        /// The input of the first state, which the context object shows as `Execution.Input`.
        input: Value,
    },
    /// A worker took the task of an activity.
    TaskStarted {
        /// Which task.
        task: TaskId,
        /// The name that the worker gave itself.
        worker: Option<Arc<str>>,
    },
    /// The call that started a longer task has returned.
    TaskSubmitted {
        /// Which task.
        task: TaskId,
        /// What the call returned.
        output: Value,
    },
    /// The worker of a task sent a heartbeat.
    TaskHeartbeat {
        /// Which task.
        task: TaskId,
    },
    /// A task is done.
    TaskSucceeded {
        /// Which task.
        task: TaskId,
        /// What the task returned, before `ResultSelector` or `Output` applies.
        output: Value,
    },
    /// A task failed.
    TaskFailed {
        /// Which task.
        task: TaskId,
        /// The name of the error, which definitions can retry and catch.
        error: Option<Arc<str>>,
        /// A human-readable description of the failure.
        cause: Option<Arc<str>>,
    },
    /// A timer is due.
    TimerFired {
        /// Which timer.
        timer: TimerId,
    },
    /// The execution is stopped by its caller.
    Stopped {
        /// The name of an error.
        error: Option<Arc<str>>,
        /// The caller's explanation, which the history records with the abort.
        cause: Option<Arc<str>>,
    },
    /// Retries the compensation that has failed permanently.
    Resumed,
}

impl Event {
    pub(super) fn with_long_numbers(mut self, long_numbers: LongNumbers) -> Self {
        if let Self::Started { input: value }
        | Self::TaskSubmitted { output: value, .. }
        | Self::TaskSucceeded { output: value, .. } = &mut self
        {
            *value = long_numbers.apply(std::mem::take(value));
        }
        self
    }
}

/// An action that the caller must take. The order matters.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Add this event to the history.
    History(HistoryEvent),
    /// Start a task. Report its outcome with one of the events of tasks.
    StartTask(Box<TaskRequest>),
    /// The execution doesn't wait for this task any more.
    CancelTask(TaskId),
    /// Answer with [`Event::TimerFired`] at that time.
    SetTimer {
        /// Identifies the timer.
        timer: TimerId,
        /// When it is due, in milliseconds since 1970.
        at_ms: i64,
    },
    /// The execution doesn't wait for this timer any more.
    CancelTimer(TimerId),
    /// The execution is over. Always the last output.
    Ended(Outcome),
}

/// A request to run the task of a state.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskRequest {
    /// Identifies the task. A retry is a task of its own.
    pub id: TaskId,
    /// The state it belongs to.
    pub state: Arc<str>,
    /// The number of states that the execution had entered with this one. Together with the state's name it is the same
    /// for all attempts, so that the resource can recognise a repetition.
    pub entry: u64,
    /// Which attempt of the state this is, from 1.
    pub attempt: u64,
    /// The resource that does it.
    pub resource: Resource,
    /// The input of the resource, after `Parameters` or `Arguments` was applied.
    pub input: Value,
    /// The value of `$$.Task.Token` in the input, with which the task's outcome can be reported. The attempts of a
    /// callback share it, from [`Revision::Fourth`](super::Revision::Fourth) on.
    pub token: Arc<str>,
    /// The credentials with which the task runs.
    pub credentials: Option<Value>,
    /// `TimeoutSeconds`. The execution itself sets a timer for it; a caller with a default timeout uses this value
    /// instead.
    pub timeout_seconds: Option<u64>,
    /// Whether the work is to undo what the state did.
    pub is_compensation: bool,
}

/// How an execution ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// It succeeded with this output.
    Succeeded(Value),
    /// It failed with an uncaught error.
    Failed {
        /// The name of the error.
        error: Option<Arc<str>>,
        /// A human-readable description of the failure.
        cause: Option<Arc<str>>,
    },
    /// It took longer than the state machine's `TimeoutSeconds`.
    TimedOut,
    /// Its caller stopped it.
    Aborted,
    /// It ended with the inner outcome, and all its compensations have run.
    Compensated(Box<Self>),
}
