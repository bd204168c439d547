//! Tests one state of a definition without deploying it.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tiebeam_states::execution::{Identity, StateTest};
use tiebeam_states::failure::names;
use tiebeam_states::service_models::ServiceModels;
use tiebeam_states::source::Document;
use tiebeam_states::value::Value;
use tiebeam_workflow::{HTTP_INVOKE, TaskError};

use crate::api::Api;
use crate::arn;
use crate::definition::blocking;
use crate::fault::{Answer, Fault};
use crate::parameters::{Cause, ErrorName, Payload, Text};

/// How long the task of a tested state may take, as in AWS. If exceeded: it fails with `States.Timeout`.
const TASK_SECONDS_MAX: u64 = 300;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Test {
    definition: String,
    state_name: Option<Text<1, 80>>,
    role_arn: Option<Text<0, 256>>,
    input: Option<Payload>,
    variables: Option<Payload>,
    context: Option<Payload>,
    #[serde(default)]
    inspection_level: Inspection,
    #[serde(default)]
    reveal_secrets: bool,
    mock: Option<Mock>,
    state_configuration: Option<StateConfiguration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Inspection {
    #[default]
    Info,
    Debug,
    Trace,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Mock {
    result: Option<Payload>,
    error_output: Option<MockError>,
    field_validation_mode: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MockError {
    error: Option<ErrorName>,
    cause: Option<Cause>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StateConfiguration {
    retrier_retry_count: Option<u32>,
    error_caused_by_state: Option<Text<1, 80>>,
    map_iteration_failure_count: Option<u32>,
    map_item_reader_data: Option<Payload>,
}

/// Returns an object of the members that are given.
fn given<const N: usize>(members: [(&str, Option<Value>); N]) -> Value {
    Value::object(members.into_iter().filter_map(|(name, value)| Some((name, value?))))
}

fn text(text: Option<&str>) -> Option<Value> {
    text.map(Value::from)
}

impl Mock {
    fn to_value(&self) -> Value {
        let error =
            |mock: &MockError| given([("error", text(mock.error.as_deref())), ("cause", text(mock.cause.as_deref()))]);
        given([
            ("result", text(self.result.as_deref())),
            ("errorOutput", self.error_output.as_ref().map(error)),
            ("fieldValidationMode", text(self.field_validation_mode.as_deref())),
        ])
    }
}

impl StateConfiguration {
    fn to_value(&self) -> Value {
        let count = |count: Option<u32>| count.map(|count| u64::from(count).into());
        given([
            ("retrierRetryCount", count(self.retrier_retry_count)),
            ("errorCausedByState", text(self.error_caused_by_state.as_deref())),
            ("mapIterationFailureCount", count(self.map_iteration_failure_count)),
            ("mapItemReaderData", text(self.map_item_reader_data.as_deref())),
        ])
    }
}

impl Test {
    /// Returns the request with values in place of JSON texts.
    fn to_value(&self) -> Result<Value, Fault> {
        let definition = Document::parse(&self.definition).map_err(|error| Fault::new("InvalidDefinition", error))?;
        let input = self.input.as_deref().map(Value::parse).transpose();
        let object = |name: &str, text: Option<&str>| match text.map(Value::parse) {
            None => Ok(None),
            Some(Ok(value)) if value.as_object().is_some() => Ok(Some(value)),
            Some(_) => Err(Fault::invalid(format!("{name} must be a JSON object"))),
        };

        Ok(given([
            ("definition", Some(definition.value)),
            ("stateName", text(self.state_name.as_deref())),
            (
                "input",
                input.map_err(|error| Fault::new("InvalidExecutionInput", format!("input is no JSON: {error}")))?,
            ),
            ("variables", object("variables", self.variables.as_deref())?),
            ("context", object("context", self.context.as_deref())?),
            // TRACE adds only the HTTP request of a task, and a mocked task sends none.
            ("inspectionLevel", text((self.inspection_level != Inspection::Info).then_some("DEBUG"))),
            ("revealSecrets", Some(self.reveal_secrets.into())),
            ("mock", self.mock.as_ref().map(Mock::to_value)),
            ("stateConfiguration", self.state_configuration.as_ref().map(StateConfiguration::to_value)),
        ]))
    }
}

/// Runs the task that a tested state has started, if it has no mock.
async fn run_task(api: &Api, test: &mut StateTest, id: &str, is_traced: bool) -> Result<(), Fault> {
    let Some(task) = test.task() else { return Ok(()) };
    if is_traced && task.resource.name() == HTTP_INVOKE {
        return Err(Fault::invalid(
            "http:invoke without a mock can't be tested with the level TRACE or with revealSecrets",
        ));
    }
    let needs_mock = || Fault::invalid("this task needs a mock: a test can only wait for the answer to a request");
    let needs_core = || Fault::invalid("this task needs a mock: only a core node sends the requests of tasks");
    let registry = api.registry.as_ref().ok_or_else(needs_core)?;
    let seconds = task.timeout_seconds.unwrap_or(u64::MAX).min(TASK_SECONDS_MAX);
    let late = |_| Some(Err(TaskError::new(names::TIMEOUT, format!("the task took longer than {seconds} s"))));
    let outcome = tiebeam_world::timeout(Duration::from_secs(seconds), registry.run_once(id, task)).await;
    match outcome.unwrap_or_else(late).ok_or_else(needs_mock)? {
        Ok(result) => test.end_task(Ok(result)),
        Err(TaskError { error, cause }) => test.end_task(Err((&error, &cause))),
    }
    Ok(())
}

pub(crate) async fn test(api: &Api, mut request: Test) -> Answer {
    request.definition = api.workflows.fill_in(&request.definition).await?;
    let seed = [tiebeam_world::random(), tiebeam_world::random()];
    let id = format!("test-state:{:016x}", tiebeam_world::random());
    let identity = Identity {
        id: arn::execution(&id).into(),
        state_machine_id: arn::machine("test-state").into(),
        role_arn: request.role_arn.as_deref().unwrap_or_default().into(),
        redrive_count: None,
        region: "local".into(),
        seed,
    };

    let is_traced = request.inspection_level == Inspection::Trace || request.reveal_secrets;
    let now_ms = tiebeam_world::wall_clock_ms();
    let folder = api.aws_models.clone();
    let begin = move || {
        let test = StateTest::new(&request.to_value()?, identity, now_ms);
        let checked = test.and_then(|test| test.check_mock(folder.map(ServiceModels::new).as_ref()).map(|()| test));
        checked.map_err(|error| Fault::new(error.code, error.message))
    };
    let mut test = blocking(begin).await?;
    run_task(api, &mut test, &id, is_traced).await?;

    let tested = test.answer();
    let mut answer = json!(tested);
    if let Some(output) = tested.get("output") {
        answer["output"] = output.to_string().into();
    }
    for (name, value) in tested.get("inspectionData").and_then(Value::as_object).into_iter().flatten() {
        if name.starts_with("after") || ["input", "result", "variables"].contains(&&**name) {
            answer["inspectionData"][&**name] = value.to_string().into();
        }
    }
    Ok(answer)
}
