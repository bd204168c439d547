//! Changes the record of a deployment: the end of an update, failures on nodes, the count, and the deletion.

use std::time::Duration;

use super::{Pass, Which, is_update};
use crate::assignment::Cause;
use crate::change::Change;
use crate::deployment::{Deployment, NodeFailure, Rollout, Scaling};
use crate::planner::allocation::{Allocation, Health};
use crate::planner::autoscaler::Sample;
use crate::planner::host::Presence;
use crate::resources::Resources;

/// How long the planner waits for a changed record before it asks again.
const PROPOSAL_PAUSE: Duration = Duration::from_secs(1);

/// How long after the last failure the nodes are tried again.
const FAILURES_EXPIRE_AFTER: Duration = Duration::from_secs(600);

/// How long the other instances of a first version may still fail after one has recovered. Nodes pause between
/// attempts.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// How long after the end of an update a version that keeps crashing is still rolled back.
const PROBATION: Duration = Duration::from_secs(600);

/// The most failures in a record; the oldest ones are dropped.
const FAILURES_MAX: usize = 256;

/// The most nodes that one instance leaves, since its number may be at fault.
const FAILURES_OF_INSTANCE_MAX: usize = 5;

/// The most nodes that are left while no instance is healthy, since the version is then probably at fault.
const FAILURES_WITHOUT_PROOF_MAX: usize = 2;

