//! Keeps a stopping node's instances running until other nodes serve their deployments.

use std::time::Duration;

use tiebeam_api::deployment::HostView;
use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_deployments::{InstanceState, Question};
use tiebeam_subsystem::OrchestratorClient;
use tiebeam_wire::NodeId;
use tiebeam_world::sleep;

use crate::instance::Instance;
use crate::instances::Instances;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const QUESTION_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits while a deployment is healthy only on this node, and another node might take it over. The caller limits the
/// time.
pub(crate) async fn wait(instances: &Instances) {
    let cluster = &instances.host.context.cluster;
    let served_elsewhere = async {
        while instances.all().iter().any(|instance| needs_successor(cluster, instance)) {
            sleep(POLL_INTERVAL).await;
        }
    };

    let no_other_node = async {
        let orchestrator = OrchestratorClient::new(cluster.clone());
        loop {
            let hosts = ask_for_hosts(&orchestrator).await;
            if !another_could_take_over(cluster.node(), hosts.as_deref(), &ready_members(cluster)) {
                return;
            }
            sleep(QUESTION_INTERVAL).await;
        }
    };

    tokio::select! {
        biased;
        () = served_elsewhere => tracing::debug!("handover ends: no deployment depends on this node any longer"),
        () = no_other_node => tracing::debug!("handover ends: no other node could take over"),
    }
}

/// An exclusive instance must end before its successor can start, and one with state gets none.
fn needs_successor(cluster: &Cluster, instance: &Instance) -> bool {
    instance.report().state == InstanceState::Healthy
        && !instance.assignment.is_exclusive
        && !instance.spec.has_state()
        && cluster.services().passing(&instance.spec.name).iter().all(|passing| passing.node == cluster.node())
}

/// The orchestrator's `hosts` decide, as they do for `can-stop`: gossip reports a restarted node as ready only later.
/// Without them, each ready member might run instances.
fn another_could_take_over(own: NodeId, hosts: Option<&[HostView]>, ready: &[NodeId]) -> bool {
    match hosts {
        Some(hosts) => hosts.iter().any(|host| host.node != own.0 && host.up && !host.draining),
        None => ready.iter().any(|node| *node != own),
    }
}

fn ready_members(cluster: &Cluster) -> Vec<NodeId> {
    let ready = cluster.members().into_iter().filter(|member| member.live && member.info.readiness == Readiness::Ready);
    ready.map(|member| member.node).collect()
}

async fn ask_for_hosts(orchestrator: &OrchestratorClient) -> Option<Vec<HostView>> {
    let question = serde_json::to_vec(&Question::Hosts).ok()?;
    let answer = orchestrator.send(question.into(), ANSWER_TIMEOUT).await.ok()?;
    serde_json::from_slice(&answer).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn gossip_decides_only_while_the_orchestrator_is_silent() {
        let beside = |other: Value, ready: &[NodeId]| {
            let hosts: Vec<HostView> = serde_json::from_value(json!([{ "node": 1, "up": true }, other])).unwrap();
            another_could_take_over(NodeId(1), Some(&hosts), ready)
        };
        assert!(beside(json!({ "node": 2, "up": true }), &[]));
        assert!(!beside(json!({ "node": 2, "up": true, "draining": true }), &[NodeId(2)]));
        assert!(!beside(json!({ "node": 2, "up": false }), &[NodeId(2)]));
        assert!(another_could_take_over(NodeId(1), None, &[NodeId(2)]));
        assert!(!another_could_take_over(NodeId(1), None, &[NodeId(1)]));
    }
}
