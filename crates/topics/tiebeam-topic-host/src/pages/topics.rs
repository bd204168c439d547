//! All topics, with their states, sizes and rates.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use tiebeam_api::{PartitionStatus, TopicHealth};
use tiebeam_dashboard::elements::{Tone, decimal, duration, empty, grouped, pager, size, state, unknown};
use tiebeam_dashboard::report::Report;
use tiebeam_dashboard::{Address, Component, Context, PageError, View, health, link};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::{Retention, TopicError, TopicMeta};
use tiebeam_topics::settings::TopicConfig;

use super::lag::lags;
use super::partition::reported_topic;
use super::traffic;
use crate::elements::topic_link;

/// The maximum number of topics of a page.
const ROWS_MAX: usize = 100;

/// The maximum number of consumer groups in the row of a topic: those with the largest lag.
const GROUPS_MAX: usize = 3;

/// How long a page waits for data that it can do without. In an incident, the rest of the page matters more.
pub(super) const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The suffix of the names of dead-letter topics.
pub(super) const DEAD_LETTERS: &str = ".dead-letter";

pub(super) async fn list(topics: Topics, context: &Context, address: &Address) -> View {
    let catalog = tiebeam_world::timeout(OPTIONAL_TIMEOUT, topics.list());
    let (catalog, report) = futures::future::join(catalog, context.report()).await;
    render(address, catalog.ok().and_then(Result::ok).as_deref(), &report, &traffic::rates(context.history()))
}

/// Returns the topics and their consumer groups. Topics of dead letters are left out.
pub(super) async fn components(context: &Context) -> Vec<Component> {
    let report = context.report().await;
    let rates = traffic::rates(context.history());
    let mut components = Vec::new();
    for (name, topic) in rows(None, &report).into_iter().filter(|(name, _)| !name.ends_with(DEAD_LETTERS)) {
        let kept =
            topic.health.filter(|health| health.reported_partitions == health.partitions).map(|health| health.records);
        components.push(Component::new("topics", name).rate(rates.get(name), "new").count(kept, "kept"));
        for (group, lag) in lags(&topic.partitions, &report.open_records) {
            components.push(Component::new("groups", &format!("{name}/{group}")).count(Some(lag), "waiting"));
        }
    }
    components
}

/// Finds a topic for a page, with its settings. If the catalog doesn't answer, the nodes' reports do without them.
pub(super) async fn find(
    topics: &Topics,
    context: &Context,
    name: &str,
) -> Result<(Report, TopicMeta, Option<TopicConfig>), PageError> {
    let entry = tiebeam_world::timeout(OPTIONAL_TIMEOUT, topics.entry(name));
    match futures::future::join(entry, context.report()).await {
        (Ok(Ok(entry)), report) => Ok((report, entry.meta.clone(), Some(entry.config.clone()))),
        (Ok(Err(error)), _) if !error.is_retryable() => Err(topic_error(&error)),
        (_, report) => {
            let unknown = || PageError::Unavailable(format!("topic {name:?} can't be looked up now"));
            let meta = reported_topic(&report, name).ok_or_else(unknown)?;
            Ok((report, meta, None))
        }
    }
}

/// What is known about a topic.
#[derive(Debug, Default)]
struct Row<'a> {
    retention: Option<Retention>,
    health: Option<&'a TopicHealth>,
    replicas: Option<usize>,
    partitions: Vec<&'a PartitionStatus>,
}

/// Returns the topics of the catalog, or without it those that the nodes know.
fn rows<'a>(catalog: Option<&'a [TopicMeta]>, report: &'a Report) -> BTreeMap<&'a str, Row<'a>> {
    let mut rows: BTreeMap<&str, Row<'_>> = BTreeMap::new();
    for topic in catalog.unwrap_or_default() {
        rows.entry(&topic.name).or_default().retention = Some(topic.retention);
    }
    for topic in &report.health.topics {
        rows.entry(&topic.topic).or_default().health = Some(topic);
    }
    for partition in report.view.partitions() {
        rows.entry(&partition.topic).or_default().partitions.push(partition);
    }
    for group in report.health.groups.iter().filter(|group| group.partition == Some(0)) {
        let Some(topic) = &group.topic else { continue };
        rows.entry(topic).or_default().replicas = Some(group.replicas.iter().filter(|replica| replica.stays).count());
    }

    rows.retain(|name, row| {
        !tiebeam_topics::catalog::is_hidden_topic(name) && (catalog.is_none() || row.retention.is_some())
    });
    rows
}

