//! The first page: the cluster's problems, its totals, its last minutes, its nodes and its Raft groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use maud::{Markup, html};
use tiebeam_api::{ClusterView, Health, MemberView, ProblemKind, TopicHealth};

use super::{health, raft_groups};
use crate::address::link;
use crate::chart::{self, Line};
use crate::context::Context;
use crate::elements::{Nodes, Tone, count, grouped, size, state, tile, time, unknown};
use crate::history::Sample;
use crate::report::Report;
use crate::view::View;

pub(super) async fn view(context: &Context) -> View {
    let others: Vec<_> = context.problems.iter().map(|problems| problems()).collect();
    let (report, others) = join(context.report(), join_all(others)).await;
    render(&report, &context.source().health(), &others.concat(), &context.history.samples())
}

fn render(report: &Report, own: &Health, others: &[Markup], samples: &[Arc<Sample>]) -> View {
    let view = &report.view;
    let page = View::new("", format!("Cluster {}", view.cluster));
    page.part("problems", problems(report, own, others))
        .part("work", totals(report))
        .part("charts", charts(samples))
        .part("nodes", nodes(report))
        .part("groups", raft_groups::all(report))
        .part("actions", step_down(view))
        .part("seen-by", html! { footer { "As node " (Nodes(view).name(view.seen_by)) " sees it." } })
}

/// Lists the cluster's problems. `own` is the health of this node, which is newer than what gossip says about it.
/// `others` are the problems of other pages.
fn problems(Report { view, health }: &Report, own: &Health, others: &[Markup]) -> Markup {
    let this = Nodes(view).name(view.seen_by);
    let is_listed =
        health.problems.iter().any(|of| of.kind == ProblemKind::NodeNotReady && of.node == Some(view.seen_by));
    let own = if own.standing == "cut off" {
        let what = format!("{this} is cut off from the majority: other nodes may know more, and it takes no writes");
        let hint = "open the dashboard of another node; start the cores that are down, or check the network";
        Some(health::problem(ProblemKind::NodeNotReady, &what, hint, None))
    } else {
        let what = own.reasons.first().filter(|_| !is_listed).map(|reason| format!("{this} isn't ready: {reason}"));
        what.map(|what| health::problem(ProblemKind::NodeNotReady, &what, "look at its log", None))
    };
    html! {
        @if let Some(own) = &own { (own) }
        (health::problems(health.problems.iter().map(|problem| (problem, problem.topic.as_deref()))))
        @for problem in others { (problem) }
        @if own.is_none() && health.problems.is_empty() {
            p.notice { @if others.is_empty() { "No problems: all" } @else { "All" } " nodes are up, and all replicas are in sync." }
        }
    }
}

fn totals(Report { view, health }: &Report) -> Markup {
    let counts = view.workflows();
    let up = view.members.iter().filter(|member| member.up).count();
    let is_listed = |topic: &str| !tiebeam_topics::catalog::is_event_topic(topic);
    let partitions = || health.groups.iter().filter(|group| group.topic.as_deref().is_some_and(is_listed));
    let topics = || health.topics.iter().filter(|topic| is_listed(&topic.topic));
    let online = partitions().filter(|group| !group.is(ProblemKind::Offline)).count();
    let share = |name: &str, part: usize, all: usize, to: &str| {
        let tone = if part == all { Tone::Neutral } else { Tone::Bad };
        tile(name, format!("{} of {}", grouped(part as u64), grouped(all as u64)), tone, to)
    };
    let bound = if topics().all(|topic| topic.reported_partitions == topic.partitions) { "" } else { "at least " };
    let sum = |value: fn(&TopicHealth) -> u64| topics().map(value).sum::<u64>();
    let tone = |value: u64| if value == 0 { Tone::Neutral } else { Tone::Bad };
    let of = |status: &str| link("workflows", &[("status", status)]);
    html! {
        div.sections {
            section { h2 { "Cluster" } ul.tiles {
            (share("nodes up", up, view.members.len(), "#nodes"))
            (share("partitions online", online, partitions().count(), "topics"))
            (tile("records in topics", format!("{bound}{}", grouped(sum(|topic| topic.records))), Tone::Neutral, "topics"))
            (tile("size of topics", format!("{bound}{}", size(sum(|topic| topic.bytes))), Tone::Neutral, "topics"))
            } }
            section { h2 { "Workflows" } ul.tiles {
            (tile("running", grouped(counts.running), Tone::Neutral, &of("running")))
            (tile("completed", grouped(counts.completed), Tone::Neutral, &of("completed")))
            (tile("compensated", grouped(counts.compensated), Tone::Neutral, &of("compensated")))
            (tile("failed", grouped(counts.failed), tone(counts.failed), &of("failed")))
            (tile("stuck", grouped(counts.stuck), tone(counts.stuck), &of("stuck")))
            (tile("step retries in Rust workflows", grouped(counts.retries), Tone::Neutral, "analytics"))
            } }
        }
    }
}

