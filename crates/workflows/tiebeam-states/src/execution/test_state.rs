//! Tests a single state with mocked replies, as the TestState call of AWS Step Functions does.

mod map;
mod request;
mod validation;

use std::sync::Arc;

use self::map::MapTest;
pub(super) use self::request::DEFAULT_STATE_NAME;
pub use self::request::TestStateError;
use self::request::{Mock, check_context, check_error_origin, find, has_token, invalid, machine, mock};
use super::branch::{Branch, BranchId, Purpose};
use super::states::AttemptValues;
use super::{Execution, Identity, Outcome, Output, Phase, TaskRequest};
use crate::definition::{QueryLanguage, State, StateKind};
use crate::failure::{Failure, names};
use crate::history::{HistoryEvent, HistoryKind};
use crate::value::{Fields, Value};

/// Tests the state of `request` at `now_ms` and returns the result: `status`, `output`, `error`, `cause`, `nextState`
/// and, unless the inspection level is `INFO`, `inspectionData`.
///
/// The request has the fields of the TestState call; `definition` and `input` are values, not text. A mocked result
/// isn't checked against the API model of its service; [`StateTest::check_mock`] does that.
///
/// # Errors
/// [`TestStateError`] if the request is invalid.
pub fn test_state(request: &Value, identity: Identity, now_ms: i64) -> Result<Value, TestStateError> {
    let test = StateTest::new(request, identity, now_ms)?;
    if test.task().is_some() { Err(invalid("A task needs a mock: no service is called")) } else { Ok(test.answer()) }
}

/// A test of a state as [`test_state()`] makes it, in which the caller runs a task that has no mock.
#[derive(Debug)]
pub struct StateTest {
    execution: Execution,
    id: BranchId,
    state: Arc<State>,
    variables: Fields,
    inspected: Fields,
    /// Whether the answer has `inspectionData`.
    is_inspected: bool,
    /// The failure of the mock or of the task.
    failure: Option<Failure>,
    mocked_result: Option<Value>,
    validation_mode: Option<Arc<str>>,
}

impl StateTest {
    /// Runs the state of `request` until it ends, or until it waits for its [task](StateTest::task).
    ///
    /// # Errors
    /// [`TestStateError`] if the request is invalid.
    pub fn new(request: &Value, identity: Identity, now_ms: i64) -> Result<Self, TestStateError> {
        let definition = request.get("definition").ok_or_else(|| invalid("The definition is missing"))?;
        let (name, machine) = machine(definition, request.get("stateName"))?;
        let Some(state) = machine.flow.states.get(&*name).cloned() else {
            return Err(invalid("State not found in definition"));
        };

        let mock = mock(request, &state)?;
        check_error_origin(request, find(definition, &name).unwrap_or(definition))?;
        if let Some(context) = request.get("context") {
            if mock.is_none() {
                return Err(invalid("A context may only be specified if a mock is specified."));
            }
            check_context(context, &state)?;
        }

        let mut execution = Execution::new(Arc::new(machine), identity);
        execution.phase = Phase::Running;
        execution.now_ms = now_ms;
        execution.started_ms = now_ms;
        let input = request.get("input").cloned().unwrap_or_else(Value::empty_object);
        execution.input = input.clone();
        execution.given_context = request.get("context").cloned();
        execution.is_test = true;

        let variables = request.get("variables").and_then(Value::as_object).cloned().unwrap_or_default();
        let setting = |name: &str| request.get("stateConfiguration").and_then(|settings| settings.get(name));
        let count = |name: &str| setting(name).and_then(Value::as_i64).and_then(|count| u64::try_from(count).ok());
        let mut branch = Branch::new(Arc::clone(&execution.machine.flow), input.clone(), variables.clone());
        branch.retries = vec![count("retrierRetryCount").unwrap_or(0); state.retry.len()];
        branch.entered_ms = now_ms;
        let id = execution.spawn(branch);
        execution.ready.clear();

        let mut inspected = Fields::new();
        inspected.insert("input".into(), input);
        let mut map_test = MapTest::new(request, &state)?;
        let mocked_result = if let Some(Mock::Result(result)) = &mock { Some(result.clone()) } else { None };
        let validation_mode =
            request.get("mock").and_then(|mock| mock.get("fieldValidationMode")?.as_str()).map(Arc::from);
        let failure = execution.run_with_mock(id, &state, mock, &mut map_test, &mut inspected);
        map_test.check_failures()?;

        let is_inspected = request.get("inspectionLevel").and_then(Value::as_str).is_some_and(|level| level != "INFO");
        Ok(Self { execution, id, state, variables, inspected, is_inspected, failure, mocked_result, validation_mode })
    }

