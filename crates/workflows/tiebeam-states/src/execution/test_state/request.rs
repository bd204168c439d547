//! Reads and checks the request of a test of a state.

use std::sync::Arc;

use crate::definition::{State, StateKind, StateMachine};
use crate::failure::Failure;
use crate::value::{Fields, Value};

/// The name of the state if the request doesn't name one.
pub(in crate::execution) const DEFAULT_STATE_NAME: &str = "StateName";

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct TestStateError {
    /// `ValidationException` or `InvalidDefinition`.
    pub code: &'static str,
    /// What is wrong with the request.
    pub message: String,
}

pub(super) fn invalid(message: impl Into<String>) -> TestStateError {
    TestStateError { code: "ValidationException", message: message.into() }
}

/// The mocked outcome of a state's work.
pub(super) enum Mock {
    Result(Value),
    Error(Failure),
}

/// Builds a machine from the tested state and a `Succeed` state for each of its targets.
pub(super) fn machine(definition: &Value, name: Option<&Value>) -> Result<(Arc<str>, StateMachine), TestStateError> {
    let (name, state) = match (name.and_then(Value::as_str), definition.get("States")) {
        (Some(name), Some(_)) => {
            (name, find(definition, name).ok_or_else(|| invalid("State not found in definition"))?)
        }
        (Some(_), None) => return Err(invalid("With a stateName, the definition must be that of a state machine.")),
        (None, _) => (DEFAULT_STATE_NAME, definition),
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
    if let Some(language) = definition.get("QueryLanguage")
        && name != DEFAULT_STATE_NAME
    {
        machine.insert("QueryLanguage".into(), language.clone());
    }
    machine.insert("States".into(), states.into());

    StateMachine::new(&machine.into()).map(|machine| (name.into(), machine)).map_err(|problems| {
        let first = problems.first().map(ToString::to_string).unwrap_or_default();
        TestStateError { code: "InvalidDefinition", message: format!("Invalid State Machine Definition: '{first}'") }
    })
}

/// The state called `name` in `flow` or within its maps and parallel states.
pub(super) fn find<'a>(flow: &'a Value, name: &str) -> Option<&'a Value> {
    let states = flow.get("States")?;
    states.get(name).or_else(|| states.as_object()?.values().find_map(|state| find_within(state, name)))
}

fn find_within<'a>(state: &'a Value, name: &str) -> Option<&'a Value> {
    let branches = state.get("Branches").and_then(Value::as_array).into_iter().flatten();
    let flows = ["ItemProcessor", "Iterator"].into_iter().filter_map(|field| state.get(field));
    flows.chain(branches).find_map(|flow| find(flow, name))
}

/// Refuses an `errorCausedByState` that names no state within the tested one, or comes without a mocked error.
pub(super) fn check_error_origin(request: &Value, state: &Value) -> Result<(), TestStateError> {
    let origin = request.get("stateConfiguration").and_then(|settings| settings.get("errorCausedByState")?.as_str());
    let Some(origin) = origin else { return Ok(()) };
    if find_within(state, origin).is_none() {
        return Err(invalid(format!("errorCausedByState is '{origin}', which is no state within the tested state")));
    }
    match request.get("mock").and_then(|mock| mock.get("errorOutput")) {
        Some(_) => Ok(()),
        None => Err(invalid("errorCausedByState needs a mock with errorOutput")),
    }
}

/// Returns whether the context object of a state has a task token.
pub(super) fn has_token(state: &State) -> bool {
    matches!(&state.kind, StateKind::Task(task) if task.resource.waits_for_token() || task.resource.waits_for_job())
}

/// Refuses a context object that no execution could have.
pub(super) fn check_context(context: &Value, state: &State) -> Result<(), TestStateError> {
    let refuse = |what: String| Err(invalid(format!("Invalid Context object provided: {what}")));
    for (group, fields) in context.as_object().into_iter().flatten() {
        let known: &[&str] = match &**group {
            "Execution" => &["Id", "Input", "Name", "RoleArn", "StartTime", "RedriveCount", "RedriveTime"],
            "State" => &["EnteredTime", "Name", "RetryCount"],
            "StateMachine" => &["Id", "Name"],
            "Task" if has_token(state) => &["Token"],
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

/// Reads the request's mock and checks that it fits `state`. Returns `None` if there is none, which is an error for a
/// `Map` or `Parallel` state.
pub(super) fn mock(request: &Value, state: &State) -> Result<Option<Mock>, TestStateError> {
    let takes_mock = matches!(state.kind, StateKind::Task(_) | StateKind::Parallel { .. } | StateKind::Map(_));
    let Some(mock) = request.get("mock") else {
        if request.get("stateConfiguration").is_some_and(|settings| settings.get("mapIterationFailureCount").is_some())
        {
            return Err(invalid("TestState does not support MapIterationFailureCount when a mock is not specified."));
        }
        return match state.kind {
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
        (None, None) => return Err(invalid("A test mock needs one of the following fields: [result, errorOutput].")),
        (None, Some(error)) => {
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
