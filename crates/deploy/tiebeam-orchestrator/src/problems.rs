//! Finds the deployments that wait for their data, or that no listener offers.

use tiebeam_api::deployment::{DeploymentState, DeploymentView};
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::Cluster;
use tiebeam_gateway::listener;
use tiebeam_subsystem::Check;

use crate::inbox::Inbox;

/// An instance waits for the node that has its volume or data directory, which is down.
const DATA_UNAVAILABLE: ProblemType = ProblemType::critical("instance_data_unavailable", "deployment", Area::Services);
/// A deployment has `[expose]` or `[tcp]`, but no running node has an ingress for it.
const NOT_OFFERED: ProblemType = ProblemType::warning("deployment_not_offered", "deployment", Area::Services);

/// Returns the check, which finds something only on the node that runs the orchestrator.
pub(crate) fn check(cluster: Cluster, inbox: Inbox) -> Check {
    Check::of_node("deployments", &[DATA_UNAVAILABLE, NOT_OFFERED], move || {
        let mut problems = Vec::new();
        for (view, _) in inbox.summary().unwrap_or_default().deployments {
            problems.extend(data_unavailable(&view));
            problems.extend(not_offered(&view, &cluster));
        }
        std::future::ready(Ok(problems))
    })
}

fn data_unavailable(DeploymentView { name, awaited_nodes, .. }: &DeploymentView) -> Option<ClusterProblem> {
    let node = awaited_nodes.first()?;
    let what = format!("deployment {name} waits for {} to return with its data", awaited_nodes.join(", "));
    let remedy = format!("start {node}; if its data is lost, run tiebeam deploy release {name} {node}");
    Some(DATA_UNAVAILABLE.of(name, what, remedy))
}

fn not_offered(view: &DeploymentView, cluster: &Cluster) -> Option<ClusterProblem> {
    let name = &view.name;
    let needs_listener = view.state == DeploymentState::Running && !view.addresses.is_empty();
    if !needs_listener || !listener::addresses(cluster, name).is_empty() {
        return None;
    }
    let what = format!("no running node offers deployment {name} at its addresses");
    let remedy = "[expose] needs a node with services.listen, and [tcp] one with services.listen_tcp and the port free";
    Some(NOT_OFFERED.of(name, what, remedy))
}
