//! The keys, and the invariants of the changes that are stored.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::{Assignment, AssignmentId, Cause, Change, Deployment, Resources};
use tiebeam_wire::{Instant, NodeId};

use super::agent::Agent;
use super::processes::Processes;

/// How long the planner may act on what was true before a fault or a command.
pub(super) const NOTICED_WITHIN: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(crate) struct Store {
    pub(crate) deployments: BTreeMap<String, Stored>,
    /// The assignments that were allowed to start.
    pub(crate) starts: Vec<(Instant, Assignment)>,
    pub(crate) changed_at: Instant,
    /// Counts the changes of deployments and of the fence.
    pub(super) revision: u64,
    /// The specs of each deployment, from version 1 on.
    specs: BTreeMap<String, Vec<ServiceSpec>>,
    /// The assignments of each node, and how often they have changed.
    nodes: BTreeMap<NodeId, (BTreeMap<AssignmentId, Assignment>, u64)>,
    /// The node on which each instance with data has started, until its release is complete.
    data: BTreeMap<(String, u32), NodeId>,
    fence: u64,
}

pub(crate) struct Stored {
    pub(crate) record: Deployment,
    pub(super) revision: u64,
    scaled_at: Instant,
}

impl Store {
    pub(crate) fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.nodes.values().flat_map(|(assignments, _)| assignments.values())
    }

    pub(crate) fn of(&self, node: NodeId) -> impl Iterator<Item = &Assignment> {
        self.nodes.get(&node).into_iter().flat_map(|(assignments, _)| assignments.values())
    }

    pub(crate) fn spec(&self, name: &str, version: u64) -> &ServiceSpec {
        &self.specs[name][version as usize - 1]
    }

    pub(super) fn changes_of(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |(_, changes)| *changes)
    }

    pub(super) fn raise_fence(&mut self) -> u64 {
        self.revision += 1;
        self.fence = self.revision;
        self.fence
    }

    pub(super) fn apply(&mut self, spec: ServiceSpec, now: Instant) {
        let specs = self.specs.entry(spec.name.clone()).or_default();
        let Some(mut record) = self.deployments.get(&spec.name).map(|stored| stored.record.clone()) else {
            *specs = vec![spec.clone()];
            return self.put(Deployment::new(spec, "test", 0), now);
        };
        specs.extend(record.apply(spec, "test", 0).expect("it isn't deleted").map(|version| version.spec));
        self.put(record, now);
    }

    pub(super) fn restart(&mut self, name: &str, now: Instant) {
        let mut record = self.deployments[name].record.clone();
        let version = record.restart("test", 0).expect("it isn't deleted");
        self.specs.entry(name.to_owned()).or_default().push(version.spec);
        self.put(record, now);
    }

    pub(super) fn put(&mut self, record: Deployment, now: Instant) {
        for (number, location) in self.deployments.get(&record.name).iter().flat_map(|stored| &stored.record.data) {
            if location.is_released && record.data.get(number).is_none_or(|next| !next.is_released) {
                self.data.remove(&(record.name.clone(), *number));
            }
        }
        let unscaled = self.deployments.get(&record.name).filter(|stored| stored.record.count() == record.count());
        let scaled_at = unscaled.map_or(now, |stored| stored.scaled_at);
        self.revision += 1;
        self.changed_at = now;
        self.deployments.insert(record.name.clone(), Stored { record, revision: self.revision, scaled_at });
    }

    pub(super) fn write(&mut self, fence: u64, change: Change, agents: &[Agent], processes: &Processes, now: Instant) {
        let has = |name: &str, revision| self.deployments.get(name).is_some_and(|stored| stored.revision == revision);
        match change {
            _ if fence != self.fence => {}
            Change::Update { revision, deployment } if has(&deployment.name, revision) => self.put(*deployment, now),
            Change::Remove { revision, name } if has(&name, revision) => {
                assert!(self.assignments().all(|it| it.deployment != name), "{name} is removed with assignments");
                self.deployments.remove(&name);
                self.revision += 1;
            }
            Change::Update { .. } | Change::Remove { .. } => {}
            Change::Assign(assignment) if assignment.run().is_some() => {
                self.node(assignment.node, now).insert(assignment.id, assignment);
            }
            Change::Assign(assignment) => {
                self.node(assignment.node, now).insert(assignment.id, assignment.clone());
                if !assignment.is_waiting {
                    self.check_start(&assignment, &agents[assignment.node.0 as usize]);
                    self.check_data(&assignment);
                    self.starts.push((now, assignment));
                }
            }
            Change::Amend(assignment) => {
                let stored = self.node(assignment.node, now).insert(assignment.id, assignment);
                assert!(stored.is_some(), "the planner changes what isn't stored");
            }
            Change::Unassign(assignment) => {
                let stored = self.node(assignment.node, now).remove(&assignment.id);
                assert_eq!(stored.as_ref(), Some(&assignment), "the planner deletes what isn't stored");
                if assignment.run().is_none() {
                    self.check_stop(&assignment, &agents[assignment.node.0 as usize], processes, now);
                }
            }
        }
    }

    fn node(&mut self, node: NodeId, now: Instant) -> &mut BTreeMap<AssignmentId, Assignment> {
        let (assignments, changes) = self.nodes.entry(node).or_default();
        *changes += 1;
        self.changed_at = now;
        assignments
    }

    /// No node is over its capacity, and constraints hold.
    fn check_start(&self, assignment: &Assignment, agent: &Agent) {
        let reserved: Resources = self.of(agent.id).filter(|it| !it.is_waiting).map(|it| it.resources).sum();
        assert!(reserved.fits(agent.profile.capacity), "{assignment:?} exceeds the capacity: {reserved:?}");
        let awaiting = self.deployments.get(&assignment.deployment).map(|it| &it.record.awaiting_pre_deploy);
        assert!(awaiting.is_none_or(|it| !it.contains(&assignment.version)), "{assignment:?} starts too early");
        let spec = self.spec(&assignment.deployment, assignment.version);
        assert!(agent.suits(spec) && assignment.resources == Resources::of(spec), "{assignment:?} breaks a constraint");
    }

    /// An instance with data always starts on the same node.
    fn check_data(&mut self, assignment: &Assignment) {
        if self.spec(&assignment.deployment, assignment.version).has_state() {
            let node = self.data.entry((assignment.deployment.clone(), assignment.instance)).or_insert(assignment.node);
            assert_eq!(*node, assignment.node, "{assignment:?} leaves its data behind");
        }
    }

    /// No decision lowers the healthy count, except for the reasons that the contract names.
    fn check_stop(&self, stopped: &Assignment, agent: &Agent, processes: &Processes, now: Instant) {
        let Some(Stored { record, scaled_at, .. }) = self.deployments.get(&stopped.deployment) else { return };
        let suits = agent.suits(&record.target.spec);
        let is_wanted = record.count().map_or(suits && !agent.may_have_drained, |count| stopped.instance < count);
        let is_plain =
            is_wanted && !record.is_deleted && !stopped.is_exclusive && now.since(*scaled_at) > NOTICED_WITHIN;
        if is_plain && agent.is_steady(now) && processes.is_only_healthy_one(stopped, now) {
            let successors = self
                .assignments()
                .filter(|it| (it.instance, &it.deployment) == (stopped.instance, &stopped.deployment));
            let successors = Vec::from_iter(successors);
            let is_released = record.data.get(&stopped.instance).is_some_and(|location| location.is_released);
            let stops_first = successors.iter().any(|it| {
                it.is_exclusive || it.cause == Cause::UpdateWithoutRoom || it.terms.has_state && it.node == stopped.node
            });
            let is_surplus = record.count().is_none()
                && self.of(agent.id).any(|it| it.deployment == stopped.deployment && it.instance != stopped.instance);
            let is_misplaced = !agent.suits(self.spec(&stopped.deployment, stopped.version));
            assert!(
                stops_first || is_surplus || is_misplaced || is_released,
                "{now:?}: {stopped:?} stops before one of {successors:?} is healthy"
            );
        }
    }
}
