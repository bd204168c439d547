//! Executions: instances of deployed definitions.

use serde_json::{Value, json};
use tiebeam_workflow::{
    Failure, HistoryError, InstanceDetails, InstanceFilter, InstanceView, OperateError, StartDeployedError, Started,
    Status, Workflows,
};

use super::machine::{self, missing};
use super::{ARN, Fault, bad_token, check_name, limit, now, page, text, time};

const KIND: &str = "execution:";

/// The beginning of the error of an execution that took longer than its definition allows.
const TIMED_OUT: &str = "States.Timeout: the workflow took longer";

/// Longest name of an execution, in bytes.
const NAME_BYTES_MAX: usize = 80;

fn arn(id: &str) -> String {
    format!("{ARN}{KIND}{id}")
}

/// The id of the instance that a request names.
fn id(parameters: &Value) -> Result<&str, Fault> {
    let arn = text(parameters, "executionArn")?;
    let id = arn.split_once(KIND).map(|(_, id)| id);
    id.ok_or_else(|| Fault::new("InvalidArn", format!("{arn:?} is not the ARN of an execution")))
}

fn unknown(id: &str) -> Fault {
    Fault::new("ExecutionDoesNotExist", format!("Execution Does Not Exist: '{}'", arn(id)))
}

async fn find(workflows: &Workflows, id: &str) -> Result<InstanceDetails, Fault> {
    workflows.details(id).await.map_err(Fault::unavailable)?.ok_or_else(|| unknown(id))
}

pub(super) async fn start(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let machine_arn = text(parameters, "stateMachineArn")?;
    let (machine, version) = machine::parse(machine_arn)?;
    let random_name = || format!("{:016x}{:016x}", tiebeam_world::random(), tiebeam_world::random());
    let name = parameters["name"].as_str().map_or_else(random_name, str::to_owned);
    check_name(&name, NAME_BYTES_MAX)?;
    let input = parameters["input"].as_str().unwrap_or("{}").to_owned();
    let id = format!("{machine}:{name}");
    let (started, _) = match workflows.start_deployed(&id, machine, version, input.clone()).await {
        Ok(started) => started,
        Err(StartDeployedError::NotDeployed { .. }) => return Err(missing(machine_arn)),
        Err(StartDeployedError::Workflows(error)) => return Err(Fault::unavailable(error)),
        Err(error) if error.is_retryable() => return Err(Fault::unavailable(tiebeam_world::error_chain(&error))),
        Err(error @ StartDeployedError::Input { .. }) => return Err(Fault::new("InvalidExecutionInput", error)),
        Err(error) => return Err(Fault::new("ValidationException", error)),
    };
    let details = find(workflows, &id).await?;
    let is_same = details.input == input && !details.view.status.is_finished();
    if matches!(started, Started::Before(_)) && !is_same {
        return Err(Fault::new("ExecutionAlreadyExists", format!("Execution Already Exists: '{}'", arn(&id))));
    }
    Ok(json!({ "executionArn": arn(&id), "startDate": time(details.started_ms) }))
}

fn status(view: &InstanceView) -> &'static str {
    match view.status {
        Status::Failed if view.error.starts_with(TIMED_OUT) => "TIMED_OUT",
        // A stuck instance can continue once its problem is solved.
        Status::Running | Status::Compensating | Status::Stuck => "RUNNING",
        Status::Completed => "SUCCEEDED",
        Status::Compensated | Status::Failed => "FAILED",
        Status::Cancelled => "ABORTED",
    }
}

/// Describes an execution in a list.
fn summary(details: &InstanceDetails) -> Value {
    let view = &details.view;
    let mut shown = json!({
        "executionArn": arn(&view.id),
        "stateMachineArn": machine::arn(&view.definition),
        "name": view.id.rsplit(':').next().unwrap_or_default(),
        "status": status(view),
        "startDate": time(details.started_ms),
    });
    if view.status.is_finished() {
        shown["stopDate"] = time(details.finished_ms);
    }
    shown
}

pub(super) async fn describe(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let details = find(workflows, id(parameters)?).await?;
    let mut shown = summary(&details);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    shown["input"] = text(&details.input).into();
    if details.view.status == Status::Completed {
        shown["output"] = text(&details.view.result).into();
    }
    if let Some(Failure { error, cause }) = workflows.failure(&details).await.map_err(Fault::unavailable)? {
        (shown["error"], shown["cause"]) = (error.into(), cause.into());
    }
    Ok(shown)
}

