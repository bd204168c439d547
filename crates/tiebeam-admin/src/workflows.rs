//! The cluster's workflows as JSON: instances, their histories, and definitions.

mod definitions;
mod operations;
mod step_functions;

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use tiebeam_api::{AnswerView, DryRunView, StartedView, WorkflowEvent, WorkflowView};
use tiebeam_workflow::{
    DryRunError, HistoryEntry, HistoryError, InstanceDetails, InstanceFilter, StartDeployedError, StartError, Started,
    Status, TaskOutcome,
};

use crate::problem::refused;
use crate::server_state::ServerState;

/// The default number of instances in a list, and of events in a history.
const PAGE: u32 = 100;

/// The longest time that a request waits for the end of an instance.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
struct ListQuery {
    definition: Option<String>,
    status: Option<String>,
    before_ms: Option<i64>,
    before: Option<String>,
    limit: Option<u32>,
}

#[derive(Debug, Deserialize)]
struct WaitQuery {
    #[serde(default)]
    wait_ms: u64,
}

#[derive(Debug, Deserialize)]
struct StartQuery {
    definition: Option<String>,
    version: Option<u32>,
    code: Option<String>,
    #[serde(default)]
    wait_ms: u64,
}

#[derive(Debug, Deserialize)]
struct HistoryQuery {
    #[serde(default)]
    after: usize,
    limit: Option<usize>,
}

impl ListQuery {
    /// Adds the conditions of the request to `filter`.
    fn narrow(self, filter: InstanceFilter) -> Result<InstanceFilter, String> {
        let Self { definition, status, before_ms, before, .. } = self;
        let status = status.as_deref().map(parse_status).transpose()?;
        let before = before_ms.map(|before_ms| (before_ms, before.unwrap_or_default()));
        Ok(InstanceFilter { definition, status, before, ..filter })
    }
}

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/workflows", get(list).post(operations::bulk))
        .route("/api/workflows/{id}", get(show).put(start))
        .route("/api/workflows/{id}/history", get(history))
        .route("/api/workflows/{id}/dry-run", get(dry_run))
        .route("/api/workflows/{id}/answers/{name}", get(answer))
        .route("/api/dead-letters", get(dead_letters).post(operations::bulk_dead_letters))
        .merge(definitions::routes())
        .merge(operations::routes())
        .merge(step_functions::routes())
}

async fn show(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(WaitQuery { wait_ms }): Query<WaitQuery>,
) -> Response {
    let wait = Duration::from_millis(wait_ms).min(WAIT_MAX);
    match shared.source.workflows().wait(&id, wait).await {
        Ok(Some(instance)) => Json(view(instance)).into_response(),
        Ok(None) => refused(StatusCode::NOT_FOUND, &format!("there is no workflow {id:?}")),
        Err(error) => unavailable(&error),
    }
}

/// Returns what the code of an instance has set with `Wf::set_query_result`.
async fn answer(State(shared): State<ServerState>, Path((id, name)): Path<(String, String)>) -> Response {
    match shared.source.workflows().query(&id, &name).await {
        Ok(Some(value)) => {
            let text = String::from_utf8(value.to_vec()).ok();
            let hex = text.is_none().then(|| hex::encode(&value));
            Json(AnswerView { value: text, hex }).into_response()
        }
        Ok(None) => refused(StatusCode::NOT_FOUND, &format!("workflow {id:?} has no answer {name:?}")),
        Err(error) => unavailable(&error),
    }
}

async fn list(State(shared): State<ServerState>, Query(query): Query<ListQuery>) -> Response {
    list_instances(&shared, query, InstanceFilter::default()).await
}

async fn dead_letters(State(shared): State<ServerState>, Query(query): Query<ListQuery>) -> Response {
    list_instances(&shared, query, InstanceFilter { dead_letters: true, ..InstanceFilter::default() }).await
}

/// Lists the instances that match both the request and `filter`.
async fn list_instances(shared: &ServerState, query: ListQuery, filter: InstanceFilter) -> Response {
    let limit = query.limit.unwrap_or(PAGE);
    let filter = match query.narrow(filter) {
        Ok(filter) => filter,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &error),
    };
    match shared.source.workflows().list(&filter, limit).await {
        Ok(instances) => Json(instances.into_iter().map(view).collect::<Vec<_>>()).into_response(),
        Err(error) => unavailable(&error),
    }
}

