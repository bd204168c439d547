//! Deployed definitions.

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use tiebeam_api::{DefinitionView, DeployedView};
use tiebeam_workflow::{Definition, DefinitionSummary, DeployError};

use super::unavailable;
use crate::problem::refused;
use crate::server_state::ServerState;

#[derive(Debug, Deserialize)]
struct Version {
    version: Option<u32>,
}

pub(super) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/definitions", get(list))
        .route("/api/definitions/{name}", get(show).put(deploy).delete(undeploy))
}

async fn list(State(shared): State<ServerState>) -> Response {
    let view = |DefinitionSummary { name, version, deployed_ms }| DefinitionView {
        name,
        version,
        deployed_ms,
        source: String::new(),
    };
    match shared.source.workflows().definitions().await {
        Ok(definitions) => Json(definitions.into_iter().map(view).collect::<Vec<_>>()).into_response(),
        Err(error) => unavailable(&error),
    }
}

async fn show(
    State(shared): State<ServerState>,
    Path(name): Path<String>,
    Query(Version { version }): Query<Version>,
) -> Response {
    match shared.source.workflows().definition(&name, version).await {
        Ok(Some(Definition { name, version, source, deployed_ms })) => {
            Json(DefinitionView { name, version, deployed_ms, source }).into_response()
        }
        Ok(None) => {
            let version = version.map(|version| format!(" of version {version}")).unwrap_or_default();
            refused(StatusCode::NOT_FOUND, &format!("no definition {name:?}{version} is deployed"))
        }
        Err(error) => unavailable(&error),
    }
}

async fn undeploy(State(shared): State<ServerState>, Path(name): Path<String>) -> Response {
    match shared.source.workflows().undeploy(&name).await {
        Ok(true) => StatusCode::NO_CONTENT.into_response(),
        Ok(false) => refused(StatusCode::NOT_FOUND, &format!("no definition {name:?} is deployed")),
        Err(error) => unavailable(&error),
    }
}

async fn deploy(
    State(shared): State<ServerState>,
    Path(name): Path<String>,
    source: Result<Bytes, BytesRejection>,
) -> Response {
    let source = match source {
        Ok(source) => source,
        Err(error) => {
            return refused(error.status(), &format!("definition {name:?} is refused: {}", error.body_text()));
        }
    };
    let Ok(source) = std::str::from_utf8(&source) else {
        return refused(StatusCode::BAD_REQUEST, &format!("definition {name:?} is not UTF-8 text"));
    };
    match shared.source.workflows().deploy(&name, source).await {
        Ok(deployed) => Json(DeployedView { name, version: deployed.version, is_new: deployed.is_new }).into_response(),
        Err(DeployError::Workflows(error)) => unavailable(&error),
        Err(error) => refused(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}
