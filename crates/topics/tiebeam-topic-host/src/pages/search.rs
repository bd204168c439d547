//! Searches the records of a topic by key, text and time.
//!
//! There is no index, so a request reads a limited number of records, one partition after the other, and links to the
//! position where it stopped.

use std::time::Duration;

use maud::{Html, html};
use tiebeam_dashboard::elements::{grouped, parse_time};
use tiebeam_dashboard::{Address, Context, PageError, View, link};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::{Cursor, Offset, Position, ReadError, ReadOptions, Topics, partition_of};
use tiebeam_wire::Instant;

use super::partition::{Partition, partitions_of, select};
use super::records;
use super::topics::find;
use crate::elements::topic_link;

/// The number of matches after which a request stops. A link continues the search.
const MATCHES_MAX: usize = 50;

/// The number of searched records after which a request stops. A link continues the search.
const RECORDS_MAX: u64 = 1_000_000;

/// The number of searched bytes after which a request stops. A link continues the search.
const BYTES_MAX: usize = 256 * 1024 * 1024;

/// The time after which a request begins no further read. A link continues the search.
const DURATION_MAX: Duration = Duration::from_secs(3);

/// How long one read may take.
const READ_TIMEOUT: Duration = Duration::from_secs(6);

/// The number of records of one read.
const READ_RECORDS_MAX: usize = 20_000;

/// The number of partitions that the page names, of those that can't be read.
const FAILURES_MAX: usize = 10;

/// Renders the search form, with the values of `address`.
pub(super) fn form(topic: &str, address: &Address) -> Html {
    let value = |name: &str| address.get(name).unwrap_or_default();
    html! {
        form.filter action="records" {
            input type="hidden" name="topic" value=(topic);
            label { "Contains text" input type="search" name="text" value=(value("text")); }
            label { "Key equals" input name="key" size="16" value=(value("key")); }
            label { "From time (UTC)" input name="since" size="17" placeholder="2025-12-31 23:59" value=(value("since")); }
            label { "Before time (UTC)" input name="until" size="17" value=(value("until")); }
            label { "Partition" input name="partition" inputmode="numeric" size="5" placeholder="all" value=(value("partition")); }
            button { "Search" }
        }
    }
}

pub(super) async fn view(topics: Topics, context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("topic")?;
    let filter = Filter::of(address)?;
    let resume = address.get("resume").map(parse_position).transpose()?;
    let (report, meta, _) = find(&topics, context, name).await?;
    let partitions = partitions_of(&report, &meta);
    let partitions = select(&partitions, address.number("partition")?)?;
    let mut search = Search::new(&meta, filter);
    search.run(&topics, partitions, resume).await;
    let page = View::new("topics", format!("Search in {name}")).without_live_updates();
    Ok(page.part("filter", form(name, address)).part("records", search.render(address)))
}

fn parse_position(text: &str) -> Result<Position, PageError> {
    let position = text.split_once(':').and_then(|(partition, offset)| {
        Some(Position { partition: partition.parse().ok()?, offset: Offset::new(offset.parse().ok()?)? })
    });
    position.ok_or_else(|| PageError::Invalid(format!("resume is {text:?}, expected PARTITION:OFFSET")))
}

/// The conditions that a record must all meet.
#[derive(Debug, Default)]
struct Filter {
    key: Option<String>,
    /// In lower case.
    text: Option<String>,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
}

impl Filter {
    fn of(address: &Address) -> Result<Self, PageError> {
        let time = |text: &str| {
            let invalid = || PageError::Invalid(format!("a time is {text:?}, expected one such as 2025-12-31 23:59"));
            parse_time(text).ok_or_else(invalid)
        };
        let since_ms = address.get("since").map(time).transpose()?;
        let until_ms = address.get("until").map(time).transpose()?;
        if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
            return Err(PageError::Invalid("the period is empty: its start must be before its end".to_owned()));
        }
        let key = address.get("key").map(str::to_owned);
        let text = address.get("text").map(str::to_lowercase);
        Ok(Self { key, text, since_ms, until_ms })
    }

    fn matches(&self, record: &Record) -> bool {
        let contains =
            |text: &str| contents(record).any(|bytes| String::from_utf8_lossy(bytes).to_lowercase().contains(text));
        self.since_ms.is_none_or(|since| record.timestamp_ms >= since)
            && self.until_ms.is_none_or(|until| (0..until).contains(&record.timestamp_ms))
            && self.key.as_ref().is_none_or(|key| record.key.as_deref() == Some(key.as_bytes()))
            && self.text.as_deref().is_none_or(contains)
    }
}

