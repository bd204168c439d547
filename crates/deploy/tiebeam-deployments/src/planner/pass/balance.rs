//! Moves healthy instances to nodes that have returned or are new (Nomad's issue 10039).
//!
//! Each move makes the first of these spreads that it changes more even: that of the deployment over zones, that of the
//! deployment over nodes, and that of all instances over nodes. So the moves end.

use super::{BATCH_DIVISOR, Pass, Which};
use crate::assignment::Cause;
use crate::planner::allocation::{Allocation, Health};
use crate::planner::host::Presence;

/// How full a node is. The order of the fields is that of the comparison.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    /// The instances of this deployment on it.
    own: u32,
    /// The instances of all deployments that stay on it.
    all: u32,
    host: usize,
}

impl Pass<'_> {
    /// Begins moves between the nodes that aren't `moving`, so that each node takes part in one at a time.
    pub(in crate::planner) fn balance(mut self, moving: &mut [bool]) {
        let batch = (self.tracked.instances.end() / BATCH_DIVISOR).max(1) as usize;
        let newest = self.tracked.instances.newest();
        let mut in_flight = newest.filter(|allocation| self.delays_balance(allocation)).count();
        let mut excluded = moving.to_vec();

        while in_flight < batch
            && self.tracked.is_movable()
            && let Some((from, to)) = self.best_move(&excluded)
        {
            excluded[from] = true;
            let is_healthy_there = |only: &Allocation| only.host == from && only.health == Health::Healthy;
            let is_movable =
                |number: &u32| matches!(self.tracked.instances.of(*number), [only] if is_healthy_there(only));
            let Some(number) = (0..self.tracked.instances.end()).rev().find(is_movable) else { continue };

            self.assign(number, Which::Target, to, Cause::Balance);
            moving[from] = true;
            moving[to] = true;
            excluded[to] = true;
            self.tracked.due = self.now;
            in_flight += 1;
        }

        self.tracked.balanced_at = (!moving.contains(&true)).then_some(self.hosts.revision());
    }

    /// Returns whether moves wait for an allocation. They don't wait for a replacement on the node that has all
    /// instances, since a rolling restart can't go on before another node has one.
    pub(super) fn delays_balance(&self, allocation: &Allocation) -> bool {
        let instances = &self.tracked.instances;
        let joins_all_others = allocation.health == Health::Pending
            && matches!(allocation.assignment.cause, Cause::Evicted | Cause::Lost)
            && !allocation.assignment.is_exclusive
            && instances.on(allocation.host) == instances.end()
            && instances.newest().any(|other| other.health == Health::Healthy);
        self.is_in_flight(allocation) && !joins_all_others
    }

    /// Returns the nodes between which a move helps most.
    fn best_move(&self, excluded: &[bool]) -> Option<(usize, usize)> {
        let placement = self.placement(Which::Target);
        let share =
            |host: usize| Share { own: self.tracked.instances.on(host), all: self.hosts[host].booked.staying, host };
        let by_zone = placement.by_zone();

        let mut fullest: Vec<Option<Share>> = vec![None; by_zone.len()];
        let mut emptiest = fullest.clone();
        for (index, host) in self.hosts.iter().enumerate() {
            if !excluded[index] && host.is_up() && !host.is_draining() && self.tracked.instances.on(index) > 0 {
                fullest[host.zone] = fullest[host.zone].max(Some(share(index)));
            }
        }

        let count = self.tracked.instances.end();
        let share_one_node = count > 1 && fullest.iter().flatten().any(|share| share.own == count);
        for (index, host) in placement.candidates() {
            // A busy second node is better than none.
            let has_room = share_one_node || !host.is_busy();
            if !excluded[index] && !self.avoided[index] && host.presence == Presence::Stable && has_room {
                let share = share(index);
                emptiest[host.zone] = Some(emptiest[host.zone].map_or(share, |known| known.min(share)));
            }
        }

        let gain = |from: Share, to: Share| {
            let gap = |from: u32, to: u32| i64::from(from) - i64::from(to) - 1;
            let from_zone = self.hosts[from.host].zone;
            let to_zone = self.hosts[to.host].zone;
            let zones = if from_zone == to_zone { 0 } else { gap(by_zone[from_zone], by_zone[to_zone]) };
            // An exclusive instance is down while it moves, which only its own deployment's spread is worth.
            (zones, gap(from.own, to.own), if placement.spec.exclusive { 0 } else { gap(from.all, to.all) })
        };

        let pairs = fullest.iter().flatten().flat_map(|from| emptiest.iter().flatten().map(move |to| (*from, *to)));
        let (from, to) = pairs.max_by_key(|(from, to)| gain(*from, *to))?;
        (gain(from, to) > (0, 0, 0)).then_some((from.host, to.host))
    }
}
