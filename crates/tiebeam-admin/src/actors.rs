//! Lists, inspects, traces and controls the actors of all nodes.

use std::convert::Infallible;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::sse::Event;
use axum::response::{IntoResponse, Response};
use futures::Stream;
use serde::Deserialize;
use serde_json::json;
use tiebeam_actor::{ExitReason, Pid, Rank, TraceLimits};
use tiebeam_cluster::RequestError;
use tiebeam_cluster::inspect::{InspectError, RemoteTrace};

use crate::event_stream;
use crate::problem::refused;
use crate::server_state::ServerState;

#[derive(Debug, Deserialize)]
pub(crate) struct ListQuery {
    /// The name or id of a node. Default: this one.
    of: Option<String>,
    /// The pid after which the list continues.
    after: Option<String>,
    /// The number of busiest actors to return, instead of all in order.
    top: Option<u32>,
    /// How long the busiest actors are measured, in milliseconds.
    #[serde(default = "default_ms")]
    ms: u64,
    /// `queue` ranks actors by the length of their queues instead of the messages that they handled.
    #[serde(default)]
    by: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct TraceQuery {
    /// The number of events after which the trace ends.
    events: Option<u64>,
}

const fn default_ms() -> u64 {
    1000
}

pub(crate) async fn list(State(shared): State<ServerState>, Query(query): Query<ListQuery>) -> Response {
    let actors = shared.source.actors();
    let ListQuery { of, after, top, ms, by } = query;
    let Some(node) = shared.source.member(of.as_deref()) else {
        return refused(StatusCode::NOT_FOUND, &format!("there is no node {:?}", of.unwrap_or_default()));
    };
    let after: Option<Pid> = match after.as_deref().map(str::parse).transpose() {
        Ok(after) => after,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let rank = if by == "queue" { Rank::QueueLen } else { Rank::Handled };
    json_response(match top {
        Some(count) => actors.busiest(node, Duration::from_millis(ms), rank, count).await,
        None => actors.list(node, after).await,
    })
}

#[derive(Debug, Deserialize)]
pub(crate) struct CrashesQuery {
    /// The name or id of a node. Default: this one.
    of: Option<String>,
}

pub(crate) async fn crashes(State(shared): State<ServerState>, Query(query): Query<CrashesQuery>) -> Response {
    match shared.source.member(query.of.as_deref()) {
        Some(node) => json_response(shared.source.actors().crashes(node).await),
        None => refused(StatusCode::NOT_FOUND, &format!("there is no node {:?}", query.of.unwrap_or_default())),
    }
}

pub(crate) async fn info(State(shared): State<ServerState>, Path(pid): Path<String>) -> Response {
    match parse_pid(&pid) {
        Ok(pid) => json_response(shared.source.actors().info(pid).await),
        Err(refused) => *refused,
    }
}

/// Returns an actor's state, or traces it.
pub(crate) async fn inspect(
    State(shared): State<ServerState>,
    Path((pid, what)): Path<(String, String)>,
    Query(query): Query<TraceQuery>,
) -> Response {
    let pid = match parse_pid(&pid) {
        Ok(pid) => pid,
        Err(refused) => return *refused,
    };
    let actors = shared.source.actors();
    match what.as_str() {
        "state" => json_response(actors.state(pid).await.map(|state| json!({ "state": state }))),
        "trace" => {
            let Ok(permit) = shared.watchers.clone().try_acquire_owned() else {
                return refused(StatusCode::SERVICE_UNAVAILABLE, "too many watchers of this node");
            };
            let limits = TraceLimits::default();
            let limits = TraceLimits { events_max: query.events.unwrap_or(limits.events_max), ..limits };
            match actors.trace(pid, limits).await {
                Ok(trace) => event_stream::answer(events(trace, permit)),
                Err(error) => error_response(&error),
            }
        }
        _ => refused(StatusCode::NOT_FOUND, &format!("{what:?} is unknown: expected state or trace")),
    }
}

/// Suspends, resumes or kills an actor.
pub(crate) async fn control(
    State(shared): State<ServerState>,
    Path((pid, command)): Path<(String, String)>,
) -> Response {
    let pid = match parse_pid(&pid) {
        Ok(pid) => pid,
        Err(refused) => return *refused,
    };
    let actors = shared.source.actors();
    let done = match command.as_str() {
        "suspend" => actors.suspend(pid).await,
        "resume" => actors.resume(pid).await,
        "kill" => actors.exit(pid, ExitReason::Kill).await,
        _ => {
            let text = format!("command {command:?} is unknown: expected suspend, resume or kill");
            return refused(StatusCode::NOT_FOUND, &text);
        }
    };
    done.map_or_else(|error| error_response(&error), |()| StatusCode::NO_CONTENT.into_response())
}

/// Sends one event for each traced event, and finally an event `over` with the number of lost ones.
fn events(
    trace: RemoteTrace,
    permit: tokio::sync::OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Event, Infallible>> {
    futures::stream::unfold((Some(trace), permit), |(trace, permit)| async move {
        let mut trace = trace?;
        // Values made of text and numbers can always be serialized.
        let (event, trace) = match trace.next().await {
            Ok(Some(event)) => (Event::default().json_data(event).unwrap_or_default(), Some(trace)),
            Ok(None) => (Event::default().event("over").data(trace.lost().to_string()), None),
            Err(error) => (Event::default().event("error").data(error.to_string()), None),
        };
        Some((Ok(event), (trace, permit)))
    })
}

fn parse_pid(pid: &str) -> Result<Pid, Box<Response>> {
    pid.parse()
        .map_err(|error: tiebeam_actor::ParsePidError| Box::new(refused(StatusCode::BAD_REQUEST, &error.to_string())))
}

fn json_response<T: serde::Serialize>(answer: Result<T, InspectError>) -> Response {
    answer.map_or_else(|error| error_response(&error), |answer| Json(answer).into_response())
}

fn error_response(error: &InspectError) -> Response {
    let code = match error {
        InspectError::NoProc(_) => StatusCode::NOT_FOUND,
        InspectError::Request(RequestError::Forbidden { .. }) => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    refused(code, &error.to_string())
}
