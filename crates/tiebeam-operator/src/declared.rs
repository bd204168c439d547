//! Keeps the objects inside a cluster as their resources declare them.

mod backup;
mod topic;
mod user;
mod workflow;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use kube::runtime::reflector::Store;
use serde::Serialize;
use serde_json::json;
use tiebeam_admin_client::Client;

use crate::connections::Availability;
use crate::context::{Context, Object};
use crate::controller::{self, RETRY_INTERVAL};
use crate::error::{Error, Result};
use crate::resource::{Pending, Status, TiebeamBackup, TiebeamCluster, TiebeamTopic, TiebeamUser, TiebeamWorkflow};

/// Keeps a resource until its object is removed from the cluster.
const FINALIZER: &str = "tiebeam.dev/remove";
/// The time between two searches for drift.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A resource that declares an object inside a cluster.
trait Declared: Object + Send + Sync + 'static {
    /// What its status has beside the conditions.
    type Details: Clone + Default + PartialEq + Serialize + Send + Sync;

    /// Returns the name of the cluster, and that of the object if it isn't the resource's.
    fn target(&self) -> (&str, Option<&str>);

    fn status(&self) -> Option<&Status<Self::Details>>;

    /// Makes the object as the resource declares it. Returns what is still missing.
    fn correct(
        &self,
        target: &Target<'_>,
        details: &mut Self::Details,
    ) -> impl Future<Output = Result<Option<Pending>>> + Send;

    /// Returns whether the object is removed with the resource.
    fn owns_object(&self) -> bool;

    /// Removes the object, if it exists.
    fn remove(&self, target: &Target<'_>) -> impl Future<Output = Result<()>> + Send;

    fn object_name(&self) -> String {
        self.target().1.map_or_else(|| self.name_any(), str::to_owned)
    }
}

/// An object in a cluster that is available.
struct Target<'a> {
    context: &'a Context,
    admin: Client,
    name: String,
}

/// Reconciles all such resources for ever.
pub(crate) async fn run(context: &Arc<Context>) {
    tokio::join!(
        run_kind::<TiebeamTopic>(context),
        run_kind::<TiebeamWorkflow>(context),
        run_kind::<TiebeamUser>(context),
        run_kind::<TiebeamBackup>(context),
    );
}

async fn run_kind<K: Declared>(context: &Arc<Context>) {
    let controller = controller::of::<K>(context);
    let all = controller.store();
    let reconcile = move |resource, context: Arc<Context>| {
        let all = all.clone();
        async move { reconcile(&resource, &all, &context).await }.boxed()
    };
    Box::pin(controller::run(controller, context, reconcile)).await;
}

async fn reconcile<K: Declared>(resource: &K, all: &Store<K>, context: &Context) -> Result<Duration> {
    let (namespace, cluster) = (resource.namespace().unwrap_or_default(), resource.target().0);
    let (is_deleted, rival) = (resource.meta().deletion_timestamp.is_some(), older_rival(resource, all));
    let found = context.api::<TiebeamCluster>(&namespace).get_opt(cluster).await?;
    let has_cluster = found.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let must_remove = resource.owns_object() && rival.is_none() && has_cluster;
    if !is_deleted || !must_remove {
        set_finalizer(resource, context, must_remove.then_some(FINALIZER)).await?;
    }
    if is_deleted && !(must_remove && resource.finalizers().iter().any(|name| name == FINALIZER)) {
        return Ok(CHECK_INTERVAL);
    }

    let mut status = resource.status().cloned().unwrap_or_default();
    let outcome = match (rival, context.connections.get((&namespace, cluster))) {
        (Some(rival), _) => Err(Error::Invalid(format!("{} {rival} declares the same name", K::kind(&())))),
        _ if !has_cluster => {
            Ok(Some(Pending::new("ClusterNotFound", format!("TiebeamCluster {cluster} doesn't exist"))))
        }
        (_, Availability::Unknown) => return Ok(Duration::from_secs(1)),
        (_, Availability::Unavailable) => {
            Ok(Some(Pending::new("ClusterUnavailable", format!("TiebeamCluster {cluster} isn't available"))))
        }
        (_, Availability::Available(admin)) => {
            let target = Target { context, admin, name: resource.object_name() };
            if !is_deleted {
                resource.correct(&target, &mut status.details).await
            } else if let Err(error) = resource.remove(&target).await {
                Err(error)
            } else {
                return set_finalizer(resource, context, None).await.map(|()| CHECK_INTERVAL);
            }
        }
    };
    let pending = outcome.unwrap_or_else(|error| Some(error.pending()));
    context.write_status(resource, resource.status(), status, pending.as_ref()).await?;
    let is_passing = |pending: Pending| matches!(pending.reason, "ClusterUnavailable" | "Waiting" | "Running");
    Ok(if pending.is_some_and(is_passing) { RETRY_INTERVAL } else { CHECK_INTERVAL })
}

/// Returns the name of an older resource that declares the same object. Two would undo each other's changes for ever.
fn older_rival<K: Declared>(resource: &K, all: &Store<K>) -> Option<String> {
    let age = |resource: &K| (resource.creation_timestamp(), resource.name_any());
    let is_rival = |other: &K| {
        other.target().0 == resource.target().0
            && other.meta().namespace == resource.meta().namespace
            && other.object_name() == resource.object_name()
            && age(other) < age(resource)
    };
    all.find(is_rival).map(|rival| rival.name_any())
}

/// Gives a resource the operator's finalizer or none, and keeps those of others.
async fn set_finalizer<K: Declared>(resource: &K, context: &Context, finalizer: Option<&str>) -> Result<()> {
    if resource.finalizers().iter().any(|name| name == FINALIZER) == finalizer.is_some() {
        return Ok(());
    }
    let others = resource.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
    let finalizers: Vec<&str> = others.chain(finalizer).collect();
    let patch = json!({ "metadata": { "resourceVersion": resource.resource_version(), "finalizers": finalizers } });
    context.metrics.count_write(&K::kind(&()));
    let api = context.api::<K>(&resource.namespace().unwrap_or_default());
    api.patch(&resource.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(())
}