fn charts(samples: &[Arc<Sample>]) -> Markup {
    let workflows = Line::new("per second", Tone::Busy, samples, |sample| Some(sample.workflow_rate));
    let mut groups = vec![Line::new("groups", Tone::Warning, samples, |sample| Some(sample.unhealthy_groups as f64))];
    let offline = Line::new("offline", Tone::Bad, samples, |sample| Some(sample.offline_groups as f64));
    groups.extend(Some(offline).filter(|offline| offline.peak() > 0.0));
    html! {
        h2 { "Last minutes" }
        div.charts {
            (chart::traffic(samples, None))
            (chart::draw("New workflows", &[workflows]))
            (chart::draw("Raft groups with problems", &groups))
        }
    }
}

fn nodes(Report { view, health }: &Report) -> Markup {
    let (mut leads, mut replicas) = (BTreeMap::<u64, u64>::new(), BTreeMap::<u64, u64>::new());
    for group in &health.groups {
        group.leader.iter().for_each(|leader| *leads.entry(*leader).or_default() += 1);
        group.replicas.iter().for_each(|replica| *replicas.entry(replica.node).or_default() += 1);
    }
    let has_zones = view.members.iter().any(|member| !member.zone.is_empty());
    html! {
        h2 { "Nodes" }
        div.scroll { table {
            thead { tr { th { "Node" } th { "Role" } th { "State" } th { "Version" } th { "Started" } th { "Address" }
                         @if has_zones { th { "Zone" } }
                         th.n { "Replicas" } th.n { "Leaders" } th.n { "Actors" } th.n { "Memory" } th.n { "Disk free" } th.n { "Load" } } }
            tbody { @for member in &view.members {
                tr data-key=(member.id) {
                    td { a href=(link("actors", &[("node", &member.name)])) { (member.name) } }
                    td.w { (member.role) @if !member.duty.is_empty() { span.soft { ", " (duty(&member.duty)) } } }
                    td { (node_state(member)) }
                    td { (member.version) }
                    // Incarnations are the seconds of the start, or a little more if a node starts several times in
                    // one.
                    td { (time(i64::try_from(member.incarnation).unwrap_or(0).saturating_mul(1000))) }
                    td.mono { (member.address) }
                    @if has_zones { td.w { (member.zone) } }
                    @for of in [&replicas, &leads] { td.n { (count(of.get(&member.id).copied().unwrap_or(0))) } }
                    td.n { @if let Some(status) = &member.status { (grouped(status.processes)) } @else { (unknown()) } }
                    td.n { @match &member.status { Some(status) if status.memory_bytes > 0 => (size(status.memory_bytes)), _ => (unknown()) } }
                    td.n { (disk_free(member)) }
                    td.n { @if member.up {
                        meter max="100" high="80" optimum="0" value=(member.load_percent.min(100)) aria-hidden="true" {} span.percent { (member.load_percent) " %" }
                    } @else { (unknown()) } }
                }
            } }
        } }
    }
}

