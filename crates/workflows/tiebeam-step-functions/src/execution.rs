//! Describes, stops and redrives executions: instances of deployed definitions.

use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_states::execution::RunStatus;
use tiebeam_states::failure::names;
use tiebeam_workflow::{Attributes, Failure, HistoryError, InstanceDetails, InstanceView, OperateError, Status};
use tiebeam_workflow_host::catalog::{ALIAS, Machine, VERSION, Version};
use tiebeam_world::wall_clock_ms;

use crate::api::Api;
use crate::fault::{Answer, Fault, compact, time};
use crate::machine::included_source;
use crate::parameters::{Cause, ErrorName, Included, Text};
use crate::settings::with_settings;
use crate::{arn, map_run};

/// The version in the details of an instance whose workflow is written in Rust.
const CODE_VERSION: u32 = 0;

/// The attribute of an instance with its `traceHeader`.
pub(crate) const TRACE_HEADER: &str = "aws.trace-header";

/// The beginning of the error of an execution that is stuck because its journal has no room for the next result.
const STUCK_FULL: &str = "journal would have more than";

/// The beginning of the error of an execution that has failed for that reason.
const FAILED_FULL: &str = "States.Runtime: The execution reached the maximum size of its journal";

/// The beginning of the error of an execution that took longer than its definition allows.
const TIMED_OUT: &str = "States.Timeout: the workflow took longer";

pub(crate) fn status(view: &InstanceView) -> &'static str {
    match view.status {
        Status::Failed | Status::Compensated if view.error.starts_with(TIMED_OUT) => "TIMED_OUT",
        Status::Running | Status::Compensating => "RUNNING",
        Status::Completed => "SUCCEEDED",
        _ if view.was_cancelled() => "ABORTED",
        // That includes a stuck instance. Like a failed execution, it does nothing until it is redriven.
        _ => "FAILED",
    }
}

/// Returns when an execution has ended or got stuck.
pub(crate) async fn stopped_ms(api: &Api, details: &InstanceDetails) -> Result<Option<i64>, Fault> {
    if details.view.status == Status::Stuck {
        return Ok(api.workflows.last_event_ms(&details.view).await?);
    }
    Ok(details.view.status.is_finished().then_some(details.finished_ms))
}

/// Returns the members with the version and the alias through which an execution was started.
pub(crate) fn qualifiers(view: &InstanceView, attributes: &Attributes) -> Value {
    let qualified = |attribute| attributes.get(attribute).map(|qualifier| arn::qualified(&view.definition, qualifier));
    compact(json!({ "stateMachineVersionArn": qualified(VERSION), "stateMachineAliasArn": qualified(ALIAS) }))
}

/// Returns the published version through which an execution was started, unless it was deleted.
pub(crate) fn published<'a>(machine: &'a Machine, attributes: &Attributes) -> Option<&'a Version> {
    machine.versions.get(&attributes.get(VERSION)?.parse().ok()?)
}

pub(crate) async fn attributes(api: &Api, id: &str) -> Result<Attributes, Fault> {
    Ok(api.workflows.attributes(id).await?.unwrap_or_default())
}

/// Returns the members of two objects.
pub(crate) fn merged(mut first: Value, second: Value) -> Value {
    if let (Some(first), Value::Object(second)) = (first.as_object_mut(), second) {
        first.extend(second);
    }
    first
}

/// Describes an execution in a list.
pub(crate) async fn summary(api: &Api, details: &InstanceDetails, attributes: &Attributes) -> Answer {
    let view = &details.view;
    let redrives = api.workflows.redrive_times(&view.id, attributes).await?;
    let stopped_ms = stopped_ms(api, details).await?;
    let summary = json!({
        "executionArn": arn::execution(&view.id),
        "stateMachineArn": arn::machine(&view.definition),
        "name": view.id.rsplit(':').next().unwrap_or_default(),
        "status": status(view),
        "startDate": time(details.started_ms),
        "stopDate": stopped_ms.map(time),
        "redriveCount": redrives.len(),
        "redriveDate": redrives.last().copied().map(time),
    });
    Ok(merged(compact(summary), qualifiers(view, attributes)))
}

/// Describes an execution with its input and its outcome.
pub(crate) async fn with_outcome(api: &Api, details: &InstanceDetails, included: Included) -> Answer {
    let view = &details.view;
    let attributes = attributes(api, &details.view.id).await?;
    let Failure { error, cause } = match view.status {
        Status::Stuck => Failure::new(Some(names::RUNTIME), Some(&view.error)),
        _ => api.workflows.failure(details).await?.unwrap_or_default(),
    };
    let data = json!({
        "input": String::from_utf8_lossy(&details.input),
        "output": (view.status == Status::Completed).then(|| String::from_utf8_lossy(&view.result)),
        "error": error,
        "cause": cause,
        "traceHeader": attributes.get(TRACE_HEADER),
    });
    Ok(merged(summary(api, details, &attributes).await?, select_data(compact(data), included)))
}

/// Says whether the input and the output are included, and removes the data that isn't.
fn select_data(mut data: Value, included: Included) -> Value {
    for name in ["input", "output"] {
        if data.get(name).is_some() {
            data[format!("{name}Details")] = json!({ "included": included == Included::AllData });
        }
    }
    if let Some(members) = data.as_object_mut().filter(|_| included == Included::MetadataOnly) {
        members.retain(|name, _| !["input", "output", "error", "cause"].contains(&name.as_str()));
    }
    data
}

