//! The first page: the cluster's problems, its totals, its last minutes, its nodes and its Raft groups.

use std::collections::BTreeMap;

use futures::future::join;
use maud::{Html, html};
use tiebeam_admin::AccessRole;
use tiebeam_api::problems::ClusterProblem;
use tiebeam_api::{ClusterView, MemberView};

use super::raft_groups;
use crate::address::link;
use crate::chart::{self, Line};
use crate::context::Context;
use crate::elements::{Nodes, Tone, count, grouped, share_tile, size, state, time, unknown};
use crate::history::{History, OFFLINE_GROUPS, UNHEALTHY_GROUPS};
use crate::kinds::Kinds;
use crate::overview::Overview;
use crate::problems;
use crate::report::Report;
use crate::view::View;

pub(super) async fn view(context: &Context) -> View {
    let (report, list) = join(context.report(), context.source().problems()).await;
    let history = context.history();
    let overviews: Vec<_> = context.pages.overviews.iter().map(|overview| overview(&report, history)).collect();
    render(&report, &list.problems, context.role, &context.pages.kinds, history, &overviews)
}

fn render(
    report: &Report,
    problems: &[ClusterProblem],
    role: Option<AccessRole>,
    kinds: &Kinds,
    history: &History,
    overviews: &[Overview],
) -> View {
    let view = &report.view;
    let page = View::new("", format!("Cluster {}", view.cluster));
    page.part("problems", problems::list(problems, role, kinds))
        .part("work", totals(view, overviews))
        .part("charts", charts(history, overviews))
        .part("nodes", nodes(report, problems))
        .part("groups", raft_groups::all(report, overviews))
        .part("actions", step_down(view))
        .part("seen-by", html! { footer { "As node " (Nodes(view).name(view.seen_by)) " sees it." } })
}

fn totals(view: &ClusterView, overviews: &[Overview]) -> Html {
    let up = view.members.iter().filter(|member| member.up).count();
    let sections = overviews.iter().filter_map(|overview| overview.section.as_ref());

    html! {
        div.sections {
            section { h2 { "Cluster" } ul.tiles {
                (share_tile("nodes up", up, view.members.len(), "#nodes"))
                @for overview in overviews { (overview.cluster_tiles) }
            } }
            @for (heading, tiles) in sections { section { h2 { (heading) } ul.tiles { (tiles) } } }
        }
    }
}

fn charts(history: &History, overviews: &[Overview]) -> Html {
    let mut groups = vec![Line::through("groups", Tone::Warning, history.points(UNHEALTHY_GROUPS))];
    let offline = Line::through("offline", Tone::Bad, history.points(OFFLINE_GROUPS));
    if offline.peak() > 0.0 {
        groups.push(offline);
    }

    html! {
        h2 { "Last minutes" }
        div.charts {
            @for overview in overviews { (overview.charts) }
            (chart::draw("Raft groups with problems", &groups))
        }
    }
}

fn nodes(Report { view, health, .. }: &Report, problems: &[ClusterProblem]) -> Html {
    let mut leads = BTreeMap::<u64, u64>::new();
    let mut replicas = BTreeMap::<u64, u64>::new();
    for group in &health.groups {
        if let Some(leader) = group.leader {
            *leads.entry(leader).or_default() += 1;
        }
        for replica in &group.replicas {
            *replicas.entry(replica.node).or_default() += 1;
        }
    }

    html! {
        h2 { "Nodes" }
        div.scroll { table {
            thead { tr { th { "Node" } th { "Role" } th { "State" } th { "Version and start" }
                         th.n { "Replicas" } th.n { "Leaders" } th.n { "Actors" } th.n { "Memory" } th.n { "Disk free" } th.n { "Load" } } }
            tbody { @for member in &view.members {
                tr data-key=(member.id) {
                    td { a href=(link("node", &[("name", &member.name)])) { (member.name) } div.soft.mono { (member.address) } }
                    td.w { (member.role) @if !member.duty.is_empty() { span.soft { ", " (duty(&member.duty)) } }
                           @if !member.zone.is_empty() { div.soft { "zone " (member.zone) } } }
                    td { (node_state(member, problems)) }
                    // Incarnations are the seconds of the start, or a little more if a node starts several times in
                    // one.
                    td { (member.version) div.soft { (time(i64::try_from(member.incarnation).unwrap_or(0).saturating_mul(1000))) } }
                    @for per_node in [&replicas, &leads] { td.n { (count(per_node.get(&member.id).copied().unwrap_or(0))) } }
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
pub(super) fn duty(duty: &str) -> &str {
    match duty {
        "votes" => "voter",
        "stores" => "non-voter",
        "drains" => "draining",
        "joins" => "joining",
        "leaves" => "leaving",
        other => other,
    }
}

pub(super) fn disk_free(member: &MemberView) -> Html {
    let Some(status) = member.status.as_ref().filter(|status| status.disk_bytes > 0) else { return unknown() };
    let free = size(status.disk_free_bytes);
    if status.is_disk_almost_full() {
        state(Tone::Warning, &free)
    } else {
        html! { (free) }
    }
}

pub(super) fn node_state(member: &MemberView, problems: &[ClusterProblem]) -> Html {
    let worst = problems.iter().find(|problem| problem.object.kind == "node" && problem.object.name == member.name);
    match (member.up, member.ready, &member.status) {
        (false, ..) => state(Tone::Bad, "down"),
        (true, Some(false), _) => state(Tone::Warning, "not ready"),
        (true, _, None) => state(Tone::Warning, "no answer"),
        (true, _, Some(_)) => worst.map_or_else(|| state(Tone::Good, "up"), problems::kind),
    }
}

/// Renders a form that transfers the leadership of this node's groups. A node can't do that for the groups of another
/// one.
fn step_down(view: &ClusterView) -> Html {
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
    use tiebeam_api::problems::{Area, ProblemType};

    use super::*;
    use crate::report::examples::degraded;

    fn part(view: &View, id: &str) -> String {
        view.parts.iter().find(|part| part.id == id).expect("the part is there").html.to_string()
    }

    /// Fails if a problem isn't the first thing that people see, or if its node is shown as well.
    #[test]
    fn problems_are_described_at_the_top_of_the_page() {
        let mut report = degraded(3);
        let status = report.view.members[0].status.as_mut().expect("core-1 is up");
        status.disk_bytes = 100 << 30;
        status.disk_free_bytes = 9 << 30;
        let hung = ProblemType::critical("disk_hung", "node", Area::Machine).of("core-1", "a disk hangs", "");
        let page = render(&report, &[hung], None, &Kinds::default(), &History::default(), &[]);
        assert_eq!(page.parts[0].id, "problems");
        let problems = part(&page, "problems");
        assert!(problems.contains("a disk hangs"), "{problems}");
        assert!(part(&page, "nodes").contains(&state(Tone::Bad, "disk hung").into_string()));
        assert!(!problems.contains("No problems"));
        assert!(
            part(&page, "nodes").contains("2025-12-21 12:31:05"),
            "the incarnation is shown as the time of the start"
        );
        let almost_full = state(Tone::Warning, "9.00 GiB").into_string();
        assert!(part(&page, "nodes").contains(&almost_full), "the disk is almost full");
    }
}
