//! Shows and raises the cluster's version, and compares replicas.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};

use crate::problem::refused;
use crate::server_state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/upgrade", get(status))
        .route("/api/upgrade/finalize", post(finalize))
        .route("/api/upgrade/checksums", post(checksums))
}

async fn status(State(shared): State<ServerState>) -> Response {
    match shared.source.upgrade_status().await {
        Ok(view) => Json(view).into_response(),
        Err(reason) => refused(StatusCode::NOT_FOUND, &reason),
    }
}

async fn finalize(State(shared): State<ServerState>) -> Response {
    match shared.source.finalize_upgrade().await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(reason) => refused(StatusCode::CONFLICT, &reason),
    }
}

async fn checksums(State(shared): State<ServerState>) -> Response {
    Json(shared.source.state_checksums().await).into_response()
}
