//! Shows the records of a topic.

use maud::{Markup, html};
use tiebeam_topics::batch::{Header, Record};
use tiebeam_topics::group::{
    ATTEMPTS_HEADER, ERROR_HEADER, GROUP_HEADER, ORIGIN_OFFSET_HEADER, ORIGIN_PARTITION_HEADER, ORIGIN_TOPIC_HEADER,
    VALUE_OMITTED_HEADER,
};
use tiebeam_topics::{Cursor, Page, ReadError, ReadOptions, Start, TopicStatus, Topics};

use super::topics::topic_error;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{data, empty, grouped, pager, time, topic_link, unknown};
use crate::form::Done;
use crate::page_error::PageError;

/// The maximum number of records of a page.
const RECORDS_MAX: usize = 25;

/// About how many bytes of records a page shows at most.
const BYTES_MAX: usize = 256 * 1024;

/// The longest value that is shown in a list, in bytes. The page of a single record has all of it.
const VALUE_BYTES_MAX: usize = 2 * 1024;

/// Reads the records that the address asks for; by default the newest.
pub(super) async fn read(topics: &Topics, address: &Address, topic: &TopicStatus) -> Result<Page, PageError> {
    let partition = address.number::<u32>("partition")?;
    let cursor = match address.get("from") {
        None => newest(topic, partition),
        Some(from) => {
            let start: Start =
                from.parse().map_err(|error: tiebeam_topics::InvalidStart| PageError::Invalid(error.to_string()))?;
            topics.cursor(&topic.topic, start, partition).await.map_err(|error| page_error(&error))?
        }
    };
    if cursor.0.is_empty() {
        return Ok(Page::default());
    }
    let records_max = if address.get("one").is_some() { 1 } else { RECORDS_MAX };
    let options = ReadOptions { records_max, bytes_max: BYTES_MAX, ..ReadOptions::default() };
    let mut page = topics.read(&topic.topic, &cursor, &options).await.map_err(|error| page_error(&error))?;
    page.records.sort_by_key(|(partition, record)| (record.timestamp_ms, *partition, record.offset));
    Ok(page)
}

/// Returns where the last records of each partition begin, an equal share for each.
fn newest(topic: &TopicStatus, partition: Option<u32>) -> Cursor {
    let wanted = (0..).zip(&topic.partitions).filter(|(number, _)| partition.is_none_or(|wanted| wanted == *number));
    let extents: Vec<_> = wanted.filter_map(|(number, of)| Some((number, of.extent.as_ref().ok()?))).collect();
    let filled = extents.iter().filter(|(_, extent)| extent.end > extent.start).count();
    let share = (RECORDS_MAX / filled.max(1)).max(1) as u64;
    let from = |end: tiebeam_topics::Offset| tiebeam_topics::Offset::new(end.get().saturating_sub(share));
    let offsets = extents
        .into_iter()
        .map(|(number, extent)| (number, from(extent.end).unwrap_or(extent.start).max(extent.start)));
    Cursor(offsets.collect())
}

