//! Shows the records of a topic.

use maud::{Html, html};
use tiebeam_admin::Problem;
use tiebeam_dashboard::elements::{data, empty, excerpt, grouped, pager, time, unknown};
use tiebeam_dashboard::{Address, Done, PageError, link};
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::group::{
    ATTEMPTS_HEADER, ERROR_HEADER, GROUP_HEADER, ORIGIN_OFFSET_HEADER, ORIGIN_PARTITION_HEADER, ORIGIN_TOPIC_HEADER,
    VALUE_OMITTED_HEADER,
};
use tiebeam_topics::{Cursor, Offset, Page, ReadError, ReadOptions, Start, Topics};

use super::partition::{Partition, select};
use super::topics::{OPTIONAL_TIMEOUT, topic_error};
use crate::elements::topic_link;
use crate::operations::selection::{RecordFilter, decode_records};

/// The maximum number of records of a page.
const RECORDS_MAX: usize = 25;

/// The number of records that a page searches if it has a filter.
const SEARCHED_MAX: usize = 500;

/// About how many bytes of records a page shows at most.
const BYTES_MAX: usize = 256 * 1024;

/// The longest value that is shown in a list, in bytes. The page of a single record has all of it.
const VALUE_BYTES_MAX: usize = 2 * 1024;

/// Some records of a topic.
#[derive(Debug)]
pub(super) struct Records {
    /// The records, or why they can't be read now.
    page: Result<Page, ReadFailure>,
    /// The number of partitions that may have records and weren't read: offline ones, and those beyond the limit.
    left_out: usize,
}

/// Why the records of a page can't be read now.
#[derive(Debug, thiserror::Error)]
enum ReadFailure {
    #[error("{0}")]
    Read(ReadError),
    #[error("a partition gave no answer within {} s", OPTIONAL_TIMEOUT.as_secs())]
    Timeout,
    #[error("their schemas can't be read")]
    Schemas,
    #[error("{0}")]
    Selection(Problem),
}