impl Pass<'_> {
    /// Returns why the update must be rolled back, if it must.
    pub(super) fn failure_of_update(&self) -> Option<String> {
        self.record().fallback()?;
        let failed = self.failing().find(|allocation| is_update(allocation) || !self.is_proven)?;
        Some(failed.describe_failure(&self.hosts[failed.host]))
    }

    pub(super) fn change_record(&mut self, failure: Option<String>) {
        let mut next = self.record().clone();
        let is_recovering = self.tracked.recovered_at.is_some_and(|at| self.now.since(at) < RECOVERY_TIME);
        if failure.is_none() && !is_recovering {
            self.record_failures(&mut next.failures);
        }

        self.record_data(&mut next);
        let has_pinned = self.pin_image(&mut next);
        match failure.or_else(|| self.reason_for_standstill(&next)) {
            Some(reason) => next.fail_update(reason),
            // Only the next pass sees which instances have another digest.
            None if self.is_update_complete() && !has_pinned => next.finish_update(),
            None => self.watch_probation(&mut next),
        }

        if self.record().has_first_version_failed() && next.rollout == Rollout::Done {
            self.tracked.recovered_at = Some(self.now);
        }

        self.follow_runs(&mut next);
        self.scale(&mut next);
        self.propose(next);
    }

    /// Rolls a recent update back if most instances keep crashing. With fewer, their nodes may be at fault.
    fn watch_probation(&mut self, next: &mut Deployment) {
        if next.probation.is_none() {
            return;
        }
        if self.now.since(*self.tracked.probation_since.get_or_insert(self.now)) >= PROBATION {
            next.probation = None;
            return;
        }
        let instances =
            || self.tracked.instances.newest().filter(|allocation| self.which(allocation) == Some(Which::Target));
        let crashing: Vec<_> = instances()
            .filter_map(|allocation| Some((allocation, allocation.crash_loop(&self.hosts[allocation.host])?)))
            .collect();
        if let Some((first, reason)) = crashing.first()
            && crashing.len() * 2 > instances().count()
        {
            let node = self.hosts[first.host].name();
            next.fail_probation(format!("instance {} keeps crashing on {node}: {reason}", first.assignment.instance));
        }
    }

    /// Changes only the count and the runs while the planner waits for reports, so that a call wakes a deployment, and
    /// a run whose node is gone ends.
    pub(super) fn change_count(&mut self) {
        let mut next = self.record().clone();
        self.follow_runs(&mut next);
        self.scale(&mut next);
        self.propose(next);
    }

    /// Removes the record of a deleted deployment once no node reports an instance or a command of it.
    pub(super) fn finish_deletion(&mut self) {
        let name = self.record().name.clone();
        self.tracked.instances.commands.retain(|_| false, self.changes);
        let has_stopped = self.hosts.stopping(&name).next().is_none() && self.hosts.commands(&name).next().is_none();
        if !self.hosts.is_warming_up(self.now) && has_stopped && self.may_propose() {
            self.changes.push(Change::Remove { revision: self.tracked.revision, name });
        }
    }

    pub(super) fn failing(&self) -> impl Iterator<Item = &Allocation> {
        self.all()
            .filter(|allocation| allocation.health == Health::Failing && self.which(allocation) == Some(Which::Target))
    }

    /// Instances that have no node, also those of lost nodes, don't hold an update up (Nomad's issue 11774).
    fn is_update_complete(&self) -> bool {
        self.record().rollout != Rollout::Done && self.is_proven && self.in_flight == 0 && !self.has_outdated()
    }

    fn has_outdated(&self) -> bool {
        self.all().any(|allocation| {
            self.which(allocation) != Some(Which::Target)
                && allocation.health != Health::Lost
                && !self.is_left_behind(allocation)
        })
    }

    /// Returns why an update or a first version can't get any further, if that is certain or has lasted too long.
    fn reason_for_standstill(&mut self, next: &Deployment) -> Option<String> {
        let is_waiting = self.record().rollout != Rollout::Done && self.in_flight == 0;
        let blocked = self.blocked.take().filter(|_| is_waiting && (!self.is_proven || self.has_outdated()));
        let blocked = blocked.filter(|_| !self.waits_for_lost_node());
        self.tracked.blocked_since = blocked.as_ref().map(|_| self.tracked.blocked_since.unwrap_or(self.now));
        let timeout = self.record().target.spec.update.timeout;
        if self.tracked.blocked_since.is_some_and(|since| self.now.since(since) >= timeout.duration()) {
            return blocked.map(|reason| format!("an instance found no node within {timeout}: {reason}"));
        }
        let has_no_other_node = is_waiting && !self.is_proven && next.failures == self.record().failures;
        // A first version can replace healthy instances too, if the one before it had not started all of them.
        let is_first = self.record().rollout == Rollout::First;
        self.failing()
            .find(|allocation| has_no_other_node || is_first && is_update(allocation))
            .map(|failed| failed.describe_failure(&self.hosts[failed.host]))
    }

    /// Returns whether a node that is expected back could take the target. An outage says nothing about a version.
    pub(super) fn waits_for_lost_node(&self) -> bool {
        let need = Resources::of(&self.record().target.spec);
        let suitability = self.placement(Which::Target).suitability;
        let mut lost = self.hosts.iter().enumerate().filter(|(_, host)| host.presence == Presence::Lost);
        lost.any(|(index, host)| {
            if host.has_reported() {
                suitability.mismatch(index).is_none() && need.fits(host.capacity())
            } else {
                self.tracked.instances.on(index) > 0
            }
        })
    }

    /// Adds the nodes from which failing instances are to move, and removes those that deserve another try.
    fn record_failures(&mut self, failures: &mut Vec<NodeFailure>) {
        if self.now.since(*self.tracked.failures_since.get_or_insert(self.now)) >= FAILURES_EXPIRE_AFTER
            && !failures.is_empty()
        {
            // The stored list must change, or its time would never begin anew.
            return failures.clear();
        }

        failures.retain(|failure| {
            let host = self.hosts.find(failure.node).map(|host| &self.hosts[host]);
            host.is_none_or(|host| !host.is_up() || host.report.incarnation == failure.incarnation)
        });

        // On another node, an instance would become healthy with an empty volume.
        for failed in self.failing().filter(|allocation| {
            !self.is_on_each_node()
                && !self.tracked.has_data(allocation)
                && !allocation.is_not_upgraded(&self.hosts[allocation.host])
        }) {
            let host = &self.hosts[failed.host];
            let instance = failed.assignment.instance;
            let has_worked_elsewhere = failed.assignment.cause == Cause::Balance
                || self.tracked.instances.of(instance).iter().any(|allocation| {
                    allocation.health == Health::Healthy && self.which(allocation) == Some(Which::Target)
                });
            let may_move = if self.is_proven {
                failures.iter().filter(|failure| failure.instance == instance).count() < FAILURES_OF_INSTANCE_MAX
            } else {
                failures.len() < FAILURES_WITHOUT_PROOF_MAX
            };
            if (has_worked_elsewhere || may_move) && failures.iter().all(|failure| failure.node != host.id) {
                failures.push(NodeFailure { node: host.id, incarnation: host.report.incarnation, instance });
            }
        }

        failures.drain(..failures.len().saturating_sub(FAILURES_MAX));
    }

    /// Records the first digest that a node reports for the target, and returns whether that is new.
    fn pin_image(&self, next: &mut Deployment) -> bool {
        let target = next.target.number;
        if next.target.spec.container.is_none() || next.image_digests.contains_key(&target) {
            return false;
        }
        let of_target = || self.all().filter(move |allocation| allocation.assignment.version == target);
        // The assignments still have a digest that a node of an earlier release has dropped from the record.
        let assigned = of_target().find_map(|allocation| allocation.assignment.terms.image_digest.as_ref());
        let resolved = of_target().find_map(|allocation| allocation.resolved_digest(&self.hosts[allocation.host]));
        let Some(digest) = assigned.or(resolved) else { return false };
        next.image_digests.insert(target, digest.clone());
        true
    }

    fn scale(&mut self, next: &mut Deployment) {
        let Scaling::ByLoad { scale, count } = &mut next.scaling else { return };
        let healthy = self.all().filter(|allocation| allocation.health == Health::Healthy);
        let loads = healthy
            .filter_map(|allocation| Some(self.hosts[allocation.host].reported(allocation.assignment.id)?.load))
            .collect();
        let is_incomplete = self
            .tracked
            .instances
            .newest()
            .any(|allocation| (Health::Waiting..Health::Healthy).contains(&allocation.health));
        // A new version gets one instance to prove itself, so that no caller is the first to find it broken.
        let is_on_trial = next.rollout != Rollout::Done;
        let decided = self.tracked.autoscaler.decide(scale, *count, &Sample { loads, is_incomplete }, self.now);
        *count = decided.max(u32::from(is_on_trial));
    }

    fn propose(&mut self, next: Deployment) {
        if next == *self.record() && !self.tracked.is_repaired {
            self.tracked.proposed_at = None;
        } else if self.may_propose() {
            self.changes.push(Change::Update { revision: self.tracked.revision, deployment: Box::new(next) });
        }
    }

    fn may_propose(&mut self) -> bool {
        let may_propose = self.tracked.proposed_at.is_none_or(|at| self.now.since(at) >= PROPOSAL_PAUSE);
        if may_propose {
            self.tracked.proposed_at = Some(self.now);
        }
        may_propose
    }
}
