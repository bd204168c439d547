//! One reconciliation of a cluster: what it has read, and what it has found to be missing.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::ResourceExt as _;
use kube::api::{ListParams, PostParams};
use serde_json::{Value, json};

use super::observed::{Observed, PodState};
use super::state::{FORMAT, Node, State};
use crate::context::{Context, labels, owned_by};
use crate::error::{Error, Result};
use crate::resource::{Pending, TiebeamCluster, TiebeamPool};

/// The key of the state in its ConfigMap.
const STATE_KEY: &str = "state.json";

pub(super) struct Run<'a> {
    pub(super) context: &'a Context,
    pub(super) cluster: &'a TiebeamCluster,
    pub(super) namespace: String,
    pub(super) name: String,
    /// The pools that name the cluster, by name.
    pub(super) pools: BTreeMap<String, TiebeamPool>,
    pub(super) observed: Observed,
    pub(super) state: State,
    /// By id of the node.
    pub(super) pod_states: BTreeMap<u64, PodState>,
    pub(super) now_ms: i64,
    /// What each pool waits for, the most important first. The cluster itself has no pool.
    pending: Vec<(Option<String>, Pending)>,
}

impl<'a> Run<'a> {
    pub(super) async fn read(context: &'a Context, cluster: &'a TiebeamCluster) -> Result<Self> {
        let namespace = cluster.namespace().unwrap_or_default();
        let name = cluster.name_any();
        let uid = cluster.uid().unwrap_or_default();
        let observed = Observed::read(context, (&namespace, &name)).await?;
        if let Some(left) = observed.left_by_predecessor(&uid) {
            return Err(Error::Waiting(format!("{left} of the deleted cluster with this name still exists")));
        }
        let state = State { format: FORMAT, owner: uid.clone(), ..stored_state(&observed, &name, &uid)? };
        let pod_states = state.nodes.iter().map(|node| (node.id, observed.pod_state(&name, node))).collect();
        let pools = context.api::<TiebeamPool>(&namespace).list(&ListParams::default()).await?.into_iter();
        let pools = pools.filter(|pool| pool.spec.cluster == name && pool.metadata.deletion_timestamp.is_none());
        let pools = pools.map(|pool| (pool.name_any(), pool)).collect();
        let now_ms = tiebeam_world::wall_clock_ms();
        Ok(Self { context, cluster, namespace, name, pools, observed, state, pod_states, now_ms, pending: Vec::new() })
    }

    /// Stores the state if it has changed. This fails if somebody else has changed it since it was read.
    pub(super) async fn save(&mut self) -> Result<()> {
        let name = format!("{}-state", self.name);
        let data = json!({ STATE_KEY: json!(self.state).to_string() });
        let wanted = json!({ "metadata": self.durable_metadata(&name), "data": data });
        let wanted: ConfigMap = serde_json::from_value(wanted).expect("it is a ConfigMap");
        let api = self.context.api::<ConfigMap>(&self.namespace);
        let saved = match self.observed.config_maps.get(&name) {
            Some(live) if live.data == wanted.data => return Ok(()),
            Some(live) => {
                api.replace(&name, &PostParams::default(), &ConfigMap { data: wanted.data, ..live.clone() }).await?
            }
            None => api.create(&PostParams::default(), &wanted).await?,
        };
        self.context.metrics.count_write("ConfigMap");
        self.observed.config_maps.insert(name, saved);
        Ok(())
    }

    /// Returns the metadata of an object that Kubernetes deletes with the resource.
    pub(super) fn metadata(&self, name: &str) -> Value {
        let mut metadata = self.durable_metadata(name);
        metadata["ownerReferences"] = owned_by(self.cluster);
        metadata
    }

    /// Returns the metadata of a volume, or of an object without which the volumes are useless. It has no owner.
    pub(super) fn durable_metadata(&self, name: &str) -> Value {
        json!({ "name": name, "namespace": self.namespace, "labels": labels(&self.name) })
    }

    pub(super) fn is_ready(&self, node: &Node) -> bool {
        self.pod_states.get(&node.id).is_some_and(PodState::is_ready)
    }

    /// Returns whether clients must stay away, because the cluster's backup isn't restored yet.
    pub(super) const fn is_restoring(&self) -> bool {
        self.cluster.spec.restore.is_some() && self.state.restored.is_none()
    }

    /// Notes what a pool or the cluster waits for. An error is noted too, so that it stops no other step.
    pub(super) fn note(&mut self, pool: Option<&str>, outcome: Result<Option<Pending>>) {
        let pending = outcome.unwrap_or_else(|error| Some(error.pending()));
        self.pending.extend(pending.map(|pending| (pool.map(str::to_owned), pending)));
    }

    /// Returns the first thing that a pool or the cluster waits for.
    pub(super) fn pending(&self, pool: Option<&str>) -> Option<&Pending> {
        self.pending.iter().find(|(name, _)| name.as_deref() == pool).map(|(_, pending)| pending)
    }

    /// Returns whether something is under way that needs no person.
    pub(super) fn is_busy(&self) -> bool {
        self.pending.iter().any(|(_, pending)| !matches!(pending.reason, "Invalid" | "RolledBack" | "Failed"))
    }

    pub(super) async fn report(&self, reason: &'static str, message: impl Into<String>) {
        self.context.report(self.cluster, reason, message).await;
    }
}

/// Reads the state from the cluster's `ConfigMap`, or begins an empty one for a new cluster. Fails if it is missing
/// although the cluster has data.
fn stored_state(observed: &Observed, cluster: &str, uid: &str) -> Result<State> {
    let name = format!("{cluster}-state");
    let unusable =
        |why: &str| Error::Invalid(format!("ConfigMap {name} {why}; the operator changes nothing without it"));

    let has_data = !observed.claims.is_empty() || !observed.sets.is_empty();
    let Some(map) = observed.config_maps.get(&name) else {
        let is_going = |claim: &PersistentVolumeClaim| claim.metadata.deletion_timestamp.is_some();
        return if !has_data {
            Ok(State::default())
        } else if observed.sets.is_empty() && observed.claims.values().all(is_going) {
            Err(Error::Waiting("the volumes of the deleted cluster with this name still exist".to_owned()))
        } else {
            Err(unusable("is missing, although the cluster has volumes"))
        };
    };

    let text = map.data.as_ref().and_then(|data| data.get(STATE_KEY)).ok_or_else(|| unusable("is empty"))?;
    let value: Value = serde_json::from_str(text).map_err(|error| unusable(&format!("is damaged: {error}")))?;
    if value["format"].as_u64().is_some_and(|format| format > u64::from(FORMAT)) {
        return Err(unusable("was written by a newer operator"));
    }

    let state: State = serde_json::from_value(value).map_err(|error| unusable(&format!("is damaged: {error}")))?;
    // If a cluster and its volumes were deleted, the next one with its name is new.
    Ok(if state.owner == uid || has_data { state } else { State::default() })
}
