//! The objects that a cluster has in Kubernetes, and what they say about each node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;

use super::state::Node;
use crate::context::Context;
use crate::error::Result;

/// The annotation of a pod with a hash of its template.
pub(super) const REVISION: &str = "tiebeam.dev/revision";
/// The annotation of a pod with a hash of the authorities with which it has started.
pub(super) const TRUST: &str = "tiebeam.dev/trust";
/// The name of the container.
pub(super) const CONTAINER: &str = "node";

/// A container that has ended this often keeps crashing.
const CRASHES_MAX: i32 = 2;
/// The reasons of a waiting container that don't pass by themselves.
const CANNOT_START: [&str; 5] =
    ["ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerConfigError", "CreateContainerError"];

/// The objects by name, read from the API server at the start of a reconciliation.
pub(super) struct Observed {
    pub(super) config_maps: BTreeMap<String, ConfigMap>,
    pub(super) secrets: BTreeMap<String, Secret>,
    pub(super) services: BTreeMap<String, Service>,
    pub(super) budgets: BTreeMap<String, PodDisruptionBudget>,
    pub(super) claims: BTreeMap<String, PersistentVolumeClaim>,
    pub(super) sets: BTreeMap<String, StatefulSet>,
    pub(super) pods: BTreeMap<String, Pod>,
}

/// What Kubernetes says about a node.
#[derive(Clone, Debug, Default)]
pub(super) struct PodState {
    /// The revision of its pod; without a pod, that of its StatefulSet.
    pub(super) revision: Option<String>,
    pub(super) is_terminating: bool,
    /// Whether no machine was found for its pod.
    pub(super) is_unscheduled: bool,
    pub(super) is_running: bool,
    /// Since when it is ready, in milliseconds since 1970; none if it isn't, or is terminating.
    pub(super) ready_since_ms: Option<i64>,
    /// Whether its pod must go because its volume is lost or deleted.
    pub(super) has_lost_volume: bool,
    /// Whether its container can't start, or keeps crashing.
    pub(super) is_failing: bool,
    /// What it is doing instead of being ready, as the rest of a sentence.
    pub(super) trouble: String,
    pub(super) image: Option<String>,
    pub(super) address: Option<IpAddr>,
}

impl PodState {
    pub(super) const fn is_ready(&self) -> bool {
        self.ready_since_ms.is_some()
    }
}

impl Observed {
    pub(super) async fn read(context: &Context, cluster: (&str, &str)) -> Result<Self> {
        Ok(Self {
            config_maps: context.list(cluster).await?,
            secrets: context.list(cluster).await?,
            services: context.list(cluster).await?,
            budgets: context.list(cluster).await?,
            claims: context.list(cluster).await?,
            sets: context.list(cluster).await?,
            pods: context.list(cluster).await?,
        })
    }

    /// Returns an object that an earlier resource with the cluster's name owns, and that Kubernetes is about to delete.
    pub(super) fn left_by_predecessor(&self, uid: &str) -> Option<&str> {
        let is_left = |metadata: &&ObjectMeta| {
            metadata.owner_references.iter().flatten().any(|owner| owner.kind == "TiebeamCluster" && owner.uid != uid)
        };
        let mut all =
            self.secrets.values().map(|secret| &secret.metadata).chain(self.sets.values().map(|set| &set.metadata));
        all.find(is_left)?.name.as_deref()
    }

    pub(super) fn pod_state(&self, cluster: &str, node: &Node) -> PodState {
        let name = node.object_name(cluster);
        let Some(pod) = self.pods.get(&node.pod_name(cluster)) else {
            let template = self.sets.get(&name).and_then(|set| set.spec.as_ref()?.template.metadata.as_ref());
            let revision = template.and_then(|metadata| metadata.annotations.as_ref()?.get(REVISION).cloned());
            let trouble = format!("doesn't exist yet; if that lasts, see the events of StatefulSet {name}");
            return PodState { revision, trouble, ..PodState::default() };
        };

        let status = pod.status.clone().unwrap_or_default();
        let condition = |kind: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == kind);
        let container = status.container_statuses.iter().flatten().find(|container| container.name == CONTAINER);
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        let ready = condition("Ready").filter(|ready| ready.status == "True" && !is_terminating);
        let is_lost = |claim: &PersistentVolumeClaim| {
            claim.metadata.deletion_timestamp.is_some()
                || claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost"))
        };

        let unscheduled = condition("PodScheduled").filter(|scheduled| scheduled.status == "False");
        let failure = container.and_then(failure);
        let trouble = match (&failure, unscheduled) {
            _ if is_terminating => "is stopping".to_owned(),
            (Some(failure), _) => failure.clone(),
            (_, Some(unscheduled)) => {
                format!("can't be scheduled: {}", unscheduled.message.as_deref().unwrap_or_default())
            }
            _ => "isn't ready".to_owned(),
        };

        PodState {
            revision: pod.annotations().get(REVISION).cloned(),
            is_terminating,
            is_unscheduled: unscheduled.is_some(),
            is_running: container
                .is_some_and(|container| container.state.as_ref().is_some_and(|state| state.running.is_some())),
            ready_since_ms: ready
                .map(|ready| ready.last_transition_time.as_ref().map_or(0, |time| time.0.as_millisecond())),
            has_lost_volume: self.claims.get(&name).is_some_and(is_lost),
            is_failing: failure.is_some(),
            trouble,
            image: pod
                .spec
                .iter()
                .flat_map(|spec| &spec.containers)
                .find(|container| container.name == CONTAINER)
                .and_then(|container| container.image.clone()),
            address: status.pod_ip.as_ref().and_then(|address| address.parse().ok()),
        }
    }
}

/// Describes a container that can't start or keeps crashing, with the last words of its program.
fn failure(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref()?;
    if let Some(waiting) = &state.waiting
        && let Some(reason) = waiting.reason.as_deref().filter(|reason| CANNOT_START.contains(reason))
    {
        return Some(format!("can't start: {}", waiting.message.as_deref().unwrap_or(reason)));
    }
    let ended = state.terminated.as_ref().or_else(|| container.last_state.as_ref()?.terminated.as_ref())?;
    let output = ended.message.as_deref().unwrap_or_default();
    let last_error = output.rfind("error:").map_or_else(|| output.lines().next_back(), |at| output.get(at..));
    let why =
        last_error.or(ended.reason.as_deref()).unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    (container.restart_count >= CRASHES_MAX).then(|| format!("keeps crashing with status {}: {why}", ended.exit_code))
}
