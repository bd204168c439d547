//! Handles the end of states: success, retries, caught errors, and errors that propagate to the parent.

use std::sync::Arc;

use super::branch::{BranchId, Pending, Purpose};
use super::environment::Subject;
use super::map_run::RunStatus;
use super::states::{AttemptValues, Templates};
use super::{Execution, Outcome};
use crate::definition::{Catcher, QueryLanguage, Retrier, Source, State, StateKind, Template};
use crate::failure::{Failure, names};
use crate::history::HistoryKind;
use crate::limits::{NESTING_MAX, PAYLOAD_BYTES_MAX, VARIABLES_BYTES_MAX};
use crate::value::{Fields, Value, canonical};

impl Execution {
    /// Completes a state. States that only pass their input on have no result.
    pub(super) fn complete(&mut self, id: BranchId, result: Option<Value>) {
        let Some(branch) = self.branches.get_mut(&id) else { return };
        branch.pending = Pending::None;
        let state = branch.state();
        self.leave_map_run(id, RunStatus::Succeeded);
        self.forget_failed(id);

        let values = AttemptValues { result: result.as_ref(), ..AttemptValues::default() };
        let templates = Templates { output: state.output.as_ref(), assign: state.assign.as_ref() };
        if let Err(failure) = self.leave(id, result.as_ref(), values, templates, state.next.as_ref()) {
            self.fail(id, failure);
        }
    }

    /// Leaves the state for `next`, or ends the flow.
    pub(super) fn leave(
        &mut self,
        id: BranchId,
        result: Option<&Value>,
        values: AttemptValues<'_>,
        templates: Templates<'_>,
        next: Option<&Arc<str>>,
    ) -> Result<(), Failure> {
        let Some(branch) = self.branches.get(&id) else { return Ok(()) };
        let state = branch.state();

        let describe = |(output, assigned): &(Value, Fields)| {
            format!("{}/{}", canonical(output), canonical(&assigned.clone().into()))
        };
        let (output, assigned) =
            self.evaluate_repeatably(id, values, Subject::Input, describe, |scope| match state.language {
                QueryLanguage::Jsonata => {
                    let output = match templates.output {
                        Some(output) => scope.template(output, scope.input, "Output")?,
                        None => result.unwrap_or(scope.input).clone(),
                    };
                    Ok((output, assigned(scope, templates.assign, scope.input)?))
                }
                QueryLanguage::JsonPath => {
                    let Some(result) = result else {
                        let selected = scope.select(&state.input_path, scope.input)?;
                        let assigned = assigned(scope, templates.assign, &selected)?;
                        return Ok((scope.select(&state.output_path, &selected)?, assigned));
                    };

                    let result = match &state.result_selector {
                        Some(selector) => scope.template(selector, result, "ResultSelector")?,
                        None => result.clone(),
                    };
                    let assigned = assigned(scope, templates.assign, &result)?;
                    scope.created_bytes += result_path_bytes(state.result_path.as_ref(), scope.input);
                    let placed = apply_result_path(state.result_path.as_ref(), scope.input, result)?;
                    Ok((scope.select(&state.output_path, &placed)?, assigned))
                }
            })?;

        self.exit_state(id, &state, output, assigned, next)
    }

    fn exit_state(
        &mut self,
        id: BranchId,
        state: &State,
        output: Value,
        assigned: Fields,
        next: Option<&Arc<str>>,
    ) -> Result<(), Failure> {
        if output.levels() > NESTING_MAX || output.is_longer_than(PAYLOAD_BYTES_MAX) {
            return Err(Failure::too_large("result", &state.name));
        }

        let Some(branch) = self.branches.get_mut(&id) else { return Ok(()) };
        if !assigned.is_empty() {
            branch.variables.extend(assigned.iter().map(|(name, value)| (Arc::clone(name), value.clone())));
            let nested = assigned.values().any(|value| value.levels() > NESTING_MAX);
            if nested || branch.variables.values().map(Value::encoded_len).sum::<usize>() > VARIABLES_BYTES_MAX {
                return Err(Failure::too_large("variables", &state.name));
            }
        }

        branch.input = output.clone();
        let state_type = state.kind.name();
        let name = Arc::clone(&state.name);
        self.record_next_event(id, HistoryKind::StateExited { state_type, name, output: output.clone(), assigned });

        let Some(branch) = self.branches.get_mut(&id) else { return Ok(()) };
        match next {
            Some(next) => {
                branch.state_name = Arc::clone(next);
                self.ready.push_back(id);
            }
            None => self.end_flow(id, output),
        }
        Ok(())
    }

    /// Ends a branch with its output.
    fn end_flow(&mut self, id: BranchId, output: Value) {
        let Some(branch) = self.branches.remove(&id) else { return };
        match branch.parent {
            None => {
                let kind = HistoryKind::ExecutionSucceeded { output: output.clone() };
                self.end(branch.previous_event, kind, Outcome::Succeeded(output));
            }
            Some((parent, index)) => {
                self.return_events(parent, branch.counted_events);
                self.end_iteration(parent, index, &Outcome::Succeeded(output.clone()));
                self.child_succeeded(parent, index, output, branch.previous_event);
                self.wake_queued(parent);
            }
        }
    }

