//! Restarts the node whose turn it is, when the cluster can do without it.

use k8s_openapi::api::core::v1::Pod;
use kube::api::EvictParams;
use tiebeam_admin_client::Client;
use tiebeam_admin_client::api::StopCheck;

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
        let is_only_core = self.state.group(None).all(|core| core.id == node.id || core.phase == Phase::Joining);
        let is_idle_edge = !node.is_core() && (!pod.is_ready() || pod.has_lost_volume);
        if is_idle_edge || node.phase == Phase::Joining || (is_only_core && !pod.has_lost_volume) {
            return Ok(None);
        }

        let Some(admin) = admin else {
            // No core is ready, so a restart takes nothing away. But this volume may have the last copy of some data.
            return if pod.has_lost_volume {
                Ok(Some(blocked(&node.name(), "its volume is to be replaced, and no core is ready")))
            } else {
                Ok(None)
            };
        };

        let check = admin::can_stop(admin, node.id).await?;
        let offline_max = if self.cluster.spec.upgrade.allow_offline_partitions && !pod.has_lost_volume {
            // Only a group whose one replica is on this node may go offline.
            let health = admin::health(admin).await?;
            let singles =
                health.groups.iter().filter(|group| matches!(&group.replicas[..], [only] if only.node == node.id));
            singles.count()
        } else {
            0
        };
        if let Some(pending) = delay(&node.name(), &check, offline_max) {
            return Ok(Some(pending));
        }

        // Otherwise one service with a single instance would hold up each upgrade for ever.
        if let Some(obstacle) = check.obstacles.first() {
            self.report("ServicePauses", format!("restarting {}, although {obstacle}", node.name())).await;
        }
        Ok(None)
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

fn blocked(node: &str, why: &str) -> Pending {
    Pending::new("Blocked", format!("{node} can't be stopped: {why}"))
}

/// Returns why the restart of `node` has to wait, if it may take `offline_max` groups offline.
fn delay(node: &str, check: &StopCheck, offline_max: usize) -> Option<Pending> {
    if check.offline_count > offline_max {
        let names = check.offline.iter().take(5).map(String::as_str).collect::<Vec<_>>().join(", ");
        let why = format!("{} groups would be offline without it, such as {names}", check.offline_count);
        return Some(blocked(node, &why));
    }
    let obstacle = admin::awaited_obstacle(check)?;
    Some(Pending::new("Restarting", format!("{node} restarts later, because {obstacle}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns an answer as earlier releases give it, without obstacles.
    fn check(offline: &[&str]) -> StopCheck {
        let count = offline.len();
        let answer = json!({ "node": 1, "can_stop": count == 0, "offline_count": count, "offline": offline });
        serde_json::from_value(answer).unwrap()
    }

    #[test]
    fn restart_takes_no_more_groups_offline_than_allowed() {
        assert_eq!(delay("core-1", &check(&[]), 0), None);
        assert_eq!(delay("core-1", &check(&["scratch/0"]), 1), None);
        let expected = blocked("core-1", "2 groups would be offline without it, such as meta, scratch/0");
        assert_eq!(delay("core-1", &check(&["meta", "scratch/0"]), 1), Some(expected));
    }

    #[test]
    fn restart_waits_only_for_obstacles_that_end_by_themselves() {
        let lasting = format!("only it serves shop{}add an edge", StopCheck::NEEDS_ACTION);
        let check = check(&["scratch/0"]).with_obstacles(vec![lasting]);
        assert_eq!(delay("core-1", &check, 1), None);
        let check = check.with_obstacles(vec!["a link is broken".to_owned()]);
        let expected = Pending::new("Restarting", "core-1 restarts later, because a link is broken");
        assert_eq!(delay("core-1", &check, 1), Some(expected));
    }
}
