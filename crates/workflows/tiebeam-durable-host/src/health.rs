//! Finds the problems of durable actors. Each core reads the partitions that it leads.

use std::time::Duration;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_durable::{DurableActors, Engines, KindView, OutboxView, Overview};
use tiebeam_subsystem::CheckError;
use tiebeam_wire::NodeId;
use tiebeam_workflow::CodeHosts;

/// Durable actors have dead letters.
const DEAD_LETTERS: ProblemType = ProblemType::warning("durable_dead_letters", "durable_kind", Area::Workflows);
/// Durable actors have messages or timers, and no node has their code. A node that restarts gets 20 s.
const WITHOUT_CODE: ProblemType = ProblemType::critical("durable_without_code", "durable_kind", Area::Workflows);
/// Durable actors have stored state, but no node has their code, for example after their type was renamed without a
/// `kind`. A node that restarts gets 20 s.
const ORPHANED: ProblemType = ProblemType::warning("durable_orphaned", "durable_kind", Area::Workflows);
/// Effects of durable actors couldn't be sent for 20 s.
const OUTBOX_BLOCKED: ProblemType = ProblemType::critical("durable_outbox_blocked", "outbox", Area::Workflows);

pub(crate) const TYPES: &[ProblemType] = &[DEAD_LETTERS, WITHOUT_CODE, ORPHANED, OUTBOX_BLOCKED];

/// How long an outbox fails before it is reported. A change of leader takes less time.
const BLOCKED_TIME_MIN: Duration = Duration::from_secs(20);

pub(crate) fn check(engines: &Engines, hosts: &CodeHosts) -> Vec<ClusterProblem> {
    problems(engines.overview(BLOCKED_TIME_MIN), |kind| hosts.may_be_restarting(kind))
}

/// Names the kinds in use that would lose their last host, although a short wait would bring another one back.
pub(crate) async fn stop_obstacles(
    actors: &DurableActors,
    hosts: &CodeHosts,
    node: NodeId,
) -> Result<Vec<String>, CheckError> {
    let mut endangered = hosts.left_to(node);
    if !endangered.is_empty() {
        let kinds = actors.overview().await?.kinds;
        endangered.retain(|(name, _)| kinds.iter().any(|kind| kind.kind == *name && kind.actors + kind.messages > 0));
    }
    let describe =
        |(kind, peer)| format!("no other node has the code of the durable actors {kind} until {peer} is back");
    Ok(endangered.into_iter().map(describe).collect())
}

/// Finds dead letters, kinds whose code no node has, and blocked outboxes. Missing code isn't reported for a kind for
/// which `may_be_restarting` is true.
fn problems(overview: Overview, may_be_restarting: impl Fn(&str) -> bool) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for KindView { kind, actors, messages, timers, dead_letters, nodes } in overview.kinds {
        if dead_letters > 0 {
            let what = format!("messages of the durable actors {kind} have failed too often");
            let remedy = format!("tiebeam durable dead-letters {kind}; then retry or discard them");
            problems.push(DEAD_LETTERS.of(&kind, what, remedy));
        }

        if !nodes.is_empty() || may_be_restarting(&kind) {
            continue;
        }
        let remedy = format!(
            "start a node or program with the code, or delete the actors; if their type was renamed, write \
             #[tiebeam::durable(kind = {kind:?})] in Rust, or kind={kind:?} in Python"
        );
        if messages + timers > 0 {
            let what = format!("the durable actors {kind} have messages or timers, and no node has their code");
            problems.push(WITHOUT_CODE.of(kind, what, remedy));
        } else if actors > 0 {
            let what = format!("the durable actors {kind} have stored states, and no node has their code");
            problems.push(ORPHANED.of(kind, what, remedy));
        }
    }

    for OutboxView { to, problem, .. } in overview.outboxes {
        if let Some(error) = problem {
            let what = format!("effects of durable actors wait for {to}");
            let remedy = "create, deploy or fix their destination, and they arrive; tiebeam durable list counts them";
            problems.push(OUTBOX_BLOCKED.of(to, what, remedy).because(error));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_work_and_stored_kinds_without_code_are_problems() {
        let kind = |name: &str| KindView { kind: name.to_owned(), actors: 1, ..KindView::default() };
        let kinds = vec![
            kind("renamed"),
            KindView { actors: 0, ..kind("deleted") },
            KindView { messages: 9, nodes: vec![1], ..kind("busy") },
            KindView { messages: 9, ..kind("restarting") },
            KindView { dead_letters: 1, nodes: vec![1], ..kind("failing") },
            KindView { timers: 1, ..kind("abandoned") },
        ];
        let outboxes = vec![
            OutboxView { to: "actors".to_owned(), waiting: 9, problem: None },
            OutboxView { to: "topic t".to_owned(), waiting: 1, problem: Some("no such topic".to_owned()) },
        ];
        let found = problems(Overview { kinds, outboxes }, |kind| kind == "restarting");
        let found: Vec<_> = found.iter().map(|problem| (&*problem.kind, &*problem.object.name)).collect();
        let expected = [
            (ORPHANED.kind, "renamed"),
            (DEAD_LETTERS.kind, "failing"),
            (WITHOUT_CODE.kind, "abandoned"),
            (OUTBOX_BLOCKED.kind, "topic t"),
        ];
        assert_eq!(found, expected);
    }
}
