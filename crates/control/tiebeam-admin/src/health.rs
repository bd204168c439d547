//! Answers questions about the cluster's health, and writes its metrics.

use std::sync::Arc;

use tiebeam_api::operations::{CanStopNode, DismissNode, GetClusterHealth, ListProblems};
use tiebeam_api::problems::ProblemList;
use tiebeam_api::{ClusterHealth, ProblemKind, StopCheck};
use tiebeam_metrics::Scrape;
use tiebeam_wire::NodeId;

use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// The conditions of groups, with their labels.
const CONDITIONS: [(ProblemKind, &str); 4] = [
    (ProblemKind::Offline, "offline"),
    (ProblemKind::UnderReplicated, "under_replicated"),
    (ProblemKind::CatchingUp, "catching_up"),
    (ProblemKind::SingleZone, "single_zone"),
];

pub(crate) fn operations() -> Operations {
    Operations::default()
        .with(async |call: Call, _: GetClusterHealth| Ok(call.source().cluster_health().await))
        .with(problems)
        .with(async |call: Call, request: DismissNode| call.source().dismiss_node(request.node).await)
        .with(can_stop)
}

async fn problems(call: Call, _: ListProblems) -> Result<ProblemList, Problem> {
    if call.caller().role().is_some() {
        return Ok(call.source().fresh_problems().await);
    }
    // Otherwise anyone could keep all nodes checking.
    Ok(Arc::unwrap_or_clone(call.source().problems().await).without_causes())
}

async fn can_stop(call: Call, CanStopNode { node, .. }: CanStopNode) -> Result<StopCheck, Problem> {
    if let Some(member) = call.source().member(Some(&node))? {
        return Ok(call.source().can_stop(member).await);
    }
    let health = call.source().cluster_health().await;
    // The members lack a core that this node hasn't seen since its start.
    let has_replica =
        |id: &u64| health.groups.iter().flat_map(|group| &group.replicas).any(|replica| replica.node == *id);
    let Some(id) = node.parse().ok().filter(has_replica) else {
        return Err(Problem::not_found(format!("node {node:?} is unknown; hint: tiebeam cluster members lists them")));
    };
    Ok(call.source().can_stop(NodeId(id)).await)
}

/// Writes the metrics of the whole cluster's Raft groups. They have no values without `health`.
pub(crate) fn measure(health: Option<&ClusterHealth>, scrape: &mut Scrape) {
    let rows = health.into_iter().flat_map(|health| {
        CONDITIONS.map(|(kind, label)| ([label], health.groups.iter().filter(|group| group.is(kind)).count()))
    });
    scrape.gauges(
        "tiebeam_health_groups",
        "Raft groups that are `offline`, `under_replicated`, `catching_up` or `single_zone`.",
        ["condition"],
        rows,
    );
}
