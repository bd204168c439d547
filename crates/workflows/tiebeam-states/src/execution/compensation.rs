//! Undoes the tasks of a failed execution in reverse order. This is an extension of Amazon States Language.
//!
//! A task with the field `Compensate` is recorded when its first attempt begins and not when it succeeds, because a
//! task with an unknown outcome must be undone, too. Compensations run one after the other and can't be stopped. If one
//! fails permanently, the execution waits for [`Event::Resumed`].

use std::sync::Arc;

use tiebeam_expressions::work::Work;

use super::branch::BranchId;
use super::request::{Purpose, Sequence, has_idempotency_key};
use super::{Event, Execution, Outcome, Output, Phase, Revision, TaskId, TaskRequest, TimerId};
use crate::definition::{Compensation, State, StateKind, Task};
use crate::encoding::encoded_struct;
use crate::evaluation::ExpressionScope;
use crate::failure::Failure;
use crate::history::{CompensationEvent, HistoryKind};
use crate::limits::BRANCH_INPUT_BYTES_MAX;
use crate::value::{Fields, Value};

/// A task that can be undone.
#[derive(Debug)]
pub(super) struct CompensableTask {
    state: Arc<State>,
    entry: u64,
    /// The context object when the task began.
    context: Value,
    variables: Fields,
    input: Value,
    output: Value,
    /// Whether an attempt has no outcome.
    is_open: bool,
    /// Whether an attempt had or may have had an effect.
    may_have_effect: bool,
}

encoded_struct!(CompensableTask: state, entry, context, variables, input, output, is_open, may_have_effect);

/// The compensations in progress.
#[derive(Debug)]
pub(super) struct Undoing {
    /// Tasks to undo, in order of their start. The last one is being undone.
    due: Vec<CompensableTask>,
    step: Step,
    /// Retries so far, for each retrier of the compensation that runs.
    retries: Vec<u64>,
    /// When the first compensation began, in milliseconds since 1970.
    began_ms: i64,
    /// The last event of the history.
    previous_event: u64,
    /// How the execution ends after them.
    kind: HistoryKind,
    outcome: Outcome,
}

#[derive(Debug)]
enum Step {
    Task(TaskId, Option<TimerId>),
    Pause(TimerId),
    Failed(String),
}

impl CompensableTask {
    fn compensation(&self) -> Option<&Compensation> {
        match &self.state.kind {
            StateKind::Task(task) => task.compensation.as_ref(),
            _ => None,
        }
    }
}

impl Execution {
    /// Returns the state whose task is being undone, and the number of the entry into it, or `None` if the execution
    /// doesn't compensate.
    #[must_use]
    pub fn compensating_state(&self) -> Option<(&Arc<str>, u64)> {
        let compensable = self.undoing.as_ref()?.due.last()?;
        Some((&compensable.state.name, compensable.entry))
    }

    /// Returns the error of a compensation that has failed permanently, which prevents the execution from continuing.
    #[must_use]
    pub fn compensation_error(&self) -> Option<&str> {
        match &self.undoing.as_ref()?.step {
            Step::Failed(reason) => Some(reason),
            Step::Task(..) | Step::Pause(_) => None,
        }
    }

    /// Whether compensations would run if the execution failed now.
    #[must_use]
    pub fn needs_compensation(&self) -> bool {
        self.compensable_tasks.values().any(|compensable| compensable.is_open || compensable.may_have_effect)
    }

    /// Gives up the compensation in progress at `now_ms`, and begins the next one.
    #[doc(hidden)]
    pub fn skip_compensation(&mut self, now_ms: i64) {
        let Some(undoing) = &mut self.undoing else { return };
        self.now_ms = self.now_ms.max(now_ms);
        match undoing.step {
            Step::Task(task, timer) => {
                self.outputs.push(Output::CancelTask(task));
                self.outputs.extend(timer.map(Output::CancelTimer));
            }
            Step::Pause(timer) => self.outputs.push(Output::CancelTimer(timer)),
            Step::Failed(_) => {}
        }
        undoing.due.pop();
        self.undo_next();
    }

    /// Begins the next attempt of a compensation at `now_ms`, if it pauses between two.
    #[doc(hidden)]
    pub fn retry_compensation(&mut self, now_ms: i64) {
        if let Some(&Step::Pause(timer)) = self.undoing.as_ref().map(|undoing| &undoing.step) {
            self.now_ms = self.now_ms.max(now_ms);
            self.outputs.push(Output::CancelTimer(timer));
            self.undo();
        }
    }

