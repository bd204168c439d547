//! Finds misspelt kinds of events, for which a route would wait forever.

use strsim::damerau_levenshtein as distance;
use tiebeam_api::is_kind_within;
use tiebeam_api::route::RouteSource;
use tiebeam_events::RESERVED_KINDS;

/// The kinds that the cluster records.
const CLUSTER_KINDS: &[&str] = &[
    "actor.crashed",
    "actor.restarted",
    "actor.state-lost",
    "alarm.cleared",
    "alarm.raised",
    "alert.firing",
    "alert.resolved",
    "audit.abandoned",
    "audit.change",
    "audit.data",
    "audit.refusal",
    "audit.refusals",
    "audit.summary",
    "chaos.actor-killed",
    "chaos.connection-closed",
    "chaos.engine-killed",
    "cluster.item-replaced",
    "cluster.problem.began",
    "cluster.problem.ended",
    "cluster.stage-gave-up",
    "cluster.workflow-failed",
    "cluster.workflow-stuck",
    "core.added",
    "core.foreign",
    "deployment.applied",
    "deployment.assigned",
    "deployment.degraded",
    "deployment.deleted",
    "deployment.instance-failed",
    "deployment.released",
    "deployment.restarted",
    "deployment.rolled-back",
    "deployment.run-failed",
    "deployment.run-requested",
    "deployment.running",
    "deployment.scaled",
    "deployment.unassigned",
    "deployment.update-failed",
    "events.dropped",
    "leader.changed",
    "node.joined",
    "node.left",
    "node.paused",
    "node.reachable",
    "node.ready",
    "node.removed",
    "node.repaired",
    "node.started",
    "node.stopped",
    "node.stopping",
    "node.unreachable",
    "node.unready",
    "quorum.lost",
    "quorum.regained",
    "schedule.applied",
    "schedule.deleted",
    "schedule.paused",
    "schedule.resumed",
    "schedule.run-failed",
    "schedule.run-skipped",
    "schedule.run-started",
    "setting.changed",
    "supervisor.gave-up",
    "topic.altered",
    "topic.created",
    "topic.deleted",
    "topic.records-lost",
    "voters.changed",
];

/// A kind of events that the cluster doesn't record, with the most similar one that it does.
#[derive(Debug, thiserror::Error)]
#[error("from.events: the cluster records no kind {kind:?}; did you mean {nearest:?}?")]
pub(crate) struct UnknownKind {
    kind: String,
    nearest: &'static str,
}

/// Refuses a kind that nobody can record. Programs choose their own kinds, so one that resembles a kind of the cluster
/// only gets a warning.
pub(crate) fn check(source: &RouteSource) -> Result<Vec<String>, UnknownKind> {
    let RouteSource::Events(kinds) = source else { return Ok(Vec::new()) };
    let mut warnings = Vec::new();
    for kind in kinds.iter().filter(|kind| !CLUSTER_KINDS.iter().any(|known| is_kind_within(known, kind))) {
        let known = CLUSTER_KINDS.iter().flat_map(|known| [*known, first_word(known)]);
        let nearest = known.min_by_key(|known| distance(known, kind)).unwrap_or_default();
        let doubt = UnknownKind { kind: kind.clone(), nearest };
        if RESERVED_KINDS.contains(&first_word(kind)) {
            return Err(doubt);
        }
        if distance(nearest, kind) <= 1 {
            warnings.push(format!("{doubt} The route waits for a program to record {kind:?}"));
        }
    }
    Ok(warnings)
}

fn first_word(kind: &str) -> &str {
    kind.split('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn misspelt_kinds_are_refused_if_reserved_and_get_a_warning_otherwise() {
        let of = |kind: &str| check(&RouteSource::Events(vec![kind.to_owned()])).map_err(|error| error.to_string());
        for kind in ["node", "alert.firing", "order", "job.started", "order.created"] {
            assert_eq!(of(kind), Ok(Vec::new()), "{kind}");
        }
        let refused = r#"from.events: the cluster records no kind "node.unreachble"; did you mean "node.unreachable"?"#;
        assert_eq!(of("node.unreachble"), Err(refused.to_owned()));
        assert!(of("route").is_err() && of("node.left.early").is_err());
        for (kind, meant) in [("alerts", "alert"), ("ndoe.left", "node.left")] {
            assert!(of(kind).unwrap()[0].contains(&format!("did you mean {meant:?}?")), "{kind}");
        }
    }

    #[test]
    fn kinds_are_those_of_the_reference() {
        let rows = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/reference/events.md"))
            .lines()
            .filter(|line| line.starts_with("| `"));
        let documented = rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2));
        assert_eq!(documented.collect::<BTreeSet<_>>(), CLUSTER_KINDS.iter().copied().collect());
    }
}
