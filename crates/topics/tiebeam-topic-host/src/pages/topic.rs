//! One topic: its problems, its traffic, its consumer groups, partitions, records and settings.

use std::cmp::Reverse;

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_api::problems::{Area, ClusterProblem};
use tiebeam_dashboard::elements::{Nodes, Tone, count, grouped, pager, size, tile, unknown};
use tiebeam_dashboard::report::Report;
use tiebeam_dashboard::{Address, Context, PageError, View, health, resource};
use tiebeam_topics::Topics;
use tiebeam_topics::settings::{SETTINGS, TopicConfig};

use super::consumer_group::{Members, members};
use super::lag::lags;
use super::partition::{Partition, partitions_of};
use super::topics::{DEAD_LETTERS, find, group_link, sum};
use super::{publish, queues, records, search, topic_actions, traffic};

/// The maximum number of partitions of a page.
const PARTITIONS_MAX: usize = 25;

/// The maximum number of consumer groups of a page: those with the largest lag.
const GROUPS_MAX: usize = 100;

pub(super) async fn detail(topics: Topics, context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let (report, meta, config) = find(&topics, context, name).await?;
    let partitions = partitions_of(&report, &meta);

    let records = records::read(&topics, address, &partitions);
    let of_readers = resource::problems_where(context, |problem| is_of_records(problem, name)).boxed();
    let queues = queues::of_topic(context, name).boxed();
    let (records, members, of_readers, queues) =
        futures::future::join4(records, members(&topics, name), of_readers, queues).await;

    let records = records::render(address, &records?);
    let page = View::of("topics", name);
    if address.get("one").is_some() {
        return Ok(page.part("records", records));
    }

    let problems = report.health.problems.iter().filter(|problem| problem.topic.as_deref() == Some(name));
    Ok(page
        .part("problems", health::problems(problems))
        .part("reader-problems", of_readers)
        .part("totals", totals(name, &report))
        .part("charts", html! { div.charts { (traffic::topic_charts(context.history(), name)) } })
        .part("groups", groups(name, &report, &partitions, members.as_ref()))
        .part("queues", queues)
        .part("partitions", partitions_table(address, Nodes(&report.view), &partitions)?)
        .part(
            "search",
            html! { h2 { "Search records" } (search::form(name, &Address::default())) (publish::form(name)) },
        )
        .part("records", records)
        .part("settings", config.as_ref().map(settings).unwrap_or_default())
        .part("actions", topic_actions::forms(context, name)))
}

/// Returns whether a problem is about the records of `topic` or their readers, and not about its replicas.
fn is_of_records(problem: &ClusterProblem, topic: &str) -> bool {
    problem.area == Area::Topics
        && matches!(problem.object.kind.as_str(), "topic" | "group" | "queue" | "reader")
        && problem.object.name.split('/').next() == Some(topic)
}

fn totals(name: &str, report: &Report) -> Html {
    let topic = report.health.topics.iter().find(|topic| topic.topic == name);
    html! {
        ul.tiles aria-label="Totals" {
            (tile("records kept", sum(topic, |topic| grouped(topic.records)), Tone::Neutral, "#records"))
            (tile("size on one replica", sum(topic, |topic| size(topic.bytes)), Tone::Neutral, "#partitions"))
        }
        @if !name.ends_with(DEAD_LETTERS) { dl.facts { (resource::data_flow("topics", name)) } }
    }
}