    /// Returns the task that the state has started. Pass its outcome to [`StateTest::end_task`].
    #[must_use]
    pub fn task(&self) -> Option<&TaskRequest> {
        self.execution.outputs.iter().find_map(|output| match output {
            Output::StartTask(task) => Some(&**task),
            _ => None,
        })
    }

    /// Ends the task with its result, or with the name and the cause of its error.
    pub fn end_task(&mut self, outcome: Result<Value, (&str, &str)>) {
        let Some(TaskRequest { id: task, input, .. }) = self.task().cloned() else { return };
        // The input was evaluated twice, and random values differ.
        for name in ["afterParameters", "afterArguments"] {
            self.inspected.entry(name.into()).and_modify(|inspected| *inspected = input.clone());
        }
        match outcome {
            Ok(result) => {
                self.execution.inspect_result(self.id, &self.state, &result, &mut self.inspected);
                self.execution.task_succeeded(task, result);
            }
            Err((error, cause)) => {
                self.failure = Some(Failure::reported(Some(error.into()), Some(cause.into())));
                self.execution.task_failed(task, Some(error.into()), Some(cause.into()));
            }
        }
    }

    /// Returns the result, as [`test_state()`] does.
    #[must_use]
    pub fn answer(self) -> Value {
        let Self { mut execution, id, state, mut variables, mut inspected, is_inspected, failure, .. } = self;
        for output in &execution.outputs {
            if let Output::History(HistoryEvent { kind: HistoryKind::StateExited { assigned, .. }, .. }) = output {
                variables.extend(assigned.clone());
            }
        }
        if !variables.is_empty() {
            inspected.insert("variables".into(), variables.into());
        }
        let mut answer = execution.answer(id, &state, failure, &mut inspected);
        if is_inspected {
            answer.insert("inspectionData".into(), inspected.into());
        }
        answer.into()
    }
}

impl Execution {
    /// Runs the state, and adds its input and result to `inspected`. Returns the mocked failure.
    fn run_with_mock(
        &mut self,
        id: BranchId,
        state: &State,
        mock: Option<Mock>,
        map_test: &mut MapTest,
        inspected: &mut Fields,
    ) -> Option<Failure> {
        let is_exceeded = self.inspect_input(id, state, inspected).and_then(|input| match &state.kind {
            StateKind::Map(map) => self.inspect_map(id, state, map, &input, map_test, inspected),
            _ => Ok(false),
        });
        let exceeded = match is_exceeded {
            Ok(exceeded) => exceeded,
            Err(failure) => {
                self.fail(id, failure);
                return None;
            }
        };

        let failure = match mock {
            Some(Mock::Result(result)) if !exceeded => {
                self.inspect_result(id, state, &result, inspected);
                self.complete(id, Some(result));
                return None;
            }
            Some(Mock::Error(failure)) if !exceeded => failure,
            Some(_) => {
                let cause = "The specified tolerated failure threshold was exceeded";
                Failure::reported(Some(names::EXCEED_TOLERATED_FAILURE_THRESHOLD.into()), Some(cause.into()))
            }
            None => {
                if let StateKind::Pass { result } = &state.kind
                    && state.language == QueryLanguage::JsonPath
                {
                    let effective = result.clone().or_else(|| inspected.get("afterParameters").cloned());
                    self.inspect_result(id, state, &effective.unwrap_or_default(), inspected);
                }

                self.run_state(id);
                if self.timers.values().any(|timer| *timer == (id, Purpose::Wait)) {
                    self.complete(id, None);
                }
                return None;
            }
        };

        self.fail(id, failure.clone());
        Some(failure)
    }

    /// Adds the input of the state to `inspected`. Returns its effective input.
    fn inspect_input(&mut self, id: BranchId, state: &State, inspected: &mut Fields) -> Result<Value, Failure> {
        let mut note = |name: &str, value: Value| {
            inspected.insert(name.into(), value);
        };
        let has_result = matches!(state.kind, StateKind::Pass { result: Some(_) });

        let mut input =
            self.evaluate(id, AttemptValues::default(), |scope| scope.select(&state.input_path, scope.input))?;
        if state.language == QueryLanguage::JsonPath && !has_result && !matches!(state.kind, StateKind::Parallel { .. })
        {
            note("afterInputPath", input.clone());
        }

        if !matches!(state.kind, StateKind::Map(_)) {
            let token = has_token(state).then_some("token");
            input = self.effective_input(id, state, token)?;
        }

        match (&state.kind, state.language) {
            (StateKind::Task(_), QueryLanguage::Jsonata) if state.parameters.is_some() => {
                note("afterArguments", input.clone())
            }
            (StateKind::Task(_) | StateKind::Pass { .. }, QueryLanguage::JsonPath) if !has_result => {
                note("afterParameters", input.clone());
            }
            _ => {}
        }
        Ok(input)
    }

