//! Reads from the journal of an instance which keys and results its replacement inherits.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_states::execution::{TaskId, TaskRequest};
use tiebeam_wire::codec::DecodeError;

use crate::continuation;
use crate::event::{Event, RecordedEvent, effective};
use crate::execution::ExecutionState;
use crate::history::{self, ReplayError};
use crate::inheritance::{EarlierTask, Inheritance};
use crate::query::InstanceDetails;
use crate::task::child_id;

/// Returns the keys of the steps that the code of instance `id` has begun and not undone.
pub(crate) fn of_code(id: &str, journal: &[RecordedEvent]) -> Result<Inheritance, DecodeError> {
    let events = || journal.iter().map(|recorded| &recorded.event);
    let run_number = continuation::run_number(events().next());

    let mut inheritance = Inheritance::from_events(events())?;
    // A step that a retry has undone may have had its effect, too.
    for event in events() {
        match event {
            Event::StepStarted { step, .. } => {
                inheritance.steps.entry(step.clone()).or_insert_with(|| continuation::step_key(id, run_number, step));
            }
            Event::CompensationCompleted { step } => drop(inheritance.steps.remove(step)),
            _ => {}
        }
    }
    Ok(inheritance)
}

/// Adds the tasks that an execution has begun and not undone to `inheritance`.
pub(crate) fn of_execution(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
    mut inheritance: Inheritance,
) -> Result<Inheritance, ReplayError> {
    let mut replay = history::execution(source, details)?;
    let mut begun = BegunTasks::default();
    for recorded in effective(journal) {
        begun.note_event(&replay, &recorded.event);
        replay.apply(recorded.at_ms, &recorded.event)?;
        begun.note_new_tasks(&replay);
    }

    // The instance may be a replacement itself, and have ended before it reached all that it had inherited.
    for task in begun.by_entry.into_values().chain(replay.inheritance().unclaimed().cloned()) {
        inheritance.push(task);
    }
    Ok(inheritance)
}

/// The tasks that a replay has passed.
#[derive(Default)]
struct BegunTasks {
    /// By the entry into their state, which all attempts share.
    by_entry: BTreeMap<u64, EarlierTask>,
    /// The attempts whose result came from a worker, a callback or a child.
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
                    && let Some(earlier) = self.by_entry.get_mut(&request.entry)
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
            let Some(site) = replay.site(request) else { continue };
            if child_id(request, &request.token).is_some() {
                self.delegated.insert(*id);
            }

            let task = match replay.inheritance().claimed(request.entry) {
                Some(inherited) => EarlierTask { site, ..inherited.clone() },
                None => EarlierTask { site, key: inheritable_key(replay, request), result: None },
            };
            self.by_entry.insert(request.entry, task);
        }
    }
}

/// Returns [`EarlierTask::key`].
fn inheritable_key(replay: &ExecutionState, request: &TaskRequest) -> Option<String> {
    if request.resource.waits_for_token() {
        return None;
    }
    Some(child_id(request, &request.token).unwrap_or_else(|| replay.key(request)))
}
