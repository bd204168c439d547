use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies a step of an instance by its name and the number of times that the code has asked for this name, from 1.
///
/// Replay identifies steps by this id and not by their position. So new steps can be added to the code if no instance
/// has reached that part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StepId {
    /// The name in the code.
    pub name: String,
    /// 1 for the first step of that name.
    pub occurrence: u32,
}

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.name, self.occurrence)
    }
}

/// An event in the journal of an instance. Its position is its index in the journal, from 0.
///
/// The order of variants and fields is part of the format. New variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A step is about to run. After a takeover, this is recorded again for a step without an outcome, whose effect may
    /// happen twice.
    StepStarted {
        /// Which step.
        step: StepId,
        /// The Raft term of the leader that runs it.
        term: u64,
        /// Whether a compensation was declared.
        compensable: bool,
        /// The arguments of the step, which replay compares.
        args: Bytes,
    },
    /// An attempt ended in an error.
    StepFailed {
        /// Which step.
        step: StepId,
        /// Which attempt, from 1.
        attempt: u32,
        /// The error of the step.
        error: String,
        /// Whether the outcome of the attempt is unknown; otherwise it certainly had no effect.
        transient: bool,
        /// Whether no further attempt follows.
        last: bool,
    },
    /// A step succeeded. A replay returns its result without running it.
    StepCompleted {
        /// Which step.
        step: StepId,
        /// Which attempt, from 1.
        attempt: u32,
        /// The value that the step has returned, encoded in at most `limits::STEP_BYTES_MAX` bytes.
        result: Bytes,
    },
    /// A compensation is about to run. This is recorded again after a takeover, when the effect may happen twice.
    CompensationStarted {
        /// The step that is compensated.
        step: StepId,
        /// The Raft term of the leader that runs it.
        term: u64,
    },
    /// A compensation succeeded.
    CompensationCompleted {
        /// The step that was compensated.
        step: StepId,
    },
    /// The instance succeeded. This is the last event of its journal.
    Completed {
        /// What the code returned.
        result: Bytes,
    },
    /// The instance failed and everything it had to compensate is compensated.
    Compensated {
        /// Why it failed.
        error: String,
    },
    /// The instance failed and there was nothing to compensate.
    Failed {
        /// Why it failed.
        error: String,
    },
    /// The instance is stuck: its code panicked, doesn't match its journal, or exceeded a limit.
    Stuck {
        /// What is wrong.
        reason: String,
    },
    /// A stuck instance continues.
    Resumed,
    /// An instance of a definition in Amazon States Language begins.
    ExecutionStarted {
        /// The seed of its random numbers and ids, so that a replay generates the same ones. It also marks the revision
        /// of the interpreter's rules.
        seed: [u64; 2],
    },
    /// A task of such an instance succeeded.
    TaskSucceeded {
        /// Number of the task in its execution.
        task: u64,
        /// Its result, as JSON text.
        output: Bytes,
    },
    /// A task of such an instance failed.
    TaskFailed {
        /// Number of the task in its execution.
        task: u64,
        /// Name of the error, which definitions can retry and catch.
        error: String,
        /// A human-readable description of the failure.
        cause: String,
    },
    /// A timer of such an instance is due.
    TimerFired {
        /// Number of the timer in its execution.
        timer: u64,
    },
    /// A new run of such an instance starts its tasks again that have no outcome: their effects may happen twice.
    TasksRestarted {
        /// How many there are.
        count: u32,
    },
    /// The instance is cancelled, and its compensations run.
    CancelRequested {
        /// Why.
        reason: String,
    },
    /// The instance was cancelled and there was nothing to compensate.
    Cancelled {
        /// Why.
        reason: String,
    },
    /// A failed instance continues as if the events from a position up to this one had not happened.
    Retried {
        /// The position of the first event that doesn't count any more.
        from: u32,
    },
    /// A task of such an instance waits until its outcome is reported with its token.
    TaskAwaited {
        /// Number of the task in its execution.
        task: u64,
        /// The token by which workers and services name the task.
        token: String,
        /// The activity whose workers may take the task; empty if the engine calls a service with the token.
        activity: String,
        /// The input for the worker, as JSON text; empty if there is no activity.
        input: Bytes,
    },
    /// The instance doesn't wait for the task any more, though it has no outcome.
    TaskDropped {
        /// Number of the task in its execution.
        task: u64,
    },
    /// A worker took the task of an activity.
    TaskStarted {
        /// Number of the task in its execution.
        task: u64,
        /// The name that the worker gave itself; may be empty.
        worker: String,
    },
    /// The call that passes a task's token to a service has returned.
    TaskSubmitted {
        /// Number of the task in its execution.
        task: u64,
        /// The result of the call, as JSON text.
        output: Bytes,
    },
    /// The worker sent a heartbeat for a task. It is recorded only if the task would have timed out without it.
    TaskHeartbeat {
        /// Number of the task in its execution.
        task: u64,
        /// When the worker sent it, in milliseconds since 1970.
        at_ms: i64,
    },
}

