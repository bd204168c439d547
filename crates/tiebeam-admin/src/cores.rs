//! Adds, replaces and removes core nodes.

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tiebeam_api::CoreChange;

use crate::problem::refused;
use crate::server_state::ServerState;

#[derive(Debug, Deserialize)]
pub(crate) struct AddQuery {
    /// The core node to replace.
    of: Option<u64>,
}

/// Makes a node a core node that votes, if requested in place of another one.
pub(crate) async fn add(
    State(shared): State<ServerState>,
    Path(new): Path<u64>,
    Query(query): Query<AddQuery>,
) -> Response {
    let change = query.of.map_or(CoreChange::Add(new), |old| CoreChange::Replace { old, new });
    apply_change(&shared, change).await
}

/// Removes a node for good.
pub(crate) async fn remove(State(shared): State<ServerState>, Path(node): Path<u64>) -> Response {
    apply_change(&shared, CoreChange::Remove(node)).await
}

async fn apply_change(shared: &ServerState, change: CoreChange) -> Response {
    match shared.source.change_cores(change).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(reason) => refused(StatusCode::CONFLICT, &reason),
    }
}
