//! Tests a single state with mocked replies, as the TestState call of AWS Step Functions does.

use std::sync::Arc;

use super::branch::{Branch, BranchId, Pending, Purpose};
use super::states::AttemptValues;
use super::{Execution, Identity, Outcome, Output, Phase};
use crate::definition::{Map, Operand, OperandValue, QueryLanguage, State, StateKind, StateMachine};
use crate::failure::{Failure, names};
use crate::history::HistoryKind;
use crate::value::{Fields, Value};

/// The name of the state if the request doesn't name one.
const DEFAULT_STATE_NAME: &str = "StateName";

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct TestStateError {
    /// `ValidationException` or `InvalidDefinition`.
    pub code: &'static str,
    /// What is wrong with the request.
    pub message: String,
}

fn invalid(message: impl Into<String>) -> TestStateError {
    TestStateError { code: "ValidationException", message: message.into() }
}

/// The mocked outcome of a state's work.
enum Mock {
    Result(Value),
    Error(Failure),
}

/// Tests the state of `request` at `now_ms` and returns the result: `status`, `output`, `error`, `cause`, `nextState`
/// and, unless the inspection level is `INFO`, `inspectionData`.
///
/// The request has the fields of the TestState call; `definition` and `input` are values, not text. Replies of AWS
/// services aren't checked against their schemas.
///
/// # Errors
/// [`TestStateError`] if the request is invalid.
pub fn test_state(request: &Value, identity: Identity, now_ms: i64) -> Result<Value, TestStateError> {
    let definition = request.get("definition").ok_or_else(|| invalid("The definition is missing"))?;
    let (name, machine) = machine(definition, request.get("stateName"))?;
    let Some(state) = machine.flow.states.get(&*name).cloned() else {
        return Err(invalid("State not found in definition"));
    };
    let mock = mock(request, &state)?;
    if let Some(context) = request.get("context") {
        check_context(context, &state)?;
    }
    let mut execution = Execution::new(Arc::new(machine), identity);
    (execution.phase, execution.now_ms, execution.started_ms) = (Phase::Running, now_ms, now_ms);
    let input = request.get("input").cloned().unwrap_or_else(Value::empty_object);
    execution.input = input.clone();
    execution.given_context = request.get("context").cloned();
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
    if !variables.is_empty() {
        inspected.insert("variables".into(), variables.into());
    }
    let failures = count("mapIterationFailureCount").unwrap_or(0);
    let failure = execution.run_with_mock(id, &state, mock, failures, &mut inspected);
    let mut answer = execution.answer(id, &state, failure, &mut inspected);
    if request.get("inspectionLevel").and_then(Value::as_str).is_some_and(|level| level != "INFO") {
        answer.insert("inspectionData".into(), inspected.into());
    }
    Ok(answer.into())
}

/// Builds a machine from the tested state and a `Succeed` state for each of its targets.
fn machine(definition: &Value, name: Option<&Value>) -> Result<(Arc<str>, StateMachine), TestStateError> {
    let (name, state) = match (name.and_then(Value::as_str), definition.get("States")) {
        (Some(name), Some(_)) => {
            (name, find(definition, name).ok_or_else(|| invalid("State not found in definition"))?)
        }
        _ => (DEFAULT_STATE_NAME, definition),
    };
    let mut states = Fields::new();
    states.insert(name.into(), state.clone());
    let rules = ["Choices", "Catch"].into_iter().filter_map(|field| state.get(field)?.as_array()).flatten();
    let targets = rules.filter_map(|rule| rule.get("Next")).chain(state.get("Next")).chain(state.get("Default"));
    for target in targets.filter_map(Value::as_str) {
        states.entry(target.into()).or_insert_with(|| Value::object([("Type", Value::from("Succeed"))]));
    }
    let mut machine = Fields::new();
    machine.insert("StartAt".into(), name.into());
    machine.extend(
        definition
            .get("QueryLanguage")
            .filter(|_| name != DEFAULT_STATE_NAME)
            .map(|l| ("QueryLanguage".into(), l.clone())),
    );
    machine.insert("States".into(), states.into());
    StateMachine::new(&machine.into()).map(|machine| (name.into(), machine)).map_err(|problems| {
        let first = problems.first().map(ToString::to_string).unwrap_or_default();
        TestStateError { code: "InvalidDefinition", message: format!("Invalid State Machine Definition: '{first}'") }
    })
}

