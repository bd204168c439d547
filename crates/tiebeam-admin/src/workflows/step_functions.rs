//! The JSON API of AWS Step Functions, so that its command line and SDKs work by changing the endpoint.
//!
//! Requests are as the SDKs send them: the header `X-Amz-Target` names the action, the body has its parameters. Each
//! action reads them into a struct that refuses unknown members, and the compiler reports a member that isn't used. So
//! no parameter is ignored.
//!
//! A state machine is a deployed definition, and a [`catalog`] in the key store has its settings, tags, versions and
//! aliases. An execution is an instance whose id is the name of its state machine, a colon, and its own name.

mod activity;
mod alias;
mod api;
mod arn;
mod catalog;
mod definition;
mod execution;
mod fault;
mod history;
mod list;
mod machine;
mod map_run;
mod parameters;
mod published;
mod settings;
mod start;
mod tags;
mod test_state;
mod version;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;

pub(super) use self::api::Api;
use self::fault::{Answer, CONTENT_TYPE, Fault};
use self::parameters::read;
pub use self::published::StoredVersions;
use crate::access::TARGET_PREFIX;
use crate::server_state::ServerState;
use crate::source::Source;

pub(super) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/", post(handle))
        .route("/step-functions", post(handle))
        .route("/step-functions/", post(handle))
}

async fn handle(
    State(shared): State<ServerState>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Fault> {
    let target = headers.get("x-amz-target").and_then(|target| target.to_str().ok()).unwrap_or_default();
    let action = target.strip_prefix(TARGET_PREFIX).unwrap_or(target);
    let body = body.map_err(|error| Fault::new("RequestEntityTooLarge", error.body_text()))?;
    if action == "GetActivityTask" {
        return Box::pin(activity::task(&Api::new(shared.source()), shared.connections.drain(), read(&body)?)).await;
    }
    let answer = Box::pin(dispatch(shared.source(), action, &body)).await?;
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], answer.to_string()).into_response())
}

async fn dispatch(source: &dyn Source, action: &str, body: &[u8]) -> Answer {
    let api = &Api::new(source);
    match action {
        "CreateActivity" => activity::create(api, read(body)?).await,
        "DescribeActivity" => activity::describe(api, read(body)?).await,
        "ListActivities" => activity::list(api, read(body)?).await,
        "DeleteActivity" => activity::delete(api, read(body)?).await,
        "SendTaskSuccess" => activity::succeeded(api, read(body)?).await,
        "SendTaskFailure" => activity::failed(api, read(body)?).await,
        "SendTaskHeartbeat" => activity::alive(api, read(body)?).await,
        "CreateStateMachine" => machine::create(api, read(body)?).await,
        "UpdateStateMachine" => machine::update(api, read(body)?).await,
        "DeleteStateMachine" => machine::delete(api, read(body)?).await,
        "DescribeStateMachine" => machine::describe(api, read(body)?).await,
        "ListStateMachines" => machine::list(api, read(body)?).await,
        "ValidateStateMachineDefinition" => definition::validate(api, read(body)?).await,
        "TestState" => test_state::test(source, read(body)?).await,
        "PublishStateMachineVersion" => version::publish(api, read(body)?).await,
        "ListStateMachineVersions" => version::list(api, read(body)?).await,
        "DeleteStateMachineVersion" => version::delete(api, read(body)?).await,
        "CreateStateMachineAlias" => alias::create(api, read(body)?).await,
        "UpdateStateMachineAlias" => alias::update(api, read(body)?).await,
        "DescribeStateMachineAlias" => alias::describe(api, read(body)?).await,
        "ListStateMachineAliases" => alias::list(api, read(body)?).await,
        "DeleteStateMachineAlias" => alias::delete(api, read(body)?).await,
        "TagResource" => tags::add(api, read(body)?).await,
        "UntagResource" => tags::remove(api, read(body)?).await,
        "ListTagsForResource" => tags::list(api, read(body)?).await,
        "StartExecution" => start::start(api, read(body)?).await,
        "StartSyncExecution" => start::start_and_wait(api, read(body)?).await,
        "DescribeExecution" => execution::describe(api, read(body)?).await,
        "DescribeStateMachineForExecution" => execution::describe_machine(api, read(body)?).await,
        "StopExecution" => execution::stop(api, read(body)?).await,
        "RedriveExecution" => execution::redrive(api, read(body)?).await,
        "ListExecutions" => list::executions(api, read(body)?).await,
        "GetExecutionHistory" => history::get(api, read(body)?).await,
        "ListMapRuns" => map_run::list(api, read(body)?).await,
        "DescribeMapRun" => map_run::describe(api, read(body)?).await,
        "UpdateMapRun" => map_run::update(api, read(body)?).await,
        _ => Err(Fault::new("UnknownOperationException", format!("action {action:?} is not supported"))),
    }
}
