//! Keeps instances with a volume or a data directory on the nodes that have their data.
//!
//! A first assignment waits until the stored record names its node. So no instance writes data whose location a change
//! of the count or of the orchestrator could lose.

use tiebeam_wire::NodeId;

use super::{Pass, Which};
use crate::assignment::Cause;
use crate::deployment::{DataLocation, Deployment, NodeFailure};
use crate::planner::allocation::{Allocation, Health};
use crate::planner::placement::Placement;
use crate::resources::Resources;

impl Pass<'_> {
    /// Returns whether only a release removes an allocation from its node. One of `each-node` stops, and doesn't move.
    pub(super) fn stays(&self, allocation: &Allocation) -> bool {
        self.tracked.has_data(allocation) && !self.is_on_each_node()
    }

    /// Returns whether an allocation with data is stored in the record, and no instance that stops still uses the data.
    pub(super) fn may_use_data(&self, allocation: &Allocation) -> bool {
        let number = allocation.assignment.instance;
        let host = &self.hosts[allocation.host];
        let is_volume_mounted = self.tracked.volumes().any(|volume| !self.tracked.shares(volume))
            && host.stopping.iter().any(|stopping| stopping.assignment.deployment == self.record().name);
        self.record().data.get(&number).is_some_and(|location| location.node == host.id && !location.is_released)
            && !self.stopping.contains_key(&number)
            && !is_volume_mounted
    }

    /// Returns the placement of one instance, which knows where its data and the volumes of other instances are.
    pub(super) fn placement_of(&self, which: Which, number: u32) -> Placement<'_> {
        let mut placement = self.placement(which);
        let spec = placement.spec;
        if spec.has_state() && !self.is_on_each_node() {
            placement.data_node = self.tracked.data_node(number);
        }

        let mounted = spec.container.iter().flat_map(|container| container.volumes.keys());
        let foreign = mounted.filter_map(|volume| self.tracked.foreign_volumes.get(volume));
        placement.volume_taken = foreign.flatten().copied().collect();
        if spec.unshared_volumes().next().is_none() {
            return placement;
        }

        let own_node = self.tracked.data_node(number);
        for (other, node) in self.tracked.data_nodes() {
            // Two instances that have shared a volume before may use it in turn.
            let has_left = own_node == Some(node) && self.tracked.instances.of(other).is_empty();
            if other != number && !has_left {
                placement.volume_taken.insert(node);
            }
        }
        placement
    }

    /// Returns the index of the node that has an instance's data, or why it can't take the instance now.
    pub(super) fn choose_data_node(&self, which: Which, number: u32, node: NodeId) -> Result<usize, String> {
        if self.tracked.is_released(number) {
            return Err("its data is being released".to_owned());
        }
        let Some(host) = self.hosts.find(node).filter(|host| self.hosts[*host].is_up()) else {
            return Err(self.explain_wait(node));
        };
        self.choose_host(which, number, host).map_err(|reason| format!("it stays with its data, and {reason}"))
    }

    /// Replaces an instance with one of the target, which has data.
    pub(super) fn replace_with_data(&mut self, number: u32, cause: Cause) {
        let own = self.tracked.instances.of(number)[0].host;
        let chosen = match self.tracked.data_node(number) {
            Some(node) => self.choose_data_node(Which::Target, number, node),
            None if self.is_on_each_node() => self.choose_host(Which::Target, number, own),
            None => self.choose_host(Which::Target, number, own).or_else(|_| self.choose(Which::Target, number)),
        };
        match chosen {
            Ok(host) => self.assign(number, Which::Target, host, cause),
            Err(_) if self.in_flight > 0 => {}
            Err(reason) => self.note_refusal(number, reason),
        }
    }

    /// Notes that an instance of the target has found no node. The outage of its data's node fails no update.
    pub(super) fn note_refusal(&mut self, number: u32, reason: String) {
        if self.tracked.awaited_node(number, self.hosts).is_some() {
            self.note_unplaced(reason);
        } else if !self.tracked.is_released(number) {
            self.note_blocked(reason);
        }
    }

    pub(super) fn stop_released(&mut self) {
        for number in 0..self.tracked.instances.end() {
            while self.tracked.is_released(number)
                && let Some(index) =
                    self.tracked.instances.of(number).iter().position(|allocation| self.tracked.has_data(allocation))
            {
                self.unassign(number, index);
            }
        }
    }

    /// Adds the nodes of new allocations to the record, and removes those that released instances have left.
    pub(super) fn record_data(&self, next: &mut Deployment) {
        let needs_numbers = next.keeps_unused_locations();
        for (number, node) in self.tracked.data_nodes() {
            let is_released = self.tracked.is_released(number);
            let is_in_use =
                self.tracked.instances.of(number).iter().any(|allocation| self.tracked.has_data(allocation));
            let target = self.record().data.get(&number).and_then(|location| location.target);
            let used_storage = self.used_storage(number, node);

            if is_in_use || needs_numbers && !is_released {
                next.data.insert(number, DataLocation { node, is_released, target, used_storage });
                continue;
            }
            if let Some(target) = target {
                // With `used_storage`, an instance whose copy is missing fails instead of starting empty.
                next.data.insert(number, DataLocation { used_storage, ..DataLocation::new(target) });
                continue;
            }

            next.data.remove(&number);
            // A released instance returns to its node only if no other one takes it.
            if let Some(host) = self.hosts.find(node).filter(|_| is_released)
                && next.failures.iter().all(|failure| failure.node != node)
            {
                let incarnation = self.hosts[host].report.incarnation;
                next.failures.push(NodeFailure { node, incarnation, instance: number });
            }
        }
    }

    fn used_storage(&self, number: u32, node: NodeId) -> Option<u32> {
        let newest = self.tracked.instances.of(number).last().filter(|allocation| allocation.health == Health::Healthy);
        let in_use = newest.and_then(|allocation| self.record().storage_of(allocation.assignment.version));
        in_use.or_else(|| self.record().data.get(&number).filter(|location| location.node == node)?.used_storage)
    }

    /// Returns `index` if that node can take an instance in the place of its predecessor, and otherwise why it can't.
    fn choose_host(&self, which: Which, number: u32, index: usize) -> Result<usize, String> {
        let host = &self.hosts[index];
        let predecessors = self.tracked.instances.of(number).iter().filter(|allocation| allocation.host == index);
        let freed: Resources = predecessors.map(|allocation| allocation.assignment.resources).sum();
        let placement = self.placement_of(which, number);
        match placement.obstacle(index, host.capacity() - (host.booked.reserved - freed)) {
            None => Ok(index),
            Some(_) => Err(placement.explain_host(index)),
        }
    }

    pub(super) fn explain_wait(&self, node: NodeId) -> String {
        let name = &self.record().name;
        let node = self.hosts.name_of(node);
        format!("its data is on {node}, which is down; tiebeam deploy release {name} {node} moves it without the data")
    }
}
