//! Reads, writes and watches the cluster's keys as JSON.

pub(crate) mod lease;
pub(crate) mod txn;

use std::convert::Infallible;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::sse::Event;
use axum::response::{IntoResponse, Response};
use futures::Stream;
use serde::{Deserialize, Serialize};
use tiebeam_kv_client::{
    COMMAND_BYTES_MAX, Changes, Keys, KvError, LeaseId, Op, Page, Pair, Revision, Txn, TxnReply, Watch,
};
use tiebeam_world::error_chain;

use crate::event_stream;
use crate::problem::refused;
use crate::server_state::ServerState;
use crate::source::KeyAccess;

/// The largest request with values, in bytes: the largest transaction, in hexadecimal digits.
pub(crate) const BODY_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;

/// A pair as JSON. A value that isn't UTF-8 is in `hex`, as hexadecimal digits.
#[derive(Debug, Serialize)]
struct PairView {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
}

#[derive(Debug, Serialize)]
struct PageView {
    revision: u64,
    pairs: Vec<PairView>,
    /// Whether more keys follow, which a request with the last key as `after` returns.
    more: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RangeQuery {
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    after: String,
    #[serde(default = "no_limit")]
    limit: u32,
}

#[derive(Debug, Deserialize)]
pub(crate) struct WatchQuery {
    #[serde(default)]
    prefix: String,
    after: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct WriteParameters {
    /// The revision at which the key must have been changed last; 0 requires that it doesn't exist.
    revision: Option<u64>,
    /// The lease to attach the key to.
    lease: Option<u64>,
}

const fn no_limit() -> u32 {
    u32::MAX
}

pub(crate) async fn get(State(shared): State<ServerState>, Path(key): Path<String>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    match kv.get(&key).await {
        Ok(Some(pair)) => Json(pair_view(pair)).into_response(),
        Ok(None) => refused(StatusCode::NOT_FOUND, &format!("there is no key {key:?}")),
        Err(error) => error_response(&error),
    }
}

pub(crate) async fn list(State(shared): State<ServerState>, Query(range): Query<RangeQuery>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    let RangeQuery { prefix, after, limit } = range;
    let keys = Keys::Prefix(prefix);
    let page = match kv.range(&keys, &after, limit).await {
        Ok(page) => page,
        Err(error) => return error_response(&error),
    };
    // The store also ends a page by its size, so the number of pairs doesn't tell whether it is the last one.
    let last = page.pairs.last().map_or(&after, |pair| &pair.key);
    match kv.range(&keys, last, 1).await {
        Ok(next) => Json(PageView { more: !next.pairs.is_empty(), ..page_view(page) }).into_response(),
        Err(error) => error_response(&error),
    }
}

/// Returns all keys with a prefix as they were at one revision. Leaves out keys that are attached to a lease or
/// reserved, since they can't be restored.
pub(crate) async fn snapshot(State(shared): State<ServerState>, Query(range): Query<RangeQuery>) -> Response {
    let KeyAccess { kv, reserved_prefixes } = shared.source.keys();
    match kv.snapshot(&Keys::Prefix(range.prefix)).await {
        Ok(mut page) => {
            page.pairs.retain(|pair| !reserved_prefixes.iter().any(|prefix| pair.key.starts_with(prefix)));
            Json(page_view(page)).into_response()
        }
        Err(error) => error_response(&error),
    }
}

fn page_view(page: Page) -> PageView {
    PageView { revision: page.revision.0, pairs: page.pairs.into_iter().map(pair_view).collect(), more: false }
}

pub(crate) async fn put(
    State(shared): State<ServerState>,
    Path(key): Path<String>,
    Query(parameters): Query<WriteParameters>,
    value: Result<Bytes, BytesRejection>,
) -> Response {
    let value = match value {
        Ok(value) => value,
        Err(error) => {
            return refused(error.status(), &format!("value of key {key:?} is refused: {}", error.body_text()));
        }
    };
    let put = Op::Put { key: key.clone(), value, lease: parameters.lease.map(LeaseId) };
    commit_op(&shared, &key, &parameters, put).await
}

pub(crate) async fn delete(
    State(shared): State<ServerState>,
    Path(key): Path<String>,
    Query(parameters): Query<WriteParameters>,
) -> Response {
    commit_op(&shared, &key, &parameters, Op::Delete(Keys::One(key.clone()))).await
}

async fn commit_op(shared: &ServerState, key: &str, parameters: &WriteParameters, op: Op) -> Response {
    let KeyAccess { kv, reserved_prefixes } = shared.source.keys();
    if let Some(prefix) = reserved_prefixes.iter().find(|prefix| key.starts_with(**prefix)) {
        return refused(
            StatusCode::FORBIDDEN,
            &format!("key {key:?} is the cluster's own, like all keys that begin with {prefix:?}"),
        );
    }
    let compare = parameters.revision.map(|revision| tiebeam_kv_client::Compare::changed(key, Revision(revision)));
    match kv.txn(&Txn { compare: compare.into_iter().collect(), ..Txn::of(vec![op]) }).await {
        Ok(TxnReply::Done(revision)) => Json(serde_json::json!({ "revision": revision.0 })).into_response(),
        Ok(TxnReply::Conflict(found)) => {
            let now = found.first().map_or(0, |pair| pair.revision.0);
            refused(StatusCode::CONFLICT, &format!("key {key:?} was last changed at revision {now}"))
        }
        Ok(TxnReply::Invalid(reason)) => refused(StatusCode::BAD_REQUEST, &reason),
        Err(error) => error_response(&error),
    }
}

pub(crate) async fn watch(State(shared): State<ServerState>, Query(watched): Query<WatchQuery>) -> Response {
    let KeyAccess { kv, .. } = shared.source.keys();
    let Ok(permit) = shared.watchers.clone().try_acquire_owned() else {
        return refused(StatusCode::SERVICE_UNAVAILABLE, "too many watchers of this node");
    };
    match kv.watch(Keys::Prefix(watched.prefix), watched.after.map(Revision)).await {
        Ok(watch) => event_stream::answer(events(watch, permit)),
        Err(error) => error_response(&error),
    }
}

/// Sends one event for each changed key. Ends with an event `error` if changes were compacted.
fn events(watch: Watch, permit: tokio::sync::OwnedSemaphorePermit) -> impl Stream<Item = Result<Event, Infallible>> {
    let next = |(watch, permit): (Option<Watch>, _)| async move {
        let mut watch = watch?;
        let (events, watch) = match watch.next().await {
            Ok(changes) => (change_events(changes), Some(watch)),
            Err(error) => (vec![Event::default().event("error").data(error.to_string())], None),
        };
        Some((futures::stream::iter(events.into_iter().map(Ok)), (watch, permit)))
    };
    futures::StreamExt::flatten(futures::stream::unfold((Some(watch), permit), next))
}

fn change_events(changes: Changes) -> Vec<Event> {
    let Changes { revision, changes } = changes;
    let event = |change: tiebeam_kv_client::Change| {
        let (value, hex) = change.value.map(|value| text_or_hex(&value)).unwrap_or_default();
        let shown = PairView {
            key: change.key,
            value,
            hex,
            revision: revision.0,
            created: None,
            lease: change.lease.map(|lease| lease.0),
        };
        // Values made of text and numbers can always be serialized.
        Event::default().json_data(shown).unwrap_or_default()
    };
    changes.into_iter().map(event).collect()
}

fn pair_view(pair: Pair) -> PairView {
    let Pair { key, value, revision, created, lease } = pair;
    let (value, hex) = text_or_hex(&value);
    PairView { key, value, hex, revision: revision.0, created: Some(created.0), lease: lease.map(|lease| lease.0) }
}

fn text_or_hex(value: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(value) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(hex::encode(value))),
    }
}

/// Decodes `value` or `hex`; none if both are missing.
fn bytes(value: Option<String>, hex: Option<String>) -> Result<Option<Bytes>, String> {
    match (value, hex) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some(text.into())),
        (Some(_), Some(_)) => Err("a value is given as value or as hex, not as both".to_owned()),
        (None, Some(digits)) => match hex::decode(&digits) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => Err(format!("{digits:?} is not an even number of hexadecimal digits")),
        },
    }
}

fn error_response(error: &KvError) -> Response {
    let code = match error {
        KvError::Invalid(_) | KvError::Refused(_) => StatusCode::BAD_REQUEST,
        KvError::Compacted { .. } => StatusCode::GONE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    refused(code, &error_chain(error))
}
