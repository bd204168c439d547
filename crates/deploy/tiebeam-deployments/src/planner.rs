//! Decides where, how many and which version of the instances of all deployments run.

mod allocation;
mod autoscaler;
mod commands;
mod host;
mod hosts;
mod instances;
mod pass;
mod placement;
mod stop;
mod tokens;
mod tracked;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_api::deployment::{DeploymentDetails, DeploymentState, DeploymentView, HostView};
use tiebeam_wire::{Instant, NodeId};

pub use self::autoscaler::{Lag, SCALE_DOWN_AFTER};
use self::hosts::Hosts;
use self::instances::Instances;
use self::pass::Pass;
pub use self::tokens::{StoredToken, TokenChange, TokenEnd, Tokens};
use self::tracked::Tracked;
use crate::assignment::Assignment;
use crate::change::Change;
use crate::deployment::{Deployment, Scaling};
use crate::report::Report;

/// The pause between two calls of [`Planner::step`].
pub const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// The pause between two searches for a more even spread.
const BALANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The decisions of the orchestrator, without IO.
///
/// The planner is the only writer of assignments, and assumes that its changes of them were stored. It acts on a change
/// of a deployment, also on its own, only once it is given the stored record.
#[derive(Debug)]
pub struct Planner {
    hosts: Hosts,
    deployments: BTreeMap<String, Tracked>,
    /// The instances of deployments that have no record, or whose record hasn't been given yet.
    orphans: BTreeMap<String, Instances>,
    /// The deployments whose records can't be read. Their orphans stay where they are.
    frozen: BTreeSet<String>,
    /// What all deployments wait for while none gets instances.
    pause: Option<&'static str>,
    next_balance: Instant,
}

/// A consumer group whose lag decides the count of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LagSource {
    /// The name of the deployment.
    pub deployment: String,
    /// The topic in `scale.topic`. The lags of its partitions are added up.
    pub topic: String,
    /// The consumer group in `scale.group`, whose committed offsets the lag counts from.
    pub group: String,
}

impl Planner {
    /// Makes a planner from all stored assignments. `fence` must exceed that of every planner before.
    ///
    /// All deployments must be [set](Self::set_deployments) before the first step, which stops the instances of others.
    #[must_use]
    pub fn new(fence: u64, assignments: Vec<Assignment>, now: Instant) -> Self {
        let mut planner = Self {
            hosts: Hosts::new(now),
            deployments: BTreeMap::new(),
            orphans: BTreeMap::new(),
            frozen: BTreeSet::new(),
            pause: None,
            next_balance: now,
        };
        planner.reload(fence, assignments, now);
        planner
    }

    /// Replaces the assignments with the stored ones, after a write has failed or its outcome is unknown.
    pub fn reload(&mut self, fence: u64, mut assignments: Vec<Assignment>, now: Instant) {
        self.hosts.clear_assignments(fence);
        self.orphans.clear();
        self.deployments.values_mut().for_each(|tracked| tracked.instances = Instances::default());
        assignments.sort_by_key(|assignment| assignment.id);
        for assignment in assignments {
            let instances = match self.deployments.get_mut(&assignment.deployment) {
                Some(tracked) => &mut tracked.instances,
                None => self.orphans.entry(assignment.deployment.clone()).or_default(),
            };
            instances.restore(assignment, &mut self.hosts, now);
        }
        self.hosts.find_stopping(now);
    }

    /// Sets all stored deployments, each with the revision of its key.
    pub fn set_deployments(&mut self, deployments: impl IntoIterator<Item = (Deployment, u64)>) {
        let mut gone: BTreeSet<String> = self.deployments.keys().cloned().collect();
        for (deployment, revision) in deployments {
            gone.remove(&deployment.name);
            self.set_deployment(deployment, revision);
        }
        for name in &gone {
            self.remove_deployment(name);
        }
    }

