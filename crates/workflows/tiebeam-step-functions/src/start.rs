//! Starts executions, and waits for those that are synchronous.

use std::time::Duration;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use tiebeam_admin::Availability;
use tiebeam_states::failure::names;
use tiebeam_workflow::{Backoff, Failure, InstanceDetails, InstanceView, Refusal, StartDeployedError, Started, Status};
use tiebeam_workflow_host::catalog::{Machine, MachineType, Qualifier};

use crate::api::Api;
use crate::execution::{self, TRACE_HEADER};
use crate::fault::{Answer, Fault, time};
use crate::parameters::{Included, Text, check_name};
use crate::{arn, outage};

/// The attribute of a named execution with the id of the task that has started it.
const TASK_ID: &str = "aws.task";

/// How long a synchronous execution may take, as in AWS. If exceeded: it is stopped, and reported as timed out.
const SYNCHRONOUS_MAX: Duration = Duration::from_secs(300);

/// The longest single wait for its end. A wait doesn't notice that its replica has lost contact with the others.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The pauses after waits that have failed.
const WAIT_RETRY: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// The members of the description of an execution that the answer to a synchronous start doesn't have.
const DESCRIPTION_ONLY: [&str; 4] = ["redriveCount", "redriveDate", "stateMachineVersionArn", "stateMachineAliasArn"];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Start {
    state_machine_arn: String,
    name: Option<String>,
    input: Option<String>,
    trace_header: Option<Text<0, 256>>,
    /// Only for a synchronous execution.
    included_data: Option<Included>,
}

/// Starts an execution of `machine`, unless the same one runs already.
async fn begin(api: &Api, machine: &Machine, request: Start) -> Result<InstanceDetails, Fault> {
    let (name, qualifier) = arn::parse_machine(&request.state_machine_arn)?;
    if let Some(own) = &request.name {
        check_name(own)?;
    }

    // An id with a random part can only have been started by an earlier attempt of this request.
    let may_be_taken = request.name.is_some() && machine.r#type == MachineType::Standard;
    let id = match (request.name, machine.r#type) {
        (None, _) => format!("{name}:{}", api.request_id()),
        // Express executions may share a name.
        (Some(own), MachineType::Express) => format!("{name}:{}:{own}", api.request_id()),
        (Some(own), _) => format!("{name}:{own}"),
    };

    let selected = machine.select(name, qualifier, tiebeam_world::random())?;
    let mut attributes = selected.attributes(qualifier);
    let trace_header = request.trace_header.filter(|header| !header.is_empty());
    attributes.extend(trace_header.map(|header| (TRACE_HEADER.to_owned(), header.0)));
    attributes.extend(api.task_id.clone().filter(|_| may_be_taken).map(|task| (TASK_ID.to_owned(), task)));

    let input = request.input.unwrap_or_else(|| "{}".to_owned());
    let (started, version) =
        match api.workflows.start_deployed_with(&id, name, selected.deployed, input.clone(), attributes).await {
            Ok(started) => started,
            Err(StartDeployedError::NotDeployed { .. }) => return Err(Fault::no_machine(&request.state_machine_arn)),
            Err(StartDeployedError::Workflows(error)) => return Err(error.into()),
            Err(error) if error.is_retryable() => return Err(Fault::unavailable(tiebeam_world::error_chain(&error))),
            Err(error @ (StartDeployedError::Input { .. } | StartDeployedError::Attribute { .. })) => {
                return Err(Fault::new("InvalidExecutionInput", error));
            }
            Err(error @ StartDeployedError::Refused { refusal: Refusal::IdTaken { .. }, .. }) => {
                return Err(Fault::new("ExecutionAlreadyExists", error));
            }
            Err(error) => return Err(Fault::invalid(error)),
        };

    let details = match api.instance(&id).await {
        // After an error the SDK would start a second execution.
        Err(_) if !may_be_taken => return Ok(just_started(id, name, version, input)),
        details => details?,
    };
    let is_same = details.input == input && !details.view.status.is_finished();
    if may_be_taken && matches!(started, Started::Before(_)) && !is_same && !is_started_by_caller(api, &id).await? {
        let message = format!("Execution Already Exists: '{}'", arn::execution(&id));
        return Err(Fault::new("ExecutionAlreadyExists", message));
    }
    Ok(details)
}

