//! Activities: tasks that workers ask for, and reports about tasks by their token.

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_kv_client::{Keys, Kv, Pair};
use tiebeam_workflow::limits::ACTIVITY_NAME_BYTES_MAX;
use tiebeam_workflow::{OperateError, TakenTask, TaskReport, Workflows};

use super::{ARN, Fault, check_name, page, text, time};

const KIND: &str = "activity:";

/// The prefix of the keys that store activities.
const KEYS: &str = "step-functions/activities/";

/// How long a worker waits for a task. AWS has 60 s, after which the SDKs give up by default.
const TASK_WAIT: Duration = Duration::from_secs(55);

fn arn(name: &str) -> String {
    format!("{ARN}{KIND}{name}")
}

fn parse(parameters: &Value) -> Result<&str, Fault> {
    let arn = text(parameters, "activityArn")?;
    let name = arn.split_once(KIND).map(|(_, name)| name);
    name.ok_or_else(|| Fault::new("InvalidArn", format!("Invalid Arn: '{arn}' is not the ARN of an activity")))
}

fn view(pair: &Pair) -> Value {
    let name = pair.key.strip_prefix(KEYS).unwrap_or_default();
    let created_ms = serde_json::from_slice(&pair.value).unwrap_or_default();
    json!({ "activityArn": arn(name), "name": name, "creationDate": time(created_ms) })
}

async fn look_up(kv: &Kv, name: &str) -> Result<Option<Value>, Fault> {
    let pair = kv.get(&format!("{KEYS}{name}")).await.map_err(Fault::unavailable)?;
    Ok(pair.as_ref().map(view))
}

async fn find(kv: &Kv, name: &str) -> Result<Value, Fault> {
    let missing = || Fault::new("ActivityDoesNotExist", format!("Activity Does Not Exist: '{}'", arn(name)));
    look_up(kv, name).await?.ok_or_else(missing)
}

/// Creates an activity. Changes nothing if it exists.
pub(super) async fn create(kv: &Kv, parameters: &Value) -> Result<Value, Fault> {
    let name = text(parameters, "name")?;
    check_name(name, ACTIVITY_NAME_BYTES_MAX)?;
    if let Some(existing) = look_up(kv, name).await? {
        return Ok(json!({ "activityArn": existing["activityArn"], "creationDate": existing["creationDate"] }));
    }
    let created_ms = tiebeam_world::wall_clock_ms();
    kv.put(&format!("{KEYS}{name}"), created_ms.to_string()).await.map_err(Fault::unavailable)?;
    Ok(json!({ "activityArn": arn(name), "creationDate": time(created_ms) }))
}

pub(super) async fn describe(kv: &Kv, parameters: &Value) -> Result<Value, Fault> {
    find(kv, parse(parameters)?).await
}

pub(super) async fn list(kv: &Kv, parameters: &Value) -> Result<Value, Fault> {
    let all = kv.list(KEYS).await.map_err(Fault::unavailable)?;
    page(parameters, "activities", all.iter().map(view).collect())
}

/// Deletes an activity. Its tasks continue to wait for a worker.
pub(super) async fn delete(kv: &Kv, parameters: &Value) -> Result<Value, Fault> {
    let key = format!("{KEYS}{}", parse(parameters)?);
    kv.delete(Keys::One(key)).await.map_err(Fault::unavailable)?;
    Ok(json!({}))
}

pub(super) async fn task(kv: &Kv, workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let name = parse(parameters)?;
    find(kv, name).await?;
    let worker = parameters["workerName"].as_str().unwrap_or_default();
    match workflows.take_task(name, worker, TASK_WAIT).await {
        Ok(Some(TakenTask { token, input })) => {
            Ok(json!({ "taskToken": token, "input": String::from_utf8_lossy(&input) }))
        }
        Ok(None) => Ok(json!({})),
        Err(error) => Err(fault(error)),
    }
}

async fn report(workflows: &Workflows, parameters: &Value, report: TaskReport) -> Result<Value, Fault> {
    let token = text(parameters, "taskToken")?;
    if !token.contains('/') {
        return Err(Fault::new("InvalidToken", "Invalid Token: 'Invalid token'"));
    }
    workflows.report_task(token, report).await.map_err(fault)?;
    Ok(json!({}))
}

pub(super) async fn succeeded(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let output = text(parameters, "output")?;
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(output) {
        return Err(Fault::new("InvalidOutput", format!("Invalid Output: '{error}'")));
    }
    report(workflows, parameters, TaskReport::Succeeded { output: output.to_owned().into() }).await
}

pub(super) async fn failed(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let given = |name: &str| parameters[name].as_str().unwrap_or_default().to_owned();
    report(workflows, parameters, TaskReport::Failed { error: given("error"), cause: given("cause") }).await
}

pub(super) async fn alive(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    report(workflows, parameters, TaskReport::Alive).await
}

fn fault(error: OperateError) -> Fault {
    match error {
        OperateError::NoTask(_) => Fault::new("TaskTimedOut", "Task Timed Out: 'Provided task does not exist anymore'"),
        OperateError::Workflows(error) => Fault::unavailable(error),
        error => Fault::new("ValidationException", error),
    }
}
