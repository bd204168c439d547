//! Restores an execution in Amazon States Language from its journal.
//!
//! The engine uses this to continue an execution, and readers to get its history.

mod checkpoint;
mod predecessors;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{
    Event as Input, Execution, Identity, Outcome, Output, PlanError, Revision, TaskId, TaskRequest, TimerId,
};
use tiebeam_states::history::HistoryEvent;
use tiebeam_states::limits::EVENTS_MAX;
use tiebeam_states::value::Value;
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::checksum::crc32c;

pub(crate) use self::checkpoint::CheckpointError;
use self::checkpoint::Uncompacted;
use self::predecessors::Predecessors;
pub(crate) use self::predecessors::request_id;
use crate::compaction::{self, CHECKPOINT};
use crate::compensation::{Action, Request};
use crate::event::{Event, StepId};
use crate::failure::Failure;
use crate::limits::JOURNAL_FULL;
use crate::partition::{LoadedInstance, Start};
use crate::seed_secret::SeedSecret;
use crate::task::{AWS_ARN_PREFIX, START_EXECUTION_PREFIX};

/// The error of an instance that took longer than its state machine allows.
pub(crate) const TIMED_OUT: &str = "States.Timeout: the workflow took longer than its TimeoutSeconds";

/// The name of the signal that changes the limits of a map run, and of the step that records it in the journal.
pub(crate) const UPDATE_MAP_RUN: &str = "tiebeam.update-map-run";

/// The name of the step that precedes the reported failure of a callback. Its result is the number of the task. A retry
/// of the instance undoes only the failure, so the callback gets a new request then.
const REQUEST_ENDED: &str = "tiebeam.request-ended";

/// The upper half of the second word of a seed, if its execution has [`Revision::Second`]. Earlier seeds are random.
const SECOND_REVISION_MARK: u64 = u32::from_be_bytes(*b"REV2") as u64;

/// The same for [`Revision::Third`].
const THIRD_REVISION_MARK: u64 = u32::from_be_bytes(*b"REV3") as u64;

/// The same for [`Revision::Fourth`].
const FOURTH_REVISION_MARK: u64 = u32::from_be_bytes(*b"REV4") as u64;

/// An execution and the tasks and timers that it waits for.
#[derive(Debug)]
pub(crate) struct ExecutionState {
    machine: Arc<StateMachine>,
    identity: Identity,
    input: Value,
    /// When the instance was started.
    started_ms: i64,
    /// None before [`Event::ExecutionStarted`].
    execution: Option<Execution>,
    /// Tasks without an outcome.
    tasks: BTreeMap<TaskId, TaskRequest>,
    /// Timers with the time at which they are due, in milliseconds since 1970.
    timers: BTreeMap<TimerId, i64>,
    /// The timer of the state machine's `TimeoutSeconds`.
    timeout: Option<TimerId>,
    outcome: Option<Outcome>,
    /// When the last event happened.
    last_ms: i64,
    /// The reason that a request to cancel gave, if compensations run because of it.
    cancelled: Option<String>,
    /// The attempts of tasks that start a child, by the entry into their state and whether they compensate.
    attempts: BTreeMap<(u64, bool), Attempts>,
    /// When the instance was last retried or redriven; 0 if never.
    retried_ms: i64,
    /// Whether the last event was a failure or a cancellation. A retry that leaves this event in place is a redrive.
    has_failed: bool,
    records_iterations: bool,
    records_environments: bool,
    events_max: u64,
    /// The parts of an archive or a checkpoint that a replay has passed.
    parts: Vec<u8>,
    /// The activity to which each task was offered, and the worker that took it. A binding can pass any task to an
    /// activity, so the resource doesn't tell.
    offers: BTreeMap<u64, (String, Option<String>)>,
    predecessors: Predecessors,
    /// Only an engine adds to this.
    pub(crate) uncompacted: Uncompacted,
}