/// Reads the records that the address asks for; by default the newest.
pub(super) async fn read(topics: &Topics, address: &Address, all: &[Partition<'_>]) -> Result<Records, PageError> {
    let start = address.get("from").map(parse_start).transpose()?;
    if let Some(Start::Cursor(cursor)) = &start {
        select(all, cursor.0.keys().next_back().copied())?;
    }
    let filter = address.get("filter").map(RecordFilter::parse).transpose();
    let filter = filter.map_err(|problem| PageError::Invalid(problem.to_string()))?;

    let depth = if filter.is_some() { SEARCHED_MAX } else { RECORDS_MAX };
    let (cursor, left_out) = cursor(start.as_ref(), select(all, address.number("partition")?)?, depth);
    let records_max = if address.get("one").is_some() { 1 } else { depth };
    let options = ReadOptions { records_max, bytes_max: BYTES_MAX, ..ReadOptions::default() };

    let topic = address.require("name")?;
    let read = topics.read(topic, &cursor, &options);
    let page = match tiebeam_world::timeout(OPTIONAL_TIMEOUT, read).await {
        Ok(Ok(mut page)) => {
            page.records.sort_by_key(|(partition, record)| (record.timestamp_ms, *partition, record.offset));
            decode_and_select(topics, topic, page, filter).await
        }
        Ok(Err(error)) => Err(ReadFailure::Read(error)),
        Err(_) => Err(ReadFailure::Timeout),
    };
    Ok(Records { page, left_out })
}

async fn decode_and_select(
    topics: &Topics,
    topic: &str,
    mut page: Page,
    filter: Option<RecordFilter>,
) -> Result<Page, ReadFailure> {
    let decoded = tiebeam_world::timeout(OPTIONAL_TIMEOUT, decode_records(topics, topic, &mut page)).await;
    // Without their schemas, records are shown as bytes.
    let Some(filter) = filter else { return Ok(page) };
    decoded.map_err(|_| ReadFailure::Schemas)?.map_err(ReadFailure::Selection)?;
    let records = filter.select(page.records, topics.now_ms()).await.map_err(ReadFailure::Selection)?;
    Ok(Page { records, ..page })
}

fn parse_start(text: &str) -> Result<Start, PageError> {
    text.parse().map_err(|error: tiebeam_topics::InvalidStart| PageError::Invalid(error.to_string()))
}

/// Returns where to read, and how many partitions are left out. It has no more partitions than a page has records,
/// since each read wakes a replica. Without `start`, each partition gives its share of `depth` last records.
fn cursor(start: Option<&Start>, partitions: &[Partition<'_>], depth: usize) -> (Cursor, usize) {
    let is_named = |number: u32| !matches!(start, Some(Start::Cursor(cursor)) if !cursor.0.contains_key(&number));
    let wanted: Vec<_> =
        partitions.iter().filter(|partition| is_named(partition.number) && !partition.is_empty()).collect();
    let share = (depth / wanted.len().max(1)).max(1) as u64;
    let offset = |partition: &Partition<'_>| match start {
        None => Offset::new(partition.status?.end_offset.saturating_sub(share)),
        Some(Start::Beginning) => Some(Offset::ZERO),
        Some(Start::End) => Offset::new(partition.status?.end_offset),
        Some(Start::Offset(offset)) => Some(*offset),
        Some(Start::Cursor(cursor)) => cursor.0.get(&partition.number).copied(),
    };
    let offsets = wanted
        .iter()
        .filter(|partition| !partition.is_offline())
        .filter_map(|partition| Some((partition.number, offset(partition)?)));
    let cursor = Cursor(offsets.take(RECORDS_MAX).collect());
    let left_out = wanted.len() - cursor.0.len();
    (cursor, left_out)
}

pub(super) fn read_error(error: &ReadError) -> PageError {
    match error {
        ReadError::Topic(error) => topic_error(error),
        ReadError::Partition { .. } => PageError::Invalid(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

/// Renders the filter form and a list of records, or a single record if the address has the parameter `one`.
pub(super) fn render(address: &Address, Records { page, left_out }: &Records) -> Html {
    let topic = address.get("name").unwrap_or_default();
    let is_single = address.get("one").is_some();
    // Only a list that begins at an offset has a pager. An empty value removes a parameter from a link.
    let newest = address.get("from").map(|_| address.with(&[("from", ""), ("one", "")]));
    let following = |next: &Cursor| address.get("from").map(|_| address.with(&[("from", &next.to_string())]));

    html! {
        h2 #records-title { @if is_single { "Record" } @else if address.get("from").is_none() { "Newest records" } @else { "Records" } }
        @if !is_single {
            form.filter action="topic#records" {
                input type="hidden" name="name" value=(topic);
                label { "Partition" input name="partition" inputmode="numeric" size="5" placeholder="all" value=(address.get("partition").unwrap_or_default()); }
                label { "From offset" input name="from" size="16" placeholder="newest" list="places" value=(address.get("from").unwrap_or_default()); }
                label { "Filter" input name="filter" size="24" placeholder="total > 100" value=(address.get("filter").unwrap_or_default()); }
                datalist id="places" { option value="beginning" {} }
                button { "Show" }
            }
        }
        @if *left_out > 0 {
            p.warning { (grouped(*left_out as u64)) @if *left_out == 1 { " partition is" } @else { " partitions are" }
                        " left out: this list reads up to " (RECORDS_MAX) " that are online." }
        }
        @match page {
            Err(reason) => p.problem { "The records can't be read now: " (reason) },
            Ok(page) if page.records.is_empty() && address.get("filter").is_some() => {
                (empty("No record is selected", format!("A page searches up to {SEARCHED_MAX} records.")))
                (pager(newest, following(&page.next)))
            }
            Ok(page) if page.records.is_empty() => { @if *left_out == 0 { (empty("No records from here on", "New ones appear by themselves.")) } }
            Ok(page) if is_single => { @for (partition, record) in &page.records { (single(address, *partition, record)) } }
            Ok(page) => {
                (table(&page.records.iter().map(|(partition, record)| row(topic, *partition, record)).collect::<Vec<_>>()))
                (pager(newest, following(&page.next)))
            }
        }
        @if is_single { nav.pager aria-label="Pages" { a href=(link("topic", &[("name", topic)])) { "Back to the topic" } } }
    }
}

/// Links to the page of one record.
pub(super) fn record_link(topic: &str, partition: u32, offset: Offset) -> String {
    let partition = partition.to_string();
    let offset = offset.to_string();
    link("topic", &[("name", topic), ("partition", &partition), ("from", &offset), ("one", "yes")])
}

pub(super) fn table(rows: &[Html]) -> Html {
    html! {
        div.scroll { table {
            thead { tr { th.n { "Partition" } th.n { "Offset" } th { "Time" } th { "Key" } th.wide { "Value" } } }
            tbody { @for row in rows { (row) } }
        } }
    }
}

pub(super) fn row(topic: &str, partition: u32, record: &Record) -> Html {
    let one = record_link(topic, partition, record.offset);
    html! {
        tr data-key={ (partition) ":" (record.offset.get()) } {
            td.n { (partition) }
            td.n { a href=(one) { (grouped(record.offset.get())) } }
            td { (time(record.timestamp_ms)) }
            td.mono { @if let Some(key) = &record.key {
                @let key = excerpt(&String::from_utf8_lossy(key));
                span.key title=(key) { (key) }
            } @else { (unknown()) } }
            td {
                (failure(&record.headers))
                @match &record.value {
                    None => (unknown()),
                    Some(value) if value.len() <= VALUE_BYTES_MAX => (line(value)),
                    Some(value) => {
                        (line(&value[..cut_position(value)])) " "
                        a href=(one) { "all " (grouped(value.len() as u64)) " bytes" }
                    }
                }
            }
        }
    }
}

/// Shows all of a record.
fn single(address: &Address, partition: u32, record: &Record) -> Html {
    html! {
        dl.facts {
            dt { "Partition" } dd { (partition) }
            dt { "Offset" } dd { (grouped(record.offset.get())) }
            dt { "Time" } dd { (time(record.timestamp_ms)) }
            dt { "Key" } dd.mono { @if let Some(key) = &record.key { (String::from_utf8_lossy(key)) } @else { (unknown()) } }
        }
        (failure(&record.headers))
        h3 { "Value" }
        @if let Some(value) = &record.value { (data(value)) } @else { p.soft { "none" } }
        (headers(&record.headers))
        (publish_again(address, &record.headers))
    }
}

/// Shows a value in a list: text as it is, since indented JSON would make rows tall.
fn line(value: &[u8]) -> Html {
    match std::str::from_utf8(value) {
        Ok(text) => html! { code { (text) } },
        Err(_) => data(value),
    }
}

/// Returns where a long value is cut: at a character, if it is text.
fn cut_position(value: &[u8]) -> usize {
    let is_start = |byte: u8| byte & 0b1100_0000 != 0b1000_0000;
    (VALUE_BYTES_MAX - 3..=VALUE_BYTES_MAX).rev().find(|at| is_start(value[*at])).unwrap_or(VALUE_BYTES_MAX)
}

fn text<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    let value = headers.iter().rev().find(|header| header.key == name)?.value.as_ref()?;
    std::str::from_utf8(value).ok()
}

/// Renders why a record is a dead letter, and where it comes from.
fn failure(headers: &[Header]) -> Html {
    let Some(topic) = text(headers, ORIGIN_TOPIC_HEADER) else { return html! {} };
    let header = |name| text(headers, name).unwrap_or("?");
    html! {
        p.bad { (header(ERROR_HEADER)) }
        p.soft { "From " (topic_link(topic)) ", partition " (header(ORIGIN_PARTITION_HEADER)) ", offset " (header(ORIGIN_OFFSET_HEADER)) "; group "
                 (header(GROUP_HEADER)) " tried " (header(ATTEMPTS_HEADER)) " times" }
    }
}

/// A form that publishes a dead letter where it came from.
fn publish_again(address: &Address, headers: &[Header]) -> Html {
    let Some(origin) = text(headers, ORIGIN_TOPIC_HEADER) else { return html! {} };
    html! {
        div.actions { details data-key="publish" {
            summary { "Publish again…" }
            form method="post" action=(address.with(&[("do", "publish")])) {
                p { "Adds the record to " (origin) " once more, where all groups get it. This one stays." }
                button.main { "Publish this record again" }
            }
        } }
    }
}

/// Publishes a dead letter again in the topic that it came from, without the headers about its failure.
pub(super) async fn change(topics: Topics, address: &Address) -> Result<Done, PageError> {
    let name = address.require("name")?;
    if address.require("do")? != "publish" {
        return Err(PageError::Invalid("the actions on a topic are add and publish".to_owned()));
    }

    let partition = address.require("partition")?;
    let offset = address.require("from")?;
    let letter = read_one(&topics, name, partition, offset).await?;

    let header = |name| text(&letter.headers, name);
    let not_dead_letter =
        || PageError::Conflict("this record is not a dead letter, so it has no topic of origin".to_owned());
    let origin = header(ORIGIN_TOPIC_HEADER).ok_or_else(not_dead_letter)?;
    let mut record = match (header(VALUE_OMITTED_HEADER), header(ORIGIN_PARTITION_HEADER), header(ORIGIN_OFFSET_HEADER))
    {
        (Some(_), Some(partition), Some(offset)) => read_one(&topics, origin, partition, offset).await?,
        _ => letter.clone(),
    };

    record.headers.retain(|header| !header.key.starts_with("tiebeam-"));
    record.timestamp_ms = -1;
    topics.publish(origin, record).await.map_err(|error| PageError::unavailable(&error))?;
    Ok(Done::new(address.with(&[("do", "")]), "published"))
}

async fn read_one(topics: &Topics, topic: &str, partition: &str, offset: &str) -> Result<Record, PageError> {
    let start = parse_start(&format!("{partition}:{offset}"))?;
    let cursor = topics.cursor(topic, start, None).await.map_err(|error| read_error(&error))?;
    let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
    let page = topics.read(topic, &cursor, &options).await.map_err(|error| read_error(&error))?;
    let record = page.records.into_iter().map(|(_, record)| record).find(|record| record.offset.to_string() == offset);
    record.ok_or_else(|| PageError::NotFound(format!("topic {topic} has no record {offset} in partition {partition}")))
}

fn headers(headers: &[Header]) -> Html {
    html! {
        @if !headers.is_empty() {
            h3 { "Headers" }
            dl.facts { @for header in headers {
                dt.mono { (header.key) }
                dd.mono { @if let Some(value) = &header.value { (String::from_utf8_lossy(value)) } @else { (unknown()) } }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::partition::partitions_of;
    use crate::pages::partition::tests::degraded;

    fn page(record: Record, query: &str) -> String {
        let uri = format!("/topic?name=t&{query}").parse().expect("the address is valid");
        let page = Page { records: vec![(0, record)], next: Cursor::default() };
        render(&Address::new("topic", &uri), &Records { page: Ok(page), left_out: 0 }).into_string()
    }

    /// Fails if a page would wait for an offline partition, or wake a thousand replicas.
    #[test]
    fn only_a_few_partitions_with_leaders_are_read() {
        let (report, topic) = degraded(3);
        let (newest, left_out) = cursor(None, &partitions_of(&report, &topic), RECORDS_MAX);
        assert_eq!((newest.to_string().as_str(), left_out), ("0:1002,1:1002", 1));
        let (report, topic) = degraded(1_000);
        let (all, left_out) = cursor(Some(&Start::Beginning), &partitions_of(&report, &topic), RECORDS_MAX);
        assert_eq!((all.0.len(), left_out), (RECORDS_MAX, 975));
        let named =
            cursor(Some(&parse_start("40:17").expect("it is a cursor")), &partitions_of(&report, &topic), RECORDS_MAX);
        assert_eq!((named.0.to_string().as_str(), named.1), ("40:17", 0));
    }

    /// Fails if a record can add elements to a page, or if a large one makes every list large.
    #[test]
    fn records_are_escaped_and_long_ones_cut() {
        assert!(page(Record::new("<b>").with_key("<i>"), "").contains("&lt;i&gt;"));
        let long = "ü".repeat(VALUE_BYTES_MAX);
        let list = page(Record::new(long.clone()), "");
        assert!(list.contains("all 4,096 bytes") && list.len() < 2 * VALUE_BYTES_MAX && list.contains("üü"), "{list}");
        assert!(page(Record::new(long.clone()), "one=yes").contains(&long));
    }

    #[test]
    fn dead_letters_show_their_error_and_origin() {
        let letter =
            Record::new("1").with_header(ORIGIN_TOPIC_HEADER, "orders").with_header(ERROR_HEADER, "no <seats>");
        let page = page(letter, "");
        assert!(page.contains("no &lt;seats&gt;") && page.contains("topic?name=orders"), "{page}");
    }
}