async fn start(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(start): Query<StartQuery>,
    input: Result<Bytes, BytesRejection>,
) -> Response {
    let input = match input {
        Ok(input) => input,
        Err(error) => return refused(error.status(), &format!("input of {id:?} is refused: {}", error.body_text())),
    };
    let workflows = shared.source.workflows();
    let wait = Duration::from_millis(start.wait_ms).min(WAIT_MAX);
    let started = match start {
        StartQuery { definition: Some(name), version, code: None, .. } => {
            match workflows.start_deployed(&id, &name, version, input).await {
                Ok(started) => Ok(started),
                Err(error @ StartDeployedError::Workflows(_)) => return unavailable(&error),
                Err(error @ StartDeployedError::NotDeployed { .. }) => Err((StatusCode::NOT_FOUND, error.to_string())),
                Err(error) => Err((StatusCode::BAD_REQUEST, error.to_string())),
            }
        }
        StartQuery { definition: None, version: None, code: Some(name), .. } => {
            match workflows.start(&id, &name, input).await {
                Ok(started) => Ok((started, 0)),
                Err(StartError::Refused { refusal, .. }) => {
                    Err((StatusCode::BAD_REQUEST, format!("start of instance {id} is refused: {refusal}")))
                }
                Err(error) => return unavailable(&error),
            }
        }
        _ => Err((StatusCode::BAD_REQUEST, "name what to start: ?definition=NAME or ?code=NAME".to_owned())),
    };
    match started {
        Ok((started, version)) => {
            let Json(mut view) = started_view(id, version, started);
            if !wait.is_zero() {
                match workflows.wait_existing(&view.id, wait).await {
                    Ok(Some(instance)) => instance.view.status.as_str().clone_into(&mut view.status),
                    Ok(None) => {}
                    Err(error) => return unavailable(&error),
                }
            }
            Json(view).into_response()
        }
        Err((status, error)) => refused(status, &error),
    }
}

fn started_view(id: String, version: u32, started: Started) -> Json<StartedView> {
    let (is_new, status) = match started {
        Started::Now => (true, Status::Running),
        Started::Before(status) => (false, status),
    };
    Json(StartedView { id, version, is_new, status: status.as_str().to_owned() })
}

async fn history(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(events): Query<HistoryQuery>,
) -> Response {
    match shared.source.workflows().history(&id).await {
        Ok(history) => {
            let numbered = history.into_iter().zip(1..).skip(events.after).take(events.limit.unwrap_or(PAGE as usize));
            Json(numbered.map(|(entry, number)| event(number, entry)).collect::<Vec<_>>()).into_response()
        }
        Err(error) => history_error_response(&error),
    }
}

/// The hypothetical outcome of a task, for a dry run.
#[derive(Debug, Deserialize)]
struct DryRunQuery {
    event: u64,
    #[serde(default)]
    result: String,
    error: Option<String>,
    #[serde(default)]
    cause: String,
}

async fn dry_run(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(query): Query<DryRunQuery>,
) -> Response {
    let outcome = match query.error.filter(|error| !error.is_empty()) {
        Some(error) => TaskOutcome::Failed { error, cause: query.cause },
        None => TaskOutcome::Succeeded { output: query.result.into() },
    };
    match shared.source.workflows().dry_run(&id, query.event, outcome).await {
        Ok(run) => {
            let history = run.history.into_iter().zip(1..).map(|(entry, number)| event(number, entry)).collect();
            let (status, recorded) = (run.status.as_str().to_owned(), run.recorded as u64);
            Json(DryRunView { status, recorded, unknown: run.unknown, assumed: run.assumed, history }).into_response()
        }
        Err(DryRunError::History(error)) => history_error_response(&error),
        Err(error) => refused(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

fn history_error_response(error: &HistoryError) -> Response {
    match error {
        HistoryError::Unknown(_) | HistoryError::Removed(_) | HistoryError::NoDefinition { .. } => {
            refused(StatusCode::NOT_FOUND, &error.to_string())
        }
        HistoryError::Replay { .. } => refused(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        _ => unavailable(error),
    }
}

fn parse_status(text: &str) -> Result<Status, String> {
    Status::ALL
        .into_iter()
        .find(|status| status.as_str() == text)
        .ok_or_else(|| format!("there is no status {text:?}; there are {}", Status::ALL.map(Status::as_str).join(", ")))
}

fn unavailable(error: &dyn std::error::Error) -> Response {
    refused(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
}

fn view(instance: InstanceDetails) -> WorkflowView {
    let InstanceDetails { view, version, input, started_ms, finished_ms, sleeps_until_ms, resolution, .. } = instance;
    WorkflowView {
        id: view.id,
        definition: view.definition,
        status: view.status.as_str().to_owned(),
        attempts: view.attempts,
        result: String::from_utf8_lossy(&view.result).into_owned(),
        error: view.error,
        version,
        input: String::from_utf8_lossy(&input).into_owned(),
        started_ms,
        finished_ms,
        sleeps_until_ms,
        resolution: resolution.unwrap_or_default(),
    }
}

fn event(number: u64, entry: HistoryEntry) -> WorkflowEvent {
    let HistoryEntry { at_ms, node, term, event, name, details } = entry;
    // All keys are text, so the details can always be serialized.
    let details = serde_json::to_value(&details).unwrap_or_default();
    WorkflowEvent { number, at_ms, node, term, event, name, details }
}
