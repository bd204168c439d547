//! Finds the deployments that wait for their data, that no listener offers, or whose update was rolled back.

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
/// The newest version of a deployment has failed, and the version before it runs again. This lasts until somebody
/// applies a file, restarts the deployment, or rolls it back.
const ROLLED_BACK: ProblemType = ProblemType::warning("deployment_rolled_back", "deployment", Area::Services);

/// Returns the check, which finds something only on the node that runs the orchestrator.
pub(crate) fn check(cluster: Cluster, inbox: Inbox) -> Check {
    Check::of_node("deployments", &[DATA_UNAVAILABLE, NOT_OFFERED, ROLLED_BACK], move || {
        let mut problems = Vec::new();
        for (view, _) in inbox.summary().unwrap_or_default().deployments {
            problems.extend(data_unavailable(&view));
            problems.extend(not_offered(&view, &cluster));
            problems.extend(rolled_back(&view));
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

fn rolled_back(view: &DeploymentView) -> Option<ClusterProblem> {
    let DeploymentView { name, version, state, .. } = view;
    // A first version that fails stays the target, so nothing is rolled back.
    let failed = view.rolled_back.as_ref().filter(|failed| failed.version != *version)?;
    if *state == DeploymentState::Deleting {
        return None;
    }

    let what = format!("version {} of deployment {name} has failed, and was rolled back to {version}", failed.version);
    let remedy = format!(
        "tiebeam deploy logs {name} --version {} shows why; apply a corrected file, or keep version {version} with \
         tiebeam rollback {name} {version}",
        failed.version
    );
    Some(ROLLED_BACK.of(name, what, remedy).because(&failed.reason))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_failed_version_that_was_replaced_counts_as_rolled_back() {
        let problem = |version: u64, state: &str| {
            let failed = json!({ "version": 2, "reason": "it crashed" });
            let view = json!({ "name": "web", "version": version, "state": state, "rolled_back": failed });
            rolled_back(&serde_json::from_value(view).unwrap())
        };
        assert_eq!(problem(1, "running").unwrap().cause.as_deref(), Some("it crashed"));
        assert!(problem(2, "degraded").is_none() && problem(1, "deleting").is_none());
    }
}
