//! Keeps one instance on each node that can run it.

use tiebeam_api::deployment::INSTANCES_MAX;

use super::{Pass, Which};
use crate::assignment::Cause;
use crate::planner::allocation::{Allocation, Health};
use crate::planner::host::Presence;

impl Pass<'_> {
    /// Removes the instances whose node needs none. A lost node keeps its instance, which may still run there.
    pub(super) fn remove_from_unsuitable_nodes(&mut self) {
        // A node has several instances if the deployment had a count before. They serve until all nodes have one.
        let is_complete = self.all().all(|allocation| !self.is_in_flight(allocation))
            && self.placement(Which::Target).candidates().all(|(host, _)| self.tracked.instances.on(host) > 0);
        for number in (0..self.tracked.instances.end()).rev() {
            let Some(newest) = self.tracked.instances.of(number).last() else { continue };
            let is_needless = self.hosts[newest.host].presence == Presence::Gone
                || self.is_evicted(newest)
                || self.is_left_behind(newest) && self.record().fallback().is_none()
                || is_complete && self.tracked.instances.on(newest.host) > 1;
            if is_needless {
                (0..self.tracked.instances.of(number).len()).rev().for_each(|index| self.unassign(number, index));
            }
        }
    }

    /// Gives each node that lacks an instance one with the number of its data, or else the lowest free number.
    pub(super) fn place_on_each_node(&mut self) {
        let nodes: Vec<usize> = self.nodes_that_need_one().collect();
        if nodes.is_empty() {
            self.note_blocked(self.placement(Which::Target).explain());
        }

        let mut free = 0;
        for host in nodes {
            if self.tracked.instances.on(host) > 0 {
                continue;
            }

            let is_vacant = |number: u32| self.tracked.instances.of(number).is_empty();
            while !is_vacant(free) || self.record().data.contains_key(&free) {
                free += 1;
            }
            let here = self.record().data.iter().filter(|(_, location)| location.node == self.hosts[host].id);
            let number = here.map(|(number, _)| *number).find(|number| is_vacant(*number)).unwrap_or(free);

            if self.tracked.is_released(number) {
                continue;
            }
            if number >= INSTANCES_MAX {
                self.note_blocked("all instance numbers are taken; release those of former nodes".to_owned());
                continue;
            }

            let placement = self.placement_of(Which::Target, number);
            if placement.obstacle(host, self.hosts[host].room()).is_some() {
                self.note_blocked(placement.explain_host(host));
                continue;
            }
            self.assign(number, Which::Target, host, Cause::Missing);
        }
    }

    pub(super) fn nodes_that_need_one(&self) -> impl Iterator<Item = usize> {
        let suits = |index: usize| self.tracked.suitability[Which::Target as usize].mismatch(index).is_none();
        (0..self.hosts.len())
            .filter(move |index| self.hosts[*index].is_up() && !self.hosts[*index].is_draining() && suits(*index))
    }

    /// Returns whether an old instance gets no successor, since its node doesn't suit the target. It serves until the
    /// update has ended, so that a wrong label stops nothing.
    pub(super) fn is_left_behind(&self, allocation: &Allocation) -> bool {
        self.is_on_each_node()
            && self.which(allocation) != Some(Which::Target)
            && !matches!(allocation.health, Health::Lost | Health::Unknown)
            && self.tracked.suitability[Which::Target as usize].mismatch(allocation.host).is_some()
    }
}
