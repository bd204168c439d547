//! Decides from the results of its checks whether an instance gets calls.

use std::time::Duration;

use tiebeam_api::deployment::DeploymentSpec;
use tiebeam_deployments::InstanceState;
use tiebeam_wire::Instant;

use crate::error::HealthTimeout;

/// Takes the place of a longer `healthy_after` for a version that is known to be good. Without any wait, a program that
/// dies at once on this node would count as healthy.
pub(crate) const PROVEN_HEALTHY_AFTER: Duration = Duration::from_secs(2);

/// The first pause between the checks of an instance that starts. It grows to a fifth of the time since the start, so
/// that a slow start doesn't fill the instance's output with checks.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);

/// How many checks in a row an instance may fail and stay healthy.
const FAILURES_TOLERATED: u32 = 1;

/// The health of one run.
#[derive(Debug)]
pub(crate) struct Health {
    interval: Duration,
    healthy_after: Duration,
    timeout: Duration,
    state: InstanceState,
    /// When the run began, or when it was last healthy.
    healthy_at: Instant,
    passing_since: Option<Instant>,
    failures: u32,
    /// Whether it takes calls from its first passed check on.
    serves_at_once: bool,
}

impl Health {
    pub(crate) const fn new(spec: &DeploymentSpec, now: Instant) -> Self {
        Self {
            interval: spec.health.interval.duration(),
            healthy_after: spec.update.healthy_after.duration(),
            timeout: spec.update.timeout.duration(),
            state: InstanceState::Starting,
            healthy_at: now,
            passing_since: None,
            failures: 0,
            serves_at_once: false,
        }
    }

    /// Takes the times of the version to which the instance was upgraded.
    pub(crate) fn follow(&mut self, spec: &DeploymentSpec) {
        let Self { interval, healthy_after, timeout, .. } = Self::new(spec, self.healthy_at);
        self.serves_at_once = false;
        self.interval = interval;
        self.healthy_after = healthy_after;
        self.timeout = timeout;
    }

    /// Notes that its version is known to be good, so that it isn't watched for the whole `healthy_after`.
    pub(crate) fn set_proven(&mut self) {
        self.healthy_after = self.healthy_after.min(PROVEN_HEALTHY_AFTER);
    }

    /// Notes that the instance has been healthy with `spec`. A module starts in milliseconds, so it then serves at
    /// once.
    pub(crate) fn set_healthy_before(&mut self, spec: &DeploymentSpec) {
        self.serves_at_once = spec.module.is_some();
    }

    pub(crate) fn takes_calls(&self) -> bool {
        let is_back = self.serves_at_once && self.state == InstanceState::Starting && self.passing_since.is_some();
        self.state == InstanceState::Healthy || is_back
    }

    /// Takes a check that has timed out behind running calls. Its state stays, but the result says whether it may get
    /// more calls. Otherwise new calls would excuse a frozen instance for ever.
    pub(crate) const fn record_busy(&mut self, now: Instant) -> bool {
        self.healthy_at = now;
        self.failures = self.failures.saturating_add(1);
        self.failures <= FAILURES_TOLERATED
    }

    /// Takes the result of a check, and returns the state; an error if the instance should be restarted.
    pub(crate) fn record(&mut self, now: Instant, result: Result<(), String>) -> Result<InstanceState, HealthTimeout> {
        match result {
            Ok(()) => {
                self.failures = 0;
                if now.since(*self.passing_since.get_or_insert(now)) >= self.healthy_after {
                    self.state = InstanceState::Healthy;
                }
            }
            Err(reason) if self.state != InstanceState::Healthy && now.since(self.healthy_at) >= self.timeout => {
                return Err(HealthTimeout { timeout: self.timeout, last_failure: reason });
            }
            Err(reason) => {
                self.failures = self.failures.saturating_add(1);
                self.passing_since = None;
                // A program needs a moment before it listens.
                let is_tolerated = match self.state {
                    InstanceState::Starting => now.since(self.healthy_at) < self.timeout / 2,
                    InstanceState::Healthy => self.failures <= FAILURES_TOLERATED,
                    _ => false,
                };
                if !is_tolerated {
                    self.state = InstanceState::Unhealthy(reason);
                }
            }
        }

        if self.state == InstanceState::Healthy {
            self.healthy_at = now;
        }
        Ok(self.state.clone())
    }

    /// Returns the time until the next check.
    pub(crate) fn pause(&self, now: Instant) -> Duration {
        let pause = match self.passing_since {
            Some(since) if self.state != InstanceState::Healthy => self.healthy_after.saturating_sub(now.since(since)),
            None if self.state == InstanceState::Starting => STARTING_INTERVAL.max(now.since(self.healthy_at) / 5),
            _ => self.interval,
        };
        pause.min(self.interval)
    }
}

