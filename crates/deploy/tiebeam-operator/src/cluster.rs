//! Runs the nodes of each `TiebeamCluster` and of its pools.
//!
//! A reconciliation reads everything anew, decides and saves the [`state`], makes the [`objects`], and then takes at
//! most one step for each node. [`scaling`] and [`rollout`] have the rules, without input or output.

mod admin;
mod credentials;
mod data;
mod decide;
mod membership;
mod objects;
mod observed;
mod pod;
mod restart;
mod rollout;
mod run;
mod scaling;
mod state;
mod status;
mod template;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::core::PartialObjectMeta;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{Controller, watcher};

use self::observed::Observed;
use self::run::Run;
use self::state::Phase;
use crate::context::{CLUSTER_LABEL, Context, Object};
use crate::controller;
use crate::error::{Error, Result};
use crate::resource::{Pending, TiebeamCluster, TiebeamPool, WhenDeleted};

/// The time between two reconciliations while something is under way.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two reconciliations otherwise. Changes of specs and pods cause one at once.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);

/// Reconciles all clusters and pools, until a controller stalls.
pub(crate) async fn run(context: &Arc<Context>) {
    let of_pool = |pool: TiebeamPool| Some(ObjectRef::new(&pool.spec.cluster).within(&pool.namespace()?));
    let clusters = controller::of(context).watches(context.watched(), watcher::Config::default(), of_pool);
    let clusters = watch::<Pod>(clusters, context);
    let clusters = watch::<StatefulSet>(clusters, context);
    let clusters = watch::<PersistentVolumeClaim>(clusters, context);
    let for_cluster = |cluster, context: Arc<Context>| async move { reconcile(&cluster, &context).await }.boxed();
    let for_pool = |pool, context: Arc<Context>| async move { check_pool(&pool, &context).await }.boxed();
    tokio::select! {
        () = Box::pin(controller::run(clusters, context, for_cluster)) => {}
        () = Box::pin(controller::run(controller::of(context), context, for_pool)) => {}
    }
}

/// Reconciles a cluster whenever one of its objects of this kind changes.
fn watch<K: Object + Send + 'static>(
    clusters: Controller<TiebeamCluster>,
    context: &Context,
) -> Controller<TiebeamCluster> {
    let cluster = |object: PartialObjectMeta<K>| {
        Some(ObjectRef::new(object.labels().get(CLUSTER_LABEL)?).within(&object.namespace()?))
    };
    clusters.watches(context.watched(), watcher::Config::default().labels(CLUSTER_LABEL), cluster)
}

async fn reconcile(cluster: &TiebeamCluster, context: &Context) -> Result<Duration> {
    match (cluster.spec.when_deleted, &cluster.metadata.deletion_timestamp) {
        (WhenDeleted::Retain, _) => context.remove_finalizer(cluster).await?,
        (WhenDeleted::Delete, None) => context.add_finalizer(cluster).await?,
        (WhenDeleted::Delete, Some(_)) => delete_data(cluster, context).await?,
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(IDLE_INTERVAL);
    }
    let result = async { advance(&mut Run::read(context, cluster).await?).await }.boxed().await;
    if let Err(error) = &result {
        context.connections.set_available((&cluster.namespace().unwrap_or_default(), &cluster.name_any()), false);
        let status = cluster.status.clone().unwrap_or_default();
        context.write_status(cluster, cluster.status.as_ref(), status, Some(&error.pending())).await?;
    }
    result
}

/// Takes the next steps towards the cluster's spec, and returns the time until the next run. Decisions are saved before
/// any object is applied.
async fn advance(run: &mut Run<'_>) -> Result<Duration> {
    let (credentials, is_authority_settled) = run.credentials().await?;
    let (pods, nodes) = run.decide(credentials.revision()).await?;
    run.save().await?;
    run.apply_objects(&credentials, &pods, &nodes).await?;

    let admin = run.connect(&credentials)?;
    let health = match &admin {
        Some(admin) => admin::health(admin).await,
        None => Err(Error::Waiting("no core is ready".to_owned())),
    };
    run.context.connections.set_available((&run.namespace, &run.name), run.unavailable(&health).is_none());
    // Each further request would wait for its timeout too.
    let answering = admin.as_ref().filter(|_| health.is_ok());
    for node in run.state.nodes.clone() {
        let pool = node.pool.as_deref().filter(|pool| run.pools.contains_key(*pool));
        // An outdated pod must not start on an empty volume: it may take itself for the cluster's only core.
        let is_outdated = nodes.iter().any(|other| other.node.id == node.id && other.is_outdated);
        run.note(pool, run.apply_claim(answering.filter(|_| !is_outdated), &node).await);
        let outcome = run.advance_node(answering, &node).await;
        run.note(pool, outcome);
    }
    if let Some(admin) = answering {
        run.note(None, run.watch_replicas(admin).await);
    }
    let leader = health.as_ref().ok().and_then(status::meta_leader);
    run.restart_next(admin.as_ref(), &pods, rollout::next(&nodes, leader)).await;
    run.note_unfinished(&pods, &nodes);
    if !is_authority_settled {
        run.note(None, Ok(Some(Pending::new("Restarting", "nodes restart in order to change their authority"))));
    }

    let mut version = None;
    if let Some(admin) = answering {
        if run.is_restoring() && run.state.group(None).all(|core| core.phase == Phase::Member) {
            let outcome = run.restore(admin).await;
            run.note(None, outcome);
        }
        version = run.raise_version(admin).await.map_err(|error| run.note(None, Err(error))).ok();
    }
    run.note(None, Ok(run.unavailable(&health)));
    run.save().await?;
    run.write_statuses(&health, version).await?;
    Ok(if run.is_busy() { BUSY_INTERVAL } else { IDLE_INTERVAL })
}

/// Deletes the objects that have no owner. Only the spec at this moment decides that, so they have none to go with.
async fn delete_data(cluster: &TiebeamCluster, context: &Context) -> Result<()> {
    let name = cluster.name_any();
    let observed = Observed::read(context, (&cluster.namespace().unwrap_or_default(), &name)).await?;
    for claim in observed.claims.values() {
        context.delete(Some(claim)).await?;
    }
    context.delete(observed.secrets.get(&format!("{name}-credentials"))).await?;
    context.delete(observed.config_maps.get(&format!("{name}-state"))).await?;
    context.remove_finalizer(cluster).await
}

/// Says in a pool's status if it has no cluster. Otherwise the cluster's reconciliation writes that status.
async fn check_pool(pool: &TiebeamPool, context: &Context) -> Result<Duration> {
    let namespace = pool.namespace().unwrap_or_default();
    let cluster = &pool.spec.cluster;
    if context.api::<TiebeamCluster>(&namespace).get_opt(cluster).await?.is_none() {
        let mut status = pool.status.clone().unwrap_or_default();
        status.details.replicas = 0;
        status.details.ready_replicas = 0;
        let missing = Pending::new("ClusterNotFound", format!("TiebeamCluster {cluster} doesn't exist"));
        context.write_status(pool, pool.status.as_ref(), status, Some(&missing)).await?;
    }
    Ok(4 * IDLE_INTERVAL)
}
