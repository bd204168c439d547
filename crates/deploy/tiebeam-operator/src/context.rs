//! What all reconciliations share, and how they write to Kubernetes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiebeam_world::lock;

use crate::connections::Connections;
use crate::error::{Error, Result};
use crate::json;
use crate::metrics::Metrics;
use crate::platform::Platform;
use crate::resource::{Pending, Status};

/// The name of the operator in field managers, events and the label `app.kubernetes.io/managed-by`.
pub(crate) const OPERATOR: &str = "tiebeam-operator";
/// The label with the name of an object's cluster.
pub(crate) const CLUSTER_LABEL: &str = "tiebeam.dev/cluster";
/// The annotation with a hash of what the operator last applied.
const APPLIED: &str = "tiebeam.dev/applied";
/// Keeps a resource until the operator has removed what it declares.
const FINALIZER: &str = "tiebeam.dev/remove";
/// The reasons of events and of `Ready` that a person should look at.
const WARNINGS: [&str; 7] =
    ["ServicePauses", "Failed", "Invalid", "RolledBack", "Blocked", "Expired", "VolumeReplaced"];

/// A kind of object in a namespace.
pub(crate) trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

/// The operator's access to Kubernetes and to the clusters.
pub(crate) struct Context {
    pub(crate) client: kube::Client,
    /// The only namespace that is watched; none for all.
    namespace: Option<String>,
    recorder: Recorder,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) connections: Connections,
    pub(crate) platform: Platform,
    /// By uid, the version of each object that differs from what was applied because the server has rewritten a value,
    /// such as `1024Mi` to `1Gi`.
    rewritten: Mutex<BTreeMap<Option<String>, Option<String>>>,
}

impl Context {
    pub(crate) fn new(
        client: kube::Client,
        namespace: Option<String>,
        identity: &str,
        metrics: Arc<Metrics>,
        platform: Platform,
    ) -> Self {
        let reporter = Reporter { controller: OPERATOR.to_owned(), instance: Some(identity.to_owned()) };
        let recorder = Recorder::new(client.clone(), reporter);
        Self {
            client,
            namespace,
            recorder,
            metrics,
            platform,
            connections: Connections::default(),
            rewritten: Mutex::default(),
        }
    }

    /// Returns the API of all objects of a kind that the operator watches.
    pub(crate) fn watched<K: Object>(&self) -> Api<K> {
        self.namespace.as_ref().map_or_else(|| Api::all(self.client.clone()), |namespace| self.api(namespace))
    }

    pub(crate) fn api<K: Object>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Returns the objects of a kind that belong to a cluster, by name.
    pub(crate) async fn list<K: Object>(&self, (namespace, cluster): (&str, &str)) -> Result<BTreeMap<String, K>> {
        let labels = format!("{CLUSTER_LABEL}={cluster},app.kubernetes.io/managed-by={OPERATOR}");
        let list = self.api::<K>(namespace).list(&ListParams::default().labels(&labels)).await?;
        Ok(list.into_iter().map(|object| (object.name_any(), object)).collect())
    }

    /// Returns a Secret that a spec names in `field`.
    pub(crate) async fn given_secret(&self, namespace: &str, field: &str, name: &str) -> Result<Secret> {
        let secret = self.api(namespace).get_opt(name).await?;
        secret.ok_or_else(|| Error::Invalid(format!("Secret {name}, which {field} names, doesn't exist")))
    }

    /// Makes an object as `wanted` describes it, unless `live` is so already. Returns the object if it was written.
    pub(crate) async fn apply<K: Object>(&self, live: Option<&K>, mut wanted: Value) -> Result<Option<K>> {
        let text = |field: &str| wanted["metadata"][field].as_str().unwrap_or_default().to_owned();
        let api = self.api::<K>(&text("namespace"));
        let name = text("name");
        let kind = K::kind(&());

        wanted["apiVersion"] = json!(K::api_version(&()));
        wanted["kind"] = json!(kind);
        wanted = json::without_nulls(wanted);
        wanted["metadata"]["annotations"][APPLIED] = json!(json::hash(&wanted));

        match live {
            None if api.get_opt(&name).await?.is_some() => {
                return Err(Error::Invalid(format!("{kind} {name} exists, and belongs to something else")));
            }
            None => {}
            Some(live) => {
                let is_rewritten = lock(&self.rewritten).get(&live.uid()) == Some(&live.resource_version());
                let is_applied = json!(live.annotations().get(APPLIED)) == wanted["metadata"]["annotations"][APPLIED];
                if (is_applied && is_rewritten) || json::contains(&json!(live), &wanted) {
                    return Ok(None);
                }
            }
        }

        self.metrics.count_write(&kind);
        tracing::debug!(%kind, %name, exists = live.is_some(), "object differs from the wanted one, writing it");
        let written = api.patch(&name, &PatchParams::apply(OPERATOR).force(), &Patch::Apply(&wanted)).await?;
        if !json::contains(&json!(written), &wanted) {
            lock(&self.rewritten).insert(written.uid(), written.resource_version());
        }
        Ok(Some(written))
    }

