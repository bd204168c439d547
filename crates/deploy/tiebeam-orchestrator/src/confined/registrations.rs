//! Ends the registrations that a confined edge keeps after their assignments. It would go on getting their calls.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_cluster::AssignedWork as _;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_deployments::keys;
use tiebeam_kv::KvError;
use tiebeam_wire::NodeId;
use tiebeam_world::tick;

use super::Guard;
use super::assignments::serves;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Checks the registrations again and again. Never returns.
pub(super) async fn remove_unassigned(guard: Arc<Guard>) {
    guard.assignments.wait_until_needed().await;

    let cluster = &guard.context.cluster;
    loop {
        tick(CHECK_INTERVAL).await;

        let registrations = cluster.confined_registrations().into_iter();
        for (edge, service) in registrations.filter(|(edge, service)| !guard.assignments.may_register(*edge, service)) {
            match is_assigned(&guard, edge, &service).await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::debug!(%edge, service, "confined edge has an instance without an assignment, removing it");
                    cluster.remove_registrations(edge, &service);
                }
                Err(error) => tracing::debug!(%edge, %error, "registrations of a confined edge can't be checked"),
            }
        }
    }
}

/// Asks the store, since a removal reaches all nodes, and this core's copy may be old.
async fn is_assigned(guard: &Guard, edge: NodeId, service: &str) -> Result<bool, KvError> {
    let stored = guard.context.kv.list(&keys::assignments_of(edge)).await?;
    let mut assignments = stored.iter().filter_map(|pair| serde_json::from_slice(&pair.value).ok());
    Ok(assignments.any(|assignment| serves(&assignment, service)))
}