/// Returns why an execution can't be redriven, or `None` if it can.
async fn redrive_obstacle(api: &Api, details: &InstanceDetails) -> Result<Option<String>, Fault> {
    let view = &details.view;
    Ok(match view.status {
        // A redrive would call the last task again, and fail to record its result again.
        Status::Stuck if view.error.starts_with(STUCK_FULL) => Some(format!("Execution is full: {}.", view.error)),
        Status::Failed if view.error.starts_with(FAILED_FULL) => Some("Execution has filled its journal.".to_owned()),
        Status::Stuck => None,
        Status::Failed if details.version == CODE_VERSION && details.has_history => None,
        Status::Compensated => Some("Execution was compensated and cannot be redriven.".to_owned()),
        Status::Failed | Status::Cancelled => match api.workflows.execution_report(&view.id).await {
            Ok(report) if report.can_redrive => None,
            Ok(_) => Some("Execution has no state to continue, or its history event limit is exceeded.".to_owned()),
            Err(HistoryError::Workflows(error)) => return Err(error.into()),
            Err(error) => Some(error.to_string()),
        },
        _ => Some(format!("Execution is {} and cannot be redriven.", status(view))),
    })
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Describe {
    execution_arn: String,
    #[serde(default)]
    included_data: Included,
}

pub(crate) async fn describe(api: &Api, Describe { execution_arn, included_data }: Describe) -> Answer {
    if let Some((run, index)) = arn::parse_iteration(&execution_arn) {
        let iteration = map_run::find_iteration(api, run, index).await?;
        let mut shown = map_run::iteration_summary(run, index, &iteration);
        let has_failed = matches!(iteration.state.status, RunStatus::Failed | RunStatus::Aborted);
        shown["redriveStatus"] = if has_failed { "REDRIVABLE_BY_MAP_RUN" } else { "NOT_REDRIVABLE" }.into();
        return Ok(merged(shown, select_data(map_run::iteration_data(&iteration), included_data)));
    }
    let details = api.instance(arn::parse_execution(&execution_arn)?).await?;
    let obstacle = redrive_obstacle(api, &details).await?;
    let redrive = json!({
        "redriveStatus": if obstacle.is_some() { "NOT_REDRIVABLE" } else { "REDRIVABLE" },
        "redriveStatusReason": obstacle,
    });
    Ok(merged(with_outcome(api, &details, included_data).await?, compact(redrive)))
}

/// Describes the definition that an execution runs.
pub(crate) async fn describe_machine(api: &Api, Describe { execution_arn, included_data }: Describe) -> Answer {
    let run = arn::parse_iteration(&execution_arn).map(|(run, _)| run);
    let id = run.map_or_else(|| arn::parse_execution(&execution_arn), |run| Ok(run.id))?;
    let InstanceDetails { view: InstanceView { definition: name, .. }, version, .. } = api.instance(id).await?;
    let definition = api.workflows.definition(&name, Some(version)).await?;
    let definition = definition.ok_or_else(|| Fault::no_machine(&arn::machine(&name)))?;
    let machine = api.machine(&name).await?;
    let published = published(&machine, &attributes(api, id).await?);
    Ok(with_settings(compact(json!({
        "stateMachineArn": arn::machine(&name),
        "name": name,
        "definition": included_source(&definition, included_data),
        "roleArn": published.map_or(&machine.role_arn, |version| &version.role_arn),
        "revisionId": published.map_or_else(|| machine.revision(version), |version| version.revision.clone()),
        "updateDate": time(definition.deployed_ms),
        "mapRunArn": run.map(|run| run.to_string()),
        "label": run.and_then(|run| run.map.split_once('/')).map(|(_, label)| label),
    }))))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Stop {
    execution_arn: String,
    error: Option<ErrorName>,
    cause: Option<Cause>,
}

pub(crate) async fn stop(api: &Api, request: Stop) -> Answer {
    let id = arn::parse_execution(&request.execution_arn)?;
    match api.workflows.stop(id, &Failure::new(request.error.as_deref(), request.cause.as_deref())).await {
        Err(OperateError::Status { status, .. }) if status.is_finished() => {}
        stopped => stopped?,
    }
    Ok(json!({ "stopDate": time(wall_clock_ms()) }))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Redrive {
    execution_arn: String,
    client_token: Option<Text<1, 64>>,
}

pub(crate) async fn redrive(api: &Api, request: Redrive) -> Answer {
    let id = arn::parse_execution(&request.execution_arn)?;
    let details = api.instance(id).await?;
    let refused = |reason| Fault::new("ExecutionNotRedrivable", reason);

    // With any other status the request may be a repetition, which only the partition can tell by its token.
    if matches!(details.view.status, Status::Failed | Status::Cancelled | Status::Stuck)
        && let Some(obstacle) = redrive_obstacle(api, &details).await?
    {
        return Err(refused(obstacle));
    }

    let done = if details.version == CODE_VERSION
        || details.view.status == Status::Stuck
        || !api.workflows.is_finalized(id).await?
    {
        api.workflows.retry(id).await
    } else {
        let token = request.client_token.map_or_else(|| api.request_id(), |token| token.0);
        api.workflows.redrive(id, &token).await
    };
    match done {
        Err(error @ (OperateError::Status { .. } | OperateError::Replaced { .. })) => {
            return Err(refused(error.to_string()));
        }
        done => done?,
    }

    let redriven_ms = api.workflows.redrive_times(id, &attributes(api, id).await?).await?.pop();
    Ok(json!({ "redriveDate": time(redriven_ms.unwrap_or_else(wall_clock_ms)) }))
}
