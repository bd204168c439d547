//! An assignment, and what the reports say about it.

use std::time::Duration;

use tiebeam_api::deployment::TimeSpan;
use tiebeam_wire::Instant;

use super::host::Host;
use crate::assignment::Assignment;
use crate::deployment::{Deployment, Rollout};
use crate::report::{InstanceReport, InstanceState};

/// An instance is failing after this many restarts. It then moves, or its update is rolled back.
const RESTARTS_MAX: u32 = 3;
/// An instance is failing after it has stayed failed for this long.
const FAILED_MAX: Duration = Duration::from_secs(3);

/// The planner's judgement of an assignment, from the least to the most useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    /// It isn't expected to become healthy.
    Failing,
    Lost,
    /// It isn't to start yet.
    Waiting,
    /// Its node hasn't reported yet.
    Unknown,
    /// It isn't healthy, but may become so.
    Pending,
    Healthy,
}

/// An assignment, and what the reports say about it.
#[derive(Debug)]
pub(super) struct Allocation {
    pub(super) assignment: Assignment,
    /// The index of its node.
    pub(super) host: usize,
    pub(super) health: Health,
    /// Why it wasn't healthy when its agent last gave a reason.
    pub(super) reason: String,
    /// The restarts that don't count against it; unknown until the first report of a restored assignment.
    pub(super) forgiven_restarts: Option<u32>,
    unhealthy_since: Option<Instant>,
    failed_since: Option<Instant>,
}

impl Allocation {
    pub(super) fn new(assignment: Assignment, host: usize) -> Self {
        let health = Health::Unknown;
        let reason = String::new();
        Self { assignment, host, health, reason, forgiven_restarts: None, unhealthy_since: None, failed_since: None }
    }

    /// Judges it by the last report of its node.
    pub(super) fn observe(&mut self, host: &Host, deployment: &Deployment, now: Instant) {
        let reported = self.reported(host);
        self.health = match reported {
            _ if host.is_lost() => Health::Lost,
            _ if !host.is_up() => Health::Unknown,
            _ if self.assignment.is_waiting && !self.is_fetching(host) => {
                self.reason.clear();
                Health::Waiting
            }
            Some(reported) if reported.state == InstanceState::Healthy => {
                // A version on trial must not pass by being healthy between its crashes.
                let is_on_trial =
                    deployment.rollout != Rollout::Done && self.assignment.version == deployment.target.number;
                if !is_on_trial || self.forgiven_restarts.is_none() {
                    self.forgiven_restarts = Some(reported.restarts);
                }
                self.reason.clear();
                Health::Healthy
            }
            _ => {
                let version = deployment.version(self.assignment.version).unwrap_or(&deployment.target);
                return self.observe_unhealthy(host, version.spec.update.timeout, now);
            }
        };

        self.unhealthy_since = None;
        self.failed_since = None;
    }

    fn observe_unhealthy(&mut self, host: &Host, timeout: TimeSpan, now: Instant) {
        let reported = self.reported(host);
        let state = reported.map(|reported| &reported.state);
        if let Some(
            InstanceState::Failed(reason) | InstanceState::Unhealthy(reason) | InstanceState::NotUpgraded(reason),
        ) = state
        {
            self.reason.clone_from(reason);
        }

        self.failed_since = matches!(state, Some(InstanceState::Failed(_))).then(|| self.failed_since.unwrap_or(now));
        let restarts = reported.map_or(0, |reported| {
            reported.restarts.saturating_sub(*self.forgiven_restarts.get_or_insert(reported.restarts))
        });
        if self.preparing(host).is_some() {
            self.unhealthy_since = None;
        }

        let is_late = now.since(*self.unhealthy_since.get_or_insert(now)) >= timeout.duration();
        let is_failing = self.health == Health::Failing
            || self.is_not_upgraded(host)
            || restarts >= RESTARTS_MAX
            || self.failed_since.is_some_and(|since| now.since(since) >= FAILED_MAX)
            || is_late;

        // A failed check alone, such as "Connection refused", doesn't tell that the start may only be slow.
        if is_late && let Some(InstanceState::Unhealthy(check)) = state {
            self.reason = format!("it wasn't healthy within {timeout} (update.timeout): {check}");
        }

        if is_failing && self.reason.is_empty() {
            self.reason = if restarts >= RESTARTS_MAX {
                format!("it was restarted {restarts} times")
            } else {
                format!("it wasn't healthy within {timeout}")
            };
        }

        self.health = if is_failing {
            Health::Failing
        } else if self.assignment.is_waiting {
            Health::Waiting
        } else {
            Health::Pending
        };
    }

    /// Returns its node's report of it, unless that is about the version before an upgrade.
    pub(super) fn reported<'a>(&self, host: &'a Host) -> Option<&'a InstanceReport> {
        if self.assignment.is_prefetch() {
            return host.report.prefetches.iter().find(|reported| reported.assignment.id == self.assignment.id);
        }
        host.reported(self.assignment.id).filter(|reported| reported.assignment.version == self.assignment.version)
    }

    /// Returns whether it is a prefetch whose image or files haven't arrived yet.
    pub(super) fn is_fetching(&self, host: &Host) -> bool {
        self.assignment.is_prefetch() && !self.reported(host).is_some_and(|reported| reported.details.is_fetched)
    }

    /// Returns the progress of its pull or download, while one runs.
    pub(super) fn preparing<'a>(&self, host: &'a Host) -> Option<&'a str> {
        let reported = self.reported(host).filter(|it| host.is_up() && it.state == InstanceState::Starting)?;
        reported.details.preparing.as_deref()
    }

    /// Returns the digest that its node has found for the tag of its image, if its assignment names none.
    pub(super) fn resolved_digest<'a>(&self, host: &'a Host) -> Option<&'a String> {
        self.reported(host).filter(|_| self.assignment.terms.image_digest.is_none())?.details.image_digest.as_ref()
    }

    /// Returns whether it is a module that still serves, though its upgrade is late or has failed. Replacing it would
    /// lose its state.
    pub(super) fn has_state(&self, host: &Host) -> bool {
        let is_down = |it: &InstanceReport| matches!(it.state, InstanceState::Failed(_) | InstanceState::Unhealthy(_));
        self.assignment.module.is_some() && host.reported(self.assignment.id).is_some_and(|reported| !is_down(reported))
    }

    /// Returns whether it has given up an upgrade, and kept its code.
    pub(super) fn is_not_upgraded(&self, host: &Host) -> bool {
        self.reported(host).is_some_and(|reported| matches!(reported.state, InstanceState::NotUpgraded(_)))
    }

    /// Returns why it last ended, if it keeps crashing.
    pub(super) fn crash_loop<'a>(&self, host: &'a Host) -> Option<&'a str> {
        self.reported(host).filter(|_| host.is_up())?.crash_loop.as_deref()
    }

    /// Says which instance has failed, where and why.
    pub(super) fn describe_failure(&self, host: &Host) -> String {
        format!("instance {} has failed on {}: {}", self.assignment.instance, host.name(), self.reason)
    }
}
