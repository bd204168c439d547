//! One look at one deployment: the order of the decisions, and the questions and actions that they share.

mod balance;
mod data;
mod each_node;
mod record;
mod replace;
mod runs;
mod settle;
mod upgrade;

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_wire::Instant;

use super::allocation::{Allocation, Health};
use super::hosts::Hosts;
use super::placement::{NO_NODES, Obstacle, Placement};
use super::tracked::Tracked;
use crate::assignment::{Assignment, Cause, ModuleAssignment, Terms};
use crate::change::Change;
use crate::deployment::{Deployment, Rollout, Scaling};
use crate::resources::Resources;

/// The pause before the next pass while timers run, and while none does.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// One of this many instances is updated or moved at a time, and at least one.
const BATCH_DIVISOR: u32 = 10;

/// One of the two versions that may get new instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Which {
    Target,
    Fallback,
}

/// One look at one deployment.
pub(super) struct Pass<'a> {
    tracked: &'a mut Tracked,
    hosts: &'a mut Hosts,
    now: Instant,
    changes: &'a mut Vec<Change>,
    /// For each node, whether an instance has failed there recently.
    avoided: Vec<bool>,
    /// For each instance number with a stopping allocation, whether one of those is exclusive.
    stopping: BTreeMap<u32, bool>,
    /// Whether an instance of the target is healthy.
    is_proven: bool,
    /// The number of instances for whose health the next replacement waits.
    in_flight: u32,
    /// For each version, why no node takes it. Room doesn't grow while instances are placed, so one search is enough.
    refusals: [Option<String>; 2],
    /// Whether a node will have room for the target, once that was asked.
    will_have_room: Option<bool>,
    /// Why the target has found no node.
    blocked: Option<String>,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        tracked: &'a mut Tracked,
        hosts: &'a mut Hosts,
        now: Instant,
        changes: &'a mut Vec<Change>,
    ) -> Self {
        let Tracked { record, suitability, .. } = tracked;
        suitability[Which::Target as usize].refresh(&record.target.spec, hosts);
        if let Some(fallback) = record.fallback() {
            suitability[Which::Fallback as usize].refresh(&fallback.spec, hosts);
        }

        let mut avoided = vec![false; hosts.len()];
        for failure in &record.failures {
            if let Some(host) = hosts.find(failure.node) {
                avoided[host] |= hosts[host].report.incarnation == failure.incarnation;
            }
        }

        let mut stopping = BTreeMap::new();
        for (_, assignment) in hosts.stopping(&record.name) {
            *stopping.entry(assignment.instance).or_default() |= assignment.is_exclusive;
        }

        Self {
            tracked,
            hosts,
            now,
            changes,
            avoided,
            stopping,
            is_proven: false,
            in_flight: 0,
            refusals: [None, None],
            will_have_room: None,
            blocked: None,
        }
    }

    /// Brings the assignments and the record closer to what the record asks for.
    pub(super) fn reconcile(mut self) {
        self.tracked.unplaced.clear();
        self.tracked.instances.observe(self.hosts, &self.tracked.record, self.now);
        let count = if self.record().is_deleted { Some(0) } else { self.record().count() };
        if let Some(count) = count {
            self.tracked.instances.truncate(count, self.hosts, self.now, self.changes);
        }

        let is_proven = self
            .all()
            .any(|allocation| self.which(allocation) == Some(Which::Target) && allocation.health == Health::Healthy);
        self.is_proven = is_proven;
        if self.record().is_deleted {
            self.finish_deletion();
        } else if self.hosts.is_informed() {
            let failure = self.failure_of_update();
            if failure.is_none() {
                self.change_assignments(count);
            }
            self.change_record(failure);
        } else {
            self.wait_for_reports(count);
        }

        self.schedule(count);
    }

    fn change_assignments(&mut self, count: Option<u32>) {
        self.tracked.instances.amend(self.hosts, &self.tracked.record, self.changes);
        self.stop_released();
        if count.is_none() {
            self.remove_from_unsuitable_nodes();
        }
        (0..self.tracked.instances.end()).for_each(|number| self.settle(number));
        self.in_flight =
            self.tracked.instances.newest().filter(|allocation| self.is_in_flight(allocation)).count() as u32;
        (0..self.tracked.instances.end()).for_each(|number| self.repair(number));
        match count {
            Some(count) => (0..count).for_each(|number| self.place_if_missing(number)),
            None if self.record().awaits_pre_deploy() => {}
            None => self.place_on_each_node(),
        }
        // Without a fallback nothing ends a broken update, which would stop one exclusive instance after the other.
        if self.is_proven || self.failing().next().is_none() {
            (0..self.tracked.instances.end()).for_each(|number| self.update(number));
        }
    }

    fn wait_for_reports(&mut self, count: Option<u32>) {
        self.tracked.blocked_since = None;
        let placed =
            self.tracked.instances.newest().filter(|allocation| allocation.health != Health::Lost).count() as u32;
        let missing = count.unwrap_or(1).saturating_sub(placed);
        if missing > 0 && !self.hosts.is_warming_up(self.now) {
            self.tracked.unplaced.insert(NO_NODES.to_owned(), missing);
        }
        self.change_count();
    }

    /// Notes when the next pass is due, how many instances are desired, and whether they may move for balance. `count`
    /// is `None` for one instance on each node.
    fn schedule(&mut self, count: Option<u32>) {
        let instances = &self.tracked.instances;
        let is_moving =
            |allocation: &Allocation| allocation.assignment.cause == Cause::Balance && self.is_in_flight(allocation);
        let moves = instances.newest().filter(|allocation| is_moving(allocation));
        let moving = moves
            .flat_map(|allocation| instances.of(allocation.assignment.instance))
            .map(|allocation| allocation.host)
            .collect();

        let is_current = |allocation: &Allocation| self.which(allocation) == Some(Which::Target);
        let is_complete = self.hosts.is_informed()
            && self.record().rollout == Rollout::Done
            && !self.record().is_deleted
            && self.tracked.unplaced.is_empty()
            && instances.all().all(is_current);
        let may_balance = is_complete
            && count.is_some()
            && instances.newest().all(|allocation| is_moving(allocation) || !self.delays_balance(allocation));

        let is_at_rest = is_complete
            && instances.all().all(|allocation| allocation.health == Health::Healthy)
            && self.record().runs.unfinished().next().is_none()
            && instances.commands.assignments().next().is_none()
            && self.tracked.proposed_at.is_none()
            && !matches!(self.record().scaling, Scaling::ByLoad { .. });
        let pause = if instances.all().any(|allocation| allocation.health == Health::Waiting) {
            Duration::ZERO
        } else if is_at_rest {
            IDLE_PAUSE
        } else {
            BUSY_PAUSE
        };

        let on_each_node = || {
            let placed = instances.newest().filter(|allocation| allocation.health != Health::Lost).count() as u32;
            placed.max(self.nodes_that_need_one().count() as u32).max(1)
        };
        let desired = count.unwrap_or_else(on_each_node);

        let tracked = &mut *self.tracked;
        tracked.moving = moving;
        tracked.may_balance = may_balance;
        tracked.desired = Some(desired);
        tracked.due = self.now + pause;
    }

    const fn record(&self) -> &Deployment {
        &self.tracked.record
    }

    fn all(&self) -> impl Iterator<Item = &Allocation> {
        self.tracked.instances.all()
    }

    fn is_on_each_node(&self) -> bool {
        self.record().scaling == Scaling::EachNode
    }

    /// Returns how many instances may be replaced at a time.
    fn batch(&self) -> u32 {
        let count = self.tracked.instances.end();
        let module = self.record().target.spec.module.as_ref();
        let batch =
            if self.is_proven { count / BATCH_DIVISOR } else { count * module.map_or(0, |module| module.canary) / 100 };
        batch.max(1)
    }

    fn placement(&self, which: Which) -> Placement<'_> {
        let fallback = self.record().fallback().filter(|_| which == Which::Fallback);
        let spec = &fallback.unwrap_or_else(|| &self.record().target).spec;
        Placement::new(spec, &self.tracked.suitability[which as usize], &self.tracked.instances, self.hosts)
    }

    /// Returns the role of an allocation's version; none if it was abandoned, or its node has another image for the
    /// tag.
    fn which(&self, allocation: &Allocation) -> Option<Which> {
        if let Some(pinned) = self.record().image_digests.get(&allocation.assignment.version)
            && allocation.resolved_digest(&self.hosts[allocation.host]).is_some_and(|digest| digest != pinned)
        {
            return None;
        }
        match allocation.assignment.version {
            version if version == self.record().target.number => Some(Which::Target),
            version => self.record().version(version).map(|_| Which::Fallback),
        }
    }

    /// Returns whether further replacements wait for an allocation. An old instance that isn't healthy holds up none,
    /// since the update may be its repair.
    fn is_in_flight(&self, allocation: &Allocation) -> bool {
        let is_target = self.which(allocation) == Some(Which::Target);
        match allocation.health {
            Health::Waiting | Health::Unknown => true,
            Health::Pending => is_target,
            Health::Failing => is_target && is_update(allocation),
            Health::Healthy | Health::Lost => false,
        }
    }

    /// Returns whether an allocation must not stay on its node, even if no other takes it.
    fn is_misplaced(&self, allocation: &Allocation) -> bool {
        let suitability = self.which(allocation).map(|which| &self.tracked.suitability[which as usize]);
        match suitability.and_then(|suitability| suitability.mismatch(allocation.host)) {
            _ if !self.hosts[allocation.host].is_up() => false,
            Some(Obstacle::Zone | Obstacle::Label(_)) => true,
            // A node that has just started may not have offered its actors or reached Docker yet.
            Some(_) => allocation.health <= Health::Waiting,
            None => false,
        }
    }

    /// Returns whether an allocation should leave its node.
    fn is_evicted(&self, allocation: &Allocation) -> bool {
        let host = &self.hosts[allocation.host];
        let is_crowded = !self.is_on_each_node() && host.is_short_of(allocation.assignment.resources);
        host.is_up() && (host.is_draining() || is_crowded || self.is_misplaced(allocation)) && !self.stays(allocation)
    }

    /// Gives an instance a new allocation, and starts that as soon as possible.
    fn assign(&mut self, number: u32, which: Which, host: usize, cause: Cause) {
        let record = &self.tracked.record;
        debug_assert!(which == Which::Fallback || !record.awaits_pre_deploy(), "the target must not start yet");
        let version = record.fallback().filter(|_| which == Which::Fallback).unwrap_or(&record.target);
        let handovers = &self.hosts[host].report.profile.allowed.handovers;
        let hands_over = version.spec.actor.as_ref().is_some_and(|actor| handovers.contains(&actor.offer));
        let has_download = version.spec.container.is_some() || version.spec.files.is_some();
        let can_prefetch = has_download && self.hosts[host].report.profile.can_prefetch;

        let assignment = Assignment {
            id: self.hosts.next_id(),
            node: self.hosts[host].id,
            deployment: record.name.clone(),
            instance: number,
            version: version.number,
            resources: Resources::of(&version.spec),
            is_exclusive: version.spec.exclusive || hands_over,
            cause,
            is_waiting: true,
            module: ModuleAssignment::of(&version.spec),
            terms: Terms {
                image_digest: record.image_digests.get(&version.number).cloned(),
                is_proven: which == Which::Fallback || record.rollout == Rollout::Done,
                has_state: version.spec.has_state(),
                expects_data: record.expects_data(number, version.number, self.hosts[host].id),
                prefetches: can_prefetch && cause == Cause::Update && version.spec.has_state(),
                command: None,
            },
        };

        self.tracked.instances.reserve(assignment.clone(), host, self.hosts);
        self.in_flight += 1;
        // The waiting assignment is stored before its predecessor is deleted, so that a successor knows the plan.
        if !self.try_start(number) {
            self.changes.push(Change::Assign(assignment));
        }
        self.remove_predecessors(number);
    }

    fn unassign(&mut self, number: u32, index: usize) {
        let assignment = &self.tracked.instances.of(number)[index].assignment;
        if !assignment.is_waiting {
            *self.stopping.entry(number).or_default() |= assignment.is_exclusive;
        }
        self.changes.push(self.tracked.instances.remove(number, index, self.hosts, self.now));
    }

    fn note_unplaced(&mut self, reason: String) {
        *self.tracked.unplaced.entry(reason).or_default() += 1;
    }
}

/// Returns whether an allocation was made to replace an instance that worked.
const fn is_update(allocation: &Allocation) -> bool {
    matches!(allocation.assignment.cause, Cause::Update | Cause::UpdateWithoutRoom)
}
