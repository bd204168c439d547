//! Keeps the objects inside a cluster as their resources declare them.

mod backup;
mod topic;
mod user;
mod workflow;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kube::ResourceExt as _;
use kube::runtime::reflector::Store;
use serde::Serialize;
use tiebeam_admin_client::Client;

use crate::connections::Availability;
use crate::context::{Context, Object, has_finalizer};
use crate::controller::{self, RETRY_INTERVAL};
use crate::error::{Error, Result};
use crate::resource::{Pending, Status, TiebeamBackup, TiebeamCluster, TiebeamTopic, TiebeamUser, TiebeamWorkflow};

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
        let (_, name) = self.target();
        name.map_or_else(|| self.name_any(), str::to_owned)
    }
}

/// An object in a cluster that is available.
struct Target<'a> {
    context: &'a Context,
    admin: Client,
    name: String,
}

/// Reconciles all such resources, until a controller stalls.
pub(crate) async fn run(context: &Arc<Context>) {
    tokio::select! {
        () = run_kind::<TiebeamTopic>(context) => {}
        () = run_kind::<TiebeamWorkflow>(context) => {}
        () = run_kind::<TiebeamUser>(context) => {}
        () = run_kind::<TiebeamBackup>(context) => {}
    }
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

/// Corrects or removes the object that `resource` declares, and returns the time until the next check.
async fn reconcile<K: Declared>(resource: &K, all: &Store<K>, context: &Context) -> Result<Duration> {
    let namespace = resource.namespace().unwrap_or_default();
    let (cluster, _) = resource.target();
    let is_deleted = resource.meta().deletion_timestamp.is_some();
    let rival = rival(resource, all);
    let found = context.api::<TiebeamCluster>(&namespace).get_opt(cluster).await?;
    let has_cluster = found.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let must_remove = resource.owns_object() && rival.is_none() && has_cluster;
    if !must_remove {
        context.remove_finalizer(resource).await?;
    } else if !is_deleted {
        context.add_finalizer(resource).await?;
    }
    if is_deleted && !(must_remove && has_finalizer(resource)) {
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
                return context.remove_finalizer(resource).await.map(|()| CHECK_INTERVAL);
            }
        }
    };
    let pending = outcome.unwrap_or_else(|error| Some(error.pending()));
    context.write_status(resource, resource.status(), status, pending.as_ref()).await?;
    let is_passing = |pending: Pending| matches!(pending.reason, "ClusterUnavailable" | "Waiting" | "Running");
    Ok(if pending.is_some_and(is_passing) { RETRY_INTERVAL } else { CHECK_INTERVAL })
}

/// Returns the name of another resource that declares the same object, and counts instead: an older one, or any if this
/// one is deleted. Two would undo each other's changes for ever.
fn rival<K: Declared>(resource: &K, all: &Store<K>) -> Option<String> {
    let age = |resource: &K| (resource.creation_timestamp(), resource.name_any());
    let (cluster, _) = resource.target();
    let is_rival = |other: &K| {
        let (other_cluster, _) = other.target();
        other_cluster == cluster
            && other.meta().namespace == resource.meta().namespace
            && other.object_name() == resource.object_name()
            && other.meta().deletion_timestamp.is_none()
            && other.uid() != resource.uid()
            && (age(other) < age(resource) || resource.meta().deletion_timestamp.is_some())
    };
    all.find(is_rival).map(|rival| rival.name_any())
}
