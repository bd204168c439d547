//! Writes the status of a cluster and of its pools.

use tiebeam_admin_client::api::{ClusterHealth, ProblemKind};

use super::pod::{Pods, group_labels};
use super::rollout::Progress;
use super::run::Run;
use super::state::{Node, Phase};
use crate::error::Result;
use crate::resource::{NodeSummary, Pending, PoolDetails};

impl Run<'_> {
    /// Notes the nodes that aren't ready, and the templates that aren't proven yet.
    pub(super) fn note_unfinished(&mut self, pods: &Pods, nodes: &[Progress]) {
        for Progress { node, pod, is_outdated, .. } in nodes.iter().filter(|node| node.node.phase <= Phase::Member) {
            let name = node.pod_name(&self.name);
            let pending = if pod.is_ready() {
                is_outdated.then(|| Pending::new("Restarting", format!("pod {name} waits for its restart")))
            } else if pod.trouble.is_empty() {
                Some(Pending::new("Starting", format!("pod {name} doesn't exist yet")))
            } else {
                let reason = if pod.is_failing { "Failed" } else { "Starting" };
                Some(Pending::new(reason, format!("pod {name} {}", pod.trouble)))
            };
            self.note(node.pool.as_deref(), Ok(pending));
        }

        let proving = || Ok(Some(Pending::new("Restarting", "nodes must be ready for a while with the new spec")));
        if self.state.rollout.stable.as_ref() != Some(&pods.cluster) {
            self.note(None, proving());
        }
        for (pool, template) in &pods.pools {
            let is_stable =
                self.state.pool_rollouts.get(pool).is_some_and(|rollout| rollout.stable.as_ref() == Some(template));
            if self.is_restoring() {
                self.note(Some(pool), Ok(Some(Pending::new("Restoring", "edges start when the backup is restored"))));
            } else if !is_stable && self.state.group(Some(pool)).next().is_some() {
                self.note(Some(pool), proving());
            }
        }
    }

    /// Returns why clients can't use the cluster.
    pub(super) fn unavailable(&self, health: &Result<ClusterHealth>) -> Option<Pending> {
        match health {
            Err(error) => Some(error.pending()),
            Ok(_) if self.is_restoring() => Some(Pending::new("Restoring", "the backup isn't restored yet")),
            Ok(health) => {
                meta_leader(health).is_none().then(|| Pending::new("NoLeader", "the group meta has no leader"))
            }
        }
    }

    pub(super) async fn write_statuses(&self, health: &Result<ClusterHealth>, version: Option<u32>) -> Result<()> {
        let ready =
            |pool| self.state.group(pool).filter(|node| node.phase <= Phase::Member && self.is_ready(node)).count();
        let summary = |node: &Node| NodeSummary {
            id: node.id,
            pod: node.pod_name(&self.name),
            phase: format!("{:?}", node.phase),
            ready: self.is_ready(node),
        };
        let old = self.cluster.status.as_ref();
        let mut status = old.cloned().unwrap_or_default();
        status.observed_generation = self.cluster.metadata.generation;
        status.details.cores = Some(format!("{}/{}", ready(None), self.cluster.spec.cores.replicas));
        status.details.image = self.state.rollout.stable.as_ref().map(|stable| stable.image.clone());
        status.details.cluster_version = version.or(status.details.cluster_version);
        status.details.nodes = self.state.nodes.iter().map(summary).collect();
        status.set("Available", self.unavailable(health).as_ref());
        status.set("Healthy", health.as_ref().map_or_else(|error| Some(error.pending()), unhealthy).as_ref());
        self.context.write_status(self.cluster, old, status, self.pending(None)).await?;

        for (name, pool) in &self.pools {
            let labels = group_labels(&self.name, Some(name));
            let labels = labels.as_object().into_iter().flatten();
            let selector: Vec<String> =
                labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
            let mut status = pool.status.clone().unwrap_or_default();
            let replicas = self.state.group(Some(name)).count();
            status.details = PoolDetails { replicas, ready_replicas: ready(Some(name)), selector: selector.join(",") };
            self.context.write_status(pool, pool.status.as_ref(), status, self.pending(Some(name))).await?;
        }
        Ok(())
    }
}

pub(super) fn meta_leader(health: &ClusterHealth) -> Option<u64> {
    health.groups.iter().find(|group| group.name == "meta")?.leader
}

/// Returns the worst problem of nodes and replicas. Warnings about load are left to alerts: their figures change all
/// the time, and each change would be a write.
fn unhealthy(health: &ClusterHealth) -> Option<Pending> {
    let counts = |kind: ProblemKind| kind.is_critical() || kind == ProblemKind::UnderReplicated;
    let worst = health.problems.iter().find(|problem| counts(problem.kind))?;
    Some(Pending::new(if worst.kind.is_critical() { "Critical" } else { "UnderReplicated" }, &*worst.what))
}