#[cfg(test)]
mod tests {
    use InstanceState::{Healthy, Starting, Unhealthy};

    use super::*;

    fn at(second: u64) -> Instant {
        Instant::default() + Duration::from_secs(second)
    }

    /// Runs checks at the given seconds, with the defaults: healthy after 2 s, and a timeout of 60 s.
    fn states(checks: &[(u64, Result<(), &str>)]) -> Vec<Result<InstanceState, String>> {
        let mut health = Health::new(&DeploymentSpec::default(), Instant::default());
        let states = checks.iter().map(|(second, result)| health.record(at(*second), result.map_err(str::to_owned)));
        states.map(|state| state.map_err(|error| error.to_string())).collect()
    }

    #[test]
    fn instance_is_healthy_only_after_it_has_passed_without_a_break() {
        let checks = [(0, Ok(())), (1, Err("no")), (2, Ok(())), (3, Ok(())), (4, Ok(()))];
        assert_eq!(states(&checks), [Starting, Starting, Starting, Starting, Healthy].map(Ok));
    }

    #[test]
    fn second_failure_in_a_row_makes_it_unhealthy_until_it_passes_again() {
        let pass = Ok(());
        let fail = Err("no");
        let unhealthy = || Unhealthy("no".to_owned());
        let checks = [(0, pass), (2, pass), (4, fail), (6, pass), (8, fail), (10, fail), (12, pass), (14, pass)];
        let expected = [Starting, Healthy, Healthy, Healthy, Healthy, unhealthy(), unhealthy(), Healthy];
        assert_eq!(states(&checks), expected.map(Ok));
    }

    #[test]
    fn only_a_module_that_was_healthy_before_takes_calls_while_it_starts() {
        let module = Some(tiebeam_api::deployment::ModuleSpec::default());
        let module = DeploymentSpec { module, ..DeploymentSpec::default() };
        let mut health = Health::new(&module, at(0));
        assert_eq!(health.record(at(0), Ok(())), Ok(Starting));
        assert!(!health.takes_calls());
        health.set_healthy_before(&DeploymentSpec::default());
        assert!(!health.takes_calls());
        health.set_healthy_before(&module);
        assert!(health.takes_calls());
        assert_eq!(health.record(at(1), Err("no".to_owned())), Ok(Starting));
        assert!(!health.takes_calls());
    }

    #[test]
    fn proven_version_is_not_watched_for_as_long_as_a_new_one() {
        let mut spec = DeploymentSpec::default();
        spec.update.healthy_after = tiebeam_api::deployment::TimeSpan::from_secs(35);
        let first_healthy =
            |mut health: Health| (0..99).find(|second| health.record(at(*second), Ok(())) == Ok(Healthy));
        assert_eq!(first_healthy(Health::new(&spec, at(0))), Some(35));
        let mut proven = Health::new(&spec, at(0));
        proven.set_proven();
        assert_eq!(first_healthy(proven), Some(2));
    }

    #[test]
    fn busy_instance_gets_no_more_calls_and_is_judged_when_they_have_ended() {
        for (result, expected) in [(Ok(()), Healthy), (Err("no".to_owned()), Unhealthy("no".to_owned()))] {
            let mut health = Health::new(&DeploymentSpec::default(), at(0));
            assert_eq!([0, 2].map(|second| health.record(at(second), Ok(()))), [Starting, Healthy].map(Ok));
            assert_eq!([9, 16, 300].map(|second| health.record_busy(at(second))), [true, false, false]);
            for second in [307, 314] {
                assert_eq!(health.record(at(second), result.clone()), Ok(expected.clone()));
            }
        }
    }

    #[test]
    fn checks_of_a_slow_start_become_rarer_up_to_the_interval() {
        let health = Health::new(&DeploymentSpec::default(), Instant::default());
        let pauses = [0, 5, 20].map(|second| health.pause(Instant::default() + Duration::from_secs(second)));
        assert_eq!(pauses, [100, 1_000, 2_000].map(Duration::from_millis));
    }

    #[test]
    fn instance_that_is_not_healthy_for_the_timeout_is_restarted() {
        let expected = [Ok(Starting), Ok(Unhealthy("no".to_owned())), Err("it wasn't healthy for 60s: no".to_owned())];
        assert_eq!(states(&[(1, Err("no")), (30, Err("no")), (60, Err("no"))]), expected);
    }
}
