//! Records as JSON: a page at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{PublishDelayedRecords, PublishRecords, ReadRecords};
use tiebeam_api::{
    Data, DelayedRecords, HeaderView, NewRecord, OffsetRange, Operation as _, RecordCount, RecordPosition, RecordView,
    RecordsPage,
};
use tiebeam_rights::Action::{Read, Write};
use tiebeam_rights::Direction;
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::item::ItemId;
use tiebeam_topics::{Offset, Page, ReadOptions, Start, Topics};

use super::access::on_topic;
use super::problems::{publish_problem, read_problem, topic_problem};
use super::selection::{RecordFilter, decode_records};

/// The maximum number of records of a page. A larger limit is lowered to this.
const LIMIT_MAX: usize = 10_000;

/// The maximum number of records that are published at once.
const RECORDS_MAX: usize = 10_000;

/// The most partitions that a warning names, since clients limit the size of headers.
const WARNED_PARTITIONS_MAX: usize = 32;

/// The header in which a reader gets the idempotency key of a record, if it asks for that.
const KEY_HEADER: &str = "tiebeam-idempotency-key";

/// A key, a value or a header that can't be decoded.
#[derive(Debug, thiserror::Error)]
#[error("{0:?}, which is not an even number of hexadecimal digits")]
struct InvalidHex(String);

pub(super) fn operations(topics: &Topics) -> Operations {
    let publishing = [PublishRecords::DECLARATION, PublishDelayedRecords::DECLARATION];
    Operations::default()
        .with_state(topics, read)
        .with_state(topics, publish)
        .with_state(topics, publish_delayed)
        .allow_by_acls(&[ReadRecords::DECLARATION], &[on_topic(Read)])
        .allow_by_acls(&publishing, &[on_topic(Write)])
        .with_quota(&[ReadRecords::DECLARATION], Direction::Fetch)
        .with_quota(&publishing, Direction::Produce)
}