/// Returns whether the caller is a task, and an earlier attempt of it has started the execution `id`.
async fn is_started_by_caller(api: &Api, id: &str) -> Result<bool, Fault> {
    let Some(task) = &api.task_id else { return Ok(false) };
    Ok(execution::attributes(api, id).await?.get(TASK_ID) == Some(task))
}

/// Describes an execution that has been started, but can't be read now.
fn just_started(id: String, definition: &str, version: u32, input: String) -> InstanceDetails {
    let view = InstanceView {
        id,
        definition: definition.to_owned(),
        status: Status::Running,
        position: 0,
        attempts: 0,
        result: Bytes::new(),
        error: String::new(),
    };
    InstanceDetails {
        view,
        version,
        input: input.into(),
        started_ms: tiebeam_world::wall_clock_ms(),
        finished_ms: 0,
        sleeps_until_ms: None,
        has_history: true,
        resolution: None,
    }
}

pub(crate) async fn start(api: &Api, request: Start) -> Answer {
    if request.included_data.is_some() {
        return Err(Fault::invalid("parameter includedData is refused: only StartSyncExecution has it"));
    }
    let machine = match (arn::parse_machine(&request.state_machine_arn)?, &request.name) {
        // The catalog can't change such a start, so it isn't read.
        ((_, Qualifier::None), None) => Machine::default(),
        ((name, _), _) => api.machine(name).await?,
    };
    let details = begin(api, &machine, request).await?;
    Ok(json!({ "executionArn": arn::execution(&details.view.id), "startDate": time(details.started_ms) }))
}

pub(crate) async fn start_and_wait(api: &Api, availability: &Availability, request: Start) -> Answer {
    let (name, _) = arn::parse_machine(&request.state_machine_arn)?;
    let machine = outage::or_retry(availability, Box::pin(api.machine(name))).await?;
    if machine.r#type != MachineType::Express {
        api.definition(name).await?;
        let message = format!("{name} has the type STANDARD, and only an EXPRESS state machine runs synchronously");
        return Err(Fault::new("StateMachineTypeNotSupported", message));
    }

    let included = request.included_data.unwrap_or_default();
    let details = begin(api, &machine, request).await?;
    let id = details.view.id.clone();
    let wait = Box::pin(wait_for_end(api, details));
    let details = outage::or_unknown(availability, &arn::execution(&id), wait).await?;

    let unfinished = |status: &str, error: &str, cause: &str| {
        let stop_date = time(tiebeam_world::wall_clock_ms());
        json!({ "status": status, "error": error, "cause": cause, "stopDate": stop_date })
    };
    let end = match details.view.status {
        Status::Completed => json!({}),
        Status::Failed | Status::Compensated if !details.view.was_cancelled() => json!({}),
        Status::Failed | Status::Compensated | Status::Cancelled => json!({ "status": "FAILED" }),
        Status::Stuck => unfinished("FAILED", names::RUNTIME, &details.view.error),
        Status::Running | Status::Compensating => {
            tracing::debug!(instance = id, "synchronous execution has taken too long, stopping it");
            let cause = format!("a synchronous execution may take {} s", SYNCHRONOUS_MAX.as_secs());
            api.workflows.stop(&id, &Failure::new(Some(names::TIMEOUT), Some(&cause))).await?;
            unfinished("TIMED_OUT", names::TIMEOUT, &cause)
        }
    };

    let mut shown = execution::merged(execution::with_outcome(api, &details, included).await?, end);
    if let Some(members) = shown.as_object_mut() {
        members.retain(|name, _| !DESCRIPTION_ONLY.contains(&name.as_str()));
    }
    Ok(shown)
}

/// Waits for up to [`SYNCHRONOUS_MAX`] until an execution has ended or is stuck.
async fn wait_for_end(api: &Api, mut details: InstanceDetails) -> Result<InstanceDetails, Fault> {
    let id = details.view.id.clone();
    let began = tiebeam_world::now();
    let left = || SYNCHRONOUS_MAX.saturating_sub(tiebeam_world::now().since(began));
    let mut failures = 0;
    while matches!(details.view.status, Status::Running | Status::Compensating) && !left().is_zero() {
        match api.workflows.wait_existing(&id, left().min(WAIT_MAX)).await {
            Ok(found) => details = found.ok_or_else(|| Fault::no_execution(&id))?,
            // After an error the SDK would start a second execution.
            Err(error) if error.is_retryable() => {
                tiebeam_world::sleep(WAIT_RETRY.delay(failures, tiebeam_world::random()).min(left())).await;
                failures += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(details)
}