fn render(address: &Address, catalog: Option<&[TopicMeta]>, report: &Report, rates: &BTreeMap<String, f64>) -> View {
    let search = address.get("search").unwrap_or_default();
    let after = address.get("after").unwrap_or_default();
    let found = rows(catalog, report).into_iter().filter(|(name, _)| name.contains(search) && *name > after);
    let found: Vec<_> = found.take(ROWS_MAX + 1).collect();
    let rows = &found[..found.len().min(ROWS_MAX)];
    let next = rows.last().filter(|_| found.len() > ROWS_MAX).map(|(last, _)| address.with(&[("after", *last)]));
    let first = address.get("after").map(|_| address.with(&[("after", "")]));

    let filter = html! {
        form.filter {
            label { "Name contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    let content = html! {
        @if catalog.is_none() { p.problem { "The list of topics can't be read now. These are the topics that the nodes know." } }
        @if rows.is_empty() { (empty("No topics", html! { "Create one with " code { "tiebeam topic create NAME" } "." })) }
        @else {
            div.scroll { table {
                thead { tr { th { "Topic" } th { "State" } th.n { "Partitions" } th.n { "Replicas" } th.n { "Records" } th.n { "Size" }
                             th.n { "Records per second" } th { "Consumer groups" } th { "Retention" } } }
                tbody { @for (name, topic) in rows { (row(name, topic, report, rates.get(*name).copied())) } }
            } }
        }
        (pager(first, next))
    };

    View::new("topics", "Topics").part("filter", filter).part("topics", content)
}

fn row(name: &str, topic: &Row<'_>, report: &Report, rate: Option<f64>) -> Html {
    let mut lags: Vec<_> = lags(&topic.partitions, &report.open_records).into_iter().collect();
    lags.sort_by_key(|(_, lag)| Reverse(*lag));
    let is_partial = topic.health.is_some_and(|health| health.reported_partitions < health.partitions);

    html! {
        tr data-key=(name) {
            td { (topic_link(name)) @if name.ends_with(DEAD_LETTERS) { " " (state(Tone::Warning, "dead letters")) } }
            td { @if let Some(found) = topic.health { (health::condition(&found.conditions)) } @else { (unknown()) } }
            td.n { @if let Some(found) = topic.health { (grouped(found.partitions.into())) } @else { (unknown()) } }
            td.n { @if let Some(replicas) = topic.replicas { (replicas) } @else { (unknown()) } }
            td.n { (sum(topic.health, |health| grouped(health.records))) }
            td.n { (sum(topic.health, |health| size(health.bytes))) }
            td.n { @if let Some(rate) = rate { (decimal(rate)) } @else { (unknown()) } }
            td.w {
                @if lags.is_empty() { (unknown()) }
                @for (group, lag) in lags.iter().take(GROUPS_MAX) { div { (group_link(name, group)) span.soft { " lag " @if is_partial { "at least " } } (grouped(*lag)) } }
                @if lags.len() > GROUPS_MAX { div.soft { "and " (lags.len() - GROUPS_MAX) " more" } }
            }
            td { @if let Some(kept) = topic.retention { (retention(kept)) } @else { (unknown()) } }
        }
    }
}

/// Writes a sum over the partitions of a topic, and says if some are missing in it.
pub(super) fn sum(topic: Option<&TopicHealth>, write: impl Fn(&TopicHealth) -> String) -> String {
    match topic.filter(|topic| topic.reported_partitions > 0) {
        None => "–".to_owned(),
        Some(topic) if topic.reported_partitions < topic.partitions => format!("at least {}", write(topic)),
        Some(topic) => write(topic),
    }
}

/// Links to a consumer group.
pub(super) fn group_link(topic: &str, group: &str) -> Html {
    html! { a.key href=(link("group", &[("topic", topic), ("name", group)])) title=(group) { (group) } }
}

fn retention(kept: Retention) -> String {
    let age = kept.max_age_ms.map(|age| duration(i64::try_from(age).unwrap_or(i64::MAX)));
    let bytes = kept.max_bytes.map(|bytes| format!("{} per partition", size(bytes)));
    let last = kept.compact.then(|| "last record of each key".to_owned());
    let limits: Vec<_> = bytes.into_iter().chain(age).chain(last).collect();
    if limits.is_empty() { "unlimited".to_owned() } else { limits.join(", ") }
}

pub(super) fn topic_error(error: &TopicError) -> PageError {
    match error {
        TopicError::NotFound(_) => PageError::NotFound(error.to_string()),
        TopicError::Invalid(_) => PageError::Invalid(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_dashboard::report::examples::{degraded, view};

    use super::*;

    fn topic(name: &str) -> TopicMeta {
        TopicMeta { name: name.to_owned(), partitions: Vec::new(), retention: Retention::default() }
    }

    fn page(topics: &[TopicMeta], query: &str) -> String {
        let uri = format!("/topics?{query}").parse().expect("the address is valid");
        let report = Report::new(view(&[]), &[]);
        render(&Address::new("topics", &uri), Some(topics), &report, &BTreeMap::new())
            .part_html("topics")
            .unwrap()
            .to_owned()
    }

    /// Fails if a topic is in no page or in two.
    #[test]
    fn thousand_topics_come_in_pages() {
        let topics: Vec<_> = (0..1000).map(|number| topic(&format!("t{number:03}"))).collect();
        let first = page(&topics, "");
        assert!(first.contains(">t099<") && !first.contains(">t100<") && first.contains("after=t099"));
        let last = page(&topics, "after=t899");
        assert!(last.contains(">t900<") && last.contains(">t999<") && !last.contains("Next page"));
        assert!(page(&topics, "search=t5&after=t598").contains(">t599<"));
        assert!(page(&[], "").contains("No topics"));
    }

    #[test]
    fn state_size_rate_and_lag_are_shown_also_without_the_catalog() {
        let rates = [("orders".to_owned(), 1_234.4)].into();
        let page = render(&Address::default(), None, &degraded(3), &rates);
        let html = page.part_html("topics").unwrap();
        for text in [
            "can't be read",
            ">offline<",
            "at least 2.00 KiB",
            ">1,234<",
            "&lt;billing&gt;",
            " lag at least ",
            ">1,729<",
        ] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