/// When the attempts of a task were scheduled, in milliseconds since 1970. Every replay gives the same times.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Attempts {
    pub(crate) first_ms: i64,
    /// A retry of the instance counts as an attempt; a repetition after a takeover doesn't.
    pub(crate) last_ms: i64,
}

/// The interpreter's work for one event. It owns the interpreter meanwhile, so that any thread can run it.
#[derive(Debug)]
pub(crate) struct Work {
    execution: Execution,
    /// The event and its time, until the interpreter has received it.
    input: Option<(i64, Input)>,
    is_done: bool,
}

/// An amount of work. It counts steps too, because time stands still in a simulation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) time: Duration,
    pub(crate) steps: u32,
}

impl Budget {
    pub(crate) const fn is_spent(self) -> bool {
        self.steps == 0 || self.time.is_zero()
    }
}

impl Work {
    /// Works until all is done or the budget is spent, and returns the rest of the budget. A state that was entered is
    /// not interrupted.
    pub(crate) fn run(&mut self, budget: Budget) -> Budget {
        let began = tiebeam_world::now();
        let mut left = budget;
        while !self.is_done && !left.is_spent() {
            match self.input.take() {
                Some((at_ms, input)) => self.execution.receive(at_ms, input),
                None => self.is_done = !self.execution.step(),
            }
            left.time = budget.time.saturating_sub(tiebeam_world::now().since(began));
            left.steps -= 1;
        }
        left
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.is_done
    }
}

/// The journal has an event that this execution never waited for. Another version of the interpreter has written it, or
/// the definition isn't the one that the instance ran.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} is in the journal, but the execution doesn't wait for it at that point")]
pub(crate) struct Mismatch {
    what: String,
}

