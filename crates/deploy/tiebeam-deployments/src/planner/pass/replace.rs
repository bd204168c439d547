//! Begins the placement of missing instances, and the replacement of lost, evicted, failing and outdated ones.

use super::{Pass, Which};
use crate::assignment::Cause;
use crate::deployment::Rollout;
use crate::planner::allocation::Health;

impl Pass<'_> {
    pub(super) fn place_if_missing(&mut self, number: u32) {
        if !self.tracked.instances.of(number).is_empty() {
            return;
        }

        if !self.record().awaits_pre_deploy() {
            match self.choose(Which::Target, number) {
                Ok(host) => self.assign(number, Which::Target, host, Cause::Missing),
                Err(reason) => self.note_refusal(number, reason),
            }
        } else if self.record().fallback().is_some() {
            match self.choose(Which::Fallback, number) {
                Ok(host) => self.assign(number, Which::Fallback, host, Cause::Missing),
                Err(reason) => self.note_unplaced(reason),
            }
        }
    }

    /// Replaces an instance that doesn't work, or can't stay where it is.
    pub(super) fn repair(&mut self, number: u32) {
        let [old] = self.tracked.instances.of(number) else { return };
        let may_move = !self.is_on_each_node() && !self.stays(old);
        let which = self.which(old);

        match old.health {
            Health::Unknown | Health::Waiting => {}
            Health::Lost if may_move => self.relocate(number, Cause::Lost),
            Health::Lost if self.stays(old) => self.note_unplaced(self.explain_wait(old.assignment.node)),
            Health::Lost => {}
            _ if may_move && self.is_evicted(old) => {
                let is_misplaced = self.is_misplaced(old);
                // An exclusive instance is down while it moves, so not all of them move at once.
                if is_misplaced || !old.assignment.is_exclusive || self.in_flight < self.batch() {
                    self.relocate(number, Cause::Evicted);
                }
            }
            Health::Failing if which == Some(Which::Target) => {
                if may_move
                    && self.avoided[old.host]
                    && !old.has_state(&self.hosts[old.host])
                    && let Ok(host) = self.choose(Which::Target, number)
                    && !self.avoided[host]
                {
                    self.assign(number, Which::Target, host, Cause::Failed);
                }
            }
            Health::Failing => self.replace_version(number, Cause::Failed),
            Health::Pending if which.is_none() => self.replace_version(number, Cause::Failed),
            Health::Pending | Health::Healthy => {}
        }
    }

    /// Replaces an instance of another version, unless enough replacements are in progress.
    pub(super) fn update(&mut self, number: u32) {
        // Returning to a good version in place interrupts nothing, so all instances do that at once.
        let returns = |old| self.record().rollout == Rollout::Done && self.upgrade_of(old).is_some();
        if let [old] = self.tracked.instances.of(number)
            && old.health >= Health::Pending
            && self.which(old) != Some(Which::Target)
            && (self.in_flight < self.batch() || returns(old))
            && !self.is_left_behind(old)
        {
            self.replace_version(number, Cause::Update);
        }
    }

    /// Moves an instance to another node. The count must not depend on a version that has never been healthy.
    fn relocate(&mut self, number: u32, cause: Cause) {
        let versions: &[Which] = match (self.record().fallback(), self.is_proven) {
            (None, _) if self.record().awaits_pre_deploy() => return,
            (Some(_), _) if self.record().awaits_pre_deploy() => &[Which::Fallback],
            (None, _) => &[Which::Target],
            (Some(_), true) => &[Which::Target, Which::Fallback],
            (Some(_), false) => &[Which::Fallback, Which::Target],
        };
        let mut refusal = String::new();
        for which in versions {
            match self.choose(*which, number) {
                Ok(host) => return self.assign(number, *which, host, cause),
                Err(reason) => refusal = reason,
            }
        }
        if self.is_misplaced(&self.tracked.instances.of(number)[0]) {
            return self.unassign(number, 0);
        }
        self.note_unplaced(refusal);
    }

    /// Replaces an instance with one of the target. It stays on its node if it can, which keeps the spread.
    fn replace_version(&mut self, number: u32, cause: Cause) {
        if self.record().awaits_pre_deploy() || self.try_upgrade(number) {
            return;
        }
        if self.record().target.spec.has_state() {
            return self.replace_with_data(number, cause);
        }

        let old = &self.tracked.instances.of(number)[0];
        let own = old.host;
        let placement = self.placement(Which::Target);
        let host = &self.hosts[own];
        let fits_beside = placement.obstacle(own, host.room()).is_none();
        let fits_instead =
            placement.obstacle(own, host.capacity() - (host.booked.reserved - old.assignment.resources)).is_none();

        let stops_first = old.assignment.is_exclusive || placement.spec.exclusive || old.health == Health::Failing;
        let is_pinned = self.is_on_each_node();
        let prefers_own = is_pinned || !self.avoided[own] || old.health == Health::Healthy;
        if prefers_own && (fits_beside || stops_first && fits_instead) {
            return self.assign(number, Which::Target, own, cause);
        }

        let (refusal, is_room_coming) = if is_pinned {
            (placement.explain_host(own), placement.obstacle(own, host.future_room()).is_none())
        } else {
            match self.choose(Which::Target, number) {
                Ok(host) => return self.assign(number, Which::Target, host, cause),
                Err(refusal) => (refusal, self.will_have_room()),
            }
        };

        if self.in_flight > 0 {
            return;
        }
        if is_room_coming {
            // The status needn't mention a short wait, but the update's timeout must end a long one.
            self.blocked = Some(refusal);
        } else if fits_instead {
            self.assign(number, Which::Target, own, Cause::UpdateWithoutRoom);
        } else {
            self.note_blocked(refusal);
        }
    }

    /// Notes that an instance of the target has found no node.
    pub(super) fn note_blocked(&mut self, reason: String) {
        self.blocked.get_or_insert_with(|| reason.clone());
        self.note_unplaced(reason);
    }

    fn will_have_room(&mut self) -> bool {
        let known = self.will_have_room.unwrap_or_else(|| self.placement(Which::Target).will_have_room());
        *self.will_have_room.insert(known)
    }

    /// Returns the node for an instance, or why it has none.
    pub(super) fn choose(&mut self, which: Which, number: u32) -> Result<usize, String> {
        if let Some(node) = self.tracked.data_node(number).filter(|_| self.placement(which).spec.has_state()) {
            return self.choose_data_node(which, number, node);
        }
        if let Some(refusal) = &self.refusals[which as usize] {
            return Err(refusal.clone());
        }
        let placement = self.placement_of(which, number);
        let chosen = placement.choose(|host| self.avoided[host]).ok_or_else(|| placement.explain());
        self.refusals[which as usize] = chosen.clone().err();
        chosen
    }
}