    /// Adds each processing stage of a result to `inspected`. Errors are ignored here, because they occur again and are
    /// reported when the state ends.
    fn inspect_result(&mut self, id: BranchId, state: &State, result: &Value, inspected: &mut Fields) {
        if state.language == QueryLanguage::Jsonata || matches!(state.kind, StateKind::Map(_)) {
            return;
        }
        if matches!(state.kind, StateKind::Task(_) | StateKind::Pass { result: Some(_) }) {
            inspected.insert("result".into(), result.clone());
        }

        let values = AttemptValues { result: Some(result), ..AttemptValues::default() };
        let selected = self.evaluate(id, values, |scope| match &state.result_selector {
            Some(selector) => scope.template(selector, result, "ResultSelector"),
            None => Ok(result.clone()),
        });
        let Ok(selected) = selected else { return };
        inspected.insert("afterResultSelector".into(), selected.clone());

        let placed = self.evaluate(id, values, |scope| {
            super::outcome::apply_result_path(state.result_path.as_ref(), scope.input, selected)
        });
        if let Ok(placed) = placed {
            inspected.insert("afterResultPath".into(), placed);
        }
    }

    /// Builds the response from the outcome of the state.
    fn answer(&mut self, id: BranchId, state: &State, mocked: Option<Failure>, inspected: &mut Fields) -> Fields {
        let outputs = std::mem::take(&mut self.outputs);
        let failure = mocked.or_else(|| outputs.iter().find_map(failure));

        let mut answer = Fields::new();
        if let Some(Failure { error, cause, .. }) = &failure {
            if let Some(error) = error {
                answer.insert("error".into(), Arc::clone(error).into());
            }
            if let Some(cause) = cause.as_deref() {
                // The caller knows the state, so the prefix that names it is removed.
                let cause = cause.split_once("event id #0). ").map_or(cause, |(_, cause)| cause);
                answer.insert("cause".into(), cause.into());
            }
        }

        let mut status = |status: &str| {
            answer.insert("status".into(), status.into());
        };
        let mut details = Fields::new();
        let retried = failure
            .as_ref()
            .and_then(|failure| state.retry.iter().position(|retrier| failure.is_one_of(&retrier.error_equals)));
        match outputs.last() {
            Some(Output::Ended(Outcome::Succeeded(output))) => {
                status("SUCCEEDED");
                answer.insert("output".into(), output.clone());
            }
            Some(Output::SetTimer { timer, at_ms }) if self.timers.get(timer) == Some(&(id, Purpose::Retry)) => {
                status("RETRIABLE");
                details.insert("retryBackoffIntervalSeconds".into(), ((at_ms - self.now_ms) / 1000).into());
            }
            _ => match self.branches.get(&id) {
                Some(branch) => {
                    status(if failure.is_some() { "CAUGHT_ERROR" } else { "SUCCEEDED" });
                    answer.insert("output".into(), branch.input.clone());
                    answer.insert("nextState".into(), Arc::clone(&branch.state_name).into());
                    let caught = failure.as_ref().and_then(|failure| {
                        state.catch.iter().position(|catcher| failure.is_one_of(&catcher.error_equals))
                    });
                    if let Some(index) = caught {
                        details.insert("catchIndex".into(), index.into());
                    }
                }
                None => status("FAILED"),
            },
        }

        if let Some(index) = retried {
            details.insert("retryIndex".into(), index.into());
        }
        if !details.is_empty() {
            inspected.insert("errorDetails".into(), details.into());
        }
        answer
    }
}

/// Returns the failure that an output reports.
fn failure(output: &Output) -> Option<Failure> {
    match output {
        Output::Ended(Outcome::Failed { error, cause }) => Some(Failure::reported(error.clone(), cause.clone())),
        Output::History(event) => match &event.kind {
            HistoryKind::EvaluationFailed { error, cause, .. } => {
                Some(Failure::reported(Some(Arc::clone(error)), Some(Arc::clone(cause))))
            }
            _ => None,
        },
        _ => None,
    }
}
