//! Consumer groups as JSON.

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::future::try_join_all;
use tiebeam_api::{GroupPartitionView, GroupReset, GroupView};
use tiebeam_topics::{GroupError, GroupStatus, ReadError, Start};
use tiebeam_world::error_chain;

use super::{error_response, parse_body, status_of};
use crate::problem::refused;
use crate::server_state::ServerState;

/// The groups of all topics.
pub(super) async fn all(State(shared): State<ServerState>) -> Response {
    let topics = shared.source.topics();
    let found = match topics.list().await {
        Ok(found) => found,
        Err(error) => return error_response(&error),
    };
    let groups = try_join_all(found.iter().map(|topic| topics.groups(&topic.name))).await;
    answer(groups.map(|groups| groups.into_iter().flatten().map(view).collect::<Vec<_>>()))
}

pub(super) async fn list(State(shared): State<ServerState>, Path(topic): Path<String>) -> Response {
    let groups = shared.source.topics().groups(&topic).await;
    answer(groups.map(|groups| groups.into_iter().map(view).collect::<Vec<_>>()))
}

pub(super) async fn describe(
    State(shared): State<ServerState>,
    Path((topic, group)): Path<(String, String)>,
) -> Response {
    answer(shared.source.topics().group(&topic, &group).await.map(view))
}

pub(super) async fn reset(
    State(shared): State<ServerState>,
    Path((topic, group)): Path<(String, String)>,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let GroupReset { to, partition } = match parse_body(body, "position") {
        Ok(reset) => reset,
        Err((status, reason)) => return refused(status, &reason),
    };
    let start: Start = match to.parse() {
        Ok(start) => start,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &format!("position is not valid: {error}")),
    };
    answer(shared.source.topics().reset_group(&topic, &group, start, partition).await.map(view))
}

pub(super) async fn delete(
    State(shared): State<ServerState>,
    Path((topic, group)): Path<(String, String)>,
) -> Response {
    let deleted = shared.source.topics().delete_group(&topic, &group).await;
    answer(deleted.map(|()| serde_json::json!({ "deleted": group })))
}

fn answer<T: serde::Serialize>(result: Result<T, GroupError>) -> Response {
    let error = match result {
        Ok(found) => return Json(found).into_response(),
        Err(error) => error,
    };
    let status = match &error {
        GroupError::Read(ReadError::Topic(error)) => status_of(error),
        GroupError::Read(ReadError::Partition { .. }) => StatusCode::BAD_REQUEST,
        GroupError::NotFound { .. } => StatusCode::NOT_FOUND,
        GroupError::Active { .. } | GroupError::Partition { .. } => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    refused(status, &error_chain(&error))
}

fn view(group: GroupStatus) -> GroupView {
    let partitions = group.partitions.iter().map(|(partition, at)| GroupPartitionView {
        partition: *partition,
        offset: at.offset.get(),
        end_offset: at.end.get(),
        lag: at.lag,
    });
    let lag = group.partitions.values().map(|at| at.lag).sum();
    GroupView { partitions: partitions.collect(), topic: group.topic, group: group.group, members: group.members, lag }
}
