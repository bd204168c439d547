//! The history of an instance in a readable form.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_states::execution::{MapRunReport, Outcome};
use tiebeam_states::history::HistoryEvent;
use tiebeam_states::value::{Fields, Value};

use crate::client::WorkflowsError;
use crate::compaction;
use crate::compensation::{self, Action, Request};
use crate::continuation;
use crate::definition::{DefinitionProblem, declared_events_max, parse_definition};
use crate::event::{Event, RecordedEvent, effective};
use crate::execution::{Budget, ExecutionState, InvalidInput, Mismatch};
use crate::failure::Failure;
use crate::partition::Start;
use crate::query::InstanceDetails;

/// How much of an execution is replayed to find its error and cause.
const FAILURE_REPLAY: Budget = Budget { time: Duration::from_secs(5), steps: u32::MAX };

/// An entry in the history of an instance.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryEntry {
    /// When it was recorded, in milliseconds since 1970; 0 if version 0.1.0 recorded it.
    pub at_ms: i64,
    /// The node that ran the instance then; 0 if version 0.1.0 recorded it.
    pub node: u64,
    /// The Raft term in which that node led.
    pub term: u64,
    /// The type of the event: for deployed definitions the name in AWS Step Functions, for code the name of the
    /// journal's event.
    pub event: String,
    /// The state or step that the event belongs to; empty if it belongs to the whole instance.
    pub name: String,
    /// The details, as a JSON object.
    pub details: Value,
}

/// The facts about an execution that only a replay gives.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExecutionReport {
    /// Its map runs, in the order of their starts.
    pub map_runs: Vec<MapRunReport>,
    /// Whether a redrive would continue it.
    pub can_redrive: bool,
}

/// Describes why a history can't be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// There is no such instance, or it was removed.
    #[error("there is no workflow {0:?}")]
    Unknown(String),
    /// The instance finished so long ago that its history was removed.
    #[error("the history of workflow {0:?} was removed; only the newest histories are kept")]
    Removed(String),
    /// The version that the instance ran was removed.
    #[error("the history can't be shown, because version {version} of definition {name:?} was removed")]
    NoDefinition {
        /// The name of the definition that the instance has run.
        name: String,
        /// Which version.
        version: u32,
    },
    /// The journal doesn't match the definition.
    #[error("the journal of workflow {id:?} can't be read: {reason}")]
    Replay {
        /// Which instance.
        id: String,
        /// How the journal differs from what the definition does.
        reason: String,
    },
    /// A partition gave no answer.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl HistoryError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Workflows(error) => error.is_retryable(),
            _ => false,
        }
    }
}

/// Why the journal of an instance can't be replayed with its definition. Users get it as [`HistoryError::Replay`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    /// The first problem that this release finds in the definition.
    #[error("{0}")]
    Definition(Box<DefinitionProblem>),
    #[error("the definition can't be read")]
    UnreadableDefinition,
    #[error(transparent)]
    Input(#[from] InvalidInput),
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
}

/// The history of an instance of code: its journal.
pub(crate) fn of_code(journal: &[RecordedEvent]) -> Vec<HistoryEntry> {
    journal.iter().map(of_event).collect()
}

/// Prepares the execution of an instance.
pub(crate) fn execution(source: &str, details: &InstanceDetails) -> Result<ExecutionState, ReplayError> {
    let machine = parse_definition(source).map_err(|problems| match problems.into_iter().next() {
        Some(first) => ReplayError::Definition(Box::new(first)),
        None => ReplayError::UnreadableDefinition,
    })?;

    let start = Start {
        definition: details.view.definition.clone(),
        version: details.version,
        input: details.input.clone(),
        at_ms: details.started_ms,
    };
    Ok(ExecutionState::new(Arc::new(machine), &details.view.id, &start)?.with_events_max(declared_events_max(source)))
}

