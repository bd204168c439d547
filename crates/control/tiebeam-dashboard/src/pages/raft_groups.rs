//! The Raft groups on the first page, with the states of their replicas.

use std::collections::BTreeMap;

use maud::{Html, html};
use tiebeam_api::{GroupHealth, GroupStatus, ProblemKind};

use crate::elements::{Nodes, Tone, grouped, state, unknown};
use crate::health::{cells, is_moving};
use crate::overview::{GroupList, Overview};
use crate::report::Report;

/// The maximum number of groups in a table. Those that need attention come first.
const ROWS_MAX: usize = 50;

/// Lists the groups by their use. The lists are folded, and a summary says which need attention.
pub(super) fn all(report: &Report, overviews: &[Overview]) -> Html {
    let table = Table::new(report, overviews);
    let groups = &report.health.groups;
    let moving = groups.iter().filter(|group| is_moving(group)).collect();
    let listed_in = |key: Option<&str>| -> Vec<&GroupHealth> {
        groups.iter().filter(|group| table.list_of(group).map(|list| list.key) == key).collect()
    };

    html! {
        h2 { "Raft groups" }
        p.soft { "Each group replicates a part of the data; its leader takes the writes." }
        (table.fold("moving", "Moving replicas", moving))
        (table.fold("keys", "Keys and settings", listed_in(None)))
        @for list in &table.lists { (table.fold(list.key, list.title, listed_in(Some(list.key)))) }
    }
}

/// What the tables show beside the health of groups, by their ids.
struct Table<'a> {
    nodes: Nodes<'a>,
    /// The lists of subsystems, in the order in which they are shown.
    lists: Vec<GroupList>,
    statuses: BTreeMap<u64, &'a GroupStatus>,
    /// Why a replica has stopped.
    reasons: BTreeMap<u64, &'a str>,
}

impl<'a> Table<'a> {
    fn new(report: &'a Report, overviews: &[Overview]) -> Self {
        let mut lists: Vec<_> = overviews.iter().filter_map(|overview| overview.raft_groups).collect();
        lists.sort_by_key(|list| list.position);

        let view = &report.view;
        let replicas = view.members.iter().filter_map(|member| member.status.as_ref()).flat_map(|node| &node.groups);
        Self {
            nodes: Nodes(view),
            lists,
            statuses: view.groups().into_iter().map(|status| (status.group, status)).collect(),
            reasons: replicas.filter_map(|replica| Some((replica.group, replica.stopped.as_deref()?))).collect(),
        }
    }

    fn list_of(&self, group: &GroupHealth) -> Option<&GroupList> {
        self.lists.iter().find(|list| (list.takes)(group))
    }

    fn fold(&self, key: &str, name: &str, mut groups: Vec<&GroupHealth>) -> Html {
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

    fn row(&self, group: &GroupHealth) -> Html {
        let page = self.list_of(group).and_then(|list| (list.link)(group));
        html! {
            tr data-key=(group.group) {
                td.name {
                    @if let Some(page) = page { a href=(page) { (group.name) } } @else { (group.name) }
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
        let list = GroupList::new("kites", "Kites", 0, |_| true).linked(|_| Some("kite?name=orders".to_owned()));
        let html = all(&degraded(4_000), &[Overview { raft_groups: Some(list), ..Overview::default() }]).into_string();
        assert!(html.contains("4,000 groups") && html.contains("1 offline") && html.contains("3,950 more"), "{html}");
        assert!(html.find(">orders/3999<").expect("it is listed") < html.find(">orders/0<").expect("so is this"));
        assert!(html.contains(r#"core-2 <span class="bad">down<"#) && html.len() < 30_000, "{html}");
        assert!(!html.contains("<details open") && !html.contains("Moving replicas"), "{html}");
    }

    #[test]
    fn group_is_in_the_first_list_that_takes_it() {
        let rest = GroupList::new("rest", "Rest", 2, |group| group.name != "orders/0");
        let rest = rest.linked(|group| Some(group.name.clone()));
        let one = GroupList::new("one", "One", 1, |group| group.name == "orders/1");
        let overviews = [rest, one].map(|list| Overview { raft_groups: Some(list), ..Overview::default() });

        let html = all(&degraded(3), &overviews).into_string();
        let texts = [">Keys and settings<", ">orders/0<", ">One<", ">orders/1<", ">Rest<", r#"href="orders/2""#];
        assert!(texts.map(|text| html.find(text).expect(text)).is_sorted(), "{html}");
        assert_eq!(html.matches(">orders/1<").count(), 1, "{html}");
    }

    #[test]
    fn replicas_that_move_say_where() {
        let mut meta = group(1, "meta", &[1], Some(1));
        meta["holders"] = serde_json::json!([2]);
        let cores = [core(1, Some((vec![meta], Vec::new()))), core(2, Some((Vec::new(), Vec::new())))];
        let html = all(&Report::new(view(&cores), &[]), &[]).into_string();
        for text in ["Moving replicas", "in sync, leaving", "empty, joining"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
