//! Finds out what an instance would have done if one of its tasks had ended differently. Nothing is started or changed.

use std::collections::HashMap;

use bytes::Bytes;
use tiebeam_states::execution::{Outcome, TaskId, TaskRequest};

use crate::client::WorkflowsError;
use crate::event::{Event, RecordedEvent, effective, effective_positions};
use crate::execution::{ExecutionState, parse};
use crate::history::{self, HistoryEntry, HistoryError, ReplayError};
use crate::query::{InstanceDetails, Status};

/// The most events that a dry run adds. A definition with a loop may never end.
const ADDED_EVENTS_MAX: usize = 1_000;

/// How a task ends in a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskOutcome {
    /// The task succeeds, and the execution continues with its output.
    Succeeded {
        /// The result, as JSON text; empty for an empty object.
        output: Bytes,
    },
    /// The task fails, and so do all further attempts.
    Failed {
        /// Name of the error, which definitions can retry and catch.
        error: String,
        /// A human-readable description of the failure.
        cause: String,
    },
}

/// What an instance would have done.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DryRun {
    /// How it would have ended; [`Status::Running`] if that depends on a task whose outcome isn't known.
    pub status: Status,
    /// Its history, without events that a retry has undone.
    pub history: Vec<HistoryEntry>,
    /// How many entries of the history really happened. The others would have followed.
    pub recorded: usize,
    /// States whose task would run, but has no known outcome.
    pub unknown: Vec<String>,
    /// States whose recorded outcome was used although their input would have been different.
    pub assumed: Vec<String>,
}

/// Describes why a dry run isn't possible.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DryRunError {
    /// The history can't be read.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The instance runs code. Only a definition can be simulated without running its tasks.
    #[error("workflow {0:?} runs code; a dry run needs a deployed definition")]
    Code(String),
    /// The outcomes of the instance's tasks were replaced by a checkpoint.
    #[error("the journal of workflow {0:?} was compacted; a dry run needs the outcomes of all its tasks")]
    Compacted(String),
    /// The history has no event of that number.
    #[error("the history of workflow {id:?} has {count} events, not {event}")]
    NoEvent {
        /// Which instance.
        id: String,
        /// The event that was asked for, from 1.
        event: u64,
        /// How many there are.
        count: u64,
    },
    /// The event belongs to no task whose outcome could be replaced.
    #[error(
        "no task ended at event {event} of workflow {id:?} or after it in the same state; choose an event of a task"
    )]
    NoTask {
        /// Which instance.
        id: String,
        /// The event that was asked for.
        event: u64,
    },
    /// The result isn't JSON.
    #[error("the result of the task is not valid JSON: {0}")]
    Output(String),
}

impl DryRunError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::History(error) => error.is_retryable(),
            _ => false,
        }
    }
}

impl From<WorkflowsError> for DryRunError {
    fn from(error: WorkflowsError) -> Self {
        Self::History(error.into())
    }
}

/// The outcome of a task in the journal.
struct RecordedOutcome {
    position: usize,
    request: TaskRequest,
    event: Event,
}

/// Replays an instance up to the end of the task to which entry number `event` of its history belongs, and continues
/// with `outcome`. Later tasks end as they did in the journal, waits pass at once, and compensations succeed.
///
/// # Errors
/// The outer error if the journal can't be replayed.
pub(crate) fn run(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
    event: u64,
    outcome: &TaskOutcome,
) -> Result<Result<DryRun, DryRunError>, ReplayError> {
    let mut outcomes = Vec::new();
    let entries = history::entries_with_positions(source, details, journal, |position, execution| {
        let event = &journal[position].event;
        if let Some(request) = ended_task(event).and_then(|task| execution.tasks().get(&task)) {
            outcomes.push(RecordedOutcome { position, request: request.clone(), event: event.clone() });
        }
    })?;
    let id = || details.view.id.clone();
    let Some((position, entry)) = event.checked_sub(1).and_then(|at| entries.get(usize::try_from(at).ok()?)) else {
        return Ok(Err(DryRunError::NoEvent { id: id(), event, count: entries.len() as u64 }));
    };
    let is_selected = |ended: &&RecordedOutcome| ended.position >= *position && *ended.request.state == *entry.name;
    let end = outcomes.iter().find(is_selected).map_or(journal.len(), |ended| ended.position);

    let mut run = Continuation::new(history::execution(source, details)?);
    for recorded in effective(&journal[..end]) {
        run.apply(recorded)?;
    }
    let Some(task) = run.execution.tasks().values().find(|task| *task.state == *entry.name).cloned() else {
        return Ok(Err(DryRunError::NoTask { id: id(), event }));
    };
    let recorded = run.history.len();
    let effective = effective_positions(journal);
    outcomes.retain(|ended| ended.position > end && effective.binary_search(&ended.position).is_ok());
    run.finish(&task, outcome, outcomes)?;
    let unknown = run.execution.tasks().values().map(|task| task.state.to_string()).collect();
    let status = run.execution.outcome().map_or(Status::Running, status_of);
    Ok(Ok(DryRun { status, history: run.history, recorded, unknown, assumed: run.assumed }))
}