    /// Sets one stored deployment with the revision of its key, unless a later revision is known.
    pub fn set_deployment(&mut self, deployment: Deployment, revision: u64) {
        self.frozen.remove(&deployment.name);
        match self.deployments.get_mut(&deployment.name) {
            Some(tracked) => tracked.set_record(deployment, revision),
            None => {
                let instances = self.orphans.remove(&deployment.name).unwrap_or_default();
                self.deployments.insert(deployment.name.clone(), Tracked::new(deployment, revision, instances));
            }
        }
    }

    /// Forgets a deployment whose key was deleted.
    pub fn remove_deployment(&mut self, name: &str) {
        self.frozen.remove(name);
        self.orphans.extend(self.deployments.remove_entry(name).map(|(name, tracked)| (name, tracked.instances)));
    }

    /// Leaves the instances of a deployment as they are until it is set or removed, since its record can't be read.
    pub fn freeze_deployment(&mut self, name: &str) {
        self.remove_deployment(name);
        self.frozen.insert(name.to_owned());
    }

    /// Begins or ends a pause in which deployments can only be deleted. Their views say that they wait for `pause`.
    pub const fn set_pause(&mut self, pause: Option<&'static str>) {
        self.pause = pause;
    }

    /// Sets the nodes that an administrator has drained.
    pub fn set_drained(&mut self, nodes: BTreeSet<NodeId>) {
        self.hosts.set_drained(nodes);
    }

    /// Stops expecting the nodes that are back with a program without an agent. A later report undoes this.
    pub fn retire_hosts(&mut self, lacks_agent: impl Fn(NodeId) -> bool) {
        self.hosts.retire(lacks_agent);
    }

    /// Takes the report of an agent, unless a later one has overtaken it.
    pub fn report(&mut self, report: Report, now: Instant) {
        self.hosts.report(report, now, |name| {
            if let Some(tracked) = self.deployments.get_mut(name) {
                tracked.due = now;
            }
        });
    }

    /// Notes that a call waits for a deployment, and returns whether that scales by load and so will have an instance.
    pub fn wake(&mut self, name: &str, now: Instant) -> bool {
        let Some(tracked) = self.deployments.get_mut(name) else { return false };
        tracked.autoscaler.note_activity(now);
        tracked.due = now;
        matches!(tracked.record.scaling, Scaling::ByLoad { .. }) && !tracked.record.is_deleted
    }

    /// Returns the consumer groups whose lag should be [set](Self::set_lag) every second.
    #[must_use]
    pub fn lag_sources(&self) -> Vec<LagSource> {
        let source = |(name, tracked): (&String, &Tracked)| {
            let Scaling::ByLoad { scale, .. } = &tracked.record.scaling else { return None };
            Some(LagSource { deployment: name.clone(), topic: scale.topic.clone()?, group: scale.group.clone()? })
        };
        self.deployments.iter().filter_map(source).collect()
    }

    /// Sets the lag of a deployment's consumer group. While no recent lag is known, the count stays as it is.
    pub fn set_lag(&mut self, name: &str, lag: Lag, now: Instant) {
        if let Some(tracked) = self.deployments.get_mut(name) {
            tracked.autoscaler.set_lag(lag, now);
        }
    }

