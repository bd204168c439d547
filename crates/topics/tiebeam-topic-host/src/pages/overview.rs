//! The totals and charts of topics on the first page.

use maud::html;
use tiebeam_api::ProblemKind;
use tiebeam_dashboard::Overview;
use tiebeam_dashboard::elements::{Tone, grouped, share_tile, size, tile};
use tiebeam_dashboard::history::History;
use tiebeam_dashboard::report::Report;

use super::traffic::{self, is_hidden_topic};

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
    overview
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
