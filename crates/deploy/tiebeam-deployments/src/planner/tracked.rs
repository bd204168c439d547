//! The planner's view of one deployment.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::{Instant, NodeId};

use super::allocation::Allocation;
use super::autoscaler::Autoscaler;
use super::host::Host;
use super::hosts::Hosts;
use super::instances::Instances;
use super::placement::Suitability;
use crate::deployment::Deployment;

/// A stored deployment with its assignments. The loss of the other fields only delays decisions.
#[derive(Debug)]
pub(super) struct Tracked {
    pub(super) record: Deployment,
    pub(super) revision: u64,
    /// Whether `record` has restored fields that the stored one lacks.
    pub(super) is_repaired: bool,
    pub(super) instances: Instances,
    pub(super) autoscaler: Autoscaler,
    /// The nodes that suit the target, and those that suit the fallback.
    pub(super) suitability: [Suitability; 2],
    /// For each of its volumes, the nodes on which another deployment keeps it from having that volume.
    pub(super) foreign_volumes: BTreeMap<String, BTreeSet<NodeId>>,
    /// When it needs the next pass.
    pub(super) due: Instant,
    /// The number of instances that it should have; none before the first pass over this record.
    pub(super) desired: Option<u32>,
    /// The number of instances that wait for a node, by reason.
    pub(super) unplaced: BTreeMap<String, u32>,
    /// When the planner last asked to change this revision of the record.
    pub(super) proposed_at: Option<Instant>,
    /// Since when the update can't place an instance.
    pub(super) blocked_since: Option<Instant>,
    /// Since when this planner knows that the target is on probation.
    pub(super) probation_since: Option<Instant>,
    /// Since when the failures in the record are the same.
    pub(super) failures_since: Option<Instant>,
    /// When an instance of a first version that had failed became healthy.
    pub(super) recovered_at: Option<Instant>,
    /// Whether all that it waits for are moves for the sake of balance.
    pub(super) may_balance: bool,
    /// The nodes between which such moves are in progress.
    pub(super) moving: Vec<usize>,
    /// The revision of the nodes at which no move was left.
    pub(super) balanced_at: Option<u64>,
}

impl Tracked {
    pub(super) fn new(record: Deployment, revision: u64, instances: Instances) -> Self {
        Self {
            record,
            revision,
            is_repaired: false,
            instances,
            autoscaler: Autoscaler::default(),
            suitability: Default::default(),
            foreign_volumes: BTreeMap::new(),
            due: Instant::default(),
            desired: None,
            unplaced: BTreeMap::new(),
            proposed_at: None,
            blocked_since: None,
            probation_since: None,
            failures_since: None,
            recovered_at: None,
            may_balance: false,
            moving: Vec::new(),
            balanced_at: None,
        }
    }

    /// Returns whether an allocation has a volume or a data directory. Assignments of earlier releases don't say so.
    pub(super) fn has_data(&self, allocation: &Allocation) -> bool {
        let assignment = &allocation.assignment;
        assignment.terms.has_state || self.record.version(assignment.version).is_some_and(|it| it.spec.has_state())
    }

    /// Returns the node that has the data of an instance. Its allocation knows that before the record does.
    pub(super) fn data_node(&self, number: u32) -> Option<NodeId> {
        match self.instances.of(number).iter().rfind(|allocation| self.has_data(allocation)) {
            Some(allocation) => Some(allocation.assignment.node),
            None => self.record.data.get(&number).map(|location| location.node),
        }
    }

    /// Returns the [data node](Self::data_node) of each instance number that has one.
    pub(super) fn data_nodes(&self) -> BTreeMap<u32, NodeId> {
        let stored = self.record.data.iter().map(|(number, location)| (*number, location.node));
        let allocated = self.instances.all().filter(|allocation| self.has_data(allocation));
        let mut nodes: BTreeMap<_, _> = stored.collect();
        nodes.extend(allocated.map(|allocation| (allocation.assignment.instance, allocation.assignment.node)));
        nodes
    }

    pub(super) fn is_released(&self, number: u32) -> bool {
        self.record.data.get(&number).is_some_and(|location| location.is_released)
    }

    /// Returns the node with the data of an instance, if the instance needs that node and it is down.
    pub(super) fn awaited_node(&self, number: u32, hosts: &Hosts) -> Option<NodeId> {
        let node = self.data_node(number)?;
        let needs_data = self.record.target.spec.has_state()
            || self.instances.of(number).last().is_some_and(|newest| self.has_data(newest));
        let is_down = hosts.find(node).is_none_or(|host| !hosts[host].is_up());
        (needs_data && is_down && !self.is_released(number)).then_some(node)
    }

    /// Returns the volumes that the target and the fallback mount.
    pub(super) fn volumes(&self) -> impl Iterator<Item = &String> {
        self.record.versions().flat_map(|version| &version.spec.container).flat_map(|spec| spec.volumes.keys())
    }

    /// Returns whether the target and the fallback let other instances on their node mount a volume.
    pub(super) fn shares(&self, volume: &str) -> bool {
        self.record.versions().flat_map(|version| version.spec.unshared_volumes()).all(|name| name != volume)
    }

    /// Returns whether instances may move for the sake of balance. The actors of a module would lose their states.
    pub(super) fn is_movable(&self) -> bool {
        !self.record.target.spec.has_state() && self.record.target.spec.module.is_none()
    }

    /// Returns whether an instance has recently failed on a node, which hasn't restarted since.
    pub(super) fn has_failed_on(&self, host: &Host) -> bool {
        self.record
            .failures
            .iter()
            .any(|failure| failure.node == host.id && failure.incarnation == host.report.incarnation)
    }

    pub(super) fn set_record(&mut self, stored: Deployment, revision: u64) {
        if revision <= self.revision {
            return;
        }
        let mut record = stored.clone();
        record.restore_dropped_fields(&self.record);
        self.is_repaired = record != stored;
        if (&record.target, &record.rollout) != (&self.record.target, &self.record.rollout) {
            (self.suitability, self.blocked_since) = Default::default();
            self.probation_since = None;
            self.unplaced.clear();
        }
        if record.failures != self.record.failures {
            self.failures_since = None;
        }

        // Without a desired count it looks as if it were updating, which each run of a command would cause.
        self.record.runs.clone_from(&record.runs);
        if self.record != record {
            self.desired = None;
        }

        self.record = record;
        self.revision = revision;
        (self.due, self.proposed_at, self.balanced_at) = Default::default();
    }
}
