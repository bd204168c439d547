//! A consumer group: its members, its lag in each partition, and the form that resets it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Html, html};
use tiebeam_dashboard::elements::{Tone, count, grouped, pager, parse_time, state, unknown};
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, View, link};
use tiebeam_topics::loss::Reader;
use tiebeam_topics::{GroupError, Start, Topics};

use super::partition::{Partition, partitions_of, select};
use super::records::read_error;
use super::topics::{OPTIONAL_TIMEOUT, find, topic_error};
use crate::elements::topic_link;
use crate::loss_views::{self, Losses};
use crate::seek::cursor_at;

/// The maximum number of partitions, and of members, of a page.
const ROWS_MAX: usize = 100;

/// The names of the members of each group of a topic.
pub(super) type Members = BTreeMap<String, Vec<String>>;

/// Returns the members of the groups of a topic; none if they can't be read now.
pub(super) async fn members(topics: &Topics, topic: &str) -> Option<Members> {
    let mut members = Members::new();
    for (group, member) in tiebeam_world::timeout(OPTIONAL_TIMEOUT, topics.group_members(topic)).await.ok()?.ok()? {
        members.entry(group).or_default().push(member);
    }
    Some(members)
}

pub(super) async fn detail(topics: Topics, context: &Context, address: &Address) -> Result<View, PageError> {
    let topic = address.require("topic")?;
    let name = address.require("name")?;
    let lost = loss_views::with_dead_letters(&topics, topic, Reader::group(name));
    let lost = tiebeam_world::timeout(OPTIONAL_TIMEOUT, lost);
    let (found, members, lost) =
        futures::future::join3(find(&topics, context, topic), members(&topics, topic), lost).await;
    let (report, meta, _) = found?;
    let members = members.map(|mut members| members.remove(name).unwrap_or_default());

    let partitions = partitions_of(&report, &meta);
    let has_committed = partitions.iter().any(|partition| partition.offset_of(name).is_some());
    if !has_committed && members.as_ref().is_none_or(Vec::is_empty) {
        let is_certain = members.is_some() && partitions.iter().all(|partition| partition.status.is_some());
        return Err(if is_certain {
            PageError::NotFound(format!("topic {topic} has no group {name:?}"))
        } else {
            PageError::Unavailable(format!("the parts of topic {topic} that answer know no group {name:?}"))
        });
    }

    Ok(View::of("topics", name)
        .part("facts", facts(topic, name, &partitions, members.as_deref()))
        .part("losses", losses(lost.as_ref().ok()))
        .part("actions", reset_form(topic, name))
        .part("partitions", table(address, name, partitions)?))
}

fn losses(answer: Option<&Losses>) -> Html {
    let lost = answer.map(|answer| answer.found.as_slice()).unwrap_or_default();
    let is_complete = answer.is_some_and(|answer| answer.is_complete);
    html! {
        @if !is_complete { p.soft { "Some losses may be missing here, because a topic doesn't answer." } }
        @for loss in lost.iter().take(ROWS_MAX) { p { (state(Tone::Bad, "Lost records")) " " (loss) } }
        @if lost.len() > ROWS_MAX { p.soft { (lost.len() - ROWS_MAX) " more partitions have lost records." } }
    }
}

