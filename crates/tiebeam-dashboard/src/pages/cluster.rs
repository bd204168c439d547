//! The first page: the cluster's problems, its totals, its nodes, and the leaders of its groups.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use tiebeam_api::{ClusterView, GroupStatus, Health, MemberView};

use crate::address::link;
use crate::context::Context;
use crate::elements::{Nodes, Tone, grouped, size, state, tile, time, unknown};
use crate::view::View;

/// The maximum number of reasons and groups that are listed as problems.
const PROBLEMS_MAX: usize = 12;

/// The maximum number of groups in a table. If there are more, those that need attention come first.
const ROWS_MAX: usize = 256;

pub(super) async fn view(context: &Context) -> View {
    let view = context.source().cluster().await;
    render(&view, &context.source().health())
}

fn render(view: &ClusterView, health: &Health) -> View {
    let page = View::new("", format!("Cluster {}", view.cluster));
    page.part("problems", problems(view, health))
        .part("work", totals(view))
        .part("nodes", nodes(view))
        .part("groups", groups(view))
        .part("actions", step_down(view))
        .part("seen-by", html! { footer { "As node " (Nodes(view).name(view.seen_by)) " sees it." } })
}

fn problems(view: &ClusterView, health: &Health) -> Markup {
    let this = Nodes(view).name(view.seen_by);
    let mut problems: Vec<String> = Vec::new();
    if health.standing == "cut off" {
        problems.push(format!(
            "Node {this} is cut off from the majority: other nodes may know more, and it takes no writes"
        ));
    }
    let down = view.members.iter().filter(|member| !member.up);
    problems.extend(down.map(|member| format!("Node {} is down, or can't be reached from {this}", member.name)));
    problems.extend(health.reasons.iter().map(|reason| format!("Node {this} isn't ready: {reason}")));
    let others = view.members.iter().filter(|member| member.up && member.id != view.seen_by);
    for member in others.filter(|member| member.ready == Some(false)) {
        problems.push(format!("Node {} isn't ready: {}", member.name, member.unready_why));
    }
    for group in view.groups() {
        match &group.stopped {
            Some(reason) => problems.push(format!("A replica of group {} has stopped: {reason}", group.name)),
            None if group.leader.is_none() => problems.push(format!("Group {} has no leader", group.name)),
            None => {}
        }
    }
    let more = problems.len().saturating_sub(PROBLEMS_MAX);
    html! {
        @for problem in problems.iter().take(PROBLEMS_MAX) { p.problem { (problem) } }
        @if more > 0 { p.soft { "and " (more) " more" } }
    }
}

fn totals(view: &ClusterView) -> Markup {
    let counts = view.workflows();
    let records: u64 = view.partitions().iter().map(|partition| partition.end_offset).sum();
    let up = view.members.iter().filter(|member| member.up).count();
    let tone = |value: u64, bad: Tone| if value == 0 { Tone::Neutral } else { bad };
    let nodes = if up == view.members.len() { Tone::Neutral } else { Tone::Bad };
    let of = |status: &str| link("workflows", &[("status", status)]);
    html! {
        div.sections {
            section { h2 { "Cluster" } ul.tiles {
            (tile("nodes up", format!("{up} of {}", view.members.len()), nodes, "#nodes"))
            (tile("records in topics", grouped(records), Tone::Neutral, "topics"))
            } }
            section { h2 { "Workflows" } ul.tiles {
            (tile("running", grouped(counts.running), Tone::Neutral, &of("running")))
            (tile("completed", grouped(counts.completed), Tone::Neutral, &of("completed")))
            (tile("compensated", grouped(counts.compensated), Tone::Neutral, &of("compensated")))
            (tile("failed", grouped(counts.failed), tone(counts.failed, Tone::Bad), &of("failed")))
            (tile("stuck", grouped(counts.stuck), tone(counts.stuck, Tone::Bad), &of("stuck")))
            (tile("retries in code", grouped(counts.retries), Tone::Neutral, "analytics"))
            } }
        }
    }
}

