//! All topics, and one with its partitions, its consumer groups and its records.

use std::collections::BTreeMap;

use maud::{Markup, html};
use tiebeam_api::PartitionStatus;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::settings::{SETTINGS, TopicConfig};
use tiebeam_topics::{GroupStatus, TopicStatus};

use super::records;
use crate::address::Address;
use crate::context::Context;
use crate::elements::{Nodes, Tone, duration, empty, grouped, pager, size, state, topic_link, unknown};
use crate::page_error::PageError;
use crate::view::View;

/// The maximum number of topics of a page.
const ROWS_MAX: usize = 100;

/// The suffix of the names of dead-letter topics.
pub(super) const DEAD_LETTERS: &str = ".dead-letter";

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let topics = context.source().topics().list().await.map_err(|error| PageError::unavailable(&error))?;
    let view = context.source().cluster().await;
    let reported = reported(&view.partitions());
    let totals = reported.iter().map(|(topic, reported)| ((*topic).to_owned(), reported.records)).collect();
    let rates = context.rates.update(totals, tiebeam_world::now()).unwrap_or_default();
    Ok(render(address, &topics, &reported, &rates))
}

/// The totals that the leaders of a topic's partitions report.
#[derive(Debug, Default)]
struct TopicTotals {
    partitions: usize,
    records: u64,
    /// Records that each group has not handled.
    lags: BTreeMap<String, u64>,
}

fn reported<'a>(partitions: &[&'a PartitionStatus]) -> BTreeMap<&'a str, TopicTotals> {
    let mut topics: BTreeMap<&str, TopicTotals> = BTreeMap::new();
    for partition in partitions {
        let topic = topics.entry(&partition.topic).or_default();
        topic.partitions += 1;
        topic.records += partition.end_offset;
        for consumer in &partition.consumers {
            *topic.lags.entry(consumer.name.clone()).or_default() +=
                partition.end_offset.saturating_sub(consumer.offset);
        }
    }
    topics
}