fn page_error(error: &ReadError) -> PageError {
    match error {
        ReadError::Topic(error) => topic_error(error),
        ReadError::Partition { .. } => PageError::Invalid(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

pub(super) fn render(address: &Address, page: &Page) -> Markup {
    let is_one = address.get("one").is_some();
    let next = address.with(&[("from", &page.next.to_string())]);
    let newest = address.get("from").map(|_| address.with(&[("from", ""), ("one", "")]));
    html! {
        h2 #records-title { @if is_one { "Record" } @else if address.get("from").is_none() { "Newest records" } @else { "Records" } }
        form.filter action="topic" {
            input type="hidden" name="name" value=(address.get("name").unwrap_or_default());
            label { "Partition" input name="partition" inputmode="numeric" size="5" placeholder="all" value=(address.get("partition").unwrap_or_default()); }
            label { "From" input name="from" size="16" placeholder="newest" list="places" value=(address.get("from").unwrap_or_default()); }
            datalist id="places" { option value="beginning" {} option value="end" {} }
            button { "Show" }
        }
        @if page.records.is_empty() { (empty("No records from here on", "New ones appear by themselves.")) }
        @else {
            div.scroll { table {
                thead { tr { th.n { "Partition" } th.n { "Offset" } th { "Time" } th { "Key" } th { "Value" } } }
                tbody { @for (partition, record) in &page.records { (row(address, *partition, record, is_one)) } }
            } }
        }
        (pager(newest, (!page.records.is_empty() && address.get("from").is_some()).then_some(next)))
    }
}

fn row(address: &Address, partition: u32, record: &Record, is_one: bool) -> Markup {
    let offset = record.offset.to_string();
    let topic = address.get("name").unwrap_or_default();
    let one =
        link("topic", &[("name", topic), ("partition", &partition.to_string()), ("from", &offset), ("one", "yes")]);
    html! {
        tr data-key={ (partition) ":" (offset) } {
            td.n { (partition) }
            td.n { a href=(one) { (offset) } }
            td { (time(record.timestamp_ms)) }
            td.mono { @if let Some(key) = &record.key { (String::from_utf8_lossy(key)) } @else { (unknown()) } }
            td {
                (failure(&record.headers))
                @match &record.value {
                    None => (unknown()),
                    Some(value) if is_one => (data(value)),
                    Some(value) if value.len() <= VALUE_BYTES_MAX => (line(value)),
                    Some(value) => {
                        (line(&value[..cut_position(value)])) " "
                        a href=(one) { "all " (grouped(value.len() as u64)) " bytes" }
                    }
                }
                @if is_one { (headers(&record.headers)) (publish_again(address, &record.headers)) }
            }
        }
    }
}

/// Shows a value in a list: text as it is, since indented JSON would make rows tall.
fn line(value: &[u8]) -> Markup {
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
fn failure(headers: &[Header]) -> Markup {
    let Some(topic) = text(headers, ORIGIN_TOPIC_HEADER) else { return html! {} };
    let of = |name| text(headers, name).unwrap_or("?");
    html! {
        p.bad { (of(ERROR_HEADER)) }
        p.soft { "From " (topic_link(topic)) ", partition " (of(ORIGIN_PARTITION_HEADER)) ", offset " (of(ORIGIN_OFFSET_HEADER)) "; group "
                 (of(GROUP_HEADER)) " tried " (of(ATTEMPTS_HEADER)) " times" }
    }
}

/// A form that publishes a dead letter where it came from.
fn publish_again(address: &Address, headers: &[Header]) -> Markup {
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
pub(super) async fn change(context: &Context, address: &Address) -> Result<Done, PageError> {
    let (topics, name) = (context.source().topics(), address.require("name")?);
    if address.require("do")? != "publish" {
        return Err(PageError::Invalid("the only action on a record is publish".to_owned()));
    }
    let (partition, offset) = (address.require("partition")?, address.require("from")?);
    let letter = read_one(&topics, name, partition, offset).await?;
    let of = |name| text(&letter.headers, name);
    let not_dead_letter =
        || PageError::Conflict("this record is not a dead letter, so it has no topic of origin".to_owned());
    let origin = of(ORIGIN_TOPIC_HEADER).ok_or_else(not_dead_letter)?;
    let mut record = match (of(VALUE_OMITTED_HEADER), of(ORIGIN_PARTITION_HEADER), of(ORIGIN_OFFSET_HEADER)) {
        (Some(_), Some(partition), Some(offset)) => read_one(&topics, origin, partition, offset).await?,
        _ => letter.clone(),
    };
    record.headers.retain(|header| !header.key.starts_with("tiebeam-"));
    record.timestamp_ms = -1;
    topics.publish(origin, record).await.map_err(|error| PageError::unavailable(&error))?;
    Ok(Done::new(address.with(&[("do", "")]), "published"))
}

async fn read_one(topics: &Topics, topic: &str, partition: &str, offset: &str) -> Result<Record, PageError> {
    let start: Result<Start, _> = format!("{partition}:{offset}").parse();
    let start = start.map_err(|error: tiebeam_topics::InvalidStart| PageError::Invalid(error.to_string()))?;
    let cursor = topics.cursor(topic, start, None).await.map_err(|error| page_error(&error))?;
    let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
    let page = topics.read(topic, &cursor, &options).await.map_err(|error| page_error(&error))?;
    let record = page.records.into_iter().map(|(_, record)| record).find(|record| record.offset.to_string() == offset);
    record.ok_or_else(|| PageError::NotFound(format!("topic {topic} has no record {offset} in partition {partition}")))
}

fn headers(headers: &[Header]) -> Markup {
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

    fn page(record: Record, query: &str) -> String {
        let uri = format!("/topic?name=t&{query}").parse().expect("the address is valid");
        let page = Page { records: vec![(0, record)], next: Cursor::default() };
        render(&Address::new("topic", &uri), &page).into_string()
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
