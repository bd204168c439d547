//! The JSON API of AWS Step Functions, so that its command line and SDKs work by changing the endpoint.
//!
//! Requests are as the SDKs send them: the header `X-Amz-Target` names the action, the body has its parameters.
//! Signatures are ignored: the access rules of the admin API apply. An execution is an instance whose id is the name of
//! its state machine, a colon, and its own name.

mod activity;
mod execution;
mod machine;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde_json::{Value, json};
use tiebeam_workflow::AWS_ARN_PREFIX as ARN;

use crate::server_state::ServerState;

/// An error with a name that the SDKs know.
#[derive(Debug)]
struct Fault {
    name: &'static str,
    message: String,
    status: StatusCode,
}

impl Fault {
    fn new(name: &'static str, message: impl ToString) -> Self {
        Self { name, message: message.to_string(), status: StatusCode::BAD_REQUEST }
    }

    /// The cluster gave no answer; SDKs try again.
    fn unavailable(error: impl ToString) -> Self {
        Self { name: "ServiceUnavailable", message: error.to_string(), status: StatusCode::SERVICE_UNAVAILABLE }
    }
}

pub(super) fn routes() -> Router<ServerState> {
    Router::new().route("/step-functions", post(handle)).route("/step-functions/", post(handle))
}

async fn handle(
    State(shared): State<ServerState>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let target = headers.get("x-amz-target").and_then(|target| target.to_str().ok()).unwrap_or_default();
    let action = target.strip_prefix("AWSStepFunctions.").unwrap_or(target);
    let answer = match body {
        Ok(body) => match serde_json::from_slice(&body) {
            Ok(parameters) => dispatch(&shared, action, &parameters).await,
            Err(error) => Err(Fault::new("SerializationException", error)),
        },
        Err(error) => Err(Fault::new("RequestEntityTooLarge", error.body_text())),
    };
    let (status, name, body) = match answer {
        Ok(body) => (StatusCode::OK, None, body),
        Err(Fault { name, message, status }) => (status, Some(name), json!({ "__type": name, "message": message })),
    };
    let mut response = (status, body.to_string()).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
    if let Some(name) = name {
        response.headers_mut().insert("x-amzn-errortype", HeaderValue::from_static(name));
    }
    response
}

async fn dispatch(shared: &ServerState, action: &str, parameters: &Value) -> Result<Value, Fault> {
    let (workflows, kv) = (shared.source.workflows(), shared.source.keys().kv);
    match action {
        "CreateActivity" => activity::create(&kv, parameters).await,
        "DescribeActivity" => activity::describe(&kv, parameters).await,
        "ListActivities" => activity::list(&kv, parameters).await,
        "DeleteActivity" => activity::delete(&kv, parameters).await,
        "GetActivityTask" => activity::task(&kv, &workflows, parameters).await,
        "SendTaskSuccess" => activity::succeeded(&workflows, parameters).await,
        "SendTaskFailure" => activity::failed(&workflows, parameters).await,
        "SendTaskHeartbeat" => activity::alive(&workflows, parameters).await,
        "CreateStateMachine" => machine::create(&workflows, parameters).await,
        "UpdateStateMachine" => machine::update(&workflows, parameters).await,
        "DeleteStateMachine" => machine::delete(&workflows, parameters).await,
        "DescribeStateMachine" => machine::describe(&workflows, parameters).await,
        "DescribeStateMachineForExecution" => execution::machine(&workflows, parameters).await,
        "ListStateMachines" => machine::list(&workflows, parameters).await,
        "ValidateStateMachineDefinition" => machine::validate(parameters),
        "ListTagsForResource" => Ok(json!({ "tags": [] })),
        "StartExecution" => execution::start(&workflows, parameters).await,
        "DescribeExecution" => execution::describe(&workflows, parameters).await,
        "ListExecutions" => execution::list(&workflows, parameters).await,
        "GetExecutionHistory" => execution::history(&workflows, parameters).await,
        "StopExecution" => execution::stop(&workflows, parameters).await,
        "RedriveExecution" => execution::redrive(&workflows, parameters).await,
        _ => Err(Fault::new("UnknownOperationException", format!("action {action:?} is not supported"))),
    }
}

/// Returns a required parameter.
fn text<'a>(parameters: &'a Value, name: &str) -> Result<&'a str, Fault> {
    let missing = || Fault::new("ValidationException", format!("parameter {name} is missing or not a string"));
    parameters[name].as_str().ok_or_else(missing)
}

/// Refuses names that AWS refuses.
fn check_name(name: &str, bytes_max: usize) -> Result<(), Fault> {
    let is_legal =
        |next: char| !next.is_control() && !next.is_whitespace() && !"<>{}[]?*\"#%\\^|~`$&,;:/".contains(next);
    if (1..=bytes_max).contains(&name.len()) && name.chars().all(is_legal) {
        return Ok(());
    }
    let message = format!(
        "Invalid Name: '{name}' needs 1 to {bytes_max} characters, without blanks and <>{{}}[]?*\"#%\\^|~`$&,;:/"
    );
    Err(Fault::new("InvalidName", message))
}

/// The maximum number of results in one answer.
const PAGE_MAX: u64 = 1_000;

fn limit(parameters: &Value) -> usize {
    let limit = parameters["maxResults"].as_u64().filter(|limit| *limit > 0).unwrap_or(PAGE_MAX).min(PAGE_MAX);
    usize::try_from(limit).unwrap_or(usize::MAX)
}

fn bad_token() -> Fault {
    Fault::new("InvalidToken", "Invalid Token: 'the token is not one of this API'")
}

/// Returns the requested page of `items` in the field `name`. The token is the index of the next page's first item.
fn page(parameters: &Value, name: &str, items: Vec<Value>) -> Result<Value, Fault> {
    let begin = match parameters["nextToken"].as_str() {
        Some(token) => token.parse().map_err(|_| bad_token())?,
        None => 0_usize,
    };
    let end = begin.saturating_add(limit(parameters));
    let is_last = end >= items.len();
    let mut answer = json!({ name: items.into_iter().take(end).skip(begin).collect::<Vec<_>>() });
    if !is_last {
        answer["nextToken"] = end.to_string().into();
    }
    Ok(answer)
}

/// Converts milliseconds since 1970 to seconds, the API's unit of times.
fn time(at_ms: i64) -> Value {
    #[expect(clippy::cast_precision_loss, reason = "milliseconds of this age fit into 53 bits")]
    let seconds = at_ms as f64 / 1000.0;
    json!(seconds)
}

fn now() -> Value {
    time(tiebeam_world::wall_clock_ms())
}
