//! Grants, renews and ends leases for clients that renew them by themselves.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tiebeam_kv_client::LeaseId;

use super::error_response;
use crate::problem::refused;
use crate::server_state::ServerState;
use crate::source::KeyAccess;

#[derive(Debug, Deserialize)]
pub(crate) struct LeaseQuery {
    /// The TTL of the lease in milliseconds.
    ms: u64,
}

pub(crate) async fn grant(State(shared): State<ServerState>, Query(query): Query<LeaseQuery>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    match kv.grant_lease(Duration::from_millis(query.ms)).await {
        Ok(lease) => Json(serde_json::json!({ "lease": lease.0 })).into_response(),
        Err(error) => error_response(&error),
    }
}

pub(crate) async fn renew(State(shared): State<ServerState>, Path(lease): Path<u64>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    match kv.keep_lease_alive(LeaseId(lease)).await {
        Ok(true) => Json(serde_json::json!({ "lease": lease })).into_response(),
        Ok(false) => refused(StatusCode::NOT_FOUND, &format!("lease {lease} has ended or never existed")),
        Err(error) => error_response(&error),
    }
}

pub(crate) async fn revoke(State(shared): State<ServerState>, Path(lease): Path<u64>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    match kv.revoke_lease(LeaseId(lease)).await {
        Ok(()) => Json(serde_json::json!({ "lease": lease })).into_response(),
        Err(error) => error_response(&error),
    }
}
