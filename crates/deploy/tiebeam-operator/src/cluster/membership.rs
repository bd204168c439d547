//! Takes each node that joins or leaves one step further.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use tiebeam_admin_client::operations::{AddCore, DrainHost, GetCluster, GetRebalance, ListHosts, RemoveNode};
use tiebeam_admin_client::{Client, ErrorKind};

use super::pod::SERVING_LABEL;
use super::run::Run;
use super::state::{Node, Phase};
use crate::context::only;
use crate::error::{Error, Result, if_supported};
use crate::resource::Pending;

/// How long an edge waits for its instances to run elsewhere. There may be no other node for them.
const EDGE_DRAIN_MS_MAX: i64 = 300_000;

impl Run<'_> {
    /// Takes one step, and returns what the node then waits for. The next step follows when this one is saved.
    pub(super) async fn advance_node(&mut self, admin: Option<&Client>, node: &Node) -> Result<Option<Pending>> {
        let name = node.name();
        let admin = || admin.ok_or_else(|| Error::Waiting(format!("{name} waits until a core is ready")));
        let scaling = |message: String| Ok(Some(Pending::new("Scaling", message)));

        let pod = self.observed.pods.get(&node.pod_name(&self.name));
        let is_serving = |pod: &&Pod| pod.labels().get(SERVING_LABEL).is_some_and(|value| value == "true");
        if let Some(pod) = pod.filter(is_serving).filter(|_| node.is_core() && node.phase >= Phase::Leaving) {
            // A removed core is cut off, and the requests of its clients would wait for their timeout.
            self.context.patch_metadata(pod, "labels", json!({ SERVING_LABEL: "false" })).await?;
            return scaling(format!("{name} is leaving"));
        }

        let next = match node.phase {
            Phase::Member => return Ok(None),
            // The status names the pod that isn't ready.
            Phase::Joining if !node.is_core() || !self.is_ready(node) => return Ok(None),
            Phase::Joining => {
                admin()?.send(AddCore::new(node.id)).await?;
                self.report("Added", format!("added {name}, which now gets its share of the data")).await;
                Phase::Member
            }
            Phase::Leaving if node.is_core() => {
                remove(admin()?, node.id).await?;
                self.report("Draining", format!("moving the data of {name} to the other cores")).await;
                Phase::Draining
            }
            Phase::Leaving if self.is_ready(node) && has_instances(admin()?, node.id).await? => {
                admin()?.send(DrainHost::new(node.id)).await?;
                self.report("Draining", format!("moving the instances of {name} to other nodes")).await;
                Phase::Draining
            }
            Phase::Leaving => Phase::Stopping,
            Phase::Draining if node.is_core() => match data_left(admin()?, node).await? {
                Some(pending) => return Ok(Some(pending)),
                None => Phase::Stopping,
            },
            Phase::Draining => {
                let has_time = node.waits_since_ms.is_some_and(|since| self.now_ms - since < EDGE_DRAIN_MS_MAX);
                if has_time && self.is_ready(node) && has_instances(admin()?, node.id).await? {
                    return scaling(format!("{name} waits until its instances run on other nodes"));
                }
                Phase::Stopping
            }
            Phase::Stopping if pod.is_some() || self.observed.sets.contains_key(&node.object_name(&self.name)) => {
                self.stop(node).await?;
                return scaling(format!("pod {} is stopping", node.pod_name(&self.name)));
            }
            Phase::Stopping => {
                remove(admin()?, node.id).await?;
                self.context.delete(self.observed.claims.get(&node.object_name(&self.name))).await?;
                self.context.delete(self.observed.secrets.get(&node.object_name(&self.name))).await?;
                self.state.nodes.retain(|other| other.id != node.id);
                self.report("Removed", format!("removed {name} for good")).await;
                return scaling(format!("{name} was removed"));
            }
        };

        let stored = self.state.node_mut(node.id);
        stored.phase = next;
        stored.waits_since_ms = (next == Phase::Draining).then_some(self.now_ms);
        scaling(format!("{name} is {}", if next == Phase::Member { "joining" } else { "leaving" }))
    }

    /// Deletes the StatefulSet of a node that holds nothing any more.
    async fn stop(&self, node: &Node) -> Result<()> {
        self.context.delete(self.observed.sets.get(&node.object_name(&self.name))).await?;
        // The pod of a machine that is gone would stay for ever. If it does run, the cluster refuses its id.
        let is_overdue = |pod: &&Pod| {
            pod.metadata.deletion_timestamp.as_ref().is_some_and(|end| end.0.as_millisecond() < self.now_ms)
        };
        if let Some(pod) = self.observed.pods.get(&node.pod_name(&self.name)).filter(is_overdue) {
            self.context.metrics.count_write("Pod");
            self.context.api::<Pod>(&self.namespace).delete(&pod.name_any(), &only(pod).grace_period(0)).await?;
        }
        Ok(())
    }

    /// Returns what the cores wait for until their data is in place.
    pub(super) async fn watch_replicas(&self, admin: &Client) -> Result<Option<Pending>> {
        let Some(view) = if_supported(admin.send(GetRebalance::new()).await)? else { return Ok(None) };
        let is_absent =
            |core: &&Node| core.phase == Phase::Member && view.cores.iter().all(|known| known.id != core.id);
        if let Some(absent) = self.state.group(None).find(is_absent) {
            // A spare is added again. A core that the cluster has removed is refused.
            return Ok(Some(match admin.send(AddCore::new(absent.id)).await {
                Ok(()) => Pending::new("Scaling", format!("{} is joining", absent.name())),
                Err(error) if error.is_retryable() => return Err(error.into()),
                Err(error) => Pending::new("Blocked", format!("{error}; hint: add {} to replaceNodes", absent.id)),
            }));
        }
        Ok((!view.is_done)
            .then(|| Pending::new("Scaling", "replicas are moving; tiebeam cluster rebalance --dry-run lists them")))
    }
}