    /// Returns the changes that are due. Each beginning of the list is safe to store without the rest.
    ///
    /// While nothing happens, this takes time in proportion to the number of nodes plus that of deployments.
    pub fn step(&mut self, now: Instant) -> Vec<Change> {
        let mut changes = Vec::new();
        let have_hosts_changed = self.hosts.tick(now);
        for (_, mut instances) in self.orphans.extract_if(.., |name, _| !self.frozen.contains(name)) {
            instances.truncate(0, &mut self.hosts, now, &mut changes);
            instances.commands.retain(|_| false, &mut changes);
        }

        let due = self.deployments.iter().filter(|(_, tracked)| have_hosts_changed || tracked.due <= now);
        let due = due.filter(|(_, tracked)| self.pause.is_none() || tracked.record.is_deleted);
        let due: Vec<String> = due.map(|(name, _)| name.clone()).collect();
        for name in due {
            let foreign_volumes = self.foreign_volumes(&self.deployments[&name]);
            if let Some(tracked) = self.deployments.get_mut(&name) {
                tracked.foreign_volumes = foreign_volumes;
                Pass::new(tracked, &mut self.hosts, now, &mut changes).reconcile();
            }
        }

        if now >= self.next_balance && self.pause.is_none() && self.hosts.is_informed() {
            self.next_balance = now + BALANCE_INTERVAL;
            let mut moving = vec![false; self.hosts.len()];
            self.deployments.values().flat_map(|tracked| &tracked.moving).for_each(|host| moving[*host] = true);
            for tracked in self.deployments.values_mut() {
                if tracked.may_balance && tracked.balanced_at != Some(self.hosts.revision()) {
                    Pass::new(tracked, &mut self.hosts, now, &mut changes).balance(&mut moving);
                }
            }
        }
        changes
    }

    /// Returns whether the planner still waits for the first reports, so that its views are incomplete.
    #[must_use]
    pub fn is_warming_up(&self, now: Instant) -> bool {
        self.hosts.is_warming_up(now)
    }

    /// Describes all deployments, in the order of their names.
    #[must_use]
    pub fn views(&self) -> Vec<DeploymentView> {
        self.deployments.values().map(|tracked| self.with_pause(view::deployment(tracked, &self.hosts))).collect()
    }

    /// Describes a deployment with its instances, but without its versions.
    #[must_use]
    pub fn details(&self, name: &str) -> Option<DeploymentDetails> {
        let mut details = view::details(self.deployments.get(name)?, &self.hosts);
        details.deployment = self.with_pause(details.deployment);
        Some(details)
    }

    fn with_pause(&self, mut view: DeploymentView) -> DeploymentView {
        if let Some(pause) = self.pause.filter(|_| view.state != DeploymentState::Deleting) {
            view.state = DeploymentState::Updating;
            pause.clone_into(&mut view.waiting_for);
        }
        view
    }

    /// Describes the nodes that have reported or have assignments, in the order of their ids.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostView> {
        self.hosts_within_reach(&|_| true)
    }

    /// As [`Planner::hosts`], but no stop relies on a node that isn't reached. The planner itself counts a silent node
    /// as lost only after seconds.
    #[must_use]
    pub fn hosts_within_reach(&self, is_reached: &dyn Fn(NodeId) -> bool) -> Vec<HostView> {
        let tracked = self.deployments.values().map(|tracked| &tracked.instances);
        let mut views = view::hosts(tracked.chain(self.orphans.values()), &self.hosts);
        let obstacles =
            self.deployments.values().filter_map(|tracked| stop::obstacle(tracked, &self.hosts, is_reached));
        for (node, obstacle) in obstacles {
            if let Some(view) = views.iter_mut().find(|view| view.node == node.0) {
                view.stop_obstacles.push(obstacle);
            }
        }
        views
    }

    /// Returns, for each volume of `tracked`, the nodes on which another deployment has it, if either doesn't share it.
    fn foreign_volumes(&self, tracked: &Tracked) -> BTreeMap<String, BTreeSet<NodeId>> {
        let mut volumes = BTreeMap::new();
        for volume in tracked.volumes() {
            let others = self.deployments.values().filter(|other| other.record.name != tracked.record.name);
            let users = others.filter(|other| other.volumes().any(|name| name == volume));
            let rivals = users.filter(|other| !tracked.shares(volume) || !other.shares(volume));
            let nodes = rivals.flat_map(Tracked::data_nodes).map(|(_, node)| node);
            volumes.insert(volume.clone(), nodes.collect());
        }
        volumes
    }
}
