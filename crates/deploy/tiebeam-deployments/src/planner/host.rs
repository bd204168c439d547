//! The planner's view of one node.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use crate::assignment::{Assignment, AssignmentId};
use crate::report::{InstanceReport, REPORT_INTERVAL, Report};
use crate::resources::Resources;

/// A node starts this many instances at once, and then one in each [`START_INTERVAL`].
const START_BURST: u32 = 4;
const START_INTERVAL: Duration = Duration::from_millis(250);

/// Above this share of its CPU or memory, a node gets an instance only if the spread needs it.
const BUSY_PERCENT: u64 = 80;

/// Whether a node reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// It has assignments, and hasn't reported to this planner yet.
    #[default]
    Unknown,
    /// It reports, but hasn't for long. Instances don't move to it for the sake of balance.
    New,
    Stable,
    Lost,
    /// It has been lost for so long that it isn't expected back.
    Gone,
}

/// A node that can run instances.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) presence: Presence,
    /// Its last report, with the instances in the order of their ids.
    pub(super) report: Report,
    pub(super) heard_at: Instant,
    pub(super) up_since: Instant,
    /// Changes with its profile; 0 before the first report.
    pub(super) profile_revision: u64,
    /// The index of its zone.
    pub(super) zone: usize,
    pub(super) is_drained: bool,
    pub(super) booked: Booked,
    /// The instances that have no assignment any more and may still run.
    pub(super) stopping: Vec<Stopping>,
    pub(super) next_start: Instant,
}

/// The sums of the assignments of a node.
#[derive(Debug, Default)]
pub(super) struct Booked {
    /// The number of all assignments, and what they reserve.
    pub(super) assignments: u32,
    pub(super) reserved: Resources,
    /// The same without those that are being replaced.
    pub(super) staying: u32,
    pub(super) staying_reserved: Resources,
    /// The assignments that don't wait, and what they reserve.
    pub(super) started: BTreeSet<AssignmentId>,
    pub(super) started_reserved: Resources,
}

#[derive(Debug)]
pub(super) struct Stopping {
    pub(super) assignment: Assignment,
    /// Until then it counts even if reports lack it, since the agent may have started it after writing them.
    assumed_until: Instant,
}

impl Host {
    pub(super) const fn is_up(&self) -> bool {
        matches!(self.presence, Presence::New | Presence::Stable)
    }

    /// Returns whether this planner has had a report of the node.
    pub(super) const fn has_reported(&self) -> bool {
        self.profile_revision != 0
    }

    pub(super) const fn is_lost(&self) -> bool {
        matches!(self.presence, Presence::Lost | Presence::Gone)
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.is_drained || self.report.is_draining
    }

    /// Returns whether it takes new instances, if it has room.
    pub(super) const fn is_open(&self) -> bool {
        self.is_up() && !self.is_draining() && self.report.overload.is_none()
    }

    pub(super) fn is_busy(&self) -> bool {
        let is_high = |used: u64, all: u64| all > 0 && used.saturating_mul(100) > all.saturating_mul(BUSY_PERCENT);
        let usage = self.report.usage;
        let capacity = self.capacity();
        is_high(usage.cpu_millis, capacity.cpu_millis) || is_high(usage.memory_bytes, capacity.memory_bytes)
    }

    pub(super) const fn capacity(&self) -> Resources {
        self.report.profile.capacity
    }

    /// Returns what no assignment reserves.
    pub(super) fn room(&self) -> Resources {
        self.capacity() - self.booked.reserved
    }

    /// Returns the room that it has when the replacements in progress have ended.
    pub(super) fn future_room(&self) -> Resources {
        self.capacity() - self.booked.staying_reserved
    }

    /// Returns whether it has returned with too little of something that is part of `reserved`.
    pub(super) fn is_short_of(&self, reserved: Resources) -> bool {
        let excess = self.booked.staying_reserved - self.capacity();
        excess - reserved != excess
    }

    /// Returns its name, or its id before it has reported.
    pub(super) fn name(&self) -> String {
        let name = &self.report.profile.name;
        if name.is_empty() { self.id.to_string() } else { name.clone() }
    }

    pub(super) fn reported(&self, id: AssignmentId) -> Option<&InstanceReport> {
        find(&self.report.instances, id)
    }

    /// Counts a start, if it is the turn of one and the instances that may still run leave room for it.
    pub(super) fn admit_start(&mut self, need: Resources, now: Instant) -> bool {
        let stopping: Resources = self.stopping.iter().map(|stopping| stopping.assignment.resources).sum();
        let is_admitted = self.next_start <= now + START_INTERVAL * (START_BURST - 1)
            && need.fits(self.capacity() - self.booked.started_reserved - stopping);
        if is_admitted {
            self.next_start = self.next_start.max(now) + START_INTERVAL;
        }
        is_admitted
    }

    pub(super) fn note_start(&mut self, assignment: &Assignment) {
        self.booked.started.insert(assignment.id);
        self.booked.started_reserved = self.booked.started_reserved + assignment.resources;
    }

    pub(super) fn note_stop(&mut self, assignment: &Assignment, now: Instant) {
        self.booked.started.remove(&assignment.id);
        self.booked.started_reserved = self.booked.started_reserved - assignment.resources;
        let assumed_until = if self.reported(assignment.id).is_some() { now } else { now + REPORT_INTERVAL * 2 };
        self.stopping.push(Stopping { assignment: assignment.clone(), assumed_until });
    }

    /// Derives `stopping` from the last report.
    pub(super) fn find_stopping(&mut self, now: Instant) {
        let instances = &self.report.instances;
        let started = &self.booked.started;
        self.stopping.retain(|Stopping { assignment, assumed_until }| {
            now < *assumed_until && find(instances, assignment.id).is_none() && !started.contains(&assignment.id)
        });
        let unassigned = instances.iter().filter(|instance| !started.contains(&instance.assignment.id));
        let stopping =
            |instance: &InstanceReport| Stopping { assignment: instance.assignment.clone(), assumed_until: now };
        self.stopping.extend(unassigned.map(stopping));
    }
}

/// Finds an instance in a list that is ordered by id.
pub(super) fn find(instances: &[InstanceReport], id: AssignmentId) -> Option<&InstanceReport> {
    instances.binary_search_by_key(&id, |instance| instance.assignment.id).ok().map(|index| &instances[index])
}
