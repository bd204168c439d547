//! Enters and runs states of each type.

use std::sync::Arc;

use tiebeam_expressions::work::Work;
use tiebeam_units::timestamp;

use super::branch::{Branch, BranchId, ChildExecution, Pending, Purpose};
use super::environment::Subject;
use super::map_run::{iteration_arn, iteration_name};
use super::test_state::DEFAULT_STATE_NAME;
use super::{Execution, Revision, TimerId};
use crate::definition::{QueryLanguage, State, StateKind, Template, Wait};
use crate::evaluation::{ExpressionScope, wait_seconds, wait_timestamp};
use crate::failure::{Failure, names};
use crate::history::HistoryKind;
use crate::value::{Fields, Value, canonical};

/// The values of an attempt that expressions can read besides the input of the state.
#[derive(Clone, Copy, Default)]
pub(super) struct AttemptValues<'a> {
    pub(super) result: Option<&'a Value>,
    pub(super) error: Option<&'a Value>,
    pub(super) token: Option<&'a str>,
}

/// The templates that make a state's output and variables.
#[derive(Clone, Copy)]
pub(super) struct Templates<'a> {
    pub(super) output: Option<&'a Template>,
    pub(super) assign: Option<&'a Template>,
}

impl Execution {
    pub(super) fn spawn(&mut self, branch: Branch) -> BranchId {
        let id = self.next_id();
        self.branches.insert(id, branch);
        self.ready.push_back(id);
        id
    }

    /// Adds an event of a branch to the history, unless that is hidden, and returns its number.
    pub(super) fn record_branch_event(&mut self, id: BranchId, previous: u64, kind: HistoryKind) -> u64 {
        self.observe(id, &kind);
        match self.branches.get_mut(&id) {
            Some(branch) if !branch.hidden => return self.record(previous, kind),
            Some(branch) if branch.free_events > 0 => branch.free_events -= 1,
            Some(branch) => {
                branch.counted_events += 1;
                self.event_count += 1;
            }
            None => self.event_count += 1,
        }
        previous
    }

    /// Adds an event to the history and makes it the predecessor of the branch's next event.
    pub(super) fn record_next_event(&mut self, id: BranchId, kind: HistoryKind) {
        let previous = self.branches.get(&id).map_or(0, |branch| branch.previous_event);
        let event = self.record_branch_event(id, previous, kind);
        if let Some(branch) = self.branches.get_mut(&id) {
            branch.previous_event = event;
        }
    }

    /// Fails the execution, since its history has no room for the next state or attempt of a branch.
    pub(super) fn end_full(&mut self, id: BranchId) {
        let previous_event = self.branches.get(&id).map_or(0, |branch| branch.previous_event);
        let cause = format!("The execution reached the maximum number of history events ({}).", self.events_max);
        self.end_failed(previous_event, Failure::runtime(cause));
    }

    pub(super) fn enter(&mut self, id: BranchId) {
        if self.is_full() {
            return self.end_full(id);
        }

        self.place_entry(id, self.entries + 1);
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let state = branch.state();
        self.entries += 1;
        branch.entry = self.entries;
        branch.event_before_state = branch.previous_event;
        branch.entered_ms = self.now_ms;
        branch.retries = vec![0; state.retry.len()];
        branch.callbacks.clear();

        let state_type = state.kind.name();
        let name = Arc::clone(&state.name);
        let input = branch.input.clone();
        self.record_next_event(id, HistoryKind::StateEntered { state_type, name, input });
        if let Some(branch) = self.branches.get_mut(&id) {
            branch.entered_event = branch.previous_event;
        }
        self.run_state(id);
    }

    /// Runs the current state of a branch, for the first time or as a retry.
    pub(super) fn run_state(&mut self, id: BranchId) {
        let Some(branch) = self.branches.get_mut(&id) else { return };
        branch.pending = Pending::None;
        let state = branch.state();
        if let Err(failure) = self.begin(id, &state) {
            self.fail(id, failure);
        }
    }