/// Why bytes are no JSON text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidJson {
    #[error(transparent)]
    Encoding(#[from] std::str::Utf8Error),
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

/// The input of an instance can't be given to its definition.
#[derive(Debug, thiserror::Error)]
#[error("input is no JSON: {cause}")]
pub(crate) struct InvalidInput {
    cause: InvalidJson,
}

impl ExecutionState {
    /// Prepares the execution of instance `id`.
    ///
    /// # Errors
    /// If the input isn't JSON.
    pub(crate) fn new(machine: Arc<StateMachine>, id: &str, start: &Start) -> Result<Self, InvalidInput> {
        let input = parse(&start.input).map_err(|cause| InvalidInput { cause })?;
        let identity = Identity {
            id: id.into(),
            state_machine_id: (&*start.definition).into(),
            role_arn: "".into(),
            redrive_count: Some(0),
            region: "".into(),
            seed: [0; 2],
        };

        Ok(Self {
            machine,
            identity,
            input,
            started_ms: start.at_ms,
            execution: None,
            tasks: BTreeMap::new(),
            timers: BTreeMap::new(),
            timeout: None,
            outcome: None,
            last_ms: 0,
            cancelled: None,
            attempts: BTreeMap::new(),
            retried_ms: 0,
            has_failed: false,
            records_iterations: false,
            records_environments: false,
            events_max: EVENTS_MAX,
            parts: Vec::new(),
            offers: BTreeMap::new(),
            predecessors: Predecessors::default(),
            uncompacted: Uncompacted::default(),
        })
    }

    /// Sets the number of events at which the execution fails.
    pub(crate) const fn with_events_max(mut self, events_max: u64) -> Self {
        self.events_max = events_max;
        self
    }

    /// Makes the interpreter keep the iterations of its map runs. Must be called before the first event.
    pub(crate) const fn record_iterations(&mut self) {
        self.records_iterations = true;
    }

    /// Makes the interpreter keep the data with which a replacement computes the same values. Must be called before the
    /// first event.
    pub(crate) const fn record_environments(&mut self) {
        self.records_environments = true;
    }

    fn new_execution(&mut self, seed: [u64; 2]) -> Execution {
        let identity = Identity { seed, ..self.identity.clone() };
        let revision = match seed[1] >> 32 {
            FOURTH_REVISION_MARK => Revision::Fourth,
            THIRD_REVISION_MARK => Revision::Third,
            SECOND_REVISION_MARK => Revision::Second,
            _ => Revision::First,
        };
        let mut execution = Execution::new(Arc::clone(&self.machine), identity)
            .with_revision(revision)
            .with_map_run_prefix(AWS_ARN_PREFIX)
            .with_events_max(self.events_max);
        if self.records_iterations {
            execution.record_iterations();
        }
        if self.records_environments {
            execution.record_environments();
        }
        execution.inherit_environments(std::mem::take(&mut self.predecessors.inheritance.environments));
        execution
    }

    /// Passes an event of the journal to the execution. Returns the resulting events of its history.
    ///
    /// # Errors
    /// [`Mismatch`]; then the execution is unchanged.
    pub(crate) fn apply(&mut self, at_ms: i64, event: &Event) -> Result<Vec<HistoryEvent>, Mismatch> {
        let Some(mut work) = self.begin(at_ms, event)? else { return self.read_archive(event) };
        while !work.is_done() {
            work.run(Budget { time: Duration::MAX, steps: u32::MAX });
        }
        let history = self.collect(&mut work);
        self.finish(work);
        Ok(history)
    }

    /// Begins to apply an event. The returned work must be run, collected and finished before any other call.
    ///
    /// # Errors
    /// As [`ExecutionState::apply`].
    pub(crate) fn begin(&mut self, at_ms: i64, event: &Event) -> Result<Option<Work>, Mismatch> {
        self.note_offer(event);
        let had_failed = self.has_failed;
        self.has_failed = matches!(event, Event::Failed { .. } | Event::Cancelled { .. });

        let input = match event {
            Event::ExecutionStarted { seed } => {
                self.execution = Some(self.new_execution(*seed));
                Input::Started { input: self.input.clone() }
            }
            Event::TaskSucceeded { task, output } => {
                let task = self.end_task(*task)?;
                let output = parse(output).map_err(|error| Mismatch { what: format!("a result that is {error}") })?;
                Input::TaskSucceeded { task, output }
            }
            Event::TaskFailed { task, error, cause } => {
                let error = Some((&**error).into());
                let cause = Some((&**cause).into());
                Input::TaskFailed { task: self.end_task(*task)?, error, cause }
            }
            Event::TimerFired { timer } => {
                let timer = TimerId(*timer);
                let mismatch = || Mismatch { what: format!("timer {}", timer.0) };
                self.timers.remove(&timer).ok_or_else(mismatch)?;
                Input::TimerFired { timer }
            }
            Event::TaskStarted { task, worker } => {
                let worker = Some(worker).filter(|worker| !worker.is_empty()).map(|worker| (&**worker).into());
                Input::TaskStarted { task: self.find_task(*task)?, worker }
            }
            Event::TaskSubmitted { task, output } => {
                let output = parse(output).map_err(|error| Mismatch { what: format!("a result that is {error}") })?;
                Input::TaskSubmitted { task: self.find_task(*task)?, output }
            }
            Event::TaskHeartbeat { task, .. } => Input::TaskHeartbeat { task: self.find_task(*task)? },
            Event::CancelRequested { reason: text } | Event::Failed { error: text } if text == JOURNAL_FULL => {
                return Ok(self.fail_as_full(at_ms));
            }
            Event::CancelRequested { reason } => {
                self.cancelled = Some(reason.clone());
                stopped(reason)
            }
            // It may have been stuck before it began.
            Event::Resumed if self.execution.is_none() => return Ok(None),
            Event::Resumed => Input::Resumed,
            Event::Cancelled { reason } => {
                self.ensure_started();
                stopped(reason)
            }
            Event::Failed { error } if self.execution.is_none() && error == TIMED_OUT => {
                let Some(timer) = self.ensure_started().timeout_timer() else { return Ok(None) };
                Input::TimerFired { timer }
            }
            Event::StepCompleted { step, result, .. } if step.name == UPDATE_MAP_RUN => {
                return Ok(self.update_map_run(at_ms, result));
            }
            Event::StepCompleted { step, result, .. } if step.name == REQUEST_ENDED => {
                return self.end_request(result).map(|()| None);
            }
            Event::TaskDropped { task } => return Ok(self.release_task(TaskId(*task))),
            Event::Retried { .. } => return Ok(self.retry(at_ms, had_failed)),
            _ if let Some(request) = Request::from_event(event) => return Ok(self.obey(at_ms, request.action)),
            // Except for an inheritance and a checkpoint, these events only record what the engine did.
            _ => return self.read_inheritance(event).and_then(|()| self.read_checkpoint(event)).map(|()| None),
        };

        let execution =
            self.execution.take().ok_or_else(|| Mismatch { what: "an event before the start".to_owned() })?;
        self.last_ms = self.last_ms.max(at_ms);
        // The heartbeat timeout starts when the worker sent the heartbeat, not when it was recorded.
        let at_ms = if let Event::TaskHeartbeat { at_ms, .. } = event { *at_ms } else { at_ms };
        Ok(Some(Work { execution, input: Some((at_ms, input)), is_done: false }))
    }

    /// Notes it if `event` offers a task to workers, or says who has taken one.
    pub(crate) fn note_offer(&mut self, event: &Event) {
        match event {
            Event::TaskAwaited { task, activity, .. } if !activity.is_empty() => {
                self.offers.insert(*task, (activity.clone(), None));
            }
            Event::TaskStarted { task, worker } => {
                self.offers.entry(*task).and_modify(|(_, taken_by)| *taken_by = Some(worker.clone()));
            }
            _ => {}
        }
    }

    /// Returns the activity to which a task was offered, and the worker that has taken it.
    pub(crate) fn offer(&self, task: TaskId) -> Option<(String, Option<String>)> {
        self.offers.get(&task.0).cloned()
    }

    fn end_request(&mut self, task: &[u8]) -> Result<(), Mismatch> {
        let task = task.first_chunk().ok_or_else(|| Mismatch { what: "an unreadable end of a request".to_owned() })?;
        let task = self.find_task(u64::from_be_bytes(*task))?;
        if let Some(execution) = &mut self.execution {
            execution.end_request(task);
        }
        Ok(())
    }

    /// A task that is dropped while the execution still needs it was released, and waits for another worker.
    fn release_task(&mut self, task: TaskId) -> Option<Work> {
        self.tasks.get(&task)?;
        let mut execution = self.execution.take()?;
        execution.release_task(task);
        Some(Work { execution, input: None, is_done: false })
    }

    fn fail_as_full(&mut self, at_ms: i64) -> Option<Work> {
        self.ensure_started();
        let mut execution = self.execution.take()?;
        self.last_ms = self.last_ms.max(at_ms);
        execution.fail_at_limit(at_ms, &Failure::from_text(JOURNAL_FULL).cause.unwrap_or_default());
        Some(Work { execution, input: None, is_done: false })
    }

    /// Handles a retry of the instance. It is a redrive if the failure stays in the journal.
    fn retry(&mut self, at_ms: i64, is_redrive: bool) -> Option<Work> {
        self.retried_ms = at_ms;
        if !is_redrive {
            self.postpone_deadlines(at_ms);
            let mut execution = self.execution.take()?;
            execution.restart_ended_requests(at_ms);
            return Some(Work { execution, input: None, is_done: false });
        }
        let mut execution = self.execution.take()?;
        if execution.redrive(at_ms) {
            self.predecessors.note_redrive();
            self.outcome = None;
            self.cancelled = None;
            self.last_ms = self.last_ms.max(at_ms);
        }
        Some(Work { execution, input: None, is_done: false })
    }

    /// Does what an operator has asked for the compensation in progress.
    fn obey(&mut self, at_ms: i64, action: Action) -> Option<Work> {
        let mut execution = self.execution.take()?;
        self.last_ms = self.last_ms.max(at_ms);
        match action {
            Action::Retry => execution.retry_compensation(at_ms),
            Action::Skip => execution.skip_compensation(at_ms),
        }
        Some(Work { execution, input: None, is_done: false })
    }

    /// Anybody can send the signal, so a payload that isn't an update is ignored.
    fn update_map_run(&mut self, at_ms: i64, payload: &[u8]) -> Option<Work> {
        let update = serde_json::from_slice(payload).ok()?;
        let mut execution = self.execution.take()?;
        self.last_ms = self.last_ms.max(at_ms);
        execution.update_map_run(at_ms, &update);
        Some(Work { execution, input: None, is_done: false })
    }

    /// Starts the execution, without entering a state, if the instance ends before its start was recorded. This gives
    /// it a history.
    fn ensure_started(&mut self) -> &Execution {
        let execution = self.execution.take().unwrap_or_else(|| {
            // No seed was recorded. After a redrive, the ids of this execution must still differ from those of others.
            let seed = [crc32c(self.identity.id.as_bytes()).into(), self.started_ms.cast_unsigned()];
            let mut execution = self.new_execution(seed);
            execution.receive(self.started_ms, Input::Started { input: self.input.clone() });
            execution
        });
        self.execution.insert(execution)
    }

    /// Takes over what `work` has produced so far. Returns the resulting events of the history.
    pub(crate) fn collect(&mut self, work: &mut Work) -> Vec<HistoryEvent> {
        self.timeout = work.execution.timeout_timer();
        work.execution.take_outputs().into_iter().filter_map(|output| self.apply_output(output)).collect()
    }

    /// Takes the interpreter back from `work`, which is done and collected.
    pub(crate) fn finish(&mut self, work: Work) {
        self.execution = Some(work.execution);
        self.find_predecessors();
    }

    /// Postpones the deadlines of tasks by the time that has passed since the last event that counts. Otherwise a task
    /// that timed out would time out at once when it is retried.
    fn postpone_deadlines(&mut self, now_ms: i64) {
        let Some(execution) = &self.execution else { return };
        let passed = now_ms.saturating_sub(self.last_ms).max(0);
        let deadlines = self.timers.iter_mut().filter(|(timer, _)| execution.is_deadline(**timer));
        deadlines.for_each(|(_, due_ms)| *due_ms = due_ms.saturating_add(passed));
        self.last_ms = self.last_ms.max(now_ms);
    }

    fn find_task(&self, task: u64) -> Result<TaskId, Mismatch> {
        let id = TaskId(task);
        let mismatch = || Mismatch { what: format!("an event of task {task}") };
        self.tasks.contains_key(&id).then_some(id).ok_or_else(mismatch)
    }

    fn end_task(&mut self, task: u64) -> Result<TaskId, Mismatch> {
        let id = TaskId(task);
        self.tasks.remove(&id).map(|_| id).ok_or_else(|| Mismatch { what: format!("the end of task {task}") })
    }

    fn apply_output(&mut self, output: Output) -> Option<HistoryEvent> {
        match output {
            Output::History(event) => return Some(event),
            Output::StartTask(request) => {
                if request.resource.name().starts_with(START_EXECUTION_PREFIX) {
                    let first = Attempts { first_ms: self.last_ms, last_ms: 0 };
                    self.attempts.entry((request.entry, request.is_compensation)).or_insert(first).last_ms =
                        self.last_ms;
                }
                self.tasks.insert(request.id, *request);
            }
            Output::CancelTask(task) => drop(self.tasks.remove(&task)),
            Output::SetTimer { timer, at_ms } => drop(self.timers.insert(timer, at_ms)),
            Output::CancelTimer(timer) => drop(self.timers.remove(&timer)),
            Output::Ended(outcome) => self.outcome = Some(outcome),
        }
        None
    }

    /// See [`Execution::is_half_full`].
    pub(crate) fn is_half_full(&self) -> bool {
        self.execution.as_ref().is_some_and(Execution::is_half_full)
    }

    /// See [`Execution::truncated_rows`].
    pub(crate) fn truncated_rows(&self) -> usize {
        self.execution.as_ref().map_or(0, Execution::truncated_rows)
    }

    /// Whether there was an [`Event::ExecutionStarted`].
    pub(crate) const fn has_started(&self) -> bool {
        self.execution.is_some()
    }

    /// Returns the interpreter, once the execution has started.
    pub(crate) const fn interpreter(&self) -> Option<&Execution> {
        self.execution.as_ref()
    }

    /// See [`Execution::abandon_maps`].
    pub(crate) fn abandon_maps(&mut self) -> Vec<Result<Vec<TaskRequest>, String>> {
        self.execution.as_mut().map(Execution::abandon_maps).unwrap_or_default()
    }

    /// See [`Execution::take_aborted_maps`].
    pub(crate) fn take_aborted_maps(&mut self) -> Vec<Result<Vec<TaskRequest>, PlanError>> {
        self.execution.as_mut().map(Execution::take_aborted_maps).unwrap_or_default()
    }

    /// See [`Execution::forget_aborted_maps`].
    pub(crate) fn forget_aborted_maps(&mut self) {
        if let Some(execution) = &mut self.execution {
            execution.forget_aborted_maps();
        }
    }

    /// Tasks without an outcome.
    pub(crate) const fn tasks(&self) -> &BTreeMap<TaskId, TaskRequest> {
        &self.tasks
    }

    /// Returns the attempts of a task that starts a child.
    pub(crate) fn attempts(&self, task: &TaskRequest) -> Attempts {
        let attempts = self.attempts.get(&(task.entry, task.is_compensation)).copied().unwrap_or_default();
        Attempts { last_ms: attempts.last_ms.max(self.retried_ms), ..attempts }
    }

    /// The name of the definition.
    pub(crate) fn definition(&self) -> Arc<str> {
        Arc::clone(&self.identity.state_machine_id)
    }

    /// All timers, with their times in milliseconds since 1970.
    pub(crate) const fn timers(&self) -> &BTreeMap<TimerId, i64> {
        &self.timers
    }

    /// The timer of a task's `TimeoutSeconds`.
    pub(crate) fn timeout_of(&self, task: TaskId) -> Option<TimerId> {
        self.execution.as_ref()?.timeout_of(task)
    }

    /// The timer that is due first, with its time in milliseconds since 1970.
    pub(crate) fn next_timer(&self) -> Option<(i64, TimerId)> {
        self.timers.iter().map(|(timer, at_ms)| (*at_ms, *timer)).min()
    }

    /// The timer of the state machine's `TimeoutSeconds` with its time, while it runs. Also known during work.
    pub(crate) fn timeout(&self) -> Option<(i64, TimerId)> {
        self.timeout.and_then(|timer| Some((*self.timers.get(&timer)?, timer)))
    }

    /// The next time that the definition waits for, without deadlines of tasks or of the whole execution.
    pub(crate) fn next_wait(&self) -> Option<(i64, TimerId)> {
        let execution = self.execution.as_ref()?;
        let waits = self.timers.iter().filter(|(timer, _)| !execution.is_deadline(**timer));
        waits.map(|(timer, at_ms)| (*at_ms, *timer)).min()
    }

    /// The state whose task is being undone, with the number of the entry into it.
    pub(crate) fn compensating_step(&self) -> Option<StepId> {
        let (state, entry) = self.execution.as_ref()?.compensating_state()?;
        Some(StepId { name: state.to_string(), occurrence: u32::try_from(entry).unwrap_or(u32::MAX) })
    }

    /// The error of a compensation that failed permanently, if there is one.
    pub(crate) fn compensation_error(&self) -> Option<&str> {
        self.execution.as_ref()?.compensation_error()
    }

    /// Returns whether there are tasks to undo if the execution fails.
    pub(crate) fn needs_compensation(&self) -> bool {
        self.execution.as_ref().is_some_and(Execution::needs_compensation)
    }

    /// The reason that a request to cancel gave, if compensations run because of it.
    pub(crate) fn cancel_reason(&self) -> Option<&str> {
        self.cancelled.as_deref()
    }

    /// Returns the outcome of the execution, if it has ended.
    pub(crate) const fn outcome(&self) -> Option<&Outcome> {
        self.outcome.as_ref()
    }
}

/// Returns the event that begins an execution. It has the newest rules once all nodes know them.
pub(crate) fn execution_started(version: ClusterVersion) -> Event {
    let mark = if version >= ClusterVersion::V5 {
        FOURTH_REVISION_MARK
    } else if version >= ClusterVersion::V4 {
        THIRD_REVISION_MARK
    } else if version >= ClusterVersion::V3 {
        SECOND_REVISION_MARK
    } else {
        0
    };
    Event::ExecutionStarted { seed: [tiebeam_world::random(), (mark << 32) | (tiebeam_world::random() >> 32)] }
}

/// As [`execution_started`], with a seed that follows from the secret of the partition. So an instance that starts again
/// after a restore has the same tokens and random values under its keys. Only cluster version 5 has such secrets.
pub(crate) fn repeatable_start(secret: &SeedSecret, id: &str, start: &Start) -> Event {
    let [first, second] = secret.derive(&[id.as_bytes(), start.definition.as_bytes(), &start.input]);
    Event::ExecutionStarted { seed: [first, (FOURTH_REVISION_MARK << 32) | (second >> 32)] }
}

/// Returns the event that precedes the reported failure of a callback.
pub(crate) fn request_ended(TaskId(task): TaskId) -> Event {
    let step = StepId { name: REQUEST_ENDED.to_owned(), occurrence: 1 };
    Event::StepCompleted { step, attempt: 1, result: Bytes::copy_from_slice(&task.to_be_bytes()) }
}

/// Returns a time by which the state machine's `TimeoutSeconds` have passed, without a replay. It is later than the
/// timer if the instance was retried or compacted.
pub(crate) fn latest_deadline_ms(machine: &StateMachine, load: &LoadedInstance) -> Option<i64> {
    let timeout_ms = i64::try_from(machine.timeout_seconds?).unwrap_or(i64::MAX).saturating_mul(1_000);
    let starts = load.journal.recorded(0);
    let starts = starts.filter(|recorded| {
        matches!(recorded.event, Event::ExecutionStarted { .. } | Event::Retried { .. })
            || compaction::part(CHECKPOINT, &recorded.event).is_some()
    });
    Some(starts.last().map_or(load.start.at_ms, |start| start.at_ms).saturating_add(timeout_ms))
}

/// Returns the event that records the signal [`UPDATE_MAP_RUN`].
pub(crate) fn map_run_updated(payload: &Bytes) -> Event {
    let step = StepId { name: UPDATE_MAP_RUN.to_owned(), occurrence: 1 };
    Event::StepCompleted { step, attempt: 1, result: payload.clone() }
}

/// Returns the interpreter's event for a request to cancel.
fn stopped(reason: &str) -> Input {
    let Failure { error, cause } = Failure::from_reason(reason);
    Input::Stopped { error: error.map(Into::into), cause: cause.map(Into::into) }
}

/// Reads JSON text; empty input counts as an empty object.
pub(crate) fn parse(bytes: &[u8]) -> Result<Value, InvalidJson> {
    if bytes.is_empty() {
        return Ok(Value::empty_object());
    }
    let text = std::str::from_utf8(bytes)?;
    Ok(Value::parse(text)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::parse_definition;

    fn execution(state: &str, input: &'static str) -> ExecutionState {
        let machine = parse_definition(&format!(r#"{{"StartAt":"A","States":{{"A":{state}}}}}"#)).unwrap();
        let start = Start { definition: "m".to_owned(), version: 1, input: input.into(), at_ms: 0 };
        ExecutionState::new(Arc::new(machine), "m:e", &start).unwrap()
    }

    const TASK: &str = r#"{"Type":"Task","Resource":"signal:go","End":true}"#;

    #[test]
    fn instance_that_was_cancelled_before_its_start_begins_with_a_redrive() {
        let mut execution = execution(TASK, "{}");
        execution.apply(1, &Event::Cancelled { reason: "early".to_owned() }).unwrap();
        assert_eq!(execution.outcome(), Some(&Outcome::Aborted));
        execution.apply(2, &Event::Retried { from: 1 }).unwrap();
        assert_eq!((execution.outcome(), execution.tasks().len()), (None, 1));
    }

    /// Fails if the mark of a revision changes, since journals have it, or if a seed without it gets newer rules.
    #[test]
    fn seed_selects_the_revision() {
        let id = |started: Event| {
            let mut execution = execution(r#"{"Type":"Pass","InputPath":"$$.Execution.Id","End":true}"#, "{}");
            execution.apply(0, &started).unwrap();
            execution.outcome().cloned()
        };
        let [first, second] =
            ["m:e", "arn:aws:states:local:000000000000:execution:m:e"].map(|id| Some(Outcome::Succeeded(id.into())));
        assert_eq!(id(Event::ExecutionStarted { seed: [1, 0x5245_5631_0000_0002] }), first);
        assert_eq!(id(Event::ExecutionStarted { seed: [1, 0x5245_5632_0000_0002] }), second);
        assert_eq!([ClusterVersion::V2, ClusterVersion::V3].map(execution_started).map(id), [first, second]);
        for (version, mark) in
            [(ClusterVersion::V3, 0x5245_5632), (ClusterVersion::V4, 0x5245_5633), (ClusterVersion::V5, 0x5245_5634)]
        {
            assert!(matches!(execution_started(version), Event::ExecutionStarted { seed } if seed[1] >> 32 == mark));
        }
    }

    #[test]
    fn end_of_a_request_is_golden() {
        let step = StepId { name: "tiebeam.request-ended".to_owned(), occurrence: 1 };
        let result = Bytes::from_static(&[0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(request_ended(TaskId(258)), Event::StepCompleted { step, attempt: 1, result });
    }

    /// Fails if the name of a map run or the form of its update changes, since journals have both.
    #[test]
    fn recorded_update_of_a_map_run_is_replayed() {
        let map = format!(
            r#"{{"Type":"Map","Label":"L","MaxConcurrency":1,"End":true,"ItemProcessor":{{"StartAt":"T",
                "ProcessorConfig":{{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"}},"States":{{"T":{TASK}}}}}}}"#
        );
        let mut execution = execution(&map, "[1,2,3]");
        execution.apply(0, &Event::ExecutionStarted { seed: [1, 2] }).unwrap();
        let update = r#"{"arn":"arn:aws:states:local:000000000000:mapRun:m/L:m:e:081a5c13-7785-4b73-8a70-373ecc0c009d",
            "concurrency_max":2,"tolerated_failure_count":null,"tolerated_failure_percentage":null}"#;
        for (payload, running) in [("no update", 1), (update, 2)] {
            execution.apply(1, &map_run_updated(&payload.into())).unwrap();
            assert_eq!(execution.tasks().len(), running, "{:?}", execution.interpreter().map(Execution::map_runs));
        }
    }
}
