//! Passes each request to the action that it names.
//!
//! These routes serve the API of AWS Step Functions. A viewer may use the actions that read, and the others need the
//! role `operator`.
//!
//! | Route | Methods | Description |
//! |---|---|---|
//! | `/` | POST | For an SDK whose endpoint is the node's address. |
//! | `/step-functions` | POST | For an endpoint with a path, as behind a reverse proxy. |
//! | `/step-functions/` | POST | The same. |

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use tiebeam_admin::{Availability, ServerState, TARGET_PREFIX};

use crate::api::Api;
use crate::fault::{Answer, CONTENT_TYPE, Fault};
use crate::parameters::read;
use crate::{
    activity, alias, definition, execution, history, list, machine, map_run, outage, start, tags, test_state, version,
};

pub(crate) fn routes(api: Api) -> Router<ServerState> {
    Router::new()
        .route("/", post(handle))
        .route("/step-functions", post(handle))
        .route("/step-functions/", post(handle))
        .route_layer(Extension(api))
}

async fn handle(
    State(server): State<ServerState>,
    Extension(api): Extension<Api>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Fault> {
    let target = headers.get("x-amz-target").and_then(|target| target.to_str().ok()).unwrap_or_default();
    let action = target.strip_prefix(TARGET_PREFIX).unwrap_or(target);
    let body = body.map_err(|error| Fault::new("RequestEntityTooLarge", error.body_text()))?;
    let availability = &server.source().availability();
    if action == "GetActivityTask" {
        return outage::or_retry(availability, Box::pin(activity::task(&api, server.drain(), read(&body)?))).await;
    }

    // The message of a fault may quote the request.
    let answer = Box::pin(dispatch(&api, availability, action, &body)).await;
    let answer = answer.inspect_err(|fault| tracing::debug!(action, fault = fault.name, "request refused"))?;
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], answer.to_string()).into_response())
}

pub(crate) async fn dispatch(api: &Api, availability: &Availability, action: &str, body: &[u8]) -> Answer {
    match action {
        "CreateActivity" => activity::create(api, read(body)?).await,
        "DescribeActivity" => activity::describe(api, read(body)?).await,
        "ListActivities" => activity::list(api, read(body)?).await,
        "DeleteActivity" => activity::delete(api, read(body)?).await,
        "GetActivityTask" => activity::take(api, read(body)?).await,
        "SendTaskSuccess" => activity::succeeded(api, read(body)?).await,
        "SendTaskFailure" => activity::failed(api, read(body)?).await,
        "SendTaskHeartbeat" => activity::alive(api, read(body)?).await,
        "CreateStateMachine" => machine::create(api, read(body)?).await,
        "UpdateStateMachine" => machine::update(api, read(body)?).await,
        "DeleteStateMachine" => machine::delete(api, read(body)?).await,
        "DescribeStateMachine" => machine::describe(api, read(body)?).await,
        "ListStateMachines" => machine::list(api, read(body)?).await,
        "ValidateStateMachineDefinition" => definition::validate(api, read(body)?).await,
        "TestState" => test_state::test(api, read(body)?).await,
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
        "StartSyncExecution" => start::start_and_wait(api, availability, read(body)?).await,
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