/// Removes a node for good. The cluster refuses that for one that has never run, which needs no removal.
async fn remove(admin: &Client, id: u64) -> Result<()> {
    match admin.send(RemoveNode::new(id)).await {
        Err(error) if error.kind() == ErrorKind::Conflict => {
            let is_known = admin.send(GetCluster::new()).await?.members.iter().any(|member| member.id == id);
            let cores = if_supported(admin.send(GetRebalance::new()).await)?.unwrap_or_default().cores;
            if is_known || cores.iter().any(|core| core.id == id) { Err(error.into()) } else { Ok(()) }
        }
        removed => Ok(removed?),
    }
}

async fn has_instances(admin: &Client, id: u64) -> Result<bool> {
    let hosts = if_supported(admin.send(ListHosts::new()).await)?.unwrap_or_default();
    Ok(hosts.iter().any(|host| host.node == id && !host.instances.is_empty()))
}

/// Returns none only if the cluster says that it no longer needs a core that it removes.
async fn data_left(admin: &Client, core: &Node) -> Result<Option<Pending>> {
    let moving = Pending::new("Scaling", format!("the data of {} is moving to the other cores", core.name()));
    if let Some(view) = if_supported(admin.send(GetRebalance::new()).await)? {
        let Some(load) = view.cores.into_iter().find(|load| load.id == core.id) else { return Ok(None) };
        return Ok(Some(load.obstacle.map_or(moving, |obstacle| Pending::new("Blocked", obstacle))));
    }
    // Before cluster version 3 there are only the reports of the nodes, so all that are up must have answered.
    let view = admin.send(GetCluster::new()).await?;
    let is_silent = view
        .members
        .iter()
        .any(|member| member.up && member.role == "core" && member.id != core.id && member.status.is_none());
    let votes =
        view.members.iter().any(|member| member.id == core.id && matches!(&*member.duty, "votes" | "leaves" | "joins"));
    let holds = view.groups().iter().any(|group| group.members.contains(&core.id) || group.holders.contains(&core.id));
    Ok((is_silent || votes || holds).then_some(moving))
}