    /// Handles the failure of a state: retries it, continues at its catcher, or propagates the failure to the parent.
    pub(super) fn fail(&mut self, id: BranchId, mut failure: Failure) {
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let state = branch.state();
        let pending = std::mem::take(&mut branch.pending);
        let own = failure.add_state(&state.name, branch.entered_event);

        // The test of a state learns from this event of any failure that is retried or caught.
        let is_inspected = self.is_test && !(state.retry.is_empty() && state.catch.is_empty());
        let evaluation = failure.jsonata_field.take().or_else(|| is_inspected.then_some(None));
        if let Some(location) = evaluation {
            // It counts as if the state had not been entered.
            if branch.previous_event == branch.entered_event {
                branch.previous_event = branch.event_before_state;
            }
            let text = |text: &Option<Arc<str>>| text.clone().unwrap_or_else(|| "".into());
            let error = text(&failure.error);
            let cause = text(&failure.cause);
            self.record_next_event(
                id,
                HistoryKind::EvaluationFailed { state: Arc::clone(&state.name), error, cause, location },
            );
        }

        let progress = self.interrupt(id, &pending, RunStatus::Failed);
        self.cancel(pending);

        let fatal = own && failure.is_fatal();
        if !fatal {
            let retrier = state.retry.iter().position(|retrier| failure.is_one_of(&retrier.error_equals));
            if let Some(at) = retrier
                && self.retry(id, at, &state.retry[at])
            {
                return;
            }

            match state.kind {
                StateKind::Map(_) => self.record_next_event(id, HistoryKind::MapStateFailed),
                StateKind::Parallel { .. } => self.record_next_event(id, HistoryKind::ParallelStateFailed),
                _ => {}
            }

            if let Some(catcher) = state.catch.iter().find(|catcher| failure.is_one_of(&catcher.error_equals)) {
                match self.catch(id, &state, catcher, &failure) {
                    Ok(()) => return,
                    Err(mut next) => {
                        let entered = self.branches.get(&id).map_or(0, |branch| branch.entered_event);
                        next.add_state(&state.name, entered);
                        next.jsonata_field = None;
                        failure = next;
                    }
                }
            }
            self.record_aborted_task(id);
        }

        let Some(mut branch) = self.branches.remove(&id) else { return };
        if let Some((parent, _)) = branch.parent {
            self.return_events(parent, std::mem::take(&mut branch.counted_events));
        }

        let parent = branch.parent;
        let previous_event = branch.previous_event;
        self.keep_failed(id, branch, progress);

        let Some((parent, index)) = parent else { return self.end_failed(previous_event, failure) };
        let outcome = Outcome::Failed { error: failure.error.clone(), cause: failure.cause.clone() };
        self.end_iteration(parent, index, &outcome);
        self.child_failed(parent, index, failure, previous_event);
        self.wake_queued(parent);
    }

    /// Sets a timer for the next attempt; returns false if the attempts are exhausted.
    fn retry(&mut self, id: BranchId, at: usize, retrier: &Retrier) -> bool {
        let Some(branch) = self.branches.get_mut(&id) else { return false };
        let done = branch.retries[at];
        if done >= retrier.max_attempts {
            return false;
        }
        branch.retries[at] += 1;
        self.return_signals(id);
        let at_ms = self.now_ms.saturating_add(self.delay_ms(retrier, done));
        let timer = self.set_timer(id, Purpose::Retry, at_ms);
        self.set_pending(id, Pending::Timer(timer));
        true
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "casts of floats saturate")]
    pub(super) fn delay_ms(&mut self, retrier: &Retrier, done: u64) -> i64 {
        let exponent = i32::try_from(done).unwrap_or(i32::MAX);
        let seconds = retrier.interval_seconds as f64 * retrier.backoff_rate.powi(exponent);
        let seconds = retrier.max_delay_seconds.map_or(seconds, |max| seconds.min(max as f64));
        let millis = (seconds * 1000.0) as i64;
        if retrier.full_jitter { self.random.between(0, millis.saturating_add(1)).unwrap_or(0) } else { millis }
    }

    fn catch(&mut self, id: BranchId, state: &State, catcher: &Catcher, failure: &Failure) -> Result<(), Failure> {
        let error = failure.to_value();
        let values = AttemptValues { error: Some(&error), ..AttemptValues::default() };
        let (output, assigned) = self.evaluate(id, values, |scope| {
            let assigned = assigned(scope, catcher.assign.as_ref(), &error)?;
            let output = match (state.language, &catcher.output) {
                (QueryLanguage::Jsonata, Some(output)) => scope.template(output, scope.input, "Output")?,
                (QueryLanguage::Jsonata, None) => error.clone(),
                (QueryLanguage::JsonPath, _) => {
                    scope.created_bytes += result_path_bytes(catcher.result_path.as_ref(), scope.input);
                    apply_result_path(catcher.result_path.as_ref(), scope.input, error.clone())?
                }
            };
            Ok((output, assigned))
        })?;
        self.exit_state(id, state, output, assigned, Some(&catcher.next))
    }
}

fn assigned(
    scope: &mut crate::evaluation::ExpressionScope<'_>,
    template: Option<&Template>,
    input: &Value,
) -> Result<Fields, Failure> {
    let Some(template) = template else { return Ok(Fields::new()) };
    match scope.template(template, input, "Assign")? {
        Value::Object(fields) => Ok(fields.into_fields()),
        _ => Ok(Fields::new()),
    }
}

/// Returns the memory that [`apply_result_path`] takes.
fn result_path_bytes(path: Option<&Source>, input: &Value) -> usize {
    if let Some(Source::Path(path)) = path { path.put_bytes(input) } else { 0 }
}

/// Inserts a result into the input at `ResultPath`.
pub(super) fn apply_result_path(path: Option<&Source>, input: &Value, result: Value) -> Result<Value, Failure> {
    let Some(Source::Path(path)) = path else { return Ok(input.clone()) };
    path.put(input.clone(), result).map_err(|error| {
        let cause = format!("Unable to apply ReferencePath {} to input {input}: {error}", path.text());
        Failure::new(names::RESULT_PATH_MATCH_FAILURE, cause)
    })
}