/// Returns the task that ends with an event.
const fn ended_task(event: &Event) -> Option<TaskId> {
    match event {
        Event::TaskSucceeded { task, .. } | Event::TaskFailed { task, .. } => Some(TaskId(*task)),
        _ => None,
    }
}

const fn status_of(outcome: &Outcome) -> Status {
    match outcome {
        Outcome::Succeeded(_) => Status::Completed,
        Outcome::Failed { .. } | Outcome::TimedOut => Status::Failed,
        Outcome::Aborted => Status::Cancelled,
        Outcome::Compensated(_) => Status::Compensated,
    }
}

/// An execution that continues without running any task.
struct Continuation {
    execution: ExecutionState,
    states: history::States,
    history: Vec<HistoryEntry>,
    assumed: Vec<String>,
    now_ms: i64,
}

impl Continuation {
    fn new(execution: ExecutionState) -> Self {
        Self { execution, states: HashMap::new(), history: Vec::new(), assumed: Vec::new(), now_ms: 0 }
    }

    fn apply(&mut self, recorded: &RecordedEvent) -> Result<(), ReplayError> {
        self.now_ms = self.now_ms.max(recorded.at_ms);
        self.history.extend(history::entries(&mut self.execution, recorded, &mut self.states)?);
        Ok(())
    }

    /// Ends `task` with `outcome`, and the tasks after it as `recorded` says, until the execution ends or needs an
    /// outcome that isn't recorded.
    fn finish(
        &mut self,
        task: &TaskRequest,
        outcome: &TaskOutcome,
        mut recorded: Vec<RecordedOutcome>,
    ) -> Result<(), ReplayError> {
        for _ in 0..ADDED_EVENTS_MAX {
            if self.execution.outcome().is_some() {
                return Ok(());
            }

            let requests: Vec<TaskRequest> = self.execution.tasks().values().cloned().collect();
            let answered = requests.iter().find_map(|request| {
                if (&request.state, request.entry, request.is_compensation) == (&task.state, task.entry, false) {
                    return Some(outcome_event(request.id, outcome));
                }
                self.recorded_outcome(request, &mut recorded)
            });

            let (at_ms, event) = match (answered, self.execution.next_wait()) {
                (Some(event), _) => (self.now_ms, event),
                (None, Some((due_ms, timer))) => (due_ms, Event::TimerFired { timer: timer.0 }),
                (None, None) => return Ok(()),
            };
            self.apply(&RecordedEvent { at_ms, node: 0, term: 0, event })?;
        }
        Ok(())
    }

    /// Takes the outcome that the journal has for a task. A compensation that never ran succeeds.
    fn recorded_outcome(&mut self, request: &TaskRequest, recorded: &mut Vec<RecordedOutcome>) -> Option<Event> {
        let is_same = |ended: &RecordedOutcome| {
            ended.request.state == request.state && ended.request.is_compensation == request.is_compensation
        };
        let TaskId(task) = request.id;
        let Some(at) = recorded.iter().position(is_same) else {
            return request.is_compensation.then(|| Event::TaskSucceeded { task, output: Bytes::from_static(b"null") });
        };
        let RecordedOutcome { request: original, event, .. } = recorded.remove(at);
        if original.input != request.input {
            self.assumed.push(request.state.to_string());
        }
        Some(match event {
            Event::TaskSucceeded { output, .. } => Event::TaskSucceeded { task, output },
            Event::TaskFailed { error, cause, .. } => Event::TaskFailed { task, error, cause },
            other => other,
        })
    }
}

fn outcome_event(TaskId(task): TaskId, outcome: &TaskOutcome) -> Event {
    match outcome.clone() {
        TaskOutcome::Succeeded { output } => Event::TaskSucceeded { task, output },
        TaskOutcome::Failed { error, cause } => Event::TaskFailed { task, error, cause },
    }
}