impl Event {
    /// Whether the instance stops running with this event.
    #[must_use]
    pub const fn is_end(&self) -> bool {
        matches!(
            self,
            Self::Completed { .. }
                | Self::Compensated { .. }
                | Self::Failed { .. }
                | Self::Stuck { .. }
                | Self::Cancelled { .. }
        )
    }

    /// Says for the log how the event ends its instance, if it does. The event's own texts may hold users' values.
    pub(crate) const fn ending(&self) -> Option<&'static str> {
        match self {
            Self::Completed { .. } => Some("completed"),
            Self::Compensated { .. } => Some("compensated"),
            Self::Failed { .. } => Some("failed"),
            Self::Stuck { .. } => Some("stuck"),
            Self::Cancelled { .. } => Some("cancelled"),
            _ => None,
        }
    }

    /// Whether the event belongs to a cancellation or a compensation.
    pub(crate) const fn is_undoing(&self) -> bool {
        matches!(
            self,
            Self::CancelRequested { .. } | Self::CompensationStarted { .. } | Self::CompensationCompleted { .. }
        )
    }

    /// The task whose wait for a report begins, changes or ends with the event.
    pub(crate) const fn awaited_task(&self) -> Option<u64> {
        match self {
            Self::TaskAwaited { task, .. }
            | Self::TaskDropped { task }
            | Self::TaskStarted { task, .. }
            | Self::TaskSubmitted { task, .. }
            | Self::TaskSucceeded { task, .. }
            | Self::TaskFailed { task, .. } => Some(*task),
            _ => None,
        }
    }

    /// Returns the approximate size of the event in a journal, in bytes.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let body = match self {
            Self::StepStarted { step, args, .. } => step.name.len() + args.len(),
            Self::StepFailed { step, error, .. } => step.name.len() + error.len(),
            Self::StepCompleted { step, result, .. } => step.name.len() + result.len(),
            Self::CompensationStarted { step, .. } | Self::CompensationCompleted { step } => step.name.len(),
            Self::Completed { result } => result.len(),
            Self::Compensated { error } | Self::Failed { error } => error.len(),
            Self::Stuck { reason } | Self::CancelRequested { reason } | Self::Cancelled { reason } => reason.len(),
            Self::TaskSucceeded { output, .. } => output.len(),
            Self::TaskFailed { error, cause, .. } => error.len() + cause.len(),
            Self::TaskAwaited { token, activity, input, .. } => token.len() + activity.len() + input.len(),
            Self::TaskStarted { worker, .. } => worker.len(),
            Self::TaskSubmitted { output, .. } => output.len(),
            Self::Resumed
            | Self::ExecutionStarted { .. }
            | Self::TimerFired { .. }
            | Self::TasksRestarted { .. }
            | Self::TaskDropped { .. }
            | Self::TaskHeartbeat { .. }
            | Self::Retried { .. } => 0,
        };
        body + EVENT_OVERHEAD_BYTES
    }
}

/// An event of a journal, with the node that recorded it and the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedEvent {
    /// When its record was proposed, by the clock of the leader, in milliseconds since 1970; 0 if version 0.1.0
    /// recorded it.
    pub at_ms: i64,
    /// The node that ran the instance then; 0 if version 0.1.0 recorded it.
    pub node: u64,
    /// The Raft term in which that node led.
    pub term: u64,
    /// What happened.
    pub event: Event,
}

/// Returns the effective events, without those that a retry has undone.
pub(crate) fn effective(journal: &[RecordedEvent]) -> Vec<&RecordedEvent> {
    effective_positions(journal).into_iter().map(|position| &journal[position]).collect()
}

/// Returns the redrives in a journal: the retries that follow its end and undo nothing.
pub(crate) fn redrives(journal: &[RecordedEvent]) -> impl Iterator<Item = &RecordedEvent> {
    journal.windows(2).zip(1..).filter_map(|(pair, from)| {
        (pair[0].event.is_end() && pair[1].event == Event::Retried { from }).then_some(&pair[1])
    })
}

/// Returns the positions of the effective events, in order.
pub(crate) fn effective_positions(journal: &[RecordedEvent]) -> Vec<usize> {
    let mut effective: Vec<usize> = Vec::with_capacity(journal.len());
    for (position, recorded) in journal.iter().enumerate() {
        if let Event::Retried { from } = recorded.event {
            effective.truncate(effective.partition_point(|earlier| *earlier < from as usize));
        }
        effective.push(position);
    }
    effective
}

/// The size of the numbers and length prefixes of an encoded event, rounded up.
const EVENT_OVERHEAD_BYTES: usize = 32;
