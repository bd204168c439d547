//! Reads from the journal of an instance which keys and results its replacement inherits.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_states::execution::{TaskId, TaskRequest};
use tiebeam_wire::codec::DecodeError;

use crate::continuation;
use crate::event::{Event, RecordedEvent, effective};
use crate::execution::{ExecutionState, request_id};
use crate::history::{self, ReplayError};
use crate::inheritance::{EarlierTask, Inheritance, RequestId};
use crate::query::InstanceDetails;
use crate::task::{child_id, signal_name};
use crate::wf::{StepRequests, has_inherited_result};

/// Returns the steps that the code of an instance has begun and not undone.
pub(crate) fn of_code(details: &InstanceDetails, journal: &[RecordedEvent]) -> Result<Inheritance, DecodeError> {
    let events = || journal.iter().map(|recorded| &recorded.event);
    let run_number = continuation::run_number(events().next());

    // A step that a retry has undone may have had its effect, too.
    let mut begun = BTreeMap::new();
    let mut undone = BTreeSet::new();
    let mut results = BTreeMap::new();
    for event in events() {
        match event {
            Event::StepStarted { step, args, .. } => drop(begun.insert(step, args)),
            Event::CompensationCompleted { step } => drop(undone.insert(step)),
            Event::StepCompleted { step, result, .. } if has_inherited_result(step) => {
                results.insert(step, result.clone());
            }
            _ => {}
        }
    }

    // The instance may be a replacement itself.
    let mut inherited = Inheritance::from_events(events())?;
    let mut inheritance = Inheritance::default();
    let requests = StepRequests::new(&details.input);
    for (step, args) in begun {
        let request = requests.id(step, args);
        let earlier = inherited.take(&request).unwrap_or_default();
        if !undone.contains(step) {
            let key = earlier.key.unwrap_or_else(|| continuation::step_key(&details.view.id, run_number, step));
            inheritance.push(request, EarlierTask { key: Some(key), result: results.remove(step).or(earlier.result) });
        }
    }

    inheritance.push_unclaimed(&inherited);
    Ok(inheritance)
}

/// Returns the tasks that an execution has begun and not undone.
pub(crate) fn of_execution(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<Inheritance, ReplayError> {
    let mut replay = history::execution(source, details)?;
    replay.record_environments();
    let mut begun = BegunTasks::default();
    for recorded in effective(journal) {
        begun.note_event(&replay, &recorded.event);
        replay.apply(recorded.at_ms, &recorded.event)?;
        begun.note_new_tasks(&replay);
    }
    let Some(execution) = replay.interpreter() else { return Ok(replay.inheritance().clone()) };

    let mut tasks = begun.by_entry;
    tasks.retain(|entry, (_, task)| {
        task.result.is_some() || (task.key.is_some() && !execution.has_request_ended(*entry))
    });

    let mut inheritance = Inheritance::default();
    inheritance.environments = execution.recorded_environments(&|entry| tasks.contains_key(&entry));
    for (request, task) in tasks.into_values() {
        inheritance.push(request, task);
    }
    // The instance may be a replacement itself, and have ended before it reached all that it had inherited.
    inheritance.push_unclaimed(replay.inheritance());
    Ok(inheritance)
}

/// The tasks that a replay has passed.
#[derive(Default)]
struct BegunTasks {
    /// By the entry into their state, which all attempts share.
    by_entry: BTreeMap<u64, (RequestId, EarlierTask)>,
    /// The attempts whose result came from a worker, a callback, a child or a signal.
    delegated: BTreeSet<TaskId>,
    /// The lowest task that hasn't been noted.
    next_task: u64,
}

impl BegunTasks {
    /// Notes an event that `replay` has yet to apply.
    fn note_event(&mut self, replay: &ExecutionState, event: &Event) {
        match event {
            Event::TaskAwaited { task, .. } => drop(self.delegated.insert(TaskId(*task))),
            Event::TaskSucceeded { task, output } => {
                let Some(request) = replay.tasks().get(&TaskId(*task)) else { return };
                if request.is_compensation {
                    self.by_entry.remove(&request.entry);
                } else if self.delegated.contains(&request.id)
                    && let Some((_, earlier)) = self.by_entry.get_mut(&request.entry)
                {
                    earlier.result = Some(output.clone());
                }
            }
            _ => {}
        }
    }

    fn note_new_tasks(&mut self, replay: &ExecutionState) {
        for (id, request) in replay.tasks().range(TaskId(self.next_task)..) {
            self.next_task = id.0 + 1;
            let Some(request_id) = request_id(request) else { continue };

            // A report that was passed on ends a callback before the journal says that it is awaited.
            if request.resource.waits_for_token()
                || child_id(request, &request.token).is_some()
                || signal_name(request.resource.name()).is_some()
            {
                self.delegated.insert(*id);
            }

            let result = replay.inheritance().claimed(request.entry).and_then(|inherited| inherited.result.clone());
            let task = EarlierTask { key: inheritable_key(replay, request), result };
            self.by_entry.insert(request.entry, (request_id, task));
        }
    }
}

/// Returns [`EarlierTask::key`].
fn inheritable_key(replay: &ExecutionState, request: &TaskRequest) -> Option<String> {
    let Some(child) = child_id(request, &request.token) else { return Some(replay.key(request)) };
    if request.resource.waits_for_token() {
        // Each attempt starts a child of its own, with a token of its own.
        return None;
    }

    let inherited = replay.inheritance().claimed(request.entry).and_then(|inherited| inherited.key.clone());
    Some(inherited.unwrap_or(child))
}
