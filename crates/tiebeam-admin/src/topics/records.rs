//! Records as JSON: a page at a time.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tiebeam_api::{Data, HeaderView, NewRecord, NewRecords, RecordPosition, RecordView, RecordsPage};
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::{Page, PublishError, ReadError, ReadOptions, Start};
use tiebeam_world::error_chain;

use super::{parse_body, status_of};
use crate::problem::refused;
use crate::server_state::ServerState;

/// The maximum number of records of a page. A larger limit is lowered to this.
const LIMIT_MAX: usize = 10_000;

/// The maximum number of records that are published at once.
const RECORDS_MAX: usize = 10_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadQuery {
    #[serde(default = "beginning")]
    from: String,
    partition: Option<u32>,
    limit: Option<usize>,
    #[serde(default)]
    wait_ms: u64,
}

fn beginning() -> String {
    "beginning".to_owned()
}

pub(super) async fn read(
    State(shared): State<ServerState>,
    Path(topic): Path<String>,
    query: Result<Query<ReadQuery>, QueryRejection>,
) -> Response {
    let ReadQuery { from, partition, limit, wait_ms } = match query {
        Ok(Query(query)) => query,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &error.body_text()),
    };
    let start: Start = match from.parse() {
        Ok(start) => start,
        Err(error) => return refused(StatusCode::BAD_REQUEST, &format!("from is not valid: {error}")),
    };
    let defaults = ReadOptions::default();
    let records_max = limit.unwrap_or(defaults.records_max).min(LIMIT_MAX);
    let options = ReadOptions { records_max, wait: Duration::from_millis(wait_ms), ..defaults };
    let topics = shared.source.topics();
    let page = async {
        let cursor = topics.cursor(&topic, start, partition).await?;
        match records_max {
            // The request only needs the cursor.
            0 => Ok(Page { records: Vec::new(), next: cursor }),
            _ => topics.read(&topic, &cursor, &options).await,
        }
    };
    match page.await {
        Ok(Page { records, next }) => {
            let records = records.into_iter().map(|(partition, record)| view(partition, record)).collect();
            Json(RecordsPage { records, next: next.to_string() }).into_response()
        }
        Err(error) => {
            let status = match &error {
                ReadError::Topic(error) => status_of(error),
                ReadError::Partition { .. } => StatusCode::BAD_REQUEST,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            refused(status, &error_chain(&error))
        }
    }
}

pub(super) async fn publish(
    State(shared): State<ServerState>,
    Path(topic): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let NewRecords { records } = match parse_body(body, "records") {
        Ok(new) => new,
        Err((status, reason)) => return refused(status, &reason),
    };
    if records.len() > RECORDS_MAX {
        let reason = format!("{} records are too many for one request, the limit is {RECORDS_MAX}", records.len());
        return refused(StatusCode::BAD_REQUEST, &reason);
    }
    let records = records.into_iter().enumerate().map(|(number, record)| {
        read_record(record)
            .map_err(|hex| format!("record {number} has {hex:?}, which is not an even number of hexadecimal digits"))
    });
    let records = match records.collect::<Result<Vec<_>, _>>() {
        Ok(records) => records,
        Err(reason) => return refused(StatusCode::BAD_REQUEST, &reason),
    };
    match shared.source.topics().publish_all(&topic, records).await {
        Ok(positions) => {
            let view =
                |at: tiebeam_topics::Position| RecordPosition { partition: at.partition, offset: at.offset.get() };
            Json(positions.into_iter().map(view).collect::<Vec<_>>()).into_response()
        }
        Err(error) => {
            let status = match &error {
                PublishError::Topic(error) => status_of(error),
                PublishError::Record { .. } | PublishError::Partition { .. } => StatusCode::BAD_REQUEST,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            refused(status, &error_chain(&error))
        }
    }
}

fn view(partition: u32, record: Record) -> RecordView {
    let data = |bytes: Bytes| Data::from(&bytes[..]);
    let header = |header: Header| HeaderView { name: header.key, value: header.value.map(data) };
    RecordView {
        partition,
        offset: record.offset.get(),
        timestamp_ms: record.timestamp_ms,
        key: record.key.map(data),
        value: record.value.map(data),
        headers: record.headers.into_iter().map(header).collect(),
    }
}

/// Returns the record and the requested partition. An error has the invalid digits.
fn read_record(new: NewRecord) -> Result<(Option<u32>, Record), String> {
    let NewRecord { partition, timestamp_ms, key, value, headers } = new;
    let bytes = |data: Option<Data>| data.map(|data| data.into_bytes().map(Bytes::from)).transpose();
    let header = |header: HeaderView| Ok::<_, String>(Header { key: header.name, value: bytes(header.value)? });
    let record = Record {
        timestamp_ms: timestamp_ms.unwrap_or(-1),
        key: bytes(key)?,
        value: bytes(value)?,
        headers: headers.into_iter().map(header).collect::<Result<_, _>>()?,
        ..Record::default()
    };
    Ok((partition, record))
}