/// Returns the key, the value and the values of the headers.
fn contents(record: &Record) -> impl Iterator<Item = &[u8]> {
    let headers = record.headers.iter().map(|header| &header.value);
    [&record.key, &record.value].into_iter().chain(headers).filter_map(|field| field.as_deref())
}

/// Why a partition wasn't searched to its end.
#[derive(Debug, thiserror::Error)]
enum SearchFailure {
    #[error("it is offline")]
    Offline,
    #[error("it gave no answer within {} s", READ_TIMEOUT.as_secs())]
    Timeout,
    /// The start of the period can't be looked up, for this reason.
    #[error("{0}")]
    Seek(String),
    #[error("{0}")]
    Read(ReadError),
}

/// The search of one request.
#[derive(Debug)]
struct Search<'a> {
    topic: &'a TopicMeta,
    filter: Filter,
    began: Instant,
    /// The matches as rows. A record itself would keep its whole batch in memory.
    rows: Vec<Html>,
    records: u64,
    bytes: usize,
    /// Where partitions can't be read, and why.
    failures: Vec<(Position, SearchFailure)>,
    /// Where the next request continues; none at the end.
    next: Option<Position>,
}

impl<'a> Search<'a> {
    fn new(topic: &'a TopicMeta, filter: Filter) -> Self {
        let began = tiebeam_world::now();
        Self { topic, filter, began, rows: Vec::new(), records: 0, bytes: 0, failures: Vec::new(), next: None }
    }

