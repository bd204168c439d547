//! Tasks: starting them, and handling their outcomes.

use std::sync::Arc;

use super::branch::{BranchId, Pending, Purpose, RunningTask};
use super::states::AttemptValues;
use super::{Execution, Output, Revision, TaskId, TaskRequest};
use crate::definition::{Operand, OperandValue, Resource, Selector, State, StateKind, Task};
use crate::evaluation::unexpected;
use crate::failure::{Failure, names};
use crate::history::{HistoryKind, TaskEvent, TaskTarget};
use crate::limits::{BRANCH_INPUT_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::random::Random;
use crate::value::Value;

/// Returns the target of a task as it appears in histories.
fn target(resource: &Resource) -> TaskTarget {
    match resource {
        Resource::Lambda(_) => TaskTarget::Lambda,
        Resource::Activity(_) => TaskTarget::Activity,
        Resource::Service { service, action, .. } => {
            TaskTarget::Service { resource_type: Arc::clone(service), resource: Arc::clone(action) }
        }
        Resource::Other(_) => {
            TaskTarget::Service { resource_type: "custom".into(), resource: resource.redacted_name().into() }
        }
    }
}

impl Execution {
    /// Returns the token of a new task. It contains the execution's id, so that a report with it finds its execution.
    pub(super) fn next_token(&mut self) -> Arc<str> {
        let uuid = if self.revision < Revision::Third {
            self.random.uuid()
        } else {
            // After a recovery or a restore, the execution may take another course, while a worker still has a token
            // from the lost one.
            Random::new([self.random.next(), self.random.next() ^ self.now_ms.cast_unsigned()]).uuid()
        };
        format!("{}/{uuid}", self.identity.id).into()
    }

    pub(super) fn start_task(&mut self, id: BranchId, state: &State, task: &Task) -> Result<(), Failure> {
        let (token, input) = self.attempt_request(id, state, &task.resource)?;
        if input.is_longer_than(PAYLOAD_BYTES_MAX) {
            return Err(Failure::too_large("input", &state.name));
        }

        let timeout_seconds = self.positive_seconds(id, task.timeout_seconds.as_ref())?;
        let heartbeat_seconds = self.positive_seconds(id, task.heartbeat_seconds.as_ref())?;
        let credentials = match &task.credentials {
            Some(template) => Some(self.evaluate(id, AttemptValues::default(), |scope| {
                scope.template(template, scope.input, "Credentials")
            })?),
            None => None,
        };
        if credentials.as_ref().is_some_and(|credentials| credentials.is_longer_than(BRANCH_INPUT_BYTES_MAX)) {
            return Err(Failure::too_large("input", &state.name));
        }

        let target = target(&task.resource);
        let scheduled = TaskEvent::Scheduled {
            resource: task.resource.redacted_name().into(),
            input: input.clone(),
            region: Arc::clone(&self.identity.region),
            timeout_seconds,
            heartbeat_seconds,
            credentials: credentials.as_ref().map(|value| match value.get("RoleArn") {
                Some(role) => Value::object([("roleArn", role.clone())]),
                None => value.clone(),
            }),
        };
        self.record_next_event(id, HistoryKind::Task { target: target.clone(), event: scheduled });

        // An activity starts when a worker asks for it, anything else at once.
        let is_started = target != TaskTarget::Activity;
        if is_started {
            self.record_next_event(id, HistoryKind::Task { target, event: TaskEvent::Started { worker: None } });
        }

        let task_id = TaskId(self.next_id());
        self.tasks.insert(task_id, id);
        let (entry, attempt) = self.entry_and_attempt(id);
        let resource = task.resource.clone();
        let state = Arc::clone(&state.name);
        self.track_attempt(id, task, &input);

        if let Some(payload) = self.read_returned_signal(id) {
            self.task_succeeded(task_id, payload);
            return Ok(());
        }

        let request = TaskRequest {
            id: task_id,
            state,
            entry,
            attempt,
            resource,
            input,
            token,
            credentials,
            timeout_seconds,
            is_compensation: false,
        };
        self.track_callback(id, &request);
        self.outputs.push(Output::StartTask(Box::new(request)));

        let running = RunningTask { id: task_id, timeout: None, heartbeat: None, timeout_seconds, heartbeat_seconds };
        self.set_pending(id, Pending::Task(running));
        if is_started || self.revision == Revision::First {
            self.start_task_timers(id);
        }
        Ok(())
    }

    /// Sets those timers of a branch's task that don't run yet.
    fn start_task_timers(&mut self, id: BranchId) {
        let Some(Pending::Task(running)) = self.branches.get(&id).map(|branch| &branch.pending) else { return };
        let mut running = running.clone();
        let mut timer = |purpose, seconds: Option<u64>| {
            seconds.map(|seconds| self.set_timer(id, purpose, self.after_seconds(seconds)))
        };
        running.timeout = running.timeout.or_else(|| timer(Purpose::TaskTimeout, running.timeout_seconds));
        running.heartbeat = running.heartbeat.or_else(|| timer(Purpose::TaskHeartbeat, running.heartbeat_seconds));
        self.set_pending(id, Pending::Task(running));
    }

    /// Returns the entry into the state that a branch is in, and the number of the attempt that begins, from 1.
    pub(super) fn entry_and_attempt(&self, id: BranchId) -> (u64, u64) {
        self.branches.get(&id).map_or((0, 1), |branch| (branch.entry, 1 + branch.retries.iter().sum::<u64>()))
    }

    fn positive_seconds(&mut self, id: BranchId, operand: Option<&Operand>) -> Result<Option<u64>, Failure> {
        let Some(operand) = operand else { return Ok(None) };
        if let OperandValue::Source(source) = &operand.value {
            // Evaluate this first, so that a missing value is reported as one of the state's input.
            self.evaluate(id, AttemptValues::default(), |scope| {
                scope.select(&Selector::Source(source.clone()), scope.input)
            })?;
        }
        let seconds = self.evaluate(id, AttemptValues::default(), |scope| scope.integer(operand, scope.input))?;
        let positive = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
        positive.map(Some).ok_or_else(|| unexpected(operand, "positive integer", &seconds.into()))
    }

    /// The branch that waits for a task, and how the history names the task.
    fn task(&self, task: TaskId) -> Option<(BranchId, TaskTarget)> {
        let id = *self.tasks.get(&task)?;
        match &self.branches.get(&id)?.state().kind {
            StateKind::Task(task) => Some((id, target(&task.resource))),
            _ => None,
        }
    }

    /// Removes a task that has ended.
    fn end_task(&mut self, task: TaskId) -> Option<(BranchId, TaskTarget)> {
        let found = self.task(task)?;
        self.tasks.remove(&task);
        if let Some(branch) = self.branches.get_mut(&found.0)
            && let Pending::Task(running) = std::mem::take(&mut branch.pending)
        {
            self.cancel_task_timers(&running);
        }
        Some(found)
    }

    pub(super) fn task_started(&mut self, task: TaskId, worker: Option<Arc<str>>) {
        self.track_delivery(task);
        if let Some((id, target @ TaskTarget::Activity)) = self.task(task) {
            self.record_next_event(id, HistoryKind::Task { target, event: TaskEvent::Started { worker } });
            self.start_task_timers(id);
        }
    }

    /// Stops the timeouts of an activity's task that never reached its worker. They begin anew with the next worker.
    pub fn release_task(&mut self, task: TaskId) {
        if self.revision == Revision::First {
            // Its timeouts include the wait for a worker.
            return;
        }
        let Some((id, TaskTarget::Activity)) = self.task(task) else { return };
        let Some(Pending::Task(running)) = self.branches.get(&id).map(|branch| &branch.pending) else { return };
        let running = running.clone();
        self.cancel_task_timers(&running);
        self.set_pending(id, Pending::Task(RunningTask { timeout: None, heartbeat: None, ..running }));
    }

    pub(super) fn task_submitted(&mut self, task: TaskId, output: Value) {
        self.part_read(task, &output);
        self.track_delivery(task);
        if let Some((id, target @ TaskTarget::Service { .. })) = self.task(task) {
            self.record_next_event(id, HistoryKind::Task { target, event: TaskEvent::Submitted { output } });
        }
    }

    pub(super) fn task_heartbeat(&mut self, task: TaskId) {
        let Some((id, _)) = self.task(task) else { return };
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let Pending::Task(running) = &mut branch.pending else { return };
        let (Some(timer), Some(seconds)) = (running.heartbeat.take(), running.heartbeat_seconds) else { return };
        self.cancel_timer(timer);
        let timer = self.set_timer(id, Purpose::TaskHeartbeat, self.after_seconds(seconds));
        if let Some(branch) = self.branches.get_mut(&id)
            && let Pending::Task(running) = &mut branch.pending
        {
            running.heartbeat = Some(timer);
        }
    }

    pub(super) fn task_succeeded(&mut self, task: TaskId, output: Value) {
        if let Some(id) = self.file_task(task) {
            return self.end_file_task(id, task, Ok(output));
        }

        let Some((id, target)) = self.end_task(task) else { return };
        self.track_success(id, &output);

        if output.encoded_len() > PAYLOAD_BYTES_MAX {
            let name = match &target {
                TaskTarget::Service { resource_type, .. } => Arc::clone(resource_type),
                _ => self.branches.get(&id).map_or_else(
                    || "".into(),
                    |branch| match &branch.state().kind {
                        StateKind::Task(task) => task.resource.name().into(),
                        _ => Arc::clone(&branch.state_name),
                    },
                ),
            };
            let Failure { error, cause, .. } = Failure::too_large("result", &name);
            return self.end_with_failure(id, target, error, cause);
        }

        self.record_next_event(
            id,
            HistoryKind::Task { target, event: TaskEvent::Succeeded { output: output.clone() } },
        );
        self.complete(id, Some(output));
    }

    pub(super) fn task_failed(&mut self, task: TaskId, error: Option<Arc<str>>, cause: Option<Arc<str>>) {
        if let Some(id) = self.file_task(task) {
            return self.end_file_task(id, task, Err(cause.or(error).unwrap_or_default()));
        }
        if let Some((id, target)) = self.end_task(task) {
            self.track_failure(id, &Failure::reported(error.clone(), cause.clone()));
            self.track_callback_failure(id);
            self.end_with_failure(id, target, error, cause);
        }
    }

    fn end_with_failure(&mut self, id: BranchId, target: TaskTarget, error: Option<Arc<str>>, cause: Option<Arc<str>>) {
        let event = TaskEvent::Failed { error: error.clone(), cause: cause.clone() };
        self.record_next_event(id, HistoryKind::Task { target, event });
        self.fail(id, Failure::reported(error, cause));
    }

    pub(super) fn task_timed_out(&mut self, id: BranchId, purpose: Purpose) {
        let Some(branch) = self.branches.get(&id) else { return };
        let Pending::Task(running) = &branch.pending else { return };
        let task = running.id;
        let Some((_, target)) = self.end_task(task) else { return };
        self.outputs.push(Output::CancelTask(task));
        self.track_failure(id, &Failure::timeout(false));
        let event = TaskEvent::TimedOut { error: names::TIMEOUT.into(), cause: None };
        self.record_next_event(id, HistoryKind::Task { target, event });
        self.fail(id, Failure::timeout(purpose == Purpose::TaskHeartbeat));
    }
}