/// Checks that the output of a user-supplied outcome is valid JSON.
pub(crate) fn check(outcome: &TaskOutcome) -> Result<(), DryRunError> {
    match outcome {
        TaskOutcome::Succeeded { output } => {
            parse(output).map(drop).map_err(|error| DryRunError::Output(error.to_string()))
        }
        TaskOutcome::Failed { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_states::value::Value;

    use super::*;
    use crate::query::InstanceView;

    const ORDER: &str = r#"
StartAt: Reserve
States:
  Reserve: {Type: Task, Resource: "https://seats.example/reserve", ResultPath: $.seat, Next: Cheap?}
  Cheap?:
    Type: Choice
    Choices: [{Variable: $.seat.price, NumericLessThan: 100, Next: Charge}]
    Default: Approve
  Approve: {Type: Task, Resource: "signal:approve", Next: Charge}
  Charge:
    Type: Task
    Resource: https://pay.example/charge
    Retry: [{ErrorEquals: [Busy], MaxAttempts: 2}]
    Catch: [{ErrorEquals: [Declined], Next: Apologize}]
    ResultPath: $.receipt
    Next: Later
  Later: {Type: Wait, Seconds: 3600, End: true}
  Apologize: {Type: Fail, Error: Sorry}
"#;

    fn details() -> InstanceDetails {
        let view = InstanceView {
            id: "order-1".to_owned(),
            definition: "order".to_owned(),
            status: Status::Completed,
            position: 0,
            attempts: 0,
            result: Bytes::new(),
            error: String::new(),
        };
        let input = Bytes::new();
        let has_history = true;
        let sleeps_until_ms = None;
        let resolution = None;
        InstanceDetails {
            view,
            version: 1,
            input,
            started_ms: 1,
            finished_ms: 9,
            sleeps_until_ms,
            has_history,
            resolution,
        }
    }

    /// The journal of an order whose seat costs 50.
    fn journal() -> Vec<RecordedEvent> {
        let mut execution = history::execution(ORDER, &details()).unwrap();
        let mut journal = Vec::new();
        let mut add = |event| {
            let recorded = RecordedEvent { at_ms: 5, node: 1, term: 1, event };
            execution.apply(5, &recorded.event).unwrap();
            journal.push(recorded);
            execution.tasks().keys().next().map_or(0, |task| task.0)
        };
        let task = add(Event::ExecutionStarted { seed: [1, 2] });
        let task = add(Event::TaskSucceeded { task, output: r#"{"price": 50}"#.into() });
        add(Event::TaskSucceeded { task, output: "\"paid\"".into() });
        journal
    }

    fn dry_run(event: &str, outcome: &TaskOutcome) -> Result<DryRun, DryRunError> {
        let history = history::of_execution(ORDER, &details(), &journal()).unwrap();
        let (name, event) = event.split_once(' ').unwrap();
        let number = history.iter().position(|entry| (&*entry.name, &*entry.event) == (name, event)).unwrap() + 1;
        run(ORDER, &details(), &journal(), number as u64, outcome).unwrap()
    }

    fn succeeded(output: &'static str) -> TaskOutcome {
        TaskOutcome::Succeeded { output: output.into() }
    }

    fn failed(error: &str) -> TaskOutcome {
        TaskOutcome::Failed { error: error.to_owned(), cause: String::new() }
    }

    fn names(run: &DryRun) -> Vec<&str> {
        let added = run.history[run.recorded..].iter();
        let mut names: Vec<&str> =
            added.filter(|entry| entry.event.ends_with("StateEntered")).map(|entry| &*entry.name).collect();
        names.dedup();
        names
    }

    #[test]
    fn later_tasks_end_as_they_did_and_waits_pass() {
        let run = dry_run("Reserve TaskSucceeded", &succeeded(r#"{"price": 60}"#)).unwrap();
        assert_eq!((run.status, names(&run)), (Status::Completed, vec!["Cheap?", "Charge", "Later"]));
        assert_eq!((run.unknown.len(), run.assumed), (0, vec!["Charge".to_owned()]), "its input has the other price");
        let output = run.history.last().and_then(|last| last.details.get("output")).cloned().unwrap();
        assert_eq!(output.get("receipt"), Some(&Value::from("paid")));
        // Any event of the task selects its outcome.
        assert_eq!(dry_run("Reserve TaskStateEntered", &succeeded(r#"{"price": 60}"#)).unwrap().history, run.history);
    }

    #[test]
    fn other_branch_stops_at_a_task_without_a_recorded_outcome() {
        let run = dry_run("Reserve TaskSucceeded", &succeeded(r#"{"price": 500}"#)).unwrap();
        assert_eq!((run.status, names(&run)), (Status::Running, vec!["Cheap?", "Approve"]));
        assert_eq!(run.unknown, ["Approve"]);
    }

    #[test]
    fn errors_are_caught_or_tried_again_until_they_end_the_workflow() {
        let run = dry_run("Charge TaskSucceeded", &failed("Declined")).unwrap();
        assert_eq!((run.status, names(&run)), (Status::Failed, vec!["Apologize"]));
        let run = dry_run("Charge TaskSucceeded", &failed("Busy")).unwrap();
        let attempts = run.history.iter().filter(|entry| entry.event == "TaskFailed").count();
        assert_eq!((run.status, attempts), (Status::Failed, 3));
    }

    #[test]
    fn events_without_a_task_are_refused() {
        assert!(matches!(dry_run("Later WaitStateEntered", &failed("Busy")), Err(DryRunError::NoTask { .. })));
        let outside = run(ORDER, &details(), &journal(), 0, &failed("Busy")).unwrap();
        assert!(matches!(outside, Err(DryRunError::NoEvent { event: 0, .. })));
        assert!(matches!(check(&succeeded("{")), Err(DryRunError::Output(_))));
    }
}