fn nodes(view: &ClusterView) -> Markup {
    let mut leads: BTreeMap<u64, usize> = BTreeMap::new();
    for leader in view.groups().iter().filter_map(|group| group.leader) {
        *leads.entry(leader).or_default() += 1;
    }
    let has_zones = view.members.iter().any(|member| !member.zone.is_empty());
    html! {
        h2 { "Nodes" }
        div.scroll { table {
            thead { tr { th { "Node" } th { "Role" } th { "State" } th { "Version" } th { "Started" } th { "Address" }
                         @if has_zones { th { "Zone" } }
                         th.n { "Leads" } th.n { "Actors" } th.n { "Memory" } th.n { "Disk free" } th.n { "Load" } } }
            tbody { @for member in &view.members {
                tr data-key=(member.id) {
                    td { a href=(link("actors", &[("node", &member.name)])) { (member.name) } }
                    td.w { (member.role) @if !member.duty.is_empty() { span.soft { ", " (member.duty) } } }
                    td { (node_state(member)) }
                    td { (member.version) }
                    // Incarnations are the seconds of the start, or a little more if a node starts several times in
                    // one.
                    td { (time(i64::try_from(member.incarnation).unwrap_or(0).saturating_mul(1000))) }
                    td.mono { (member.address) }
                    @if has_zones { td { (member.zone) } }
                    td.n { (leads.get(&member.id).copied().unwrap_or(0)) }
                    td.n { @if let Some(status) = &member.status { (grouped(status.processes)) } @else { (unknown()) } }
                    td.n { @match &member.status { Some(status) if status.memory_bytes > 0 => (size(status.memory_bytes)), _ => (unknown()) } }
                    td.n { (disk_free(member)) }
                    td.n { meter max="100" high="80" optimum="0" value=(member.load_percent.min(100)) aria-hidden="true" {} span.percent { (member.load_percent) " %" } }
                }
            } }
        } }
    }
}

fn disk_free(member: &MemberView) -> Markup {
    let Some(status) = member.status.as_ref().filter(|status| status.disk_bytes > 0) else { return unknown() };
    let free = size(status.disk_free_bytes);
    if status.is_disk_almost_full() {
        state(Tone::Warning, &free)
    } else {
        html! { (free) }
    }
}

fn node_state(member: &MemberView) -> Markup {
    match (member.up, member.ready, &member.status) {
        (false, ..) => state(Tone::Bad, "down"),
        (true, Some(false), _) => state(Tone::Warning, "not ready"),
        (true, _, None) => state(Tone::Warning, "no answer"),
        (true, _, Some(_)) => state(Tone::Good, "up"),
    }
}

/// Lists the groups by their use. The lists are folded, and a summary says which need attention.
fn groups(view: &ClusterView) -> Markup {
    let topics: BTreeSet<&str> = view.partitions().iter().map(|partition| partition.topic.as_str()).collect();
    let (mut keys, mut workflows, mut partitions) = (Vec::new(), Vec::new(), Vec::new());
    for group in view.groups() {
        match group.name.rsplit_once('/') {
            None => keys.push(group),
            Some(("workflow", _)) if !topics.contains("workflow") => workflows.push(group),
            Some(_) => partitions.push(group),
        }
    }
    html! {
        h2 { "Groups" }
        p.soft { "Each group replicates a part of the data by Raft; its leader takes the writes." }
        (fold(view, "keys", "Keys and settings", &keys))
        (fold(view, "workflows", "Workflows", &workflows))
        (fold(view, "topics", "Topics", &partitions))
    }
}

fn fold(view: &ClusterView, key: &str, name: &str, groups: &[&GroupStatus]) -> Markup {
    let nodes = Nodes(view);
    let mut leaders: BTreeMap<u64, usize> = BTreeMap::new();
    for leader in groups.iter().filter_map(|group| group.leader) {
        *leaders.entry(leader).or_default() += 1;
    }
    let leader_counts: Vec<_> =
        leaders.iter().map(|(node, count)| format!("{} leads {count}", nodes.name(*node))).collect();
    let is_healthy =
        |group: &GroupStatus| group.leader.is_some() && group.stopped.is_none() && group.moves_to().is_none();
    let unhealthy = groups.iter().filter(|group| !is_healthy(group)).count();
    let mut shown = groups.to_vec();
    if shown.len() > ROWS_MAX {
        shown.sort_by_key(|group| is_healthy(group));
        shown.truncate(ROWS_MAX);
    }
    let more = groups.len() - shown.len();
    html! {
        @if !groups.is_empty() {
            details.fold data-key=(key) {
                summary { b { (name) } span.soft { " – " (groups.len()) @if groups.len() == 1 { " group, " } @else { " groups, " }
                          (leader_counts.join(", ")) } @if unhealthy > 0 { " " (state(Tone::Warning, &format!("{unhealthy} need attention"))) } }
                div.scroll { table {
                    thead { tr { th { "Group" } th { "Leader" } th { "Replicas" } th.n { "Term" } th.n { "Entries applied" } } }
                    tbody { @for group in &shown { (row(nodes, group)) } }
                } }
                @if more > 0 { p.soft { "and " (more) " more; " code { "tiebeam cluster status" } " lists all" } }
            }
        }
    }
}

