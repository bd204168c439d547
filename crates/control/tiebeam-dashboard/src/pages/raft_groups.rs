//! The Raft groups on the first page, with the states of their replicas.

use std::collections::BTreeMap;

use maud::{Markup, html};
use tiebeam_api::{GroupHealth, GroupStatus, ProblemKind};

use crate::address::link;
use crate::elements::{Nodes, Tone, grouped, state, unknown};
use crate::health::{cells, is_moving};
use crate::report::Report;

/// The maximum number of groups in a table. Those that need attention come first.
const ROWS_MAX: usize = 50;

/// Lists the groups by their use. The lists are folded, and a summary says which need attention.
pub(super) fn all(report: &Report) -> Markup {
    let mut keys = Vec::new();
    let mut workflows = Vec::new();
    let mut partitions = Vec::new();
    for group in &report.health.groups {
        match group.name.rsplit_once('/') {
            None => keys.push(group),
            Some(("workflow", _)) if group.topic.is_none() => workflows.push(group),
            Some(_) => partitions.push(group),
        }
    }
    let moving = report.health.groups.iter().filter(|group| is_moving(group)).collect();

    let table = Table::new(report);
    html! {
        h2 { "Raft groups" }
        p.soft { "Each group replicates a part of the data; its leader takes the writes." }
        (table.fold("moving", "Moving replicas", moving))
        (table.fold("keys", "Keys and settings", keys))
        (table.fold("workflows", "Workflows", workflows))
        (table.fold("topics", "Topics", partitions))
    }
}

/// What the tables show beside the health of groups, by their ids.
struct Table<'a> {
    nodes: Nodes<'a>,
    statuses: BTreeMap<u64, &'a GroupStatus>,
    /// Why a replica has stopped.
    reasons: BTreeMap<u64, &'a str>,
}

impl<'a> Table<'a> {
    fn new(report: &'a Report) -> Self {
        let view = &report.view;
        let replicas = view.members.iter().filter_map(|member| member.status.as_ref()).flat_map(|node| &node.groups);
        Self {
            nodes: Nodes(view),
            statuses: view.groups().into_iter().map(|status| (status.group, status)).collect(),
            reasons: replicas.filter_map(|replica| Some((replica.group, replica.stopped.as_deref()?))).collect(),
        }
    }

    fn fold(&self, key: &str, name: &str, mut groups: Vec<&GroupHealth>) -> Markup {
        let mut counts: BTreeMap<ProblemKind, u64> = BTreeMap::new();
        for worst in groups.iter().filter_map(|group| group.conditions.first()) {
            *counts.entry(*worst).or_default() += 1;
        }
        groups.sort_by_key(|group| (group.conditions.is_empty(), group.conditions.first().copied()));

        html! {
            @if !groups.is_empty() {
                details.fold data-key=(key) {
                    summary {
                        b { (name) } span.soft { " – " (grouped(groups.len() as u64)) @if groups.len() == 1 { " group" } @else { " groups" } }
                        @for (kind, count) in &counts {
                            " " (state(if kind.is_critical() { Tone::Bad } else { Tone::Warning }, &format!("{} {kind}", grouped(*count))))
                        }
                    }
                    div.scroll { table {
                        thead { tr { th { "Group" } th { "State" } th { "Leader" } th { "Replicas" } th.n { "Raft term" } th.n { "Log entries applied" } } }
                        tbody { @for group in groups.iter().take(ROWS_MAX) { (self.row(group)) } }
                    } }
                    @if groups.len() > ROWS_MAX {
                        p.soft { (grouped((groups.len() - ROWS_MAX) as u64)) " more groups aren't shown. " code { "tiebeam cluster status" } " lists all." }
                    }
                }
            }
        }
    }

    fn row(&self, group: &GroupHealth) -> Markup {
        html! {
            tr data-key=(group.group) {
                td.name {
                    @if let Some(topic) = &group.topic { a href=(link("topic", &[("name", topic)])) { (group.name) } } @else { (group.name) }
                    @if let Some(reason) = self.reasons.get(&group.group) { div.bad { "A replica has stopped: " (reason) } }
                }
                (cells(self.nodes, group))
                @if let Some(status) = self.statuses.get(&group.group) { td.n { (status.term) } td.n { (grouped(status.applied)) } }
                @else { td.n { (unknown()) } td.n { (unknown()) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::examples::{core, degraded, group, view};

    #[test]
    fn offline_group_is_the_first_of_four_thousand() {
        let html = all(&degraded(4_000)).into_string();
        assert!(html.contains("4,000 groups") && html.contains("1 offline") && html.contains("3,950 more"), "{html}");
        assert!(html.find(">orders/3999<").expect("it is listed") < html.find(">orders/0<").expect("so is this"));
        assert!(html.contains(r#"core-2 <span class="bad">down<"#) && html.len() < 30_000, "{html}");
        assert!(!html.contains("<details open") && !html.contains("Moving replicas"), "{html}");
    }

    #[test]
    fn replicas_that_move_say_where() {
        let mut meta = group(1, "meta", &[1], Some(1));
        meta["holders"] = serde_json::json!([2]);
        let cores = [core(1, Some((vec![meta], Vec::new()))), core(2, Some((Vec::new(), Vec::new())))];
        let html = all(&Report::new(view(&cores), &[])).into_string();
        for text in ["Moving replicas", "in sync, leaving", "empty, joining"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
