use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{ChildError, ChildSpec};
use tiebeam_deployments::{Assignment, AssignmentId, CommandReport, InstanceReport};
use tiebeam_subsystem::{Subtree, uninterrupted};
use tiebeam_world::{lock, timeout};

use crate::assignment_file::Assigned;
use crate::host::Host;
use crate::instance::{Instance, Phase};
use crate::prefetch::Prefetch;
use crate::recovery;
use crate::runner::Runner;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How much longer than an instance's own timeouts a node waits for it, in case the tree is suspended.
const STOP_MARGIN: Duration = Duration::from_secs(10);

/// The instances of this node, each with a child in the tree.
pub(crate) struct Instances {
    pub(crate) host: Arc<Host>,
    /// Set when the node begins to stop.
    pub(crate) is_draining: AtomicBool,
    by_id: Mutex<BTreeMap<AssignmentId, Arc<Instance>>>,
    prefetches: Mutex<BTreeMap<AssignmentId, Prefetch>>,
    /// Held during a change of the tree, which may outlive the process that began it.
    changing: tokio::sync::Mutex<()>,
}

impl Instances {
    pub(crate) fn new(host: Host) -> Self {
        Self {
            host: Arc::new(host),
            is_draining: AtomicBool::new(false),
            by_id: Mutex::default(),
            prefetches: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<Instance>> {
        lock(&self.by_id).values().cloned().collect()
    }

    pub(crate) fn reports(&self) -> Vec<InstanceReport> {
        self.all().iter().filter(|instance| !instance.is_command()).map(|instance| instance.report()).collect()
    }

    pub(crate) fn command_reports(&self) -> Vec<CommandReport> {
        self.all().iter().filter_map(|instance| instance.command_report()).collect()
    }

    pub(crate) fn prefetch_reports(&self) -> Vec<InstanceReport> {
        lock(&self.prefetches).values().map(Prefetch::report).collect()
    }

    /// Keeps the children of `branch` in line with the assignments. Never returns.
    pub(crate) async fn follow(self: Arc<Self>, branch: Subtree) {
        let mut assignments = self.host.assignments.subscribe();
        let mut changes = self.host.changes.subscribe();
        loop {
            let instances = Arc::clone(&self);
            let branch = branch.clone();
            if let Err(error) = uninterrupted(async move { instances.update(&branch).await }).await {
                tracing::warn!(%error, "can't add an instance to the supervision tree: trying again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
                continue;
            }
            tokio::select! {
                _ = assignments.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Starts no more instances. Those that run stay until [`stop_all`](Self::stop_all).
    pub(crate) async fn drain(&self) {
        let _changing = self.changing.lock().await;
        tracing::debug!("the node is stopping, so it starts no more instances");
        self.is_draining.store(true, Ordering::Relaxed);
        self.host.changes.send_replace(());
    }

    /// Stops all instances at once, and waits until they have ended.
    pub(crate) async fn stop_all(&self) {
        lock(&self.prefetches).clear();
        let all = self.all();
        for instance in &all {
            instance.advance(Phase::Stopping);
        }
        futures::future::join_all(all.iter().map(|instance| wait_until_stopped(instance))).await;
    }

    async fn update(&self, branch: &Subtree) -> Result<(), ChildError> {
        let _changing = self.changing.lock().await;
        recovery::recover(&self.host).await;
        let Some((wanted, new)) = self.compare() else { return Ok(()) };

        for instance in self.all() {
            // A command that the node's stop has ended stays in the reports, so that the orchestrator learns of that.
            let is_unreported = instance.is_command() && wanted.contains(&instance.assignment.id);
            if instance.phase() == Phase::Stopped && !is_unreported {
                self.remove(branch, &instance).await?;
            } else if !wanted.contains(&instance.assignment.id) {
                if instance.phase() < Phase::Stopping {
                    tracing::debug!(%instance, "instance stops, because its assignment is gone");
                }
                instance.advance(Phase::Stopping);
            }
        }
        lock(&self.prefetches).retain(|id, _| wanted.contains(id));

        for assigned in new.into_iter().filter(|_| !self.is_draining.load(Ordering::Relaxed)) {
            let id = assigned.assignment.id;
            if assigned.assignment.is_waiting {
                let start = || Prefetch::start(Instance::new(Arc::clone(&self.host), assigned));
                lock(&self.prefetches).entry(id).or_insert_with(start);
                continue;
            }

            // The end of the other one is a change, which leads here again.
            if self.all().iter().any(|other| other.phase() >= Phase::Stopping && other.has_state_of(&assigned)) {
                let Assignment { deployment, instance, .. } = &assigned.assignment;
                tracing::debug!(%deployment, instance, "instance waits until a stopping one has freed its data");
                continue;
            }

            let instance = Arc::new(Instance::new(Arc::clone(&self.host), assigned));
            let Assignment { version, cause, .. } = &instance.assignment;
            tracing::debug!(%instance, assignment = %id, version, ?cause, "starting an instance for a new assignment");

            let prefetch = lock(&self.prefetches).remove(&id);
            if let Some(prefetch) = prefetch {
                prefetch.hand_over(&instance);
            }

            let supervisor = branch.find_or_add_subtree(&instance.assignment.deployment).await?;
            supervisor.add(ChildSpec::actor::<Runner>(instance.child_id(), Arc::clone(&instance))).await?;
            lock(&self.by_id).insert(id, instance);
            self.host.changes.send_replace(());
        }
        Ok(())
    }

    /// Returns the ids of all assignments, and the assignments that have no instance; `None` while they are unknown.
    /// The other instances get their assignments as they are now.
    fn compare(&self) -> Option<(BTreeSet<AssignmentId>, Vec<Assigned>)> {
        let file = self.host.assignments.borrow();
        let by_id = lock(&self.by_id);
        let assigned = &file.as_ref()?.assigned;

        for assigned in assigned.iter().filter(|assigned| assigned.assignment.module.is_some()) {
            if let Some(instance) = by_id.get(&assigned.assignment.id) {
                instance.reassign(assigned);
            }
        }

        let new = assigned.iter().filter(|assigned| !by_id.contains_key(&assigned.assignment.id));
        Some((assigned.iter().map(|assigned| assigned.assignment.id).collect(), new.cloned().collect()))
    }

    async fn remove(&self, branch: &Subtree, instance: &Instance) -> Result<(), ChildError> {
        let deployment = &instance.assignment.deployment;
        branch.find_or_add_subtree(deployment).await?.remove(&instance.child_id()).await;
        lock(&self.by_id).remove(&instance.assignment.id);

        if self.all().iter().all(|other| other.assignment.deployment != *deployment) {
            branch.remove(deployment).await;
            #[cfg(feature = "wasm")]
            self.host.modules.forget(deployment);
        }
        self.host.changes.send_replace(());
        Ok(())
    }
}

async fn wait_until_stopped(instance: &Instance) {
    let limit = instance.stop_timeout() * 2 + crate::handover::STORE_TIMEOUT + STOP_MARGIN;
    if timeout(limit, instance.reached(Phase::Stopped)).await.is_err() {
        tracing::debug!(%instance, ?limit, "instance hasn't stopped in time: waiting once more, after its calls");
        drop(instance.finishing_calls.lock().await);
        let _ = timeout(limit, instance.reached(Phase::Stopped)).await;
    }
}