/// Returns the usual word for the part that a core has in votes.
fn duty(duty: &str) -> &str {
    match duty {
        "votes" => "voter",
        "stores" => "non-voter",
        "drains" => "draining",
        "joins" => "joining",
        "leaves" => "leaving",
        other => other,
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

/// Renders a form that transfers the leadership of this node's groups. A node can't do that for the groups of another
/// one.
fn step_down(view: &ClusterView) -> Markup {
    let this = Nodes(view).name(view.seen_by);
    let others = view.members.iter().any(|member| member.up && member.role == "core" && member.id != view.seen_by);
    html! {
        @if others && view.groups().iter().any(|group| group.leader == Some(view.seen_by)) {
            div.actions.administration { details data-key="step-down" {
                summary { "Transfer leadership from " (this) "…" }
                form method="post" action="step-down" {
                    p { "Other nodes become the leaders of the groups that " (this) " leads. Do this before you work on its machine. Writes wait for a moment." }
                    button.danger { "Transfer leadership now" }
                }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::examples::{core, degraded, view};

    fn own(quorum: &str, reasons: &[&str]) -> Health {
        let reasons: Vec<_> = reasons.iter().map(ToString::to_string).collect();
        Health { ready: reasons.is_empty(), live: true, node: 1, reasons, standing: quorum.to_owned() }
    }

    fn part(view: &View, id: &str) -> String {
        view.parts.iter().find(|part| part.id == id).expect("the part is there").html.to_string()
    }

    /// Fails if a split, a node that is down or a partition without a leader isn't the first thing that people see.
    #[test]
    fn problems_are_described_at_the_top_of_the_page() {
        let (mut report, _) = degraded(3);
        let status = report.view.members[0].status.as_mut().expect("core-1 is up");
        (status.disk_bytes, status.disk_free_bytes) = (100 << 30, 9 << 30);
        let page = render(&report, &own("cut off", &[]), &[], &[]);
        assert_eq!(page.parts[0].id, "problems");
        let problems = part(&page, "problems");
        let expected = [
            "core-1 is cut off",
            "core-2 is down",
            "orders/2 is offline",
            "start core-2",
            "topic?name=orders",
            "&lt;billing&gt;",
        ];
        for text in expected {
            assert!(problems.contains(text), "{text}: {problems}");
        }
        assert!(part(&page, "work").contains("at least 2,000"), "the offline partition is missing in the sum");
        assert!(!problems.contains("No problems") && part(&page, "work").contains("2 of 3"));
        assert!(
            part(&page, "nodes").contains("2025-12-21 12:31:05"),
            "the incarnation is shown as the time of the start"
        );
        let almost_full = state(Tone::Warning, "9.00 GiB").into_string();
        assert!(part(&page, "nodes").contains(&almost_full), "the disk is almost full");
    }

    #[test]
    fn failed_backup_is_among_the_problems() {
        let mut node = core(1, Some((Vec::new(), Vec::new())));
        node["status"]["backup_failures"] = serde_json::json!(["backup b failed: disk is full"]);
        let problems = part(&render(&Report::new(view(&[node]), &[]), &own("majority", &[]), &[], &[]), "problems");
        assert!(problems.contains("backup b failed: disk is full") && !problems.contains("No problems"), "{problems}");
    }

    #[test]
    fn healthy_cluster_has_no_problems() {
        let report = Report::new(view(&[core(1, Some((Vec::new(), Vec::new())))]), &[]);
        let page = render(&report, &own("majority", &[]), &[], &[]);
        assert!(part(&page, "problems").contains("No problems"));
        assert!(page.parts.iter().all(|part| !part.html.contains("offline")));
        let unready = part(&render(&report, &own("majority", &["node is about to leave"]), &[], &[]), "problems");
        assert!(unready.contains("about to leave") && !unready.contains("No problems"), "{unready}");
        let alert = part(&render(&report, &own("majority", &[]), &[html! { "orders fail" }], &[]), "problems");
        assert!(alert.starts_with("orders fail") && !alert.contains("No problems"), "{alert}");
    }
}
