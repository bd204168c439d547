//! Runs the reconciliations of one kind of resource.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use kube::api::ListParams;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::watcher;

use crate::context::{Context, Object, key};
use crate::error::{Error, Result};
use crate::installations;
use crate::stall::Progress;

/// The time after which a reconciliation that failed is repeated.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two checks whether a namespace still has an operator of its own.
const STANDBY_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time of a reconciliation. One that takes longer waits for a connection that is dead.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a controller that reconciles a resource whenever it changes.
pub(crate) fn of<K: Object + Send + Sync + 'static>(context: &Context) -> Controller<K> {
    let config = controller::Config::default().debounce(Duration::from_millis(200)).concurrency(4);
    Controller::new(context.watched(), watcher::Config::default()).with_config(config)
}

/// Runs `reconcile`, which returns the time until its next run. Returns if the controller stalls; the operator must end
/// then, so that another one takes over.
pub(crate) async fn run<K: Object + Send + Sync + 'static>(
    controller: Controller<K>,
    context: &Arc<Context>,
    reconcile: impl Fn(K, Arc<Context>) -> BoxFuture<'static, Result<Duration>> + Clone + Send + 'static,
) {
    let reconcile = |cached: Arc<K>, context: Arc<Context>| {
        let reconcile = reconcile.clone();
        async move {
            let [kind, namespace, name] = key(&*cached);
            let begun = tiebeam_world::now();
            let api = context.api::<K>(&namespace);
            let shared = Arc::clone(&context);
            let work = async move {
                if installations::has_another(&shared.client, &namespace).await? {
                    tracing::info!(namespace, name, "resource is left to the operator of its own namespace");
                    shared.metrics.set_ready(key(&*cached), None);
                    return Ok(STANDBY_INTERVAL);
                }
                // The cache may lack the status that the last run has written.
                let Some(resource) = api.get_opt(&name).await? else { return Ok(RETRY_INTERVAL) };
                reconcile(resource, shared).await
            };

            let late = |_| Err(Error::Waiting(format!("reconciliation took longer than {TIMEOUT:?}")));
            let result = tiebeam_world::timeout(TIMEOUT, work).await.unwrap_or_else(late);
            context.metrics.count_reconciliation(&kind, &result, tiebeam_world::now().since(begun));
            result.map(Action::requeue)
        }
    };

    let progress = Progress::default();
    let has_resources = async || {
        let first = context.watched::<K>().list_metadata(&ListParams::default().limit(1)).await;
        first.is_ok_and(|list| !list.items.is_empty())
    };
    let results = controller.run(reconcile, |_, _, _| Action::requeue(RETRY_INTERVAL), Arc::clone(context));
    let mut results = results.take_until(progress.stalled(has_resources)).boxed_local();

    while let Some(result) = results.next().await {
        match result {
            Ok(_) => progress.record(),
            // Each reconciliation schedules another, which finds that the resource is gone.
            Err(controller::Error::ObjectNotFound(gone)) => {
                let kind = K::kind(&()).into_owned();
                let namespace = gone.namespace.clone().unwrap_or_default();
                if kind == "TiebeamCluster" {
                    context.connections.remove((&namespace, &gone.name));
                }
                context.metrics.set_ready([kind, namespace, gone.name.clone()], None);
            }
            Err(controller::Error::ReconcilerFailed(error, resource)) => {
                progress.record();
                tracing::warn!(%resource, %error, "reconciliation failed, trying again");
            }
            Err(error) => {
                tracing::warn!(kind = %K::kind(&()), error = tiebeam_world::error_chain(&error), "watch failed")
            }
        }
    }

    tracing::error!(kind = %K::kind(&()), "resources exist, but none has been reconciled for minutes");
}
