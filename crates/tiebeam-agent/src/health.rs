//! Checks a running instance, and decides from the results whether it gets calls.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::deployment::DeploymentSpec;
use tiebeam_deployments::InstanceState;
use tiebeam_gateway::{Backend, Failure};
use tiebeam_wire::Instant;
use tokio::net::TcpStream;

use crate::launch::Started;

/// The shortest timeout of a check, which may have to wait behind calls.
const CHECK_TIMEOUT_MIN: Duration = Duration::from_secs(5);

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
        }
    }

    /// Takes the times of the version to which the instance was upgraded.
    pub(crate) fn follow(&mut self, spec: &DeploymentSpec) {
        let Self { interval, healthy_after, timeout, .. } = Self::new(spec, self.healthy_at);
        (self.interval, self.healthy_after, self.timeout) = (interval, healthy_after, timeout);
    }

    /// Takes the result of a check, and returns the state; an error if the instance should be restarted.
    pub(crate) fn record(&mut self, now: Instant, result: Result<(), String>) -> Result<InstanceState, String> {
        match result {
            Ok(()) => {
                self.failures = 0;
                if now.since(*self.passing_since.get_or_insert(now)) >= self.healthy_after {
                    self.state = InstanceState::Healthy;
                }
            }
            Err(reason) if self.state != InstanceState::Healthy && now.since(self.healthy_at) >= self.timeout => {
                return Err(format!("it wasn't healthy for {:?}: {reason}", self.timeout));
            }
            Err(reason) => {
                (self.failures, self.passing_since) = (self.failures.saturating_add(1), None);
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

/// Checks an instance once.
pub(crate) async fn check(spec: &DeploymentSpec, started: &Started) -> Result<(), String> {
    let (backend, timeout) = (&started.backend, spec.health.interval.duration().max(CHECK_TIMEOUT_MIN));
    if let Some(path) = &spec.health.http {
        return match backend.get(path, timeout).await {
            Ok(200..300) => Ok(()),
            Ok(status) => Err(format!("GET {path} has status {status}")),
            Err(failure) => Err(format!("GET {path} fails: {failure}{}", listening_hint(spec))),
        };
    }
    if spec.health.call.is_some() {
        return check_call(spec, backend).await;
    }
    let silent =
        |failure: &dyn std::fmt::Display| format!("its HTTP port doesn't answer: {failure}{}", listening_hint(spec));
    match started.listens_at {
        Some(address) => match tiebeam_world::timeout(timeout, TcpStream::connect(address)).await {
            Ok(connected) => connected.map(drop).map_err(|error| silent(&error)),
            Err(_) => Err(silent(&Failure::Timeout)),
        },
        None if spec.serves_http() => backend.get("/", timeout).await.map(drop).map_err(|failure| silent(&failure)),
        None => Ok(()),
    }
}

/// Sends `health.call`, if there is one.
pub(crate) async fn check_call(spec: &DeploymentSpec, backend: &Backend) -> Result<(), String> {
    let Some(request) = &spec.health.call else { return Ok(()) };
    let timeout = spec.health.interval.duration().max(CHECK_TIMEOUT_MIN);
    let answer = backend.call(Bytes::from(request.to_string()), timeout).await;
    let answer = answer.map_err(|failure| format!("health.call fails: {failure}"))?;
    error_in(&answer).filter(|_| spec.runs_actors()).map_or(Ok(()), |error| Err(format!("health.call returns {error}")))
}

/// Returns the error in the JSON of a `Result`.
fn error_in(answer: &[u8]) -> Option<serde_json::Value> {
    serde_json::from_slice::<Result<serde::de::IgnoredAny, _>>(answer).ok()?.err()
}

/// The engine accepts a connection and closes it if the container listens at another port, or only on its own loopback.
fn listening_hint(spec: &DeploymentSpec) -> String {
    let port = spec.container.as_ref().and_then(|container| container.port);
    port.map(|port| format!("; the container must listen at 0.0.0.0:{port}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use InstanceState::{Healthy, Starting, Unhealthy};

    use super::*;

    /// Runs checks at the given seconds, with the defaults: healthy after 2 s, and a timeout of 60 s.
    fn states(checks: &[(u64, Result<(), &str>)]) -> Vec<Result<InstanceState, String>> {
        let mut health = Health::new(&DeploymentSpec::default(), Instant::default());
        let at = |second| Instant::default() + Duration::from_secs(second);
        checks.iter().map(|(second, result)| health.record(at(*second), result.map_err(str::to_owned))).collect()
    }

    #[test]
    fn instance_is_healthy_only_after_it_has_passed_without_a_break() {
        let checks = [(0, Ok(())), (1, Err("no")), (2, Ok(())), (3, Ok(())), (4, Ok(()))];
        assert_eq!(states(&checks), [Starting, Starting, Starting, Starting, Healthy].map(Ok));
    }

    #[test]
    fn second_failure_in_a_row_makes_it_unhealthy_until_it_passes_again() {
        let (pass, fail, unhealthy) = (Ok(()), Err("no"), || Unhealthy("no".to_owned()));
        let checks = [(0, pass), (2, pass), (4, fail), (6, pass), (8, fail), (10, fail), (12, pass), (14, pass)];
        let expected = [Starting, Healthy, Healthy, Healthy, Healthy, unhealthy(), unhealthy(), Healthy];
        assert_eq!(states(&checks), expected.map(Ok));
    }

    #[test]
    fn only_a_result_that_is_an_error_fails_a_check() {
        let answers = [r#"{"Err": "cold"}"#, r#"{"Ok": null}"#, r#"{"Err": 0, "Ok": 9}"#, r#""Err""#, "false", ""];
        let errors: Vec<_> = answers.iter().filter_map(|answer| error_in(answer.as_bytes())).collect();
        assert_eq!(errors, ["cold"]);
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