fn render(
    address: &Address,
    topics: &[TopicMeta],
    reported: &BTreeMap<&str, TopicTotals>,
    rates: &BTreeMap<String, u64>,
) -> View {
    let search = address.get("search").unwrap_or_default();
    let after = address.get("after").unwrap_or_default();
    let found = topics.iter().filter(|topic| topic.name.contains(search) && topic.name.as_str() > after);
    let found: Vec<_> = found.take(ROWS_MAX + 1).collect();
    let rows = &found[..found.len().min(ROWS_MAX)];
    let next = rows.last().filter(|_| found.len() > ROWS_MAX).map(|last| address.with(&[("after", &last.name)]));
    let first = address.get("after").map(|_| address.with(&[("after", "")]));
    let filter = html! {
        form.filter {
            label { "Name contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    let content = html! {
        @if rows.is_empty() { (empty("No topics", html! { "Create one with " code { "tiebeam topic create NAME" } "." })) }
        @else {
            div.scroll { table {
                thead { tr { th { "Topic" } th.n { "Partitions" } th.n { "Replicas" } th.n { "Records ever" } th.n { "New per second" } th { "Groups and their lag" }
                             th { "Keeps" } } }
                tbody { @for topic in rows { (row(topic, reported.get(topic.name.as_str()), rates.get(&topic.name))) } }
            } }
        }
        (pager(first, next))
    };
    View::new("topics", "Topics").part("filter", filter).part("topics", content)
}

fn row(topic: &TopicMeta, reported: Option<&TopicTotals>, rate: Option<&u64>) -> Markup {
    let missing =
        topic.partitions.len() - reported.map_or(0, |reported| reported.partitions.min(topic.partitions.len()));
    let lags = reported.map(|reported| &reported.lags);
    html! {
        tr data-key=(topic.name) {
            td { (topic_link(&topic.name)) @if topic.name.ends_with(DEAD_LETTERS) { " " (state(Tone::Warning, "dead letters")) } }
            td.n { (topic.partitions.len()) @if missing > 0 { " " (state(Tone::Bad, &format!("{missing} without a leader"))) } }
            td.n { (topic.partitions.first().map_or(0, |partition| partition.replicas.len())) }
            td.n { @if let Some(reported) = reported { (grouped(reported.records)) } @else { (unknown()) } }
            td.n { @if let Some(rate) = rate { (grouped(*rate)) } @else { (unknown()) } }
            td { @for (group, lag) in lags.into_iter().flatten() { div { (group) ": " (grouped(*lag)) } } }
            td.w { (retention(topic)) }
        }
    }
}

fn retention(topic: &TopicMeta) -> String {
    let kept = topic.retention;
    let age = kept.max_age_ms.map(|age| duration(i64::try_from(age).unwrap_or(i64::MAX)));
    let last = kept.compact.then(|| "last record of each key".to_owned());
    let limits: Vec<_> = kept.max_bytes.map(size).into_iter().chain(age).chain(last).collect();
    if limits.is_empty() { "everything".to_owned() } else { limits.join(", ") }
}

pub(super) async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let (topics, name) = (context.source().topics(), address.require("name")?);
    let status = topics.status(name).await.map_err(|error| topic_error(&error))?;
    let entry = topics.entry(name).await.map_err(|error| topic_error(&error))?;
    let groups = topics.groups(name).await.map_err(|error| PageError::unavailable(&error))?;
    let records = records::read(&topics, address, &status).await?;
    let members = context.source().cluster().await;
    Ok(View::of("topics", name)
        .part("groups", groups_table(&groups))
        .part("partitions", partitions(Nodes(&members), &status))
        .part("records", records::render(address, &records))
        .part("settings", settings(&entry.config)))
}

pub(super) fn topic_error(error: &tiebeam_topics::catalog::TopicError) -> PageError {
    match error {
        tiebeam_topics::catalog::TopicError::NotFound(_) => PageError::NotFound(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

fn groups_table(groups: &[GroupStatus]) -> Markup {
    html! {
        h2 { "Consumer groups" }
        @if groups.is_empty() { p.soft { "No group consumes this topic." } }
        @else {
            div.scroll { table {
                thead { tr { th { "Group" } th.n { "Lag" } th.n { "Members" } th { "Lag per partition" } } }
                tbody { @for group in groups { tr data-key=(group.group) {
                    td { (group.group) }
                    td.n { (grouped(group.partitions.values().map(|at| at.lag).sum())) }
                    td.n title=(group.members.join(", ")) { (group.members.len()) }
                    td { @for (partition, at) in group.partitions.iter().filter(|(_, at)| at.lag > 0).take(ROWS_MAX) {
                        (partition) ": " (grouped(at.lag)) "  "
                    } }
                } } }
            } }
        }
    }
}

fn partitions(nodes: Nodes<'_>, topic: &TopicStatus) -> Markup {
    html! {
        h2 { "Partitions" }
        div.scroll { table {
            thead { tr { th.n { "Partition" } th { "Leader" } th { "Replicas" } th.n { "First offset" } th.n { "Next offset" }
                         th.n { "Records" } th.n { "Size" } } }
            tbody { @for (number, partition) in topic.partitions.iter().enumerate() { tr data-key=(number) {
                td.n { (number) }
                td.w { @if let Some(leader) = partition.leader { (nodes.name(leader.0)) } @else { (state(Tone::Bad, "none")) } }
                td { (nodes.names(&partition.replicas.iter().map(|node| node.0).collect::<Vec<_>>())) }
                @match &partition.extent {
                    Ok(extent) => {
                        td.n { (extent.start) } td.n { (extent.end) }
                        td.n { (grouped(extent.end.since(extent.start))) } td.n { (size(extent.bytes)) }
                    }
                    Err(error) => td colspan="4" { (state(Tone::Bad, "no answer")) " " (error) }
                }
            } } }
        } }
    }
}

fn settings(config: &TopicConfig) -> Markup {
    html! {
        h2 { "Settings" }
        div.scroll { table {
            thead { tr { th { "Setting" } th { "Value" } th { "Meaning" } } }
            tbody { @for setting in SETTINGS { tr data-key=(setting.name) {
                td.w { (setting.name) }
                td.w { @if let Some(value) = config.get(setting.name) { strong { (value) } }
                       @else { span.soft { (config.value(setting)) " (default)" } } }
                td { (setting.doc.replace('`', "")) }
            } } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::catalog::Retention;

    use super::*;

    fn topic(name: &str) -> TopicMeta {
        TopicMeta { name: name.to_owned(), partitions: Vec::new(), retention: Retention::default() }
    }

    fn page(topics: &[TopicMeta], query: &str) -> String {
        let uri = format!("/topics?{query}").parse().expect("the address is valid");
        render(&Address::new("topics", &uri), topics, &BTreeMap::new(), &BTreeMap::new()).parts[1].html.to_string()
    }

    #[test]
    fn settings_that_were_set_stand_out_from_the_defaults() {
        let html = settings(&Retention { max_age_ms: Some(60_000), ..Retention::default() }.into()).into_string();
        assert!(html.contains("<strong>60000</strong>") && html.contains(">CreateTime (default)<"), "{html}");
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
}
