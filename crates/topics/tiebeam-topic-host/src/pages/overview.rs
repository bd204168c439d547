//! The totals and charts of topics on the first page.

use maud::html;
use tiebeam_api::{GroupHealth, ProblemKind};
use tiebeam_dashboard::elements::{Tone, grouped, share_tile, size, tile};
use tiebeam_dashboard::history::History;
use tiebeam_dashboard::report::Report;
use tiebeam_dashboard::{GroupList, Overview, link};

use super::traffic::{self, is_hidden_topic};

/// The list of partitions is the last, since the groups of other subsystems have names of the same form.
const LIST_POSITION: u8 = u8::MAX;

pub(super) fn render(report: &Report, history: &History) -> Overview {
    let groups = report.health.groups.iter();
    let partitions: Vec<_> =
        groups.filter(|group| group.topic.as_deref().is_some_and(|topic| !is_hidden_topic(topic))).collect();
    let online = partitions.iter().filter(|group| !group.is(ProblemKind::Offline)).count();

    let topics: Vec<_> = report.health.topics.iter().filter(|topic| !is_hidden_topic(&topic.topic)).collect();
    let records: u64 = topics.iter().map(|topic| topic.records).sum();
    let bytes: u64 = topics.iter().map(|topic| topic.bytes).sum();
    let bound = if topics.iter().all(|topic| topic.reported_partitions == topic.partitions) { "" } else { "at least " };

    let mut overview = Overview::default();
    overview.cluster_tiles = html! {
        (share_tile("partitions online", online, partitions.len(), "topics"))
        (tile("records in topics", format!("{bound}{}", grouped(records)), Tone::Neutral, "topics"))
        (tile("size of topics", format!("{bound}{}", size(bytes)), Tone::Neutral, "topics"))
    };
    overview.charts = traffic::total_charts(history);
    overview.raft_groups = Some(GroupList::new("topics", "Topics", LIST_POSITION, is_partition).linked(topic_page));
    overview
}

/// Goes by the name `TOPIC/NUMBER`, since a group's topic may be unknown.
fn is_partition(group: &GroupHealth) -> bool {
    group.name.contains('/')
}

fn topic_page(group: &GroupHealth) -> Option<String> {
    Some(link("topic", &[("name", group.topic.as_deref()?)]))
}

#[cfg(test)]
mod tests {
    use tiebeam_dashboard::report::examples::degraded;

    use super::*;

    #[test]
    fn totals_show_that_a_partition_is_offline() {
        let tiles = render(&degraded(3), &History::default()).cluster_tiles.into_string();
        assert!(tiles.contains("at least 2,000"), "the offline partition is missing in the sum");
        assert!(tiles.contains("2 of 3"));
    }
}