    /// Tracks the start of an attempt, if the task has a compensation.
    pub(super) fn track_attempt(&mut self, id: BranchId, task: &Task, input: &Value) {
        let Some(branch) = self.branches.get(&id).filter(|_| task.compensation.is_some()) else { return };
        let compensable = CompensableTask {
            state: branch.state(),
            entry: branch.entry,
            context: self.context(branch, None),
            variables: branch.variables.clone(),
            input: input.clone(),
            output: Value::Null,
            is_open: true,
            may_have_effect: self.compensable_tasks.get(&branch.entry).is_some_and(|before| before.may_have_effect),
        };
        self.compensable_tasks.insert(compensable.entry, compensable);
    }

    fn compensable_task(&mut self, id: BranchId) -> Option<&mut CompensableTask> {
        self.compensable_tasks.get_mut(&self.branches.get(&id)?.entry)
    }

    pub(super) fn track_success(&mut self, id: BranchId, output: &Value) {
        if let Some(compensable) = self.compensable_task(id) {
            compensable.is_open = false;
            compensable.may_have_effect = true;
            compensable.output = output.clone();
        }
    }

    pub(super) fn track_failure(&mut self, id: BranchId, failure: &Failure) {
        let may_have_had_effect = failure.may_have_had_effect(self.revision);
        if let Some(compensable) = self.compensable_task(id) {
            compensable.is_open = false;
            compensable.may_have_effect |= may_have_had_effect;
        }
    }

    /// Starts the compensations. After them, the execution ends with `kind`, whose predecessor is the event `previous`.
    pub(super) fn begin_undoing(&mut self, previous: u64, kind: HistoryKind, outcome: Outcome) {
        self.phase = Phase::Compensating;
        let tasks = std::mem::take(&mut self.compensable_tasks).into_values();
        let due = tasks.filter(|compensable| compensable.is_open || compensable.may_have_effect).collect();
        let step = Step::Failed(String::new());
        let began_ms = self.now_ms;
        let undoing = Undoing { due, step, retries: Vec::new(), began_ms, previous_event: previous, kind, outcome };
        self.undoing = Some(Box::new(undoing));
        self.undo_next();
    }

    /// Starts the next compensation, or ends the execution.
    fn undo_next(&mut self) {
        let Some(undoing) = &mut self.undoing else { return };
        if let Some(compensable) = undoing.due.last() {
            undoing.retries = vec![0; compensable.compensation().map_or(0, |compensation| compensation.retry.len())];
            return self.undo();
        }
        if let Some(undoing) = self.undoing.take() {
            self.finish(undoing.previous_event, undoing.kind, Outcome::Compensated(Box::new(undoing.outcome)));
        }
    }

    /// Starts an attempt of the current compensation.
    fn undo(&mut self) {
        let Some(undoing) = &self.undoing else { return };
        let Some(compensable) = undoing.due.last() else { return };
        let Some(compensation) = compensable.compensation().cloned() else { return };
        let state = Arc::clone(&compensable.state.name);
        let entry = compensable.entry;

        // All attempts have one idempotency key, so they must send the same request.
        let is_repeated = self.revision >= Revision::Fourth && has_idempotency_key(&compensation.resource);
        let mut random = self.random_of_entry(entry, Sequence::Compensation);
        let input = Value::object([
            ("Input", compensable.input.clone()),
            ("Output", compensable.output.clone()),
            ("Key", self.key(entry).into()),
        ]);
        let mut scope = ExpressionScope {
            context: &compensable.context,
            variables: &compensable.variables,
            input: &input,
            result: Some(&compensable.output),
            error: None,
            now_ms: if is_repeated { undoing.began_ms } else { self.now_ms },
            random: if is_repeated { &mut random } else { &mut self.random },
            work: Work::default().with_long_numbers(self.revision.long_numbers()),
            created_bytes: 0,
        };
        let template = compensation.parameters.as_ref();
        let evaluated =
            template.map_or_else(|| Ok(input.clone()), |template| scope.template(template, &input, "Compensate"));
        let input = match evaluated {
            Ok(input) if input.is_longer_than(BRANCH_INPUT_BYTES_MAX) => {
                return self.undo_failed(Failure::too_large("input", &state), true);
            }
            Ok(input) => input,
            // A retry would fail in the same way.
            Err(failure) => return self.undo_failed(failure, true),
        };

        let resource = compensation.resource.redacted_name().into();
        self.record_compensation_event(&state, CompensationEvent::Started { resource, input: input.clone() });

        let task = TaskId(self.next_id());
        let timer = compensation.timeout_seconds.map(|seconds| {
            let timer = TimerId(self.next_id());
            self.outputs.push(Output::SetTimer { timer, at_ms: self.after_seconds(seconds) });
            timer
        });

        let Some(undoing) = &mut self.undoing else { return };
        undoing.step = Step::Task(task, timer);
        let attempt = 1 + undoing.retries.iter().sum::<u64>();
        let token = self.token_of_attempt(&compensation.resource, entry, attempt, Purpose::Compensation);
        self.outputs.push(Output::StartTask(Box::new(TaskRequest {
            id: task,
            state,
            entry,
            attempt,
            resource: compensation.resource,
            input,
            token,
            credentials: None,
            timeout_seconds: compensation.timeout_seconds,
            is_compensation: true,
        })));
    }

