//! Records as JSON: a page at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use tiebeam_api::operations::{PublishDelayedRecords, PublishRecords, ReadRecords};
use tiebeam_api::{
    Data, DelayedRecords, HeaderView, NewRecord, OffsetRange, RecordCount, RecordPosition, RecordView, RecordsPage,
};
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::{Offset, Page, PublishError, ReadError, ReadOptions, Start};
use tiebeam_world::error_chain;

use super::selection::{RecordFilter, decode_records};
use super::status_of;
use crate::call::Call;
use crate::problem::Problem;

/// The maximum number of records of a page. A larger limit is lowered to this.
const LIMIT_MAX: usize = 10_000;

/// The maximum number of records that are published at once.
const RECORDS_MAX: usize = 10_000;

/// The most partitions that a warning names, since clients limit the size of headers.
const WARNED_PARTITIONS_MAX: usize = 32;

pub(super) async fn read(call: Call, request: ReadRecords) -> Result<RecordsPage, Problem> {
    let ReadRecords { topic, from, partition, limit, wait_ms, decode, filter, .. } = request;
    let filter = filter.as_deref().map(RecordFilter::parse).transpose()?;
    let start = from.as_deref().unwrap_or("beginning").parse::<Start>();
    let start = start.map_err(|error| Problem::invalid(format!("from is not valid: {error}")))?;
    let defaults = ReadOptions::default();
    let records_max = limit.unwrap_or(defaults.records_max).min(LIMIT_MAX);
    let options = ReadOptions { records_max, wait: Duration::from_millis(wait_ms.unwrap_or(0)), ..defaults };
    let topics = call.source().topics();
    let has_position = start != Start::Beginning;
    let cursor = topics.cursor(&topic, start, partition).await?;
    let (mut page, lost) = match records_max {
        // The request only needs the cursor.
        0 => (Page { records: Vec::new(), next: cursor }, BTreeMap::new()),
        _ => topics.read_with_losses(&topic, &cursor, &options).await?,
    };
    if has_position && !lost.is_empty() {
        call.warn(&describe_losses(&lost));
    }
    if decode == Some(false) && filter.is_some() {
        return Err(Problem::invalid("a filter returns decoded records, so decode can't be false"));
    }
    if decode == Some(true) || filter.is_some() {
        decode_records(&topics, &mut page).await?;
    }
    let Page { mut records, next } = page;
    if let Some(filter) = filter {
        records = filter.select(records, topics.now_ms()).await?;
    }
    let records = records.into_iter().map(|(partition, record)| view(partition, record)).collect();
    Ok(RecordsPage { records, next: next.to_string() })
}

fn describe_losses(lost: &BTreeMap<u32, Range<Offset>>) -> String {
    let mut parts = Vec::new();
    for (partition, offsets) in lost.iter().take(WARNED_PARTITIONS_MAX) {
        let offsets = OffsetRange::from(offsets.start.get()..offsets.end.get());
        parts.push(format!("partition {partition} at offsets {offsets}"));
    }
    if lost.len() > WARNED_PARTITIONS_MAX {
        parts.push(format!("{} more partitions", lost.len() - WARNED_PARTITIONS_MAX));
    }
    format!("records were deleted unread in {}", parts.join(", "))
}

pub(super) async fn publish(call: Call, request: PublishRecords) -> Result<Vec<RecordPosition>, Problem> {
    let records = read_records(request.records.records)?;
    let positions = call.source().topics().publish_all(&request.topic, records).await?;
    Ok(positions.into_iter().map(|at| RecordPosition { partition: at.partition, offset: at.offset.get() }).collect())
}

pub(super) async fn publish_delayed(call: Call, request: PublishDelayedRecords) -> Result<RecordCount, Problem> {
    let DelayedRecords { delay_ms, records } = request.records;
    let (count, records) = (RecordCount { records: records.len() as u64 }, read_records(records)?);
    call.source().topics().publish_all_delayed(&request.topic, records, Duration::from_millis(delay_ms)).await?;
    Ok(count)
}

fn read_records(records: Vec<NewRecord>) -> Result<Vec<(Option<u32>, Record)>, Problem> {
    if records.len() > RECORDS_MAX {
        let reason = format!("{} records are too many for one request, the limit is {RECORDS_MAX}", records.len());
        return Err(Problem::invalid(reason));
    }
    let records = records.into_iter().enumerate().map(|(number, record)| {
        read_record(record)
            .map_err(|hex| format!("record {number} has {hex:?}, which is not an even number of hexadecimal digits"))
    });
    records.collect::<Result<_, _>>().map_err(Problem::invalid)
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let status = match &error {
            ReadError::Topic(error) => status_of(error),
            ReadError::Partition { .. } => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}

impl From<PublishError> for Problem {
    fn from(error: PublishError) -> Self {
        let status = match &error {
            PublishError::Topic(error) => status_of(error),
            PublishError::Record { .. } | PublishError::Partition { .. } | PublishError::Delay(_) => {
                StatusCode::BAD_REQUEST
            }
            PublishError::Schema { source, .. } if !source.is_retryable() => StatusCode::BAD_REQUEST,
            PublishError::Upgrade(_) => StatusCode::CONFLICT,
            PublishError::Full { .. } => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}

pub(super) fn view(partition: u32, record: Record) -> RecordView {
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
