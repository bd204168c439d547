//! Tells nodes which models to load. It keeps no state, so any core can take over.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use tiebeam_api::deployment::PlacementSpec;
use tiebeam_api::model::ModelReplicaState;
use tiebeam_cluster::Cluster;
use tiebeam_declared::Store;
use tiebeam_deployments::keys;
use tiebeam_kv::Kv;
use tiebeam_models::declaration::Declaration;
use tiebeam_models::protocol::{self, Location, Priority, Replica};
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_subsystem::drill;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, now, tick};

use crate::control::{self, Control, REPLY_TIMEOUT, Reports, Trial};
use crate::placement::{self, Evacuation, Plan, Purpose};
use crate::stored::{self, MODELS};

/// The age of the reports that suffice to confirm a location.
const REFRESH_AGE_MAX: Duration = Duration::from_millis(500);

/// For how long a node that gave no report gets only [`SILENT_TIMEOUT`], so that a dead one delays no placement.
const SILENT_FOR: Duration = Duration::from_secs(3);
const SILENT_TIMEOUT: Duration = Duration::from_millis(50);

/// How long the key store may take. Callers keep their locations if it takes longer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the replicas of pinned models and of drained nodes are checked.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3);

/// Reports, and when they were asked for.
type Gathered = (Instant, Arc<Reports>);

/// The coordinator of a core. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Coordinator {
    cluster: Cluster,
    kv: Kv,
    /// Is held from the reading of a declaration and of the reports until the nodes have got the plan.
    placing: Arc<tokio::sync::Mutex<()>>,
    reports: Arc<tokio::sync::Mutex<Option<Gathered>>>,
    silent_since: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Coordinator {
    pub(crate) fn new(cluster: Cluster, kv: Kv) -> Self {
        Self { cluster, kv, placing: Arc::default(), reports: Arc::default(), silent_since: Arc::default() }
    }

    /// Returns where a model is, after making its replicas match its declaration. Reports from before `since` don't
    /// count.
    pub(crate) async fn locate(&self, model: &str, priority: Priority, since: Instant) -> Result<Location, ModelError> {
        let (declaration, reports) = futures::join!(self.read(model), self.reports(since));
        let declaration = declaration?;
        let plan = placement::plan(&declaration, Purpose::Serve, &reports.by_node);
        if plan.load.is_empty() && plan.unload.is_empty() {
            return location(declaration, &plan, &reports);
        }

        let _placing = self.placing.lock().await;
        let (declaration, reports) = futures::join!(self.read(model), self.reports(now()));
        let declaration = declaration?;
        let plan = self.place(&declaration, Purpose::Serve, priority, &reports).await;
        location(declaration, &plan, &reports)
    }

    /// As [`locate`](Self::locate), for a caller whose location still works.
    pub(crate) async fn refresh(&self, model: &str, priority: Priority) -> Result<Location, ModelError> {
        self.locate(model, priority, now() - REFRESH_AGE_MAX).await
    }

    /// Lets the nodes attempt at once to load a declaration that has failed on all of them.
    pub(crate) async fn forget_failures(&self, declaration: &Declaration) {
        let reports = self.reports(now()).await;
        let forget = &Control::Forget(declaration.spec.name.clone());
        if reports
            .by_node
            .iter()
            .all(|(_, report)| report.replicas.iter().all(|replica| replica.build != declaration.build))
        {
            let failed = reports.by_node.iter().filter(|(_, report)| !report.failures.is_empty());
            join_all(failed.map(|(node, _)| self.send(*node, forget))).await;
        }
    }

    /// Loads a declaration beside the stored one.
    pub(crate) async fn load_on_trial(&self, declaration: &Declaration) -> Result<Trial, ModelError> {
        let _placing = self.placing.lock().await;
        let reports = self.reports(now()).await;
        let plan = self.place(declaration, Purpose::Try, Priority::Fast, &reports).await;
        trial(declaration, plan, &reports)
    }

    /// Keeps the pinned models loaded and the drained nodes empty while this core is the first one. Never returns.
    pub(crate) async fn maintain(self) {
        let store = Store::new(&MODELS, self.kv.clone(), self.cluster.clone());
        loop {
            tick(MAINTENANCE_INTERVAL).await;
            if protocol::coordinators(&self.cluster).first() != Some(&self.cluster.node()) {
                continue;
            }

            let declarations = stored::list(&store).await.unwrap_or_default();
            if declarations.is_empty() || drill::is_active(&self.kv).await.unwrap_or(true) {
                continue;
            }

            for Declaration { spec, .. } in declarations.iter().filter(|declaration| declaration.spec.pinned) {
                if let Err(error) = self.refresh(&spec.name, Priority::Fast).await {
                    tracing::debug!(model = spec.name, %error, "pinned model can't be checked");
                }
            }

            if self.kv.list(keys::DRAINED).await.is_ok_and(|nodes| !nodes.is_empty()) {
                for declaration in &declarations {
                    Box::pin(self.evacuate(declaration)).await;
                }
            }
        }
    }

    async fn evacuate(&self, declaration: &Declaration) {
        let model = &declaration.spec.name;
        let reports = self.reports(now() - REFRESH_AGE_MAX).await;
        match placement::evacuation(declaration, &reports.by_node) {
            Evacuation::Stay => {}
            Evacuation::Move => {
                if let Err(error) = self.refresh(model, Priority::Fast).await {
                    tracing::debug!(model, %error, "model can't leave a drained node");
                }
            }
            Evacuation::Unload(nodes) => {
                tracing::debug!(%model, ?nodes, "idle model leaves drained nodes, and loads at its next request");
                let unload = Control::Unload { model: model.clone(), build: Some(declaration.build.clone()) };
                for node in nodes {
                    self.send(node, &unload).await;
                }
            }
        }
    }

    async fn read(&self, model: &str) -> Result<Declaration, ModelError> {
        let read = tiebeam_world::timeout(READ_TIMEOUT, Declaration::get(&self.kv, model)).await;
        read.map_err(|_| ModelErrorKind::Unavailable.because("the key store doesn't answer"))?
    }

    async fn place(&self, declaration: &Declaration, purpose: Purpose, priority: Priority, reports: &Reports) -> Plan {
        let plan = placement::plan(declaration, purpose, &reports.by_node);
        let model = &declaration.spec.name;
        let build = &declaration.build;
        if !plan.load.is_empty() || !plan.unload.is_empty() {
            let Plan { load, unload, .. } = &plan;
            tracing::debug!(%model, %build, ?purpose, ?load, ?unload, "asking nodes to load or unload replicas");
        }

        let is_trial = purpose == Purpose::Try;
        let unload =
            |build: &String| Control::Unload { model: declaration.spec.name.clone(), build: Some(build.clone()) };
        let load = Control::Load { declaration: declaration.clone(), priority, is_trial };

        let unloads: Vec<_> = plan.unload.iter().map(|(node, build)| (*node, unload(build))).collect();
        join_all(unloads.iter().map(|(node, unload)| self.send(*node, unload))).await;
        join_all(plan.load.iter().map(|node| self.send(*node, &load))).await;
        *self.reports.lock().await = None;
        plan
    }

    /// The next plan repeats a request that is lost.
    async fn send(&self, node: NodeId, request: &Control) {
        if let Err(error) = control::ask::<()>(&self.cluster, node, request, REPLY_TIMEOUT).await {
            tracing::debug!(%node, %error, "node didn't take a request about a model");
        }
    }

    async fn reports(&self, since: Instant) -> Arc<Reports> {
        let mut last = self.reports.lock().await;
        if let Some((_, reports)) = last.as_ref().filter(|(at, _)| *at > since) {
            return Arc::clone(reports);
        }

        let began = now();
        lock(&self.silent_since).retain(|_, since| began.since(*since) < SILENT_FOR);
        let timeout = |node| if lock(&self.silent_since).contains_key(&node) { SILENT_TIMEOUT } else { REPLY_TIMEOUT };
        let reports = Arc::new(control::reports(&self.cluster, timeout).await.with_drains(&self.kv).await);

        let mut silent_since = lock(&self.silent_since);
        let since = |node: &NodeId| (*node, silent_since.get(node).copied().unwrap_or_else(now));
        *silent_since = reports.unanswered.iter().map(|(node, _)| since(node)).collect();
        let (_, reports) = last.insert((began, reports));
        Arc::clone(reports)
    }
}

