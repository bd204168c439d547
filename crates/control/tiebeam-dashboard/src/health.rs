//! Shows the cluster's model of health: problems, and the states of groups and replicas.

use maud::{Html, html};
use tiebeam_api::{GroupHealth, HealthProblem, ProblemKind, ReplicaHealth, ReplicaState};

use crate::elements::{Nodes, Tone, finding, state};
use crate::problems::folded;

/// Lists problems of Raft groups, each with what to do.
pub fn problems<'a>(problems: impl Iterator<Item = &'a HealthProblem>) -> Html {
    folded(problems.map(|HealthProblem { kind, what, hint, .. }| {
        let advice = html! { "What to do: " (hint) };
        (*kind, finding(tone(*kind), &kind.to_string(), what, advice))
    }))
}

fn tone(kind: ProblemKind) -> Tone {
    if kind.is_critical() { Tone::Bad } else { Tone::Warning }
}

/// Renders the worst of the conditions of a topic or a group.
pub fn condition(conditions: &[ProblemKind]) -> Html {
    conditions.first().map_or_else(|| state(Tone::Good, "healthy"), |worst| state(tone(*worst), &worst.to_string()))
}

/// Returns whether a replica of the group is being added or removed.
pub(crate) fn is_moving(group: &GroupHealth) -> bool {
    group.replicas.iter().any(|replica| replica.votes != replica.stays)
}

/// Renders three cells: the state of a group, its leader and its replicas.
pub fn cells(nodes: Nodes<'_>, group: &GroupHealth) -> Html {
    html! {
        td title=(group.summary()) { (condition(&group.conditions)) }
        td.w { @if let Some(leader) = group.leader { (nodes.name(leader)) }
               @else if group.is(ProblemKind::Offline) { span.bad { "no leader" } }
               @else { span.soft { "unknown" } } }
        td { @for of in &group.replicas { (replica(nodes, *of)) " " } }
    }
}

fn replica(nodes: Nodes<'_>, replica: ReplicaHealth) -> Html {
    let tone = match replica.state {
        ReplicaState::InSync => Tone::Neutral,
        ReplicaState::CatchingUp | ReplicaState::Empty => Tone::Busy,
        ReplicaState::Stopped | ReplicaState::Down => Tone::Bad,
        _ => Tone::Warning,
    };
    html! {
        span.replica { (nodes.name(replica.node)) " " span.(tone.class()) { (replica.state)
            @if !replica.stays { ", leaving" } @else if !replica.votes { ", joining" } } }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::ExpectedGroup;

    use super::*;
    use crate::report::Report;
    use crate::report::examples::{core, view};

    #[test]
    fn many_offline_topics_do_not_hide_the_node_that_is_down() {
        let groups: Vec<_> = (0..10).map(|id| ExpectedGroup::of_topic(id, &format!("t{id}"), 0, [2])).collect();
        let report = Report::new(view(&[core(2, None)]), &groups);
        let html = problems(report.health.problems.iter()).into_string();
        let (shown, folded) = html.split_once("7 more problems").expect("the others are folded");
        assert!(shown.contains("core-2 is down") && shown.contains("t2/0") && folded.contains("t9/0"), "{html}");
    }
}