fn facts(topic: &str, name: &str, partitions: &[Partition<'_>], members: Option<&[String]>) -> Html {
    let lag: u64 = partitions.iter().filter_map(|partition| partition.lag_of(name)).sum();
    html! {
        dl.facts {
            dt { "Consumes" } dd { (topic_link(topic)) }
            dt { "Lag in records" } dd { @if partitions.iter().any(|partition| partition.status.is_none()) { "at least " } (grouped(lag)) }
            dt { "Members" } dd { @match members {
                None => (unknown()),
                Some([]) => "none",
                Some(members) => {
                    (members[..members.len().min(ROWS_MAX)].join(", "))
                    @if members.len() > ROWS_MAX { " and " (members.len() - ROWS_MAX) " more" }
                }
            } }
        }
    }
}

fn reset_form(topic: &str, name: &str) -> Html {
    html! {
        div.actions { details data-key="reset" {
            summary { "Reset offsets…" }
            form method="post" action=(link("group", &[("topic", topic), ("name", name), ("do", "reset")])) {
                p { "Stop the group's consumers first. After a reset to an earlier position they handle records again; after one to a later position they skip records." }
                label { "To: beginning, end, an offset, or a time in UTC"
                        input name="to" size="30" required list="positions" placeholder="2025-12-31 23:59" autocomplete="off"; }
                datalist id="positions" { option value="beginning" {} option value="end" {} }
                label { "Partition" input name="partition" inputmode="numeric" size="5" placeholder="all"; }
                button.danger { "Reset this group" }
            }
        } }
    }
}

fn table(address: &Address, name: &str, mut partitions: Vec<Partition<'_>>) -> Result<Html, PageError> {
    partitions.sort_by_cached_key(|partition| partition.lag_of(name).map(Reverse));
    let skipped = address.number::<usize>("skip")?.unwrap_or(0).min(partitions.len());
    let end = (skipped + ROWS_MAX).min(partitions.len());
    let first = (skipped > 0).then(|| address.with(&[("skip", "")]));
    let next = (end < partitions.len()).then(|| address.with(&[("skip", &end.to_string())]));

    Ok(html! {
        h2 { "Partitions " span.soft { "(largest lag first)" } }
        div.scroll { table.narrow {
            thead { tr { th.n { "Partition" } th.n { "Committed offset" } th.n { "End of partition" } th.n { "Lag in records" } } }
            tbody { @for partition in &partitions[skipped..end] { tr data-key=(partition.number) {
                td.n { (partition.number) }
                @if let Some(status) = partition.status {
                    td.n { @if let Some(offset) = partition.offset_of(name) { (grouped(offset)) } @else { span.soft { "never committed" } } }
                    td.n { (grouped(status.end_offset)) }
                    td.n { (count(partition.lag_of(name).unwrap_or(0))) }
                } @else {
                    td.n colspan="3" { @if partition.is_offline() { (state(Tone::Bad, "offline")) } @else { (state(Tone::Warning, "no answer")) } }
                }
            } } }
        } }
        (pager(first, next))
    })
}

/// Moves the offsets of a group that has no members.
pub(super) async fn reset(
    topics: Topics,
    context: &Context,
    address: &Address,
    fields: &Fields,
) -> Result<Done, PageError> {
    let topic = address.require("topic")?;
    let name = address.require("name")?;
    if address.require("do")? != "reset" {
        return Err(PageError::Invalid("the only action on a group is reset".to_owned()));
    }

    let target = Target::parse(fields.get("to").trim())?;
    let partition = fields.optional_number("partition")?;

    let entry = topics.entry(topic).await.map_err(|error| topic_error(&error))?;
    let report = context.report().await;
    let partitions = partitions_of(&report, &entry.meta);
    let numbers = online(select(&partitions, partition)?)?;
    let start = match target {
        Target::Position(start) => start,
        Target::Time(at_ms) => {
            let cursor = cursor_at(&topics, &entry.meta, numbers, at_ms).await;
            Start::Cursor(cursor.map_err(|error| PageError::Unavailable(error.to_string()))?)
        }
    };

    topics.reset_group(topic, name, start, partition).await.map_err(|error| group_error(&error))?;
    Ok(Done::new(link("group", &[("topic", topic), ("name", name)]), "group-reset"))
}

/// Where a group is to continue.
#[derive(Debug, PartialEq, Eq)]
enum Target {
    Position(Start),
    /// Milliseconds since 1970.
    Time(i64),
}

impl Target {
    fn parse(text: &str) -> Result<Self, PageError> {
        match text.parse() {
            Ok(start @ (Start::Beginning | Start::End | Start::Offset(_))) => Ok(Self::Position(start)),
            _ => parse_time(text).map(Self::Time).ok_or_else(|| {
                let expected = "beginning, end, an offset, or a time such as 2025-12-31 23:59";
                PageError::Invalid(format!("the position is {text:?}, expected {expected}"))
            }),
        }
    }
}

/// Returns the numbers of the partitions. An offline one is refused, since the reset would end there, half done.
fn online(partitions: &[Partition<'_>]) -> Result<Vec<u32>, PageError> {
    if let Some(Partition { number, .. }) = partitions.iter().find(|partition| partition.is_offline()) {
        let hint = "hint: bring it back, or reset the other partitions one by one";
        return Err(PageError::Conflict(format!("partition {number} is offline, so nothing was reset; {hint}")));
    }
    Ok(partitions.iter().map(|partition| partition.number).collect())
}

fn group_error(error: &GroupError) -> PageError {
    match error {
        GroupError::Read(error) => read_error(error),
        GroupError::NotFound { .. } => PageError::NotFound(error.to_string()),
        GroupError::Active { .. }
        | GroupError::Conflict { .. }
        | GroupError::Partition { .. }
        | GroupError::Internal(_) => PageError::Conflict(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::Offset;

    use super::*;
    use crate::pages::partition::tests::degraded;

    #[test]
    fn target_is_a_position_or_a_time() {
        assert_eq!(Target::parse("2025").ok(), Some(Target::Position(Start::Offset(Offset::ZERO.advance(2025)))));
        assert_eq!(Target::parse("1970-01-01 00:01").ok(), Some(Target::Time(60_000)));
        for text in ["", "12:30", "-1", "yesterday"] {
            assert!(Target::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn reset_that_needs_an_offline_partition_is_refused() {
        let (report, topic) = degraded(3);
        let partitions = partitions_of(&report, &topic);
        assert!(online(&partitions).is_err_and(|error| error.to_string().starts_with("partition 2 is offline")));
        assert_eq!(online(&partitions[..2]).ok(), Some(vec![0, 1]));
    }

    #[test]
    fn partitions_show_lag_missing_commits_and_outages() {
        let (report, topic) = degraded(3);
        let html =
            table(&Address::default(), "<billing>", partitions_of(&report, &topic)).expect("it is valid").into_string();
        let at = |text| html.find(text).unwrap_or_else(|| panic!("{text}: {html}"));
        assert!(at(">offline<") < at("never committed") && at("never committed") < at(">729<"));
    }
}