    /// Deletes exactly this object, not a later one with its name.
    pub(crate) async fn delete<K: Object>(&self, object: Option<&K>) -> Result<()> {
        let Some(object) = object.filter(|object| object.meta().deletion_timestamp.is_none()) else { return Ok(()) };
        self.metrics.count_write(&K::kind(&()));
        lock(&self.rewritten).remove(&object.uid());
        let api = self.api::<K>(&object.namespace().unwrap_or_default());
        match api.delete(&object.name_any(), &only(object)).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            deleted => Ok(deleted.map(drop)?),
        }
    }

    pub(crate) async fn add_finalizer<K: Object>(&self, resource: &K) -> Result<()> {
        let all = resource.finalizers().iter().map(String::as_str).chain([FINALIZER]);
        if has_finalizer(resource) { Ok(()) } else { self.patch_metadata(resource, "finalizers", all.collect()).await }
    }

    pub(crate) async fn remove_finalizer<K: Object>(&self, resource: &K) -> Result<()> {
        let others = resource.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
        if has_finalizer(resource) {
            self.patch_metadata(resource, "finalizers", others.collect()).await
        } else {
            Ok(())
        }
    }

    /// Merges `value` into a field of an object's metadata, unless the object has changed since it was read.
    pub(crate) async fn patch_metadata<K: Object>(&self, object: &K, field: &str, value: Value) -> Result<()> {
        let patch = json!({ "metadata": { "resourceVersion": object.resource_version(), field: value } });
        let [kind, namespace, name] = key(object);
        self.metrics.count_write(&kind);
        self.api::<K>(&namespace).patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    /// Logs something that the operator has done for a resource, and records it as an event.
    pub(crate) async fn report<K: Object>(&self, resource: &K, reason: &'static str, message: impl Into<String>) {
        let Pending { reason, message } = Pending::new(reason, message);
        let kind = K::kind(&());
        let name = format!("{}/{}", resource.namespace().unwrap_or_default(), resource.name_any());
        tracing::info!(%kind, name, reason, "{message}");
        let type_ = if WARNINGS.contains(&reason) { EventType::Warning } else { EventType::Normal };
        // The recorder counts events with the same reason and action as one, and keeps only the first note.
        let action = format!("Reconcile-{}", json::hash(&message));
        let event = Event { type_, reason: reason.to_owned(), note: Some(message), action, secondary: None };
        self.metrics.count_write("Event");
        if let Err(error) = self.recorder.publish(&event, &resource.object_ref(&())).await {
            tracing::warn!(%kind, name, error = %Error::from(error), "event can't be recorded");
        }
    }

    /// Sets the condition `Ready` of `status`, and writes the status if it differs from `old`.
    pub(crate) async fn write_status<K: Object, D: Serialize + PartialEq>(
        &self,
        resource: &K,
        old: Option<&Status<D>>,
        mut status: Status<D>,
        pending: Option<&Pending>,
    ) -> Result<()> {
        status.observed_generation = resource.meta().generation;
        status.set("Ready", pending);
        let [kind, namespace, name] = key(resource);
        self.metrics.set_ready(key(resource), Some(pending.is_none()));
        if old == Some(&status) {
            return Ok(());
        }

        self.metrics.count_write(&kind);
        let metadata = json!({ "uid": resource.uid() });
        let patch = json!({ "apiVersion": K::api_version(&()), "kind": kind, "metadata": metadata, "status": status });
        let parameters = PatchParams::apply(OPERATOR).force();
        self.api::<K>(&namespace).patch_status(&name, &parameters, &Patch::Apply(patch)).await?;

        let reason = pending.map_or("Ready", |pending| pending.reason);
        let message = pending.map(|pending| &pending.message);
        tracing::debug!(%kind, %namespace, %name, reason, waits_for = ?message, "status has changed");
        if old.and_then(|old| old.condition("Ready")).is_none_or(|old| old.reason != reason) {
            match pending {
                None => self.report(resource, "Ready", "the spec is reached").await,
                Some(pending) if WARNINGS.contains(&reason) => self.report(resource, reason, &*pending.message).await,
                Some(_) => {}
            }
        }
        Ok(())
    }
}

pub(crate) fn has_finalizer<K: Object>(resource: &K) -> bool {
    resource.finalizers().iter().any(|name| name == FINALIZER)
}

/// Returns the kind, the namespace and the name of a resource.
pub(crate) fn key<K: Object>(resource: &K) -> [String; 3] {
    [K::kind(&()).into_owned(), resource.namespace().unwrap_or_default(), resource.name_any()]
}

/// Returns the parameters that limit a deletion to this very object.
pub(crate) fn only<K: Object>(object: &K) -> DeleteParams {
    DeleteParams::background().preconditions(Preconditions { uid: object.uid(), resource_version: None })
}

/// Returns the labels of all objects of a cluster.
pub(crate) fn labels(cluster: &str) -> Value {
    json!({ "app.kubernetes.io/name": "tiebeam", "app.kubernetes.io/managed-by": OPERATOR, CLUSTER_LABEL: cluster })
}

/// Returns the owner references that make Kubernetes delete an object with `owner`.
pub(crate) fn owned_by<K: Object>(owner: &K) -> Value {
    let api_version = K::api_version(&());
    let kind = K::kind(&());
    let name = owner.name_any();
    json!([{ "apiVersion": api_version, "kind": kind, "name": name, "uid": owner.uid(), "controller": true }])
}
