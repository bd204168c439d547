//! The instances that really run, and the leases of the exclusive ones.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_deployments::{Assignment, AssignmentId};
use tiebeam_wire::Instant;

use super::store::NOTICED_WITHIN;

/// How long a lease outlasts its holder's last contact with the cores.
pub(super) const LEASE: Duration = Duration::from_secs(5);

/// The longest delay of a report, and a tick. For so long the planner may take a healthy instance for one that starts.
///
/// No planner can close that gap. For example, a node is drained while a successor starts on it, and the predecessor
/// starts again on its own node, which has returned. The planner gives up the successor, whose report of health is on
/// its way. It would otherwise have to let each start finish on a node that must be emptied.
const REPORTED_WITHIN: Duration = Duration::from_millis(1_600);

#[derive(Default)]
pub(crate) struct Processes {
    deployments: BTreeMap<String, Vec<Number>>,
}

/// All that runs under one instance number.
#[derive(Default)]
struct Number {
    running: Vec<Process>,
    /// When the lease of a crashed holder ends.
    leased_until: Instant,
    /// When a fault last hit one of them.
    hit_at: Option<Instant>,
}

struct Process {
    id: AssignmentId,
    version: u64,
    is_exclusive: bool,
    healthy_since: Option<Instant>,
    /// Whether its node was split off while it ran, so that the planner may have taken it for lost.
    was_split_off: bool,
}

impl Processes {
    /// Returns the versions of the healthy processes of a deployment, in the order of their numbers.
    pub(crate) fn healthy(&self, name: &str) -> Vec<u64> {
        let all = self.deployments.get(name).into_iter().flatten().flat_map(|number| &number.running);
        all.filter(|process| process.healthy_since.is_some()).map(|process| process.version).collect()
    }

    /// Returns the number of processes of a deployment, also of those that start or stop.
    pub(crate) fn count(&self, name: &str) -> usize {
        self.deployments.get(name).into_iter().flatten().map(|number| number.running.len()).sum()
    }

    /// Starts a process, unless it has to wait for its lease. Only after a fault may the lease be all that prevents
    /// an overlap, since a version that isn't exclusive takes none.
    pub(super) fn try_start(&mut self, assignment: &Assignment, is_steady: bool, now: Instant) -> bool {
        let Assignment { id, version, is_exclusive, .. } = *assignment;
        let number = self.number(assignment);
        let overlaps = |other: &Process| (is_exclusive || other.is_exclusive) && !other.was_split_off;
        assert!(!is_steady || !number.running.iter().any(overlaps), "{now:?}: {assignment:?} overlaps");
        let is_leased = now < number.leased_until || number.running.iter().any(|other| other.is_exclusive);
        if is_exclusive && is_leased {
            return false;
        }
        number.running.push(Process { id, version, is_exclusive, healthy_since: None, was_split_off: !is_steady });
        true
    }

    pub(super) fn note_healthy(&mut self, assignment: &Assignment, now: Instant) {
        self.process(assignment).into_iter().for_each(|process| process.healthy_since = Some(now));
    }

    pub(super) fn note_stopping(&mut self, assignment: &Assignment) {
        self.process(assignment).into_iter().for_each(|process| process.healthy_since = None);
    }

    pub(super) fn note_split(&mut self, assignment: &Assignment) {
        self.process(assignment).into_iter().for_each(|process| process.was_split_off = true);
    }

    pub(super) fn end(&mut self, assignment: &Assignment) {
        self.number(assignment).running.retain(|process| process.id != assignment.id);
    }

    /// Ends a process by a fault. Its lease, if it has one, lasts for `lease`.
    pub(super) fn kill(&mut self, assignment: &Assignment, lease: Duration, now: Instant) {
        if self.process(assignment).is_some() {
            self.end(assignment);
            let number = self.number(assignment);
            number.hit_at = Some(now);
            number.leased_until = number.leased_until.max(now + lease);
        }
    }

    /// Returns whether only this process serves its number, the planner can know of it, and no recent fault explains that.
    pub(super) fn is_only_healthy_one(&self, assignment: &Assignment, now: Instant) -> bool {
        let number = self.deployments.get(&assignment.deployment).and_then(|all| all.get(assignment.instance as usize));
        let is_reported = |process: &Process| process.healthy_since.is_some_and(|at| now.since(at) > REPORTED_WITHIN);
        number.is_some_and(|number| {
            number.hit_at.is_none_or(|at| now.since(at) > NOTICED_WITHIN)
                && number.running.iter().any(is_reported)
                && number.running.iter().filter(|it| it.healthy_since.is_some()).map(|it| it.id).eq([assignment.id])
        })
    }

    fn process(&mut self, assignment: &Assignment) -> Option<&mut Process> {
        self.number(assignment).running.iter_mut().find(|process| process.id == assignment.id)
    }

    fn number(&mut self, assignment: &Assignment) -> &mut Number {
        let numbers = self.deployments.entry(assignment.deployment.clone()).or_default();
        numbers.resize_with(numbers.len().max(assignment.instance as usize + 1), Number::default);
        &mut numbers[assignment.instance as usize]
    }
}
