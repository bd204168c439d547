//! The assignments of one deployment, and their sums on the nodes.

use tiebeam_wire::Instant;

use super::allocation::{Allocation, Health};
use super::commands::Commands;
use super::hosts::Hosts;
use crate::assignment::{Assignment, Cause, ModuleAssignment};
use crate::change::Change;
use crate::deployment::Deployment;

/// The allocations of each instance number, the oldest first. The newest one replaces the others.
#[derive(Debug, Default)]
pub(super) struct Instances {
    by_number: Vec<Vec<Allocation>>,
    /// For each node, the number of instances whose newest allocation is there.
    by_host: Vec<u32>,
    /// The assignments of commands, which count for nothing above.
    pub(super) commands: Commands,
}

impl Instances {
    /// Returns a number above that of every instance.
    pub(super) const fn end(&self) -> u32 {
        self.by_number.len() as u32
    }

    pub(super) fn of(&self, number: u32) -> &[Allocation] {
        self.by_number.get(number as usize).map_or(&[], Vec::as_slice)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Allocation> + Clone {
        self.by_number.iter().flatten()
    }

    /// Returns the newest allocation of each instance.
    pub(super) fn newest(&self) -> impl Iterator<Item = &Allocation> + Clone {
        self.by_number.iter().filter_map(|allocations| allocations.last())
    }

    pub(super) fn on(&self, host: usize) -> u32 {
        self.by_host.get(host).copied().unwrap_or(0)
    }

    pub(super) fn observe(&mut self, hosts: &Hosts, deployment: &Deployment, now: Instant) {
        for allocation in self.by_number.iter_mut().flatten() {
            allocation.observe(&hosts[allocation.host], deployment, now);
        }
    }

    /// Adds a stored assignment, which must be newer than the others of its instance.
    pub(super) fn restore(&mut self, assignment: Assignment, hosts: &mut Hosts, now: Instant) {
        let host = hosts.index_of(assignment.node, now);
        if assignment.run().is_some() {
            return self.commands.add(assignment, now);
        }
        if !assignment.is_waiting {
            hosts[host].note_start(&assignment);
        }
        self.push(Allocation::new(assignment, host), hosts);
    }

    /// Adds a new assignment that waits. The caller stores it.
    pub(super) fn reserve(&mut self, assignment: Assignment, host: usize, hosts: &mut Hosts) {
        let mut allocation = Allocation::new(assignment, host);
        allocation.health = Health::Waiting;
        self.push(allocation, hosts);
    }

    /// Ends the wait of the newest allocation of an instance.
    pub(super) fn start(&mut self, number: u32, hosts: &mut Hosts, changes: &mut Vec<Change>) {
        let Some(allocation) = self.by_number[number as usize].last_mut() else { return };
        allocation.assignment.is_waiting = false;
        allocation.health = Health::Pending;
        allocation.forgiven_restarts = Some(0);
        hosts[allocation.host].note_start(&allocation.assignment);
        changes.push(Change::Assign(allocation.assignment.clone()));
    }

    /// Changes the version of the only allocation of an instance, which reserves the same resources.
    pub(super) fn upgrade(&mut self, number: u32, version: u64, module: ModuleAssignment) -> Change {
        let allocation = &mut self.by_number[number as usize][0];
        let mut upgraded =
            Assignment { version, module: Some(module), cause: Cause::Update, ..allocation.assignment.clone() };
        upgraded.terms.is_proven = module.canary_percent.is_none();
        *allocation = Allocation::new(upgraded.clone(), allocation.host);
        allocation.health = Health::Pending;
        Change::Assign(upgraded)
    }

    /// Adds to the terms what the record has learnt since. Before a restart, a tag may move and data may get lost.
    pub(super) fn amend(&mut self, hosts: &Hosts, deployment: &Deployment, changes: &mut Vec<Change>) {
        for allocation in self.by_number.iter_mut().flatten() {
            let Assignment { instance, version, node, .. } = allocation.assignment;
            let mut terms = allocation.assignment.terms.clone();
            if let Some(pinned) = deployment.image_digests.get(&version)
                && allocation.resolved_digest(&hosts[allocation.host]) == Some(pinned)
            {
                terms.image_digest = Some(pinned.clone());
            }
            terms.expects_data |= deployment.expects_data(instance, version, node);
            if terms != allocation.assignment.terms {
                allocation.assignment.terms = terms;
                changes.push(Change::Amend(allocation.assignment.clone()));
            }
        }
    }

    /// Removes the allocation at `index` of an instance.
    pub(super) fn remove(&mut self, number: u32, index: usize, hosts: &mut Hosts, now: Instant) -> Change {
        self.uncount_newest(number, hosts);
        let Allocation { assignment, host, .. } = self.by_number[number as usize].remove(index);
        self.count_newest(number, hosts);
        let host = &mut hosts[host];
        host.booked.assignments -= 1;
        host.booked.reserved = host.booked.reserved - assignment.resources;
        if !assignment.is_waiting {
            host.note_stop(&assignment, now);
        }
        Change::Unassign(assignment)
    }

    /// Removes all allocations of an instance.
    pub(super) fn clear(&mut self, number: u32, hosts: &mut Hosts, now: Instant, changes: &mut Vec<Change>) {
        for index in (0..self.of(number).len()).rev() {
            changes.push(self.remove(number, index, hosts, now));
        }
    }

    /// Removes the instances from number `count` on.
    pub(super) fn truncate(&mut self, count: u32, hosts: &mut Hosts, now: Instant, changes: &mut Vec<Change>) {
        (count..self.end()).rev().for_each(|number| self.clear(number, hosts, now, changes));
        self.by_number.truncate(count as usize);
    }

    fn push(&mut self, allocation: Allocation, hosts: &mut Hosts) {
        let number = allocation.assignment.instance;
        self.by_number.resize_with(self.by_number.len().max(number as usize + 1), Vec::new);
        self.by_host.resize(hosts.len(), 0);
        let booked = &mut hosts[allocation.host].booked;
        booked.assignments += 1;
        booked.reserved = booked.reserved + allocation.assignment.resources;
        self.uncount_newest(number, hosts);
        self.by_number[number as usize].push(allocation);
        self.count_newest(number, hosts);
    }

    fn count_newest(&mut self, number: u32, hosts: &mut Hosts) {
        hosts.raise_revision();
        if let Some(newest) = self.by_number[number as usize].last() {
            self.by_host[newest.host] += 1;
            let booked = &mut hosts[newest.host].booked;
            booked.staying += 1;
            booked.staying_reserved = booked.staying_reserved + newest.assignment.resources;
        }
    }

    fn uncount_newest(&mut self, number: u32, hosts: &mut Hosts) {
        if let Some(newest) = self.by_number[number as usize].last() {
            self.by_host[newest.host] -= 1;
            let booked = &mut hosts[newest.host].booked;
            booked.staying -= 1;
            booked.staying_reserved = booked.staying_reserved - newest.assignment.resources;
        }
    }
}