/// Returns the events that AWS Step Functions would have recorded, without those that a retry has undone.
pub(crate) fn events_of_execution(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<Vec<HistoryEvent>, ReplayError> {
    let mut replay = execution(source, details)?;
    let mut events = Vec::new();
    for recorded in effective(journal) {
        events.extend(replay.apply(recorded.at_ms, &recorded.event)?);
    }
    Ok(events)
}

pub(crate) fn report(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<ExecutionReport, ReplayError> {
    let mut replay = execution(source, details)?;
    replay.record_iterations();
    for recorded in effective(journal) {
        replay.apply(recorded.at_ms, &recorded.event)?;
    }
    let Some(execution) = replay.interpreter() else { return Ok(ExecutionReport::default()) };
    Ok(ExecutionReport { map_runs: execution.map_runs().to_vec(), can_redrive: execution.can_redrive() })
}

/// Returns the history of an instance of a definition, by replaying its journal.
pub(crate) fn of_execution(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<Vec<HistoryEntry>, ReplayError> {
    Ok(entries_with_positions(source, details, journal, |_, _| {})?.into_iter().map(|(_, entry)| entry).collect())
}

/// Returns, for each entry of that history, the position of the event in the journal that led to it.
pub(crate) fn positions(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<Vec<usize>, ReplayError> {
    Ok(entries_with_positions(source, details, journal, |_, _| {})?.into_iter().map(|(position, _)| position).collect())
}

/// Returns the history with the position of the event in the journal that led to each entry. Calls `before` with each
/// position and the execution before that event.
pub(crate) fn entries_with_positions(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
    mut before: impl FnMut(usize, &ExecutionState),
) -> Result<Vec<(usize, HistoryEntry)>, ReplayError> {
    let mut replay = execution(source, details)?;
    let mut history = Vec::new();
    let mut states = HashMap::new();
    for (position, recorded) in journal.iter().enumerate() {
        if matches!(recorded.event, Event::Retried { from } if (from as usize) < position) {
            replay = execution(source, details)?;
            states = HashMap::new();
            for earlier in effective(&journal[..=position]) {
                // This event is in the history already. It is replayed only to restore the states.
                entries(&mut replay, earlier, &mut states)?;
            }
        }
        before(position, &replay);
        history.extend(entries(&mut replay, recorded, &mut states)?.into_iter().map(|entry| (position, entry)));
    }
    Ok(history)
}

/// Returns whether an execution would run compensations if it failed after these events, or already runs them.
pub(crate) fn needs_compensation(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<bool, ReplayError> {
    let mut replay = execution(source, details)?;
    for recorded in journal {
        replay.apply(recorded.at_ms, &recorded.event)?;
    }
    Ok(replay.needs_compensation() || replay.compensating_step().is_some())
}

/// Returns the error and the cause with which an execution failed, which its journal has only as one truncated text.
/// Returns `None` if it ended otherwise, or if the replay takes too long.
pub(crate) fn failure(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<Option<Failure>, ReplayError> {
    let mut replay = execution(source, details)?;
    let mut left = FAILURE_REPLAY;
    for recorded in effective(journal) {
        let work = replay.begin(recorded.at_ms, &recorded.event)?;
        let Some(mut work) = work else { continue };
        left = work.run(left);
        if !work.is_done() {
            return Ok(None);
        }
        replay.collect(&mut work);
        replay.finish(work);
    }

    let outcome = match replay.outcome() {
        Some(Outcome::Compensated(outcome)) => Some(&**outcome),
        outcome => outcome,
    };
    Ok(match outcome {
        Some(Outcome::Failed { error, cause }) => Some(Failure::new(error.as_deref(), cause.as_deref())),
        Some(Outcome::Aborted) => replay.cancel_reason().map(Failure::from_reason),
        _ => None,
    })
}

/// Returns the entries that an event of the journal adds to the history.
pub(crate) fn entries(
    replay: &mut ExecutionState,
    recorded: &RecordedEvent,
    states: &mut States,
) -> Result<Vec<HistoryEntry>, ReplayError> {
    let events = replay.apply(recorded.at_ms, &recorded.event)?;
    let mut entries: Vec<HistoryEntry> = events.iter().map(|event| of_history_event(recorded, event, states)).collect();
    if let Some(request) = Request::from_event(&recorded.event) {
        entries.insert(0, HistoryEntry { name: request.step.name, ..of_event(recorded) });
    }
    // The interpreter doesn't know these events, except for a retry that is a redrive.
    if matches!(
        recorded.event,
        Event::TasksRestarted { .. } | Event::Stuck { .. } | Event::Resumed | Event::Retried { .. }
    ) && events.is_empty()
    {
        entries.push(of_event(recorded));
    }
    Ok(entries)
}

/// The state of each event of a history, by the event's id.
pub(crate) type States = HashMap<u64, NestedState>;

#[derive(Clone)]
pub(crate) struct NestedState {
    name: Arc<str>,
    /// The `Parallel` or `Map` state that contains it.
    parent: Option<Arc<Self>>,
}

fn of_history_event(recorded: &RecordedEvent, event: &HistoryEvent, states: &mut States) -> HistoryEntry {
    let json = event.to_value();
    let fields = json.as_object().into_iter().flatten();
    let details = fields.filter(|(key, _)| key.ends_with("EventDetails")).find_map(|(_, details)| details.as_object());
    let text = |name: &str| Some(Arc::from(details?.get(name)?.as_str()?));
    let kind = json.get("type").and_then(Value::as_str).unwrap_or_default();

    let previous = states.get(&event.previous);
    let mut parent = previous.and_then(|state| state.parent.clone());
    let name = match kind {
        // The events that end an execution follow an event of a state, but don't belong to it.
        _ if kind.starts_with("Execution") => None,
        // They follow the last event of a branch or item.
        "ParallelStateSucceeded" | "MapStateSucceeded" => parent.as_ref().map(|parent| Arc::clone(&parent.name)),
        _ if kind.ends_with("StateAborted") || kind == "MapRunAborted" => event.kind.aborted_state(),
        _ => text("name").or_else(|| text("state")).or_else(|| Some(Arc::clone(&previous?.name))),
    };

    if let Some(name) = name.clone() {
        if matches!(kind, "ParallelStateStarted" | "MapStateStarted") {
            parent = Some(Arc::new(NestedState { name: Arc::clone(&name), parent }));
        } else if kind.ends_with("StateExited") {
            parent = parent_of(&name, parent);
        }
        states.insert(event.id, NestedState { name, parent });
    }

    let is_archived = compaction::part(compaction::HISTORY, &recorded.event).is_some();
    HistoryEntry {
        at_ms: if is_archived { event.at_ms } else { recorded.at_ms },
        node: recorded.node,
        term: recorded.term,
        event: kind.to_owned(),
        name: name.map_or_else(String::new, |name| name.to_string()),
        details: details.map_or_else(Value::empty_object, simplify_details),
    }
}

/// Returns the parent of the state `name`, which is `innermost` or contains it. If it is neither, its parent is
/// `innermost`.
fn parent_of(name: &Arc<str>, innermost: Option<Arc<NestedState>>) -> Option<Arc<NestedState>> {
    let parents = std::iter::successors(innermost.as_ref(), |state| state.parent.as_ref());
    match parents.filter(|state| state.name == *name).last() {
        Some(state) => state.parent.clone(),
        None => innermost,
    }
}

/// Returns the details with payloads as values and not as text. Leaves out fields that are empty or that
/// [`HistoryEntry`] has separately.
fn simplify_details(details: &Fields) -> Value {
    let kept = details.iter().filter(|(key, value)| {
        !key.ends_with("Details") && !matches!(&***key, "name" | "state") && value.as_str() != Some("")
    });
    let payload = |(key, value): (&Arc<str>, &Value)| {
        let parsed = match (&**key, value.as_str()) {
            ("input" | "output" | "parameters", Some(text)) => Value::parse(text).ok(),
            _ => None,
        };
        (Arc::clone(key), parsed.unwrap_or_else(|| value.clone()))
    };
    kept.map(payload).collect::<Fields>().into()
}

fn of_event(recorded: &RecordedEvent) -> HistoryEntry {
    let text = |text: &str| Value::from(text);
    let number = |number: u32| Value::from(u64::from(number));
    let bytes = |bytes: &[u8]| Value::from(&*String::from_utf8_lossy(bytes));

    let (event, name, details): (_, String, Vec<(&str, Value)>) = match &recorded.event {
        Event::StepStarted { step, compensable, .. } => {
            ("StepStarted", step.to_string(), vec![("compensable", Value::from(*compensable))])
        }
        Event::StepFailed { step, attempt, error, last, .. } => {
            let details = vec![("attempt", number(*attempt)), ("error", text(error)), ("last", Value::from(*last))];
            match compensation::undone_step(step) {
                Some(undone) => ("CompensationFailed", undone.to_string(), details),
                None => ("StepFailed", step.to_string(), details),
            }
        }
        event if let Some((run_number, _)) = continuation::run_begun_by(event) => {
            ("ContinuedAsNew", String::new(), vec![("run", number(run_number))])
        }
        event if let Some(request) = Request::from_event(event) => match request.action {
            Action::Retry => ("CompensationRetried", request.step.to_string(), Vec::new()),
            Action::Skip => ("CompensationSkipped", request.step.to_string(), vec![("note", text(&request.note))]),
        },
        Event::StepCompleted { step, attempt, result } => {
            let result = crate::wf::shown_result(step, result).map(|result| ("result", result));
            ("StepCompleted", step.to_string(), [("attempt", number(*attempt))].into_iter().chain(result).collect())
        }
        Event::CompensationStarted { step, .. } => ("CompensationStarted", step.to_string(), Vec::new()),
        Event::CompensationCompleted { step } => ("CompensationCompleted", step.to_string(), Vec::new()),
        Event::Completed { result } => ("Completed", String::new(), vec![("result", bytes(result))]),
        Event::Compensated { error } => ("Compensated", String::new(), vec![("error", text(error))]),
        Event::Failed { error } => ("Failed", String::new(), vec![("error", text(error))]),
        Event::Stuck { reason } => ("Stuck", String::new(), vec![("reason", text(reason))]),
        Event::Resumed => ("Resumed", String::new(), Vec::new()),
        Event::TasksRestarted { count } => ("TasksRestarted", String::new(), vec![("count", number(*count))]),
        Event::ExecutionStarted { .. } => ("ExecutionStarted", String::new(), Vec::new()),
        Event::TaskSucceeded { output, .. } => ("TaskSucceeded", String::new(), vec![("output", bytes(output))]),
        Event::TaskFailed { error, cause, .. } => {
            ("TaskFailed", String::new(), vec![("error", text(error)), ("cause", text(cause))])
        }
        Event::TimerFired { .. } => ("TimerFired", String::new(), Vec::new()),
        Event::TaskAwaited { activity, .. } => ("TaskAwaited", activity.clone(), Vec::new()),
        Event::TaskDropped { .. } => ("TaskDropped", String::new(), Vec::new()),
        Event::TaskStarted { worker, .. } => ("TaskStarted", String::new(), vec![("worker", text(worker))]),
        Event::TaskSubmitted { output, .. } => ("TaskSubmitted", String::new(), vec![("output", bytes(output))]),
        Event::TaskHeartbeat { .. } => ("TaskHeartbeat", String::new(), Vec::new()),
        Event::CancelRequested { reason } => ("CancelRequested", String::new(), vec![("reason", text(reason))]),
        Event::Cancelled { reason } => ("Cancelled", String::new(), vec![("reason", text(reason))]),
        Event::Retried { from } => ("Retried", String::new(), vec![("undone_from", number(from.saturating_add(1)))]),
    };

    let details = Value::object(details);
    let RecordedEvent { at_ms, node, term, .. } = *recorded;
    HistoryEntry { at_ms, node, term, event: event.to_owned(), name, details }
}