/// Fails if the model may fit on a node that gave no report, so that the caller asks again.
fn trial(declaration: &Declaration, plan: Plan, reports: &Reports) -> Result<Trial, ModelError> {
    if plan.replicas.is_empty() {
        let reason = placement::explain(declaration, Purpose::Try, &reports.by_node);
        tracing::debug!(model = %declaration.spec.name, %reason, "model gets no replica for its trial");
        let Some((_, silent)) = reports.unanswered.first() else { return Ok(Err(reason)) };
        return Err(ModelErrorKind::Unavailable.because(format!("{} doesn't answer, and {reason}", silent.node)));
    }
    let name = |node| reports.by_node.iter().find(|(id, _)| *id == node).map(|(_, report)| report.node.clone());
    Ok(Ok(plan.replicas.into_iter().map(|(node, replica)| (name(node).unwrap_or_default(), replica)).collect()))
}

/// Fails if the model may be on a node that gave no report, so that callers keep the locations which they have.
fn location(mut declaration: Declaration, plan: &Plan, reports: &Reports) -> Result<Location, ModelError> {
    if let Some((_, silent)) = reports.unanswered.first().filter(|_| plan.replicas.is_empty()) {
        let reason = format!("{} doesn't answer, and no other node can load it", silent.node);
        return Err(ModelErrorKind::Unavailable.because(reason));
    }

    let replicas = plan.replicas.iter().map(|(node, report)| Replica {
        node: *node,
        is_ready: report.state == ModelReplicaState::Ready,
        requests: report.requests,
    });
    let replicas = match replicas.collect::<Vec<_>>() {
        none if none.is_empty() => Err(placement::explain(&declaration, Purpose::Serve, &reports.by_node)),
        replicas => Ok(replicas),
    };
    if let Err(reason) = &replicas {
        tracing::debug!(model = %declaration.spec.name, %reason, "model gets no replica");
    }

    // Callers don't need these keys, and those of an earlier release would refuse them.
    declaration.spec.placement = PlacementSpec::default();
    declaration.spec.env.clear();
    Ok(Location { declaration, replicas })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn trial_is_refused_for_good_only_if_all_nodes_have_answered() {
        let spec = json!({ "name": "m", "task": "chat", "memory": "1KiB" });
        let declaration = json!({ "build": "new", "load_ms": 0, "by": "", "at_ms": 0, "spec": spec });
        let declaration: Declaration = serde_json::from_value(declaration).unwrap();
        let mut reports = Reports::default();
        assert_eq!(trial(&declaration, Plan::default(), &reports).unwrap().unwrap_err(), placement::NO_NODE);
        let silent = serde_json::from_value(json!({ "node": "edge-2", "reason": "timeout" })).unwrap();
        reports.unanswered.push((NodeId(2), silent));
        assert_eq!(trial(&declaration, Plan::default(), &reports).unwrap_err().kind(), ModelErrorKind::Unavailable);
    }
}
