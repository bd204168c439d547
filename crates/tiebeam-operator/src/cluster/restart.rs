//! Restarts the node whose turn it is, when the cluster can do without it.

use k8s_openapi::api::core::v1::Pod;
use kube::api::EvictParams;
use tiebeam_admin_client::Client;

use super::admin;
use super::pod::Pods;
use super::rollout::{Next, Progress};
use super::run::Run;
use super::state::Phase;
use crate::context::only;
use crate::error::Result;
use crate::resource::Pending;

impl Run<'_> {
    /// Takes the next step of a rolling restart, and notes what it waits for.
    pub(super) async fn restart_next(&mut self, admin: Option<&Client>, pods: &Pods, next: Next<'_>) {
        let (due, outcome) = match next {
            Next::Nothing => return,
            Next::Wait(due, other) => {
                let trouble = if other.pod.is_ready() {
                    "must be ready for a while with the new spec"
                } else {
                    &other.pod.trouble
                };
                let message = format!(
                    "{} restarts later, because pod {} {trouble}",
                    due.node.name(),
                    other.node.pod_name(&self.name)
                );
                (due, Ok(Pending::new("Restarting", message)))
            }
            Next::Replace(due) => (due, self.replace_pod(pods, due).await),
            Next::Restart(due) => match self.obstacle(admin, due).await {
                Ok(None) => (due, self.replace_pod(pods, due).await),
                Ok(Some(obstacle)) => (due, Ok(obstacle)),
                Err(error) => (due, Err(error)),
            },
        };
        let pending = outcome.unwrap_or_else(|error| error.pending());
        if due.node.pool.is_some() && self.state.rollout.stable.as_ref() != Some(&pods.cluster) {
            self.note(None, Ok(Some(pending.clone())));
        }
        self.note(due.node.pool.as_deref(), Ok(Some(pending)));
    }

    /// Returns why a node that runs must not stop now.
    async fn obstacle(&self, admin: Option<&Client>, Progress { node, pod, .. }: &Progress) -> Result<Option<Pending>> {
        let blocked = |why: &str| Ok(Some(Pending::new("Blocked", format!("{} can't be stopped: {why}", node.name()))));
        let is_only_core = self.state.group(None).all(|core| core.id == node.id || core.phase == Phase::Joining);
        if !node.is_core() || node.phase == Phase::Joining || (is_only_core && !pod.has_lost_volume) {
            return Ok(None);
        }
        let Some(admin) = admin else {
            // No core is ready, so a restart takes nothing away. But this volume may have the last copy of some data.
            return if pod.has_lost_volume {
                blocked("its volume is to be replaced, and no core is ready")
            } else {
                Ok(None)
            };
        };
        let check = admin::can_stop(admin, node.id).await?;
        let is_allowed = self.cluster.spec.upgrade.allow_offline_partitions && !pod.has_lost_volume && {
            // Only a group whose one replica is on this node may go offline.
            let health = admin::health(admin).await?;
            let singles =
                health.groups.iter().filter(|group| matches!(&group.replicas[..], [only] if only.node == node.id));
            check.offline_count <= singles.count()
        };
        if check.can_stop || is_allowed {
            return Ok(None);
        }
        let names = check.offline.iter().take(5).map(String::as_str).collect::<Vec<_>>().join(", ");
        blocked(&format!("{} groups would be offline without it, such as {names}", check.offline_count))
    }

    async fn replace_pod(&mut self, pods: &Pods, Progress { node, pod: state, .. }: &Progress) -> Result<Pending> {
        let name = node.pod_name(&self.name);
        let restarting = Pending::new("Restarting", format!("pod {name} is restarting"));
        if node.phase <= Phase::Member {
            // The time for the new pod begins now.
            self.state.node_mut(node.id).waits_since_ms = None;
            self.save().await?;
        }
        let is_observed = self.apply_set(pods, node).await?;
        let Some(pod) = self.observed.pods.get(&name).filter(|_| is_observed) else { return Ok(restarting) };
        if state.has_lost_volume {
            self.context.delete(self.observed.claims.get(&node.object_name(&self.name))).await?;
        }
        if state.is_ready() {
            // Unlike a deletion, an eviction can't coincide with that of another core by somebody else.
            self.context.metrics.count_write("Pod");
            let parameters = EvictParams { delete_options: Some(only(pod)), ..EvictParams::default() };
            match self.context.api::<Pod>(&self.namespace).evict(&name, &parameters).await {
                Err(kube::Error::Api(status)) if status.code == 429 => {
                    return Ok(Pending::new("Restarting", format!("pod {name} waits for its disruption budget")));
                }
                evicted => drop(evicted?),
            }
        } else {
            self.context.delete(Some(pod)).await?;
        }
        let why = if state.has_lost_volume { "its volume is lost" } else { "its pod is outdated" };
        self.report("Restarting", format!("restarting {}, because {why}", node.name())).await;
        Ok(restarting)
    }
}