fn groups(topic: &str, report: &Report, partitions: &[Partition<'_>], members: Option<&Members>) -> Html {
    let reported: Vec<_> = partitions.iter().filter_map(|partition| partition.status).collect();
    let mut lags = lags(&reported, &report.open_records);
    let kept: u64 = reported.iter().map(|status| status.end_offset.saturating_sub(status.start_offset)).sum();
    for group in members.into_iter().flat_map(Members::keys) {
        lags.entry(group.as_str()).or_insert(kept);
    }

    let mut lags: Vec<_> = lags.into_iter().collect();
    lags.sort_by_key(|(_, lag)| Reverse(*lag));
    let largest = |group: &str| {
        let lags = partitions.iter().filter_map(|partition| Some((partition.lag_of(group)?, partition.number)));
        lags.filter(|(lag, _)| *lag > 0).min_by_key(|(lag, _)| Reverse(*lag))
    };

    html! {
        h2 { "Consumer groups" }
        @if lags.is_empty() { p.soft { "No consumer group is known for this topic." } }
        @else {
            div.scroll { table.narrow {
                thead { tr { th { "Group" } th.n { "Members" } th.n { "Lag in records" } th { "Largest lag" } } }
                tbody { @for (group, lag) in lags.iter().take(GROUPS_MAX) { tr data-key=(group) {
                    td { (group_link(topic, group)) }
                    td.n { @if let Some(members) = members { (count(members.get(*group).map_or(0, Vec::len) as u64)) } @else { (unknown()) } }
                    td.n { @if reported.len() < partitions.len() { "at least " } (count(*lag)) }
                    td.w { @if let Some((lag, number)) = largest(group) { (grouped(lag)) " in partition " (number) } @else { (unknown()) } }
                } } }
            } }
            @if lags.len() > GROUPS_MAX { p.soft { (lags.len() - GROUPS_MAX) " more groups have less lag." } }
        }
    }
}

/// Lists a page of partitions. Those with problems come first.
fn partitions_table(address: &Address, nodes: Nodes<'_>, partitions: &[Partition<'_>]) -> Result<Html, PageError> {
    let mut sorted = partitions.to_vec();
    sorted.sort_by_key(|partition| {
        let worst = partition.health.and_then(|health| health.conditions.first().copied());
        (worst.is_none(), worst)
    });

    let skipped = address.number::<usize>("skip")?.unwrap_or(0).min(sorted.len());
    let end = (skipped + PARTITIONS_MAX).min(sorted.len());
    let to = |skip: &str| format!("{}#partitions", address.with(&[("skip", skip)]));

    Ok(html! {
        h2 { "Partitions" @if sorted.len() > PARTITIONS_MAX { " " span.soft { "(" (end - skipped) " of " (grouped(sorted.len() as u64)) ", those with problems first)" } } }
        div.scroll { table {
            thead { tr { th.n { "Partition" } th { "State" } th { "Leader" } th { "Replicas" } th.n { "First offset" } th.n { "Next offset" }
                         th.n { "Size" } } }
            tbody { @for partition in &sorted[skipped..end] { tr data-key=(partition.number) {
                td.n { (partition.number) }
                @if let Some(group) = partition.health { (health::cells(nodes, group)) } @else { td.soft colspan="3" { "starting" } }
                @if let Some(status) = partition.status {
                    td.n { (grouped(status.start_offset)) } td.n { (grouped(status.end_offset)) } td.n { (size(status.bytes)) }
                } @else { @for _ in 0..3 { td.n { (unknown()) } } }
            } } }
        } }
        (pager((skipped > 0).then(|| to("")), (end < sorted.len()).then(|| to(&end.to_string()))))
    })
}

fn settings(config: &TopicConfig) -> Html {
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
    use crate::pages::partition::tests::degraded;

    #[test]
    fn settings_that_were_set_stand_out_from_the_defaults() {
        let html = settings(&Retention { max_age_ms: Some(60_000), ..Retention::default() }.into()).into_string();
        assert!(html.contains("<strong>60000</strong>") && html.contains(">CreateTime (default)<"), "{html}");
    }

    #[test]
    fn thousand_partitions_come_in_pages_with_the_offline_one_first() {
        let (report, topic) = degraded(1_000);
        let page = |query: &str| {
            let address = Address::new("topic", &format!("/topic?{query}").parse().expect("the address is valid"));
            let table = partitions_table(&address, Nodes(&report.view), &partitions_of(&report, &topic));
            table.expect("the address is valid").into_string()
        };
        let first = page("");
        assert!(first.contains(r#"<tbody><tr data-key="999">"#) && first.contains("no leader"), "{first}");
        assert!(first.contains("skip=25#partitions") && first.matches("<tr data-key").count() == 25, "{first}");
        assert!(page("skip=25").contains(r#"<tbody><tr data-key="24">"#));
        assert!(page("skip=975").contains(r#"data-key="998""#) && !page("skip=975").contains("Next page"));
    }

    #[test]
    fn groups_show_their_lag_in_words_also_before_their_first_commit() {
        let (report, topic) = degraded(3);
        let members = Members::from([("new".to_owned(), vec!["a".to_owned()])]);
        let html = groups("orders", &report, &partitions_of(&report, &topic), Some(&members)).into_string();
        for text in ["&lt;billing&gt;", "at least 1,729", "1,000 in partition 0", ">new<", "at least 2,000"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