/// The state called `name` in `flow` or within its maps and parallel states.
fn find<'a>(flow: &'a Value, name: &str) -> Option<&'a Value> {
    let states = flow.get("States")?;
    states.get(name).or_else(|| {
        states.as_object()?.values().find_map(|state| {
            let branches = state.get("Branches").and_then(Value::as_array).into_iter().flatten();
            let flows = ["ItemProcessor", "Iterator"].into_iter().filter_map(|field| state.get(field));
            flows.chain(branches).find_map(|flow| find(flow, name))
        })
    })
}

/// Refuses a context object that no execution could have.
fn check_context(context: &Value, state: &State) -> Result<(), TestStateError> {
    let refuse = |what: String| Err(invalid(format!("Invalid Context object provided: {what}")));
    let has_token = matches!(
        &state.kind,
        StateKind::Task(task) if task.resource.waits_for_token() || task.resource.waits_for_job()
    );
    for (group, fields) in context.as_object().into_iter().flatten() {
        let known: &[&str] = match &**group {
            "Execution" => &["Id", "Input", "Name", "RoleArn", "StartTime", "RedriveCount", "RedriveTime"],
            "State" => &["EnteredTime", "Name", "RetryCount"],
            "StateMachine" => &["Id", "Name"],
            "Task" if has_token => &["Token"],
            "Task" => {
                return refuse(
                    "Context object contains 'Task' when state is not a Task state with a '.sync' or \
                     '.waitForTaskToken' service integration pattern"
                        .into(),
                );
            }
            "Map" => return refuse("'Map' field is not supported when mocking a Context object".into()),
            _ => return refuse(format!("Field '{group}' is not allowed")),
        };
        for (field, value) in fields.as_object().into_iter().flatten() {
            if !known.contains(&&**field) {
                return refuse(format!("Field '{field}' is not allowed"));
            }
            if !matches!(&**field, "Input" | "RetryCount" | "RedriveCount") && value.as_str().is_none() {
                return refuse(format!("{group}.{field} must be a string"));
            }
        }
    }
    Ok(())
}

fn mock(request: &Value, state: &State) -> Result<Option<Mock>, TestStateError> {
    let takes_mock = matches!(state.kind, StateKind::Task(_) | StateKind::Parallel { .. } | StateKind::Map(_));
    let Some(mock) = request.get("mock") else {
        if request.get("stateConfiguration").is_some_and(|settings| settings.get("mapIterationFailureCount").is_some())
        {
            return Err(invalid("TestState does not support MapIterationFailureCount when a mock is not specified."));
        }
        return match state.kind {
            StateKind::Task(_) => Err(invalid("A task needs a mock: no service is called")),
            StateKind::Parallel { .. } | StateKind::Map(_) => Err(TestStateError {
                code: "InvalidDefinition",
                message: "TestState API does not support Map or Parallel states. Supported state types include: \
                          [Task, Wait, Pass, Succeed, Fail, Choice]"
                    .into(),
            }),
            _ => Ok(None),
        };
    };
    if !takes_mock {
        let kind = state.kind.name();
        return Err(invalid(format!("State type '{kind}' is not supported when a mock is specified")));
    }
    if request.get("revealSecrets").and_then(Value::as_bool) == Some(true) {
        return Err(invalid("TestState does not support RevealSecrets when a mock is specified."));
    }
    let text = |value: &Value, name: &str| value.get(name).and_then(Value::as_str).map(Arc::from);
    let result = match (mock.get("result"), mock.get("errorOutput")) {
        (Some(_), Some(_)) => {
            return Err(invalid("A test mock should have only one of the following fields: [result, errorOutput]."));
        }
        (None, error) => {
            let error = error.unwrap_or(&Value::Null);
            return Ok(Some(Mock::Error(Failure::reported(text(error, "error"), text(error, "cause")))));
        }
        (Some(result), None) => result,
    };
    let parsed = result.as_str().map_or_else(|| Ok(result.clone()), Value::parse);
    let result = parsed.map_err(|_| invalid("Mocked result must be valid JSON"))?;
    match (&state.kind, result.as_array()) {
        (StateKind::Map(map), _) if map.writer.is_some() && result.as_object().is_none() => {
            Err(invalid("Mocked result must be a JSON object."))
        }
        (StateKind::Map(map), None) if map.writer.is_none() => Err(invalid("Mocked result must be an array.")),
        (StateKind::Parallel { .. }, None) => Err(invalid("Mocked result must be an array.")),
        (StateKind::Parallel { branches }, Some(items)) if items.len() != branches.len() => {
            Err(invalid("Mocked result must contain the same number of items as number of Parallel branches."))
        }
        _ => Ok(Some(Mock::Result(result))),
    }
}