    fn begin(&mut self, id: BranchId, state: &State) -> Result<(), Failure> {
        match &state.kind {
            StateKind::Pass { result } => {
                let input = self.effective_input(id, state, None)?;
                let result = result.clone().map_or(input, |result| self.revision.long_numbers().apply(result));
                let result = (state.language != QueryLanguage::Jsonata).then_some(result);
                self.complete(id, result);
            }
            StateKind::Succeed => self.complete(id, None),
            StateKind::Fail { error, cause } => {
                let mut text = |operand: &Option<_>| match operand {
                    None => Ok(None),
                    Some(operand) => {
                        let value =
                            self.evaluate(id, AttemptValues::default(), |scope| scope.operand(operand, scope.input))?;
                        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                        Ok(Some(Arc::from(text)))
                    }
                };
                let failure = Failure::reported(text(error)?, text(cause)?);
                self.fail(id, failure);
            }
            StateKind::Choice { rules, default } => {
                let input = self.effective_input(id, state, None)?;
                // All rules share one limit of work.
                let chosen = self.evaluate(id, AttemptValues::default(), |scope| {
                    for (at, rule) in rules.iter().enumerate() {
                        if scope.holds(&rule.condition, &input, &format!("Choices[{at}]/Condition"))? {
                            return Ok(Some(rule));
                        }
                    }
                    Ok(None)
                })?;

                if let Some(rule) = chosen {
                    let templates = Templates { output: rule.output.as_ref(), assign: rule.assign.as_ref() };
                    return self.leave(id, None, AttemptValues::default(), templates, Some(&rule.next));
                }

                let Some(default) = default else {
                    let name = &state.name;
                    let cause = format!(
                        "Failed to transition out of the state. The state '{name}' does not point to a next state."
                    );
                    return Err(Failure::new(names::NO_CHOICE_MATCHED, cause));
                };
                let templates = Templates { output: state.output.as_ref(), assign: state.assign.as_ref() };
                self.leave(id, None, AttemptValues::default(), templates, Some(default))?;
            }
            StateKind::Wait(wait) => {
                let input = self.effective_input(id, state, None)?;
                let at_ms = self.wait_until(id, wait, &input)?;
                let timer = self.set_timer(id, Purpose::Wait, at_ms);
                self.set_pending(id, Pending::Timer(timer));
            }
            StateKind::Task(task) => self.start_task(id, state, task)?,
            StateKind::Parallel { branches } => {
                let input = self.effective_input(id, state, None)?;
                self.start_parallel(id, state, branches, input)?;
            }
            StateKind::Map(map) => self.start_map(id, state, map)?,
        }

        Ok(())
    }

    fn wait_until(&mut self, id: BranchId, wait: &Wait, input: &Value) -> Result<i64, Failure> {
        let (Wait::Seconds(operand) | Wait::Timestamp(operand)) = wait;
        let value = self.evaluate(id, AttemptValues::default(), |scope| scope.operand(operand, input));
        let value = value.map_err(|failure| match &operand.value {
            crate::definition::OperandValue::Source(source) if failure.is_fatal() => {
                let path = source.text();
                Failure::runtime(format!("The {} parameter does not reference an input value: {path}", operand.field))
            }
            _ => failure,
        })?;
        // Later errors are not errors of the expression, so the history records them after the entry into the state.
        if let Some(branch) = self.branches.get_mut(&id) {
            branch.event_before_state = branch.entered_event;
        }
        match wait {
            Wait::Seconds(_) => wait_seconds(operand, &value).map(|seconds| self.after_seconds(seconds)),
            Wait::Timestamp(_) => wait_timestamp(operand, &value),
        }
    }

    pub(super) fn set_pending(&mut self, id: BranchId, pending: Pending) {
        if let Some(branch) = self.branches.get_mut(&id) {
            branch.pending = pending;
        }
    }

    /// Applies `InputPath` and `Parameters`, or `Arguments`, to the state's input.
    pub(super) fn effective_input(
        &mut self,
        id: BranchId,
        state: &State,
        token: Option<&str>,
    ) -> Result<Value, Failure> {
        let values = AttemptValues { token, ..AttemptValues::default() };
        let subject = if matches!(state.kind, StateKind::Task(_)) { Subject::Request } else { Subject::Input };
        self.evaluate_repeatably(id, values, subject, canonical, |scope| {
            let selected = scope.select(&state.input_path, scope.input)?;
            match (&state.parameters, state.language) {
                (Some(parameters), QueryLanguage::JsonPath) => scope.template(parameters, &selected, "Parameters"),
                (Some(arguments), QueryLanguage::Jsonata) => scope.template(arguments, &selected, "Arguments"),
                (None, _) => Ok(selected),
            }
        })
    }