/// Renders a form that transfers the leadership of this node's groups. A node can't do that for the groups of another
/// one.
fn step_down(view: &ClusterView) -> Markup {
    let this = Nodes(view).name(view.seen_by);
    let others = view.members.iter().any(|member| member.up && member.role == "core" && member.id != view.seen_by);
    html! {
        @if others && view.groups().iter().any(|group| group.leader == Some(view.seen_by)) {
            div.actions.administration { details data-key="step-down" {
                summary { "Have " (this) " step down…" }
                form method="post" action="step-down" {
                    p { "Other nodes lead all groups of " (this) " from then on, as before work on its machine. Writes wait for a moment." }
                    button.danger { "Hand over leadership" }
                }
            } }
        }
    }
}

fn row(nodes: Nodes<'_>, group: &GroupStatus) -> Markup {
    html! {
        tr data-key=(group.group) {
            td { (group.name) }
            td {
                @if let Some(reason) = &group.stopped { (state(Tone::Bad, "stopped")) " " (reason) }
                @else if let Some(leader) = group.leader { (nodes.name(leader)) }
                @else { (state(Tone::Bad, "none")) }
            }
            td { (nodes.names(&group.members)) @if let Some(holders) = group.moves_to() { " → " (nodes.names(holders)) } }
            td.n { (group.term) }
            td.n { (grouped(group.applied)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::NodeStatus;

    use super::*;

    fn member(id: u64, up: bool) -> MemberView {
        let json = serde_json::json!({ "id": id, "name": format!("core-{id}"), "role": "core", "address": "10.0.0.1:4400",
                                       "incarnation": 1_766_320_265, "up": up, "status": null, "version": "0.1.0" });
        serde_json::from_value(json).expect("it is a member")
    }

    fn group(id: u64, name: &str, leader: Option<u64>) -> GroupStatus {
        let json = serde_json::json!({ "group": id, "name": name, "members": [1, 2], "term": 3, "leader": leader, "applied": 1234,
                                       "stopped": null });
        serde_json::from_value(json).expect("it is a group")
    }

    fn health(quorum: &str) -> Health {
        Health { ready: true, live: true, node: 1, reasons: Vec::new(), standing: quorum.to_owned() }
    }

    fn part(view: &View, id: &str) -> String {
        view.parts.iter().find(|part| part.id == id).expect("the part is there").html.to_string()
    }

    /// Fails if a split, a node that is down or a group without a leader isn't the first thing that people see.
    #[test]
    fn problems_are_described_at_the_top_of_the_page() {
        let status = NodeStatus {
            id: 1,
            name: "core-1".to_owned(),
            role: "core".to_owned(),
            incarnation: 1,
            uptime_ms: 1,
            processes: 5,
            groups: vec![group(1, "meta", Some(1)), group(2, "workflow/0", None), group(3, "orders/0", Some(1))],
            partitions: Vec::new(),
            workflows: Vec::new(),
            chaos: None,
            memory_bytes: 150 << 20,
            disk_bytes: 100 << 30,
            disk_free_bytes: 9 << 30,
            refuses_records: false,
            damaged_replicas: 0,
            upgrade_lacks_bytes: 0,
        };
        let first = MemberView { status: Some(status), ..member(1, true) };
        let view = ClusterView { cluster: "<b>".to_owned(), seen_by: 1, members: vec![first, member(2, false)] };
        let page = render(&view, &health("cut off"));
        assert_eq!(page.parts[0].id, "problems");
        let problems = part(&page, "problems");
        for problem in ["core-1 is cut off", "core-2 is down", "Group workflow/0 has no leader"] {
            assert!(problems.contains(problem), "{problems}");
        }
        assert!(
            part(&page, "nodes").contains("2025-12-21 12:31:05"),
            "the incarnation is shown as the time of the start"
        );
        let almost_full = state(Tone::Warning, "9.00 GiB").into_string();
        assert!(part(&page, "nodes").contains(&almost_full), "the disk is almost full");
        let groups = part(&page, "groups");
        assert!(groups.contains("core-1 leads 1") && groups.contains("1 need attention"), "{groups}");
        assert!(!groups.contains("<details open"), "groups are folded");
    }

    #[test]
    fn healthy_cluster_has_no_problems() {
        let view = ClusterView { cluster: "skies".to_owned(), seen_by: 1, members: vec![member(1, true)] };
        assert_eq!(part(&render(&view, &health("majority")), "problems"), "");
    }
}