impl Execution {
    /// Runs the state, and adds its input and result to `inspected`. Returns the mocked failure.
    fn run_with_mock(
        &mut self,
        id: BranchId,
        state: &State,
        mock: Option<Mock>,
        failures: u64,
        inspected: &mut Fields,
    ) -> Option<Failure> {
        let before = self.inspect_input(id, state, inspected);
        let exceeded = match before {
            Ok(exceeded) => failures > exceeded,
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
            Some(Mock::Result(_)) => {
                let cause = "The specified tolerated failure threshold was exceeded";
                Failure::reported(Some(names::EXCEED_TOLERATED_FAILURE_THRESHOLD.into()), Some(cause.into()))
            }
            Some(Mock::Error(failure)) => failure,
            None => {
                if let StateKind::Pass { result } = &state.kind
                    && state.language == QueryLanguage::JsonPath
                {
                    let effective = result.clone().or_else(|| inspected.get("afterParameters").cloned());
                    self.inspect_result(id, state, &effective.unwrap_or_default(), inspected);
                }
                self.run_state(id);
                if self.branches.get(&id).is_some_and(|branch| matches!(branch.pending, Pending::Timer(_))) {
                    self.complete(id, None);
                }
                return None;
            }
        };
        self.fail(id, failure.clone());
        Some(failure)
    }

    /// Adds the input of the state to `inspected`. Returns how many failures a map tolerates.
    fn inspect_input(&mut self, id: BranchId, state: &State, inspected: &mut Fields) -> Result<u64, Failure> {
        let mut note = |name: &str, value: Value| drop(inspected.insert(name.into(), value));
        let has_result = matches!(state.kind, StateKind::Pass { result: Some(_) });
        let mut input =
            self.evaluate(id, AttemptValues::default(), |scope| scope.select(&state.input_path, scope.input))?;
        if state.language == QueryLanguage::JsonPath && !has_result && !matches!(state.kind, StateKind::Parallel { .. })
        {
            note("afterInputPath", input.clone());
        }
        if !matches!(state.kind, StateKind::Map(_)) {
            let token =
                Some("token").filter(|_| matches!(&state.kind, StateKind::Task(t) if t.resource.waits_for_token()));
            input = self.effective_input(id, state, token)?;
        }
        match (&state.kind, state.language) {
            (StateKind::Task(_), QueryLanguage::Jsonata) if state.parameters.is_some() => note("afterArguments", input),
            (StateKind::Task(_) | StateKind::Pass { .. }, QueryLanguage::JsonPath) if !has_result => {
                note("afterParameters", input);
            }
            (StateKind::Map(map), _) => return self.inspect_map(id, state, map, &input, inspected),
            _ => {}
        }
        Ok(u64::MAX)
    }

    fn inspect_map(
        &mut self,
        id: BranchId,
        state: &State,
        map: &Map,
        input: &Value,
        inspected: &mut Fields,
    ) -> Result<u64, Failure> {
        if map.reader.is_none() {
            let items = self.items(id, state, map, input)?;
            if matches!(&map.items, Some(Operand { value: OperandValue::Source(_), .. })) {
                let items: Vec<Value> = items.into_iter().map(|(_, item)| item).collect();
                inspected.insert("afterItemsPath".into(), items.into());
            }
        }
        let mut limit = |name: &str, operand: &Option<Operand>| {
            let Some(operand) = operand else { return Ok(None) };
            let value = self.evaluate(id, AttemptValues::default(), |scope| scope.operand(operand, input))?;
            inspected.insert(name.into(), value.clone());
            Ok(value.as_i64().and_then(|value| u64::try_from(value).ok()))
        };
        let concurrency = limit("maxConcurrency", &map.max_concurrency)?;
        let tolerated = limit("toleratedFailureCount", &map.tolerated_failure_count)?;
        limit("toleratedFailurePercentage", &map.tolerated_failure_percentage)?;
        if concurrency.is_none() {
            inspected.insert("maxConcurrency".into(), 0_i64.into());
        }
        Ok(tolerated.unwrap_or(u64::MAX))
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
            answer.extend(error.clone().map(|error| ("error".into(), error.into())));
            // The caller knows the state, so the prefix that names it is removed.
            let cause =
                cause.as_deref().map(|cause| cause.split_once("event id #0). ").map_or(cause, |(_, cause)| cause));
            answer.extend(cause.map(|cause| ("cause".into(), cause.into())));
        }
        let mut status = |status: &str| drop(answer.insert("status".into(), status.into()));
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
                    details.extend(caught.map(|at| ("catchIndex".into(), at.into())));
                }
                None => status("FAILED"),
            },
        }
        details.extend(retried.map(|at| ("retryIndex".into(), at.into())));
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