    /// Calls `evaluate` with the expression scope of the branch's current state.
    pub(super) fn evaluate<T>(
        &mut self,
        id: BranchId,
        values: AttemptValues<'_>,
        evaluate: impl FnOnce(&mut ExpressionScope<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(branch) = self.branches.get(&id) else { return Err(Failure::runtime("the branch is gone")) };
        let context = self.context(branch, values.token);

        let mut scope = ExpressionScope {
            context: &context,
            variables: &branch.variables,
            input: &branch.input,
            result: values.result,
            error: values.error,
            now_ms: self.now_ms,
            random: &mut self.random,
            work: Work::default().with_long_numbers(self.revision.long_numbers()),
            created_bytes: 0,
        };
        let result = evaluate(&mut scope);

        let cause_bytes =
            result.as_ref().err().and_then(|failure| failure.cause.as_ref()).map_or(0, |cause| cause.len());
        let created_bytes = scope.created_bytes + cause_bytes;
        self.count_created(created_bytes)?;
        result
    }

    /// Returns the ids of the execution and of its state machine, as the context object has them.
    fn context_ids(&self) -> (Value, Value) {
        let id = &self.identity.id;
        let machine = &self.identity.state_machine_id;
        let is_named_as_in_aws = id.strip_prefix(&**machine).is_some_and(|name| name.starts_with(':'));
        match self.map_runs.arn_prefix.filter(|_| is_named_as_in_aws && self.revision > Revision::First) {
            Some(prefix) => {
                (format!("{prefix}execution:{id}").into(), format!("{prefix}stateMachine:{machine}").into())
            }
            None => (Arc::clone(id).into(), Arc::clone(machine).into()),
        }
    }

    /// The context object of a branch.
    pub(super) fn context(&self, branch: &Branch, token: Option<&str>) -> Value {
        if let Some(given) = &self.given_context {
            let mut context = given.as_object().cloned().unwrap_or_default();
            if let Some(map) = &branch.map {
                context.insert("Map".into(), map.clone());
            }
            return context.into();
        }

        let name = |id: &str| Value::from(id.rsplit(':').next().unwrap_or_default());
        let identity = &self.identity;
        let lacks_role = self.is_test && identity.role_arn.is_empty();
        let role = if lacks_role { Value::Null } else { Arc::clone(&identity.role_arn).into() };
        let (id, machine_id) = self.context_ids();
        let (id, own_name, input, started_ms) = match branch.child_execution.as_deref() {
            Some(ChildExecution { run, index, input, started_ms }) => {
                (iteration_arn(run, *index).into(), iteration_name(run, *index).into(), input, *started_ms)
            }
            None => (id, name(&identity.id), &self.input, self.started_ms),
        };
        let execution = [
            ("Id", Some(id)),
            ("Input", Some(input.clone())),
            ("Name", Some(own_name)),
            ("RedriveCount", identity.redrive_count.map(Value::from)),
            ("RedriveTime", self.redrive.last_ms.map(|at_ms| timestamp::format(at_ms).into())),
            ("RoleArn", Some(role)),
            ("StartTime", Some(timestamp::format(started_ms).into())),
        ];
        let execution = Value::object(execution.into_iter().filter_map(|(name, value)| Some((name, value?))));
        let machine = Value::object([("Id", machine_id), ("Name", name(&identity.state_machine_id))]);

        let mut state = Fields::new();
        // AWS Step Functions tests each state under this name.
        let name = if self.is_test { DEFAULT_STATE_NAME.into() } else { Arc::clone(&branch.state_name).into() };
        state.insert("Name".into(), name);
        state.insert("EnteredTime".into(), timestamp::format(branch.entered_ms).into());
        if matches!(branch.state().kind, StateKind::Task(_) | StateKind::Parallel { .. } | StateKind::Map(_)) {
            // A test gives its one count to every retrier.
            let retriers = if self.is_test { 1 } else { branch.retries.len() };
            state.insert("RetryCount".into(), branch.retries.iter().take(retriers).sum::<u64>().into());
        }

        let mut context = Fields::new();
        context.insert("Execution".into(), execution);
        context.insert("StateMachine".into(), machine);
        context.insert("State".into(), state.into());
        if let Some(map) = &branch.map {
            context.insert("Map".into(), map.clone());
        }
        if let Some(token) = token {
            context.insert("Task".into(), Value::object([("Token", Value::from(token))]));
        }
        context.into()
    }

    /// Cancels the timers, tasks and children that a branch waits for.
    pub(super) fn cancel(&mut self, pending: Pending) {
        match pending {
            Pending::None => {}
            Pending::Timer(timer) => self.cancel_timer(timer),
            Pending::Task(task) => {
                self.cancel_task_timers(&task);
                if self.tasks.remove(&task.id).is_some() {
                    self.outputs.push(super::Output::CancelTask(task.id));
                }
            }
            Pending::Children(children) => self.cancel_children(&children),
            Pending::Reading(task, _) | Pending::Writing(task, _) | Pending::Failing(task, _) => {
                if self.tasks.remove(&task).is_some() {
                    self.outputs.push(super::Output::CancelTask(task));
                }
            }
        }
    }

    pub(super) fn cancel_task_timers(&mut self, task: &super::branch::RunningTask) {
        let timers: [Option<TimerId>; 2] = [task.timeout, task.heartbeat];
        timers.into_iter().flatten().for_each(|timer| self.cancel_timer(timer));
    }
}
