//! Answers questions about the cluster's health, and writes its metrics.

use tiebeam_api::operations::{CanStopNode, GetClusterHealth};
use tiebeam_api::{ClusterHealth, ProblemKind, StopCheck};
use tiebeam_metrics::Scrape;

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
        .with(can_stop)
}

async fn can_stop(call: Call, CanStopNode { node, .. }: CanStopNode) -> Result<StopCheck, Problem> {
    let health = call.source().cluster_health().await;
    // The members lack a core that this node hasn't seen since its start.
    let has_replica = |id: &u64| health.groups.iter().flat_map(|group| &group.replicas).any(|of| of.node == *id);
    let member = call.source().member(Some(&node)).map(|member| member.0);
    let Some(id) = member.or_else(|| node.parse().ok().filter(has_replica)) else {
        return Err(Problem::not_found(format!("node {node:?} is unknown; hint: tiebeam cluster members lists them")));
    };
    Ok(health.can_stop(id))
}

/// Writes the metrics of the whole cluster. They have no values without `health`.
pub(crate) fn measure(health: Option<&ClusterHealth>, scrape: &mut Scrape) {
    let rows = health.into_iter().flat_map(|health| {
        CONDITIONS.map(|(kind, label)| ([label], health.groups.iter().filter(|group| group.is(kind)).count()))
    });
    scrape.gauges("tiebeam_health_groups", "Raft groups of the whole cluster in a condition.", ["condition"], rows);
    let rows = health.into_iter().flat_map(|health| &health.topics).flat_map(|topic| {
        topic.unread.iter().map(move |unread| ([topic.topic.as_str(), unread.group.as_str()], unread.records))
    });
    let help = "Records in the partitions in which the consumer has never committed.";
    scrape.gauges("tiebeam_health_unread_records", help, ["topic", "consumer"], rows);
}
