//! Connects the tasks of an execution to earlier work: that of the instance which it replaces, and the children that it
//! had before a redrive.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tiebeam_states::execution::{TaskId, TaskRequest};

use super::{ExecutionState, Mismatch};
use crate::event::Event;
use crate::inheritance::{INHERITANCE, Inheritance, RequestId};
use crate::task::{START_EXECUTION_PREFIX, child_id, is_file_task, signal_name};

/// The earlier work that an execution knows of.
#[derive(Debug, Default)]
pub(super) struct Predecessors {
    pub(super) inheritance: Inheritance,
    /// The lowest task that hasn't been looked up.
    next_task: u64,
    /// Tasks that have inherited a result. They may have ended.
    answered: VecDeque<TaskId>,
    /// The token of the last attempt to start a child, by the entry into its state.
    child_tokens: BTreeMap<u64, Arc<str>>,
    /// The same, as it was at the first redrive after that entry.
    redriven_tokens: BTreeMap<u64, Arc<str>>,
}

impl Predecessors {
    pub(super) fn note_redrive(&mut self) {
        for (entry, token) in &self.child_tokens {
            self.redriven_tokens.entry(*entry).or_insert_with(|| Arc::clone(token));
        }
    }

    /// Forgets the children of the state entries that `is_open` doesn't select.
    pub(super) fn retain_children(&mut self, is_open: impl Fn(&u64) -> bool) {
        self.child_tokens.retain(|entry, _| is_open(entry));
        self.redriven_tokens.retain(|entry, _| is_open(entry));
    }
}

impl ExecutionState {
    /// Takes over the inheritance that ends with `event`, if one does.
    pub(super) fn read_inheritance(&mut self, event: &Event) -> Result<(), Mismatch> {
        let Some(bytes) = self.join(INHERITANCE, event) else { return Ok(()) };
        let unreadable = |_| Mismatch { what: "an unreadable table of idempotency keys".to_owned() };
        self.predecessors.inheritance = Inheritance::decode(&bytes).map_err(unreadable)?;
        Ok(())
    }

    /// Looks up the tasks that have begun since the last call. It is called between events, so that each replay gives
    /// the same result.
    pub(super) fn find_predecessors(&mut self) {
        for (id, request) in self.tasks.range(TaskId(self.predecessors.next_task)..) {
            self.predecessors.next_task = id.0 + 1;
            if !request.is_compensation && request.resource.name().starts_with(START_EXECUTION_PREFIX) {
                self.predecessors.child_tokens.insert(request.entry, Arc::clone(&request.token));
            }

            let inheritance = &mut self.predecessors.inheritance;
            if inheritance.is_empty() {
                continue;
            }
            let Some(request_id) = request_id(request) else { continue };
            let Some(earlier) = inheritance.claim(request.entry, &request_id) else {
                tracing::debug!(
                    instance = &*self.identity.id,
                    state = request_id.name,
                    "request is new, and so is its key"
                );
                continue;
            };

            if let Some((execution, key)) = self.execution.as_mut().zip(earlier.key.clone()) {
                execution.inherit_key(request.entry, key);
            }
            if earlier.result.is_some() && request.attempt == 1 {
                self.predecessors.answered.push_back(*id);
            }
        }
    }

    pub(crate) const fn inheritance(&self) -> &Inheritance {
        &self.predecessors.inheritance
    }

    /// Returns the end of a task whose result is inherited, if the execution waits for one.
    pub(crate) fn next_inherited_result(&mut self) -> Option<Event> {
        loop {
            let task = self.predecessors.answered.pop_front()?;
            if let Some(request) = self.tasks.get(&task) {
                let output = self.inheritance().claimed(request.entry)?.result.clone()?;
                return Some(Event::TaskSucceeded { task: task.0, output });
            }
        }
    }

    /// Returns the idempotency key of a task.
    pub(crate) fn key(&self, request: &TaskRequest) -> String {
        let key = self.execution.as_ref().map(|execution| execution.key(request.entry)).unwrap_or_default();
        match (request.is_compensation, is_file_task(&request.resource)) {
            (false, false) => key,
            // A map reads and writes several files in one entry into its state.
            (false, true) => format!("{key}/{}", request.id.0),
            (true, false) => format!("{key}/undo"),
            (true, true) => format!("{key}/undo/{}", request.id.0),
        }
    }

    /// Returns the id of the child that has begun the work of this task's child.
    pub(crate) fn earlier_child(&self, request: &TaskRequest) -> Option<String> {
        if request.is_compensation {
            return None;
        }

        if let Some(inherited) = self.inheritance().claimed(request.entry).and_then(|task| task.key.clone()) {
            return Some(inherited);
        }

        let own = child_id(request, &request.token)?;
        if request.input.get("Name").is_some() && self.inheritance().has_child(&own) {
            // The replaced instance gave the child of this name another input.
            return Some(own);
        }

        let token = self.predecessors.redriven_tokens.get(&request.entry)?;
        // A child with a name of its own is continued in place.
        child_id(request, token).filter(|earlier| *earlier != own)
    }
}

/// Returns what identifies the work of a task, or `None` if it is a compensation or moves a file of a map.
pub(crate) fn request_id(request: &TaskRequest) -> Option<RequestId> {
    if request.is_compensation || is_file_task(&request.resource) {
        return None;
    }

    let resource = request.resource.name();
    if signal_name(resource).is_some() {
        return Some(RequestId::of_signal(resource));
    }
    Some(RequestId { name: request.state.to_string(), hash: request.work_hash() })
}