async fn read(topics: Topics, call: Call, request: ReadRecords) -> Result<RecordsPage, Problem> {
    let ReadRecords { topic, from, partition, limit, wait_ms, decode, filter, idempotency_keys, .. } = request;
    let filter = filter.as_deref().map(RecordFilter::parse).transpose()?;
    let start = from.as_deref().unwrap_or("beginning").parse::<Start>();
    let start = start.map_err(|error| Problem::invalid(format!("from is not valid: {error}")))?;

    let defaults = ReadOptions::default();
    let records_max = limit.unwrap_or(defaults.records_max).min(LIMIT_MAX);
    let options = ReadOptions { records_max, wait: Duration::from_millis(wait_ms.unwrap_or(0)), ..defaults };

    let has_position = start != Start::Beginning;
    let cursor = topics.cursor(&topic, start, partition).await.map_err(read_problem)?;
    let (mut page, lost) = match records_max {
        // The request only needs the cursor.
        0 => (Page { records: Vec::new(), next: cursor }, BTreeMap::new()),
        _ => topics.read_with_losses(&topic, &cursor, &options).await.map_err(read_problem)?,
    };
    if has_position && !lost.is_empty() {
        call.warn(&describe_losses(&lost));
    }

    // The key covers the stored bytes, so it is computed before they are decoded.
    if idempotency_keys == Some(true) {
        for (partition, record) in &mut page.records {
            let key = topics.idempotency_key(&topic, *partition, record).await.map_err(topic_problem)?;
            record.headers.retain(|header| header.key != KEY_HEADER);
            record.headers.push(Header { key: KEY_HEADER.to_owned(), value: Some(key.into()) });
        }
    }

    if decode == Some(false) && filter.is_some() {
        return Err(Problem::invalid("a filter returns decoded records, so decode can't be false"));
    }
    if decode == Some(true) || filter.is_some() {
        decode_records(&topics, &topic, &mut page).await?;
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

async fn publish(topics: Topics, call: Call, request: PublishRecords) -> Result<Vec<RecordPosition>, Problem> {
    let PublishRecords { topic, records, .. } = request;
    let id = identify_request(&topics, &call, &topic, &records).await?;
    let records = prepare_records(&topics, &topic, id, records.records).await?;

    let positions = match id {
        Some(id) => topics.publish_all_once(&topic, records, id).await,
        None => topics.publish_all(&topic, records).await,
    };
    Ok(positions
        .map_err(publish_problem)?
        .into_iter()
        .map(|position| RecordPosition { partition: position.partition, offset: position.offset.get() })
        .collect())
}

async fn publish_delayed(topics: Topics, call: Call, request: PublishDelayedRecords) -> Result<RecordCount, Problem> {
    let PublishDelayedRecords { topic, records, .. } = request;
    let id = identify_request(&topics, &call, &topic, &records).await?;
    let DelayedRecords { delay_ms, records } = records;
    let records = prepare_records(&topics, &topic, id, records).await?;

    let count = RecordCount { records: records.len() as u64 };
    let delay = Duration::from_millis(delay_ms);
    topics.publish_all_delayed_for(id, &topic, records, delay).await.map_err(publish_problem)?;
    Ok(count)
}

/// Returns the id that all repetitions of a request with an `Idempotency-Key` share. It covers the caller and the body,
/// so that a key which two programs choose by chance loses no record.
async fn identify_request(
    topics: &Topics,
    call: &Call,
    topic: &str,
    body: &(impl Serialize + Sync),
) -> Result<Option<ItemId>, Problem> {
    let Some(key) = call.idempotency_key()?.filter(|key| !key.is_empty()) else { return Ok(None) };
    if !topics.has_item_ids().await.map_err(topic_problem)? {
        call.warn("Idempotency-Key has no effect on publishing yet; hint: tiebeam upgrade finalize");
        return Ok(None);
    }

    let body = serde_json::to_vec(body).map_err(Problem::internal)?;
    let parts = [call.caller().name().as_bytes(), topic.as_bytes(), key.as_bytes(), &body];
    Ok(Some(ItemId::derive("request", &parts)))
}

/// Returns the records as `topic` stores them, each with its requested partition.
async fn prepare_records(
    topics: &Topics,
    topic: &str,
    request: Option<ItemId>,
    records: Vec<NewRecord>,
) -> Result<Vec<(Option<u32>, Record)>, Problem> {
    let mut records = read_records(records)?;
    topics.encode_json(topic, &mut records).await.map_err(publish_problem)?;

    // A partition forgets requests after a while, and in a restore. A later repetition is still the same items.
    if let Some(request) = request {
        for (number, (_, record)) in (0_u64..).zip(&mut records) {
            ItemId::derive("published", &[&request.to_bytes(), &number.to_be_bytes()]).attach(record);
        }
    }
    Ok(records)
}

fn read_records(records: Vec<NewRecord>) -> Result<Vec<(Option<u32>, Record)>, Problem> {
    if records.len() > RECORDS_MAX {
        let reason = format!("{} records are too many for one request, the limit is {RECORDS_MAX}", records.len());
        return Err(Problem::invalid(reason));
    }
    let mut decoded = Vec::with_capacity(records.len());
    for (number, record) in records.into_iter().enumerate() {
        let record = read_record(record).map_err(|error| Problem::invalid(format!("record {number} has {error}")))?;
        decoded.push(record);
    }
    Ok(decoded)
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

/// Returns the record and the requested partition.
fn read_record(new: NewRecord) -> Result<(Option<u32>, Record), InvalidHex> {
    let NewRecord { partition, timestamp_ms, key, value, headers } = new;
    let bytes =
        |data: Option<Data>| data.map(|data| data.into_bytes().map(Bytes::from).map_err(InvalidHex)).transpose();
    let header = |header: HeaderView| Ok::<_, InvalidHex>(Header { key: header.name, value: bytes(header.value)? });
    let record = Record {
        timestamp_ms: timestamp_ms.unwrap_or(-1),
        key: bytes(key)?,
        value: bytes(value)?,
        headers: headers.into_iter().map(header).collect::<Result<_, _>>()?,
        ..Record::default()
    };
    Ok((partition, record))
}