/// The definition that an execution runs.
pub(super) async fn machine(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let details = find(workflows, id(parameters)?).await?;
    let arn = format!("{}:{}", machine::arn(&details.view.definition), details.version);
    let definition = machine::find(workflows, &arn).await?;
    Ok(json!({
        "stateMachineArn": machine::arn(&definition.name),
        "name": definition.name,
        "definition": definition.source,
        "roleArn": "",
        "updateDate": time(definition.deployed_ms),
    }))
}

/// Values of `statusFilter`.
const STATUSES: [&str; 6] = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED", "PENDING_REDRIVE"];

/// The maximum number of executions that are scanned for one page with a status filter. At the limit, the page is
/// shorter than requested and has a token.
const SCANNED_MAX: usize = 10_000;

pub(super) async fn list(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let name = machine::find(workflows, text(parameters, "stateMachineArn")?).await?.name;
    if let Some(parameter) = ["redriveFilter", "mapRunArn"].into_iter().find(|name| !parameters[name].is_null()) {
        return Err(Fault::new("ValidationException", format!("{parameter} is not supported")));
    }
    let wanted = parameters["statusFilter"].as_str();
    if let Some(unknown) = wanted.filter(|wanted| !STATUSES.contains(wanted)) {
        let message = format!("statusFilter is {unknown:?}, but must be one of {}", STATUSES.join(", "));
        return Err(Fault::new("ValidationException", message));
    }
    let limit = limit(parameters);
    // If only one of Tiebeam's statuses corresponds to the wanted one, the partitions filter by it.
    let native_status = match wanted {
        Some("SUCCEEDED") => Some(Status::Completed),
        Some("ABORTED") => Some(Status::Cancelled),
        _ => None,
    };
    let mut filter = InstanceFilter { definition: Some(name), status: native_status, ..InstanceFilter::default() };
    // The token has the start time and the id of the last execution on the page before.
    if let Some(token) = parameters["nextToken"].as_str() {
        let position = token.split_once(' ').and_then(|(at_ms, id)| Some((at_ms.parse().ok()?, id.to_owned())));
        filter.before = Some(position.ok_or_else(bad_token)?);
    }
    let (mut shown, mut scanned) = (Vec::new(), 0);
    loop {
        let size = limit - shown.len();
        let page =
            workflows.list(&filter, u32::try_from(size).unwrap_or(u32::MAX)).await.map_err(Fault::unavailable)?;
        scanned += page.len();
        shown.extend(page.iter().filter(|of| wanted.is_none_or(|wanted| wanted == status(&of.view))).map(summary));
        let Some(last) = page.last().filter(|_| page.len() == size) else { return Ok(json!({ "executions": shown })) };
        let position = (last.started_ms, last.view.id.clone());
        if shown.len() == limit || scanned >= SCANNED_MAX {
            return Ok(json!({ "executions": shown, "nextToken": format!("{} {}", position.0, position.1) }));
        }
        filter.before = Some(position);
    }
}

pub(super) async fn history(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let id = id(parameters)?;
    let events = workflows.execution_history(id).await.map_err(|error| match error {
        HistoryError::Unknown(_) | HistoryError::Removed(_) => unknown(id),
        error => Fault::unavailable(error),
    })?;
    let mut shown: Vec<Value> = Vec::with_capacity(events.len());
    for event in &events {
        let mut value = serde_json::to_value(event.to_value()).map_err(Fault::unavailable)?;
        value["timestamp"] = time(event.at_ms);
        shown.push(value);
    }
    if parameters["reverseOrder"] == true {
        shown.reverse();
    }
    page(parameters, "events", shown)
}

pub(super) async fn stop(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let id = id(parameters)?;
    let why = Failure::new(parameters["error"].as_str(), parameters["cause"].as_str());
    match workflows.stop(id, &why).await {
        Ok(()) => Ok(json!({ "stopDate": now() })),
        Err(OperateError::Status { status, .. }) if status.is_finished() => Ok(json!({ "stopDate": now() })),
        Err(error @ OperateError::Status { .. }) => Err(Fault::new("ValidationException", error)),
        Err(error) => Err(fault(id, error)),
    }
}

pub(super) async fn redrive(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let id = id(parameters)?;
    match workflows.retry(id).await {
        Ok(()) => Ok(json!({ "redriveDate": now() })),
        Err(error) => Err(fault(id, error)),
    }
}

fn fault(id: &str, error: OperateError) -> Fault {
    match error {
        OperateError::Unknown(_) => unknown(id),
        OperateError::Workflows(error) => Fault::unavailable(error),
        error @ OperateError::Status { .. } => Fault::new("ExecutionNotRedrivable", error),
        error => Fault::new("ValidationException", error),
    }
}
