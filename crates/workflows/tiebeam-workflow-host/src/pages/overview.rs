//! The totals and the chart of workflows on the first page.

use std::collections::BTreeMap;

use maud::html;
use tiebeam_api::GroupHealth;
use tiebeam_dashboard::chart::{self, Line};
use tiebeam_dashboard::elements::{Tone, grouped, tile};
use tiebeam_dashboard::history::History;
use tiebeam_dashboard::report::Report;
use tiebeam_dashboard::sample::{CLUSTER, Sample};
use tiebeam_dashboard::{GroupList, Overview, link};

/// The counter of started instances.
const STARTED: &str = "started_workflows";

/// The figure of started instances per second.
const RATE: &str = "workflow_rate";

/// Writes how many instances were started per second.
pub(super) fn record(report: &Report, sample: &mut Sample) {
    let statuses = report.view.members.iter().filter_map(|member| member.status.as_ref());
    let mut started = BTreeMap::<u32, u64>::new();
    for partition in statuses.flat_map(|status| &status.workflows) {
        // A deposed leader may report the partition too, with fewer starts.
        let count = started.entry(partition.partition).or_default();
        *count = partition.counts.started.max(*count);
    }

    let rate = sample.count(STARTED, CLUSTER, started).unwrap_or(0.0);
    sample.set(RATE, CLUSTER, rate);
}

pub(super) fn render(report: &Report, history: &History) -> Overview {
    let counts = report.view.workflows();
    let tone = |value: u64| if value == 0 { Tone::Neutral } else { Tone::Bad };
    let with_status = |status: &str| link("workflows", &[("status", status)]);
    let tiles = html! {
        (tile("running", grouped(counts.running), Tone::Neutral, &with_status("running")))
        (tile("completed", grouped(counts.completed), Tone::Neutral, &with_status("completed")))
        (tile("compensated", grouped(counts.compensated), Tone::Neutral, &with_status("compensated")))
        (tile("failed", grouped(counts.failed), tone(counts.failed), &with_status("failed")))
        (tile("stuck", grouped(counts.stuck), tone(counts.stuck), &with_status("stuck")))
        (tile("step retries in workflow code", grouped(counts.retries), Tone::Neutral, "analytics"))
    };

    let mut overview = Overview::default();
    overview.section = Some(("Workflows", tiles));
    overview.charts = chart::draw("New workflows", &[Line::through("per second", Tone::Busy, history.points(RATE))]);
    overview.raft_groups = Some(GroupList::new("workflows", "Workflows", 0, holds_workflows));
    overview
}

/// A topic may be called `workflow` too.
fn holds_workflows(group: &GroupHealth) -> bool {
    group.topic.is_none() && matches!(group.name.rsplit_once('/'), Some(("workflow", _)))
}