    /// Returns the timer of the `TimeoutSeconds` of a running task or compensation.
    #[must_use]
    #[doc(hidden)]
    pub fn timeout_of(&self, task: TaskId) -> Option<TimerId> {
        if let Some(Step::Task(current, timer)) = self.undoing.as_ref().map(|undoing| &undoing.step) {
            return timer.filter(|_| *current == task);
        }
        match &self.branches.get(self.tasks.get(&task)?)?.pending {
            super::branch::Pending::Task(running) => running.timeout,
            _ => None,
        }
    }

    /// Appends a compensation event to the history.
    fn record_compensation_event(&mut self, state: &Arc<str>, event: CompensationEvent) {
        let previous_event = self.undoing.as_ref().map_or(0, |undoing| undoing.previous_event);
        let event = self.record(previous_event, HistoryKind::Compensation { state: Arc::clone(state), event });
        if let Some(undoing) = &mut self.undoing {
            undoing.previous_event = event;
        }
    }

    /// Handles an event while compensations run. They can't be stopped.
    pub(super) fn handle_while_compensating(&mut self, event: Event) {
        let Some(undoing) = &self.undoing else { return };

        match (&undoing.step, event) {
            (Step::Task(current, timer), Event::TaskSucceeded { task, output }) if *current == task => {
                if let Some(timer) = *timer {
                    self.outputs.push(Output::CancelTimer(timer));
                }

                let Some(compensable) = self.undoing.as_mut().and_then(|undoing| undoing.due.pop()) else { return };
                self.record_compensation_event(&compensable.state.name, CompensationEvent::Succeeded { output });
                self.undo_next();
            }
            (Step::Task(current, timer), Event::TaskFailed { task, error, cause }) if *current == task => {
                if let Some(timer) = *timer {
                    self.outputs.push(Output::CancelTimer(timer));
                }
                self.undo_failed(Failure::reported(error, cause), false);
            }
            (Step::Task(task, Some(timer)), Event::TimerFired { timer: fired }) if *timer == fired => {
                self.outputs.push(Output::CancelTask(*task));
                self.undo_failed(Failure::timeout(false), false);
            }
            (Step::Pause(timer), Event::TimerFired { timer: fired }) if *timer == fired => self.undo(),
            (Step::Failed(_), Event::Resumed) => self.undo_next(),
            _ => {}
        }
    }

    /// Handles a failed attempt. Schedules a retry, unless the attempts are exhausted or the failure is permanent.
    fn undo_failed(&mut self, failure: Failure, is_permanent: bool) {
        let Some(compensable) = self.undoing.as_ref().and_then(|undoing| undoing.due.last()) else { return };
        let state = Arc::clone(&compensable.state.name);
        let retriers = compensable.compensation().map(|compensation| compensation.retry.clone());

        let error = failure.error.clone();
        let cause = failure.cause.clone();
        self.record_compensation_event(&state, CompensationEvent::Failed { error, cause });

        let retriers = retriers.unwrap_or_default();
        let index = retriers.iter().position(|retrier| !is_permanent && failure.is_one_of(&retrier.error_equals));
        let Some(undoing) = &mut self.undoing else { return };
        let retry = index.and_then(|index| Some((&retriers[index], undoing.retries.get_mut(index)?)));
        if let Some((retrier, done)) = retry.filter(|(retrier, done)| **done < retrier.max_attempts) {
            let before = *done;
            *done += 1;
            let at_ms = self.now_ms.saturating_add(self.delay_ms(retrier, before));
            let timer = TimerId(self.next_id());
            self.outputs.push(Output::SetTimer { timer, at_ms });
            if let Some(undoing) = &mut self.undoing {
                undoing.step = Step::Pause(timer);
            }
            return;
        }

        let description = [failure.error, failure.cause].into_iter().flatten().filter(|text| !text.is_empty());
        let description = description.map(|text| text.to_string()).collect::<Vec<_>>().join(": ");
        undoing.step = Step::Failed(format!("compensation of {state} failed: {description}"));
    }
}