    async fn run(&mut self, topics: &Topics, partitions: &[Partition<'_>], resume: Option<Position>) {
        let first = resume.unwrap_or(Position { partition: 0, offset: Offset::ZERO });
        for partition in partitions {
            if partition.number < first.partition || partition.is_empty() {
                continue;
            }

            let offset = if partition.number == first.partition { first.offset } else { Offset::ZERO };
            let mut at = Position { partition: partition.number, offset };
            if partition.is_offline() {
                self.failures.push((at, SearchFailure::Offline));
                continue;
            }

            // With a fixed end, producers can't keep the search from the next partition.
            let end = partition.status.map_or(Offset::MAX.get(), |status| status.end_offset);
            while at.offset.get() < end {
                if self.is_full() || tiebeam_world::now().since(self.began) > DURATION_MAX {
                    self.next = Some(at);
                    return;
                }

                let read = tiebeam_world::timeout(READ_TIMEOUT, self.read(topics, at)).await;
                match read.unwrap_or(Err(SearchFailure::Timeout)) {
                    Ok(records) => at.offset = self.take(at.partition, &records).unwrap_or(Offset::MAX),
                    Err(reason) => {
                        self.failures.push((at, reason));
                        break;
                    }
                }
            }
        }
    }

    /// Reads the next records; none at the end of the partition.
    async fn read(&self, topics: &Topics, mut at: Position) -> Result<Vec<Record>, SearchFailure> {
        // Only the start of a period can be looked up: producers set the times, so old ones may follow new ones.
        if let Some(since_ms) = self.filter.since_ms.filter(|_| at.offset == Offset::ZERO) {
            let partition = &self.topic.partitions[at.partition as usize];
            match topics.offset_at(partition, since_ms).await.map_err(SearchFailure::Seek)? {
                Some((offset, _)) => at.offset = offset,
                None => return Ok(Vec::new()),
            }
        }
        let cursor = Cursor([(at.partition, at.offset)].into());
        let options = ReadOptions { records_max: READ_RECORDS_MAX, ..ReadOptions::default() };
        let page = topics.read(&self.topic.name, &cursor, &options).await.map_err(SearchFailure::Read)?;
        Ok(page.records.into_iter().map(|(_, record)| record).collect())
    }

    /// Searches records until a limit is reached. Returns the offset after the last one searched.
    fn take(&mut self, partition: u32, records: &[Record]) -> Option<Offset> {
        let mut next = None;
        for record in records {
            self.records += 1;
            self.bytes += contents(record).map(<[u8]>::len).sum::<usize>();
            if self.filter.matches(record) {
                self.rows.push(records::row(&self.topic.name, partition, record));
            }
            next = Some(record.offset.advance(1));
            if self.is_full() {
                break;
            }
        }
        next
    }

    const fn is_full(&self) -> bool {
        self.rows.len() >= MATCHES_MAX || self.records >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    fn render(&self, address: &Address) -> Html {
        let resume = |at: &Position| format!("{}:{}", at.partition, at.offset);
        let again = |at: &Position| address.with(&[("partition", &at.partition.to_string()), ("resume", &resume(at))]);
        let partitions = self.topic.partitions.len() as u32;
        let key = self
            .filter
            .key
            .as_ref()
            .filter(|_| self.next.is_some() && partitions > 1 && address.get("partition").is_none());

        html! {
            @for (at, reason) in self.failures.iter().take(FAILURES_MAX) {
                p.problem { "Partition " (at.partition) " wasn't searched" @if at.offset > Offset::ZERO { " from offset " (grouped(at.offset.get())) } ": " (reason) ". " a href=(again(at)) { "Try it again" } }
            }
            @if self.failures.len() > FAILURES_MAX { p.problem { (self.failures.len() - FAILURES_MAX) " more partitions weren't searched." } }
            p { "Found " b { (self.rows.len()) } " in " (grouped(self.records)) " records of " (topic_link(&self.topic.name))
                @if address.get("resume").is_some() { " after the previous page" } ". "
                @if let Some(at) = &self.next { "The search stopped in partition " (at.partition) " at offset " (grouped(at.offset.get())) "." }
                @else if self.failures.is_empty() { "The search has reached the end." } }
            @if let Some(partition) = key.map(|key| partition_of(key.as_bytes(), partitions).to_string()) {
                p.soft { "Producers normally put this key into partition " (partition) ". "
                         a href=(address.with(&[("partition", &partition), ("resume", "")])) { "Search only there" } }
            }
            @if !self.rows.is_empty() { (records::table(&self.rows)) }
            nav.pager aria-label="Pages" {
                @if let Some(at) = &self.next { a href=(address.with(&[("resume", &resume(at))])) rel="next" { "Continue the search" } }
                a href=(link("topic", &[("name", &self.topic.name)])) { "Back to the topic" }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::partition::tests::degraded;

    fn filter(query: &str) -> Result<Filter, PageError> {
        Filter::of(&Address::new("records", &format!("/records?{query}").parse().expect("the address is valid")))
    }

    #[test]
    fn record_must_meet_all_conditions() {
        let record = Record::new(&b"\xff Gr\xc3\x9cn"[..]).with_key("order-17").with_header("trace", "abc");
        let record = Record { timestamp_ms: 60_000, ..record };
        let matches = |query| filter(query).expect("the filter is valid").matches(&record);
        for query in ["", "key=order-17", "text=gr%C3%BCN", "text=ORDER", "text=bc", "since=1970-01-01+00:01"] {
            assert!(matches(query), "{query}");
        }
        for query in ["key=order-1", "key=order-17&text=x", "until=1970-01-01+00:01", "since=1970-01-01+00:01:01"] {
            assert!(!matches(query), "{query}");
        }
        assert!(filter("since=today").is_err() && filter("since=2025-01-02&until=2025-01-01").is_err());
    }

    #[test]
    fn each_limit_stops_the_search_after_the_last_searched_record() {
        let topic = degraded(2).1;
        let records: Vec<_> =
            (0..99).map(|at| Record { offset: Offset::ZERO.advance(at), ..Record::new("ab") }).collect();
        let next = |mut search: Search<'_>| search.take(0, &records).map(Offset::get);
        let new = |query| Search::new(&topic, filter(query).expect("the filter is valid"));
        assert_eq!(next(new("text=x")), Some(99));
        assert_eq!(next(new("text=a")), Some(50));
        assert_eq!(next(Search { records: RECORDS_MAX - 7, ..new("text=x") }), Some(7));
        assert_eq!(next(Search { bytes: BYTES_MAX - 6, ..new("text=x") }), Some(3));
    }
}
