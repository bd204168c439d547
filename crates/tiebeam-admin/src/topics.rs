//! The cluster's topics as JSON.

mod groups;
mod records;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::de::DeserializeOwned;
use tiebeam_api::{NewTopic, RetentionView, TopicChange, TopicDetails, TopicPartitionView, TopicView};
use tiebeam_topics::catalog::{self, Retention, TopicError, TopicMeta};
use tiebeam_topics::{PartitionStatus, TopicStatus, Topics};
use tiebeam_world::error_chain;

use crate::problem::refused;
use crate::server_state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/topics", get(list))
        .route("/api/topics/{topic}", get(describe).put(create).patch(alter).delete(delete))
        .route("/api/topics/{topic}/records", get(records::read).post(records::publish))
        .route("/api/topics/{topic}/groups", get(groups::list))
        .route("/api/topics/{topic}/groups/{group}", get(groups::describe).put(groups::reset).delete(groups::delete))
        .route("/api/groups", get(groups::all))
}

async fn list(State(shared): State<ServerState>) -> Response {
    match shared.source.topics().list().await {
        Ok(topics) => Json(topics.iter().map(view).collect::<Vec<_>>()).into_response(),
        Err(error) => error_response(&error),
    }
}

async fn describe(State(shared): State<ServerState>, Path(topic): Path<String>) -> Response {
    match shared.source.topics().status(&topic).await {
        Ok(status) => Json(details(status)).into_response(),
        Err(error) => error_response(&error),
    }
}

async fn create(
    State(shared): State<ServerState>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    // An empty body selects the defaults.
    let body = body.map(|body| if body.is_empty() { Bytes::from_static(b"{}") } else { body });
    let NewTopic { partitions, replicas, retention } = match parse_body(body, "topic") {
        Ok(new) => new,
        Err((status, reason)) => return refused(status, &reason),
    };
    let new = catalog::NewTopic { name, partitions, replicas, retention: limits(retention) };
    match shared.source.topics().create_with(new).await {
        Ok(topic) => Json(view(&topic)).into_response(),
        Err(error) => error_response(&error),
    }
}

async fn alter(
    State(shared): State<ServerState>,
    Path(topic): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let change: TopicChange = match parse_body(body, "limits") {
        Ok(change) => change,
        Err((status, reason)) => return refused(status, &reason),
    };
    match apply_change(&shared.source.topics(), &topic, change).await {
        Ok(topic) => Json(view(&topic)).into_response(),
        Err(error) => error_response(&error),
    }
}

/// Adds partitions first, since only that can be refused.
async fn apply_change(topics: &Topics, topic: &str, change: TopicChange) -> Result<TopicMeta, TopicError> {
    let TopicChange { partitions, max_bytes, max_age_ms, compact } = change;
    let retention = Retention { max_bytes, max_age_ms, compact };
    match partitions {
        None => topics.alter(topic, retention).await,
        Some(partitions) => {
            let grown = topics.add_partitions(topic, partitions).await?;
            if retention == Retention::default() { Ok(grown) } else { topics.alter(topic, retention).await }
        }
    }
}

const fn limits(view: RetentionView) -> Retention {
    let RetentionView { max_bytes, max_age_ms, compact } = view;
    Retention { max_bytes, max_age_ms, compact }
}

async fn delete(State(shared): State<ServerState>, Path(topic): Path<String>) -> Response {
    match shared.source.topics().delete(&topic).await {
        Ok(()) => Json(serde_json::json!({ "deleted": topic })).into_response(),
        Err(error) => error_response(&error),
    }
}

fn view(topic: &TopicMeta) -> TopicView {
    let Retention { max_bytes, max_age_ms, compact } = topic.retention;
    TopicView {
        topic: topic.name.clone(),
        partitions: topic.partitions.len(),
        replicas: topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
        retention: RetentionView { max_bytes, max_age_ms, compact },
    }
}

fn details(topic: TopicStatus) -> TopicDetails {
    let view = |(partition, found): (u32, PartitionStatus)| {
        let (extent, error) = match found.extent {
            Ok(extent) => (Some(extent), String::new()),
            Err(error) => (None, error),
        };
        // A leader that didn't answer may be dead.
        let leader = found.leader.filter(|_| extent.is_some()).map(|node| node.0);
        let replicas = found.replicas.iter().map(|node| node.0).collect();
        TopicPartitionView {
            partition,
            leader,
            replicas,
            start_offset: extent.as_ref().map(|extent| extent.start.get()),
            end_offset: extent.as_ref().map(|extent| extent.end.get()),
            bytes: extent.as_ref().map(|extent| extent.bytes),
            error,
        }
    };
    TopicDetails { topic: topic.topic, partitions: (0..).zip(topic.partitions).map(view).collect() }
}

/// Why a request is refused: the status of the answer, and the reason.
type Refusal = (StatusCode, String);

/// Reads a request as JSON.
fn parse_body<T: DeserializeOwned>(body: Result<Bytes, BytesRejection>, what: &str) -> Result<T, Refusal> {
    let body = body.map_err(|error| (error.status(), format!("{what} can't be read: {}", error.body_text())))?;
    serde_json::from_slice(&body).map_err(|error| (StatusCode::BAD_REQUEST, format!("{what} can't be read: {error}")))
}

fn error_response(error: &TopicError) -> Response {
    refused(status_of(error), &error_chain(error))
}

fn status_of(error: &TopicError) -> StatusCode {
    match error {
        TopicError::Invalid(_) => StatusCode::BAD_REQUEST,
        TopicError::Exists(_) => StatusCode::CONFLICT,
        TopicError::NotFound(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
