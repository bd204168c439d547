//! Activities: tasks that workers ask for, and reports about tasks by their token.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_admin::Drain;
use tiebeam_kv_client::{Compare, Keys, Op, Pair, Revision, Txn};
use tiebeam_workflow::limits::ACTIVITY_NAME_BYTES_MAX;
use tiebeam_workflow::{TakenTask, TaskReport};
use tiebeam_workflow_host::catalog::Tags;

use crate::api::{Api, encode};
use crate::arn;
use crate::fault::{Answer, CONTENT_TYPE, Fault, time};
use crate::parameters::{Cause, ErrorName, Page, Payload, Text, check_name};
use crate::settings::{self, Encryption};
use crate::tags::{self, ACTIVITIES, ACTIVITY_TAGS, Tag};

/// How long a worker waits for a task. AWS has 60 s, after which the SDKs give up by default.
const TASK_WAIT: Duration = Duration::from_secs(55);

fn view(pair: &Pair) -> Value {
    let name = pair.key.strip_prefix(ACTIVITIES).unwrap_or_default();
    let created_ms = serde_json::from_slice(&pair.value).unwrap_or_default();
    json!({ "activityArn": arn::activity(name), "name": name, "creationDate": time(created_ms) })
}

async fn find(api: &Api, name: &str) -> Answer {
    let missing = || Fault::new("ActivityDoesNotExist", format!("Activity Does Not Exist: '{}'", arn::activity(name)));
    api.kv.get(&format!("{ACTIVITIES}{name}")).await?.as_ref().map(view).ok_or_else(missing)
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Create {
    name: String,
    #[serde(default)]
    tags: Vec<Tag>,
    encryption_configuration: Option<Encryption>,
}

/// Creates an activity. If it exists, nothing changes, not even its tags.
pub(crate) async fn create(api: &Api, Create { name, tags, encryption_configuration }: Create) -> Answer {
    check_name(&name)?;
    if name.len() > ACTIVITY_NAME_BYTES_MAX {
        let message = format!("Invalid Name: '{name}' has more than {ACTIVITY_NAME_BYTES_MAX} bytes");
        return Err(Fault::new("InvalidName", message));
    }
    settings::check(None, None, encryption_configuration.as_ref())?;
    let key = format!("{ACTIVITIES}{name}");
    let mut stored = Tags::new();
    tags::extend(&mut stored, &tags)?;
    let then = vec![
        Op::put(&key, tiebeam_world::wall_clock_ms().to_string()),
        Op::put(format!("{ACTIVITY_TAGS}{name}"), encode(&stored)),
    ];
    let is_absent = Compare::changed(key, Revision(0));
    api.kv.txn(&Txn { compare: vec![is_absent], then, or_else: Vec::new() }).await?;
    let activity = find(api, &name).await?;
    Ok(json!({ "activityArn": activity["activityArn"], "creationDate": activity["creationDate"] }))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Activity {
    activity_arn: String,
}

pub(crate) async fn describe(api: &Api, request: Activity) -> Answer {
    let mut activity = find(api, arn::parse_activity(&request.activity_arn)?).await?;
    activity["encryptionConfiguration"] = settings::encryption();
    Ok(activity)
}

pub(crate) async fn list(api: &Api, page: Page) -> Answer {
    let all = api.kv.list(ACTIVITIES).await?;
    page.of("activities", all.iter().map(|pair| (pair.key.clone(), pair)), view)
}

/// Deletes an activity. Its tasks continue to wait for a worker.
pub(crate) async fn delete(api: &Api, request: Activity) -> Answer {
    let name = arn::parse_activity(&request.activity_arn)?;
    let deletes = [ACTIVITIES, ACTIVITY_TAGS].map(|prefix| Op::Delete(Keys::One(format!("{prefix}{name}"))));
    api.kv.txn(&Txn::of(deletes.into())).await?;
    Ok(json!({}))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct GetTask {
    activity_arn: String,
    worker_name: Option<Text<0, 80>>,
}

/// Answers with a task, or without one after [`TASK_WAIT`] and when the node stops.
pub(crate) async fn task(api: &Api, drain: &Drain, request: GetTask) -> Result<Response, Fault> {
    let name = arn::parse_activity(&request.activity_arn)?;
    find(api, name).await?;
    let worker = request.worker_name.as_deref().unwrap_or_default();
    let content_type = [(header::CONTENT_TYPE, CONTENT_TYPE)];
    let Some(claimed) = api.workflows.claim_task(name, worker, TASK_WAIT, drain.track()).await? else {
        return Ok((content_type, "{}").into_response());
    };
    let TakenTask { token, input } = claimed.task();
    let text = json!({ "taskToken": token, "input": String::from_utf8_lossy(input) }).to_string();
    let length = [(header::CONTENT_LENGTH, text.len())];
    // If the connection ends before it asks for the body, the claim is dropped, and another worker gets the task.
    let body = Body::from_stream(futures::stream::once(async move {
        drop(claimed.confirm());
        Ok::<_, Infallible>(text)
    }));
    Ok((content_type, length, body).into_response())
}

/// As [`task`], for a caller within this node, which has no connection that could end.
pub(crate) async fn take(api: &Api, request: GetTask) -> Answer {
    let name = arn::parse_activity(&request.activity_arn)?;
    find(api, name).await?;
    let worker = request.worker_name.as_deref().unwrap_or_default();
    Ok(match api.workflows.take_task(name, worker, TASK_WAIT).await? {
        Some(TakenTask { token, input }) => json!({ "taskToken": token, "input": String::from_utf8_lossy(&input) }),
        None => json!({}),
    })
}

async fn report(api: &Api, token: &str, report: TaskReport) -> Answer {
    if !token.contains('/') {
        return Err(Fault::new("InvalidToken", "Invalid Token: 'Invalid token'"));
    }
    api.workflows.report_task(token, report).await?;
    Ok(json!({}))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Success {
    task_token: String,
    output: Payload,
}

pub(crate) async fn succeeded(api: &Api, Success { task_token, output }: Success) -> Answer {
    if let Err(error) = tiebeam_states::value::Value::parse(&output) {
        return Err(Fault::new("InvalidOutput", format!("Invalid Output: '{error}'")));
    }
    report(api, &task_token, TaskReport::Succeeded { output: output.0.into() }).await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Failure {
    task_token: String,
    error: Option<ErrorName>,
    cause: Option<Cause>,
}

pub(crate) async fn failed(api: &Api, Failure { task_token, error, cause }: Failure) -> Answer {
    let error = error.map(|text| text.0).unwrap_or_default();
    let cause = cause.map(|text| text.0).unwrap_or_default();
    report(api, &task_token, TaskReport::Failed { error, cause }).await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Heartbeat {
    task_token: String,
}

pub(crate) async fn alive(api: &Api, request: Heartbeat) -> Answer {
    report(api, &request.task_token, TaskReport::Alive).await
}
