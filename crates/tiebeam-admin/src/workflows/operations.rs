//! Changes running and failed instances.

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;
use tiebeam_api::{BulkView, PlaceView, RefusedInstanceView};
use tiebeam_workflow::{BulkAction, BulkOutcome, ForkError, HistoryError, InstanceFilter, OperateError};

use super::{ListQuery, started_view, unavailable};
use crate::problem::refused;
use crate::server_state::ServerState;

#[derive(Debug, Deserialize)]
struct Cancel {
    #[serde(default)]
    reason: String,
}

#[derive(Debug, Deserialize)]
struct Resolve {
    #[serde(default)]
    note: String,
}

#[derive(Debug, Deserialize)]
struct Fork {
    to: String,
    #[serde(default = "first_event")]
    event: u64,
}

const fn first_event() -> u64 {
    1
}

/// A change of many instances, which are selected as in lists.
#[derive(Debug, Deserialize)]
pub(super) struct Action {
    action: String,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    note: String,
}

pub(super) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/workflows/{id}/signals/{name}", post(signal))
        .route("/api/workflows/{id}/cancel", post(cancel))
        .route("/api/workflows/{id}/retry", post(retry))
        .route("/api/workflows/{id}/resolve", post(resolve))
        .route("/api/workflows/{id}/fork", post(fork))
}

async fn signal(
    State(shared): State<ServerState>,
    Path((id, name)): Path<(String, String)>,
    payload: Result<Bytes, BytesRejection>,
) -> Response {
    match payload {
        Ok(payload) => done(shared.source.workflows().signal(&id, &name, payload).await),
        Err(error) => refused(error.status(), &format!("signal {name:?} is refused: {}", error.body_text())),
    }
}

async fn cancel(State(shared): State<ServerState>, Path(id): Path<String>, Query(cancel): Query<Cancel>) -> Response {
    done(shared.source.workflows().cancel(&id, &cancel.reason).await)
}

async fn retry(State(shared): State<ServerState>, Path(id): Path<String>) -> Response {
    done(shared.source.workflows().retry(&id).await)
}

async fn resolve(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(resolve): Query<Resolve>,
) -> Response {
    done(shared.source.workflows().resolve(&id, &resolve.note).await)
}

async fn fork(
    State(shared): State<ServerState>,
    Path(id): Path<String>,
    Query(Fork { to, event }): Query<Fork>,
    input: Result<Bytes, BytesRejection>,
) -> Response {
    let input = match input {
        Ok(input) => Some(input).filter(|input| !input.is_empty()),
        Err(error) => return refused(error.status(), &format!("input of {to:?} is refused: {}", error.body_text())),
    };
    let error = match shared.source.workflows().fork(&id, event, &to, input).await {
        Ok(started) => return started_view(to, 0, started).into_response(),
        Err(ForkError::Workflows(error) | ForkError::History(HistoryError::Workflows(error))) => {
            return unavailable(&error);
        }
        Err(error) => error,
    };
    let is_unknown = matches!(error, ForkError::History(HistoryError::Unknown(_) | HistoryError::Removed(_)));
    refused(if is_unknown { StatusCode::NOT_FOUND } else { StatusCode::BAD_REQUEST }, &error.to_string())
}

pub(super) async fn bulk(state: State<ServerState>, query: Query<ListQuery>, action: Query<Action>) -> Response {
    apply_bulk_action(state, query, action, InstanceFilter::default()).await
}

pub(super) async fn bulk_dead_letters(
    state: State<ServerState>,
    query: Query<ListQuery>,
    action: Query<Action>,
) -> Response {
    apply_bulk_action(state, query, action, InstanceFilter { dead_letters: true, ..InstanceFilter::default() }).await
}

/// Changes a page of the instances that match both the request and `filter`.
async fn apply_bulk_action(
    State(shared): State<ServerState>,
    Query(query): Query<ListQuery>,
    Query(Action { action, reason, note }): Query<Action>,
    filter: InstanceFilter,
) -> Response {
    let action = match &*action {
        "retry" => BulkAction::Retry,
        "cancel" => BulkAction::Cancel { reason },
        "resolve" => BulkAction::Resolve { note },
        _ => {
            let error = format!("there is no action {action:?}; there are retry, cancel, resolve");
            return refused(StatusCode::BAD_REQUEST, &error);
        }
    };
    let limit = query.limit.unwrap_or(u32::MAX);
    let filter = match query.narrow(filter) {
        Ok(filter) => filter,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &error),
    };
    match shared.source.workflows().bulk(&filter, &action, limit).await {
        Ok(BulkOutcome { done, refused, next, .. }) => {
            let refused =
                refused.into_iter().map(|(id, error)| RefusedInstanceView { id, error: error.to_string() }).collect();
            let next = next.map(|(before_ms, before)| PlaceView { before_ms, before });
            Json(BulkView { done, refused, next }).into_response()
        }
        Err(error) => unavailable(&error),
    }
}

fn done(result: Result<(), OperateError>) -> Response {
    let status = match &result {
        Ok(()) => return StatusCode::NO_CONTENT.into_response(),
        Err(OperateError::Workflows(error)) => return unavailable(error),
        Err(OperateError::Unknown(_)) => StatusCode::NOT_FOUND,
        Err(OperateError::Refused { .. }) => StatusCode::BAD_REQUEST,
        Err(_) => StatusCode::CONFLICT,
    };
    refused(status, &result.err().map(|error| error.to_string()).unwrap_or_default())
}
