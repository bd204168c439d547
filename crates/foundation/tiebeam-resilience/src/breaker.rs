use std::time::Duration;

use tiebeam_wire::Instant;

use crate::window::Window;

/// Configures when a circuit breaker opens and how it closes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerConfig {
    /// Opens after this many consecutive failures; 0 disables this rule.
    pub failures_in_row: u32,
    /// Opens when this percentage of the calls in the window has failed; a value above 100 disables this rule.
    pub failure_percent: u32,
    /// The smallest number of calls in the window for which the percentage counts. One failure of two calls means
    /// little.
    pub calls_min: u64,
    /// The length of the window over which the percentage is computed.
    pub window: Duration,
    /// The number of slots of the window. Old calls leave the window slot by slot.
    pub slots: u32,
    /// How long the breaker stays open. Probes that have no outcome after the same time count as failed.
    pub open: Duration,
    /// The largest number of concurrent probes while the breaker is half open.
    pub probes_max: u32,
    /// The number of successful probes after which the breaker closes.
    pub successes_to_close: u32,
}

impl Default for BreakerConfig {
    fn default() -> Self {
        Self {
            failures_in_row: 5,
            failure_percent: 50,
            calls_min: 20,
            window: Duration::from_secs(10),
            slots: 10,
            open: Duration::from_secs(5),
            probes_max: 1,
            successes_to_close: 2,
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The service worked as expected.
    Success,
    /// The service failed in a way that shows that it is not healthy. Rejecting invalid arguments is not such a
    /// failure.
    Failure,
    /// The outcome says nothing about the service, for example because the caller cancelled the call.
    Ignored,
}

/// Permission for one call. Return it with the outcome of the call by [`Breaker::record`].
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the breaker needs the outcome of each call"]
pub struct Permit {
    /// The generation in which the permit was issued. The outcomes of earlier generations don't count.
    generation: u64,
}

/// The breaker is open because the service failed recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("circuit breaker is open after recent failures, retry in {retry_in:?}")]
pub struct BreakerOpen {
    /// The time after which a call may be permitted again.
    pub retry_in: Duration,
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerState {
    /// All calls are permitted.
    Closed,
    /// No calls are permitted.
    Open,
    /// A few calls are permitted as probes.
    HalfOpen,
}

/// A circuit breaker: stops calls to a failing service, so that callers fail fast and the service can recover.
///
/// ```
/// use tiebeam_resilience::{Breaker, BreakerConfig, BreakerState, Outcome};
/// use tiebeam_wire::Instant;
///
/// let config = BreakerConfig { failures_in_row: 2, ..BreakerConfig::default() };
/// let mut breaker = Breaker::new(config);
/// let now = Instant { nanos: 0 };
/// for _ in 0..2 {
///     let permit = breaker.try_call(now).unwrap();
///     breaker.record(now, permit, Outcome::Failure);
/// }
/// let refused = breaker.try_call(now).unwrap_err();
/// assert_eq!(refused.retry_in, config.open);
/// let later = now + config.open;
/// for _ in 0..2 {
///     let probe = breaker.try_call(later).unwrap();
///     breaker.record(later, probe, Outcome::Success);
/// }
/// assert_eq!(breaker.state(later), BreakerState::Closed);
/// ```
#[derive(Clone, Debug)]
pub struct Breaker {
    config: BreakerConfig,
    window: Window,
    state: State,
    generation: u64,
    snapshot: BreakerSnapshot,
}

/// The counters of a circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BreakerSnapshot {
    /// Permitted calls.
    pub allowed: u64,
    /// Refused calls.
    pub refused: u64,
    /// Successful calls.
    pub successes: u64,
    /// Failed calls.
    pub failures: u64,
    /// Calls whose outcome was ignored.
    pub ignored: u64,
    /// How often the breaker opened, from closed or half open.
    pub opened: u64,
    /// How often the breaker closed.
    pub closed: u64,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Closed { failures_in_row: u32 },
    Open { until: Instant },
    HalfOpen { since: Instant, pending: u32, succeeded: u32 },
}

impl Breaker {
    /// Creates a closed breaker.
    ///
    /// # Panics
    /// If `probes_max`, `successes_to_close` or `slots` is 0, or if the window is shorter than a nanosecond per slot.
    #[must_use]
    pub fn new(config: BreakerConfig) -> Self {
        assert!(config.probes_max >= 1, "probes_max must be at least 1");
        assert!(config.successes_to_close >= 1, "successes_to_close must be at least 1");
        Self {
            config,
            window: Window::new(config.window, config.slots),
            state: State::Closed { failures_in_row: 0 },
            generation: 0,
            snapshot: BreakerSnapshot::default(),
        }
    }

    /// Requests permission for a call.
    ///
    /// # Errors
    /// [`BreakerOpen`] while the breaker is open, and while it is half open and enough probes are pending.
    pub fn try_call(&mut self, now: Instant) -> Result<Permit, BreakerOpen> {
        self.advance(now);

        let allowed = match &mut self.state {
            State::Closed { .. } => Ok(()),
            State::Open { until } => Err(until.since(now)),
            State::HalfOpen { pending, .. } if *pending < self.config.probes_max => {
                *pending += 1;
                Ok(())
            }
            State::HalfOpen { since, .. } => Err((*since + self.config.open).since(now)),
        };

        match allowed {
            Ok(()) => {
                self.snapshot.allowed += 1;
                Ok(Permit { generation: self.generation })
            }
            Err(retry_in) => {
                self.snapshot.refused += 1;
                Err(BreakerOpen { retry_in })
            }
        }
    }

    /// Records the outcome of a call.
    pub fn record(&mut self, now: Instant, permit: Permit, outcome: Outcome) {
        self.advance(now);
        let count = match outcome {
            Outcome::Success => &mut self.snapshot.successes,
            Outcome::Failure => &mut self.snapshot.failures,
            Outcome::Ignored => &mut self.snapshot.ignored,
        };
        *count += 1;
        // A call that began in an earlier state reflects the service at that time. It must neither close the breaker
        // now nor open it again.
        if permit.generation == self.generation {
            self.apply_outcome(now, outcome);
        }
    }

    /// Returns the state at `now`.
    pub fn state(&mut self, now: Instant) -> BreakerState {
        self.advance(now);
        match self.state {
            State::Closed { .. } => BreakerState::Closed,
            State::Open { .. } => BreakerState::Open,
            State::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }

    /// Returns the counters.
    #[must_use]
    pub const fn snapshot(&self) -> BreakerSnapshot {
        self.snapshot
    }

    /// Applies the passage of time: an open breaker becomes half open, and opens again if its probes have no outcome.
    fn advance(&mut self, now: Instant) {
        match self.state {
            State::Open { until } if until <= now => {
                self.enter(State::HalfOpen { since: now, pending: 0, succeeded: 0 });
            }
            // A probe without an outcome counts as a failure. A permit that is never returned must not block the
            // breaker forever.
            State::HalfOpen { since, pending, .. } if pending > 0 && since + self.config.open <= now => {
                self.open(now);
            }
            State::Closed { .. } | State::Open { .. } | State::HalfOpen { .. } => {}
        }
    }

    fn apply_outcome(&mut self, now: Instant, outcome: Outcome) {
        match (&mut self.state, outcome) {
            (State::Closed { failures_in_row }, Outcome::Success) => {
                *failures_in_row = 0;
                self.window.add(now, [1, 0]);
            }
            (State::Closed { failures_in_row }, Outcome::Failure) => {
                *failures_in_row = failures_in_row.saturating_add(1);
                let in_row = *failures_in_row;
                self.window.add(now, [0, 1]);

                let too_many = self.config.failures_in_row > 0 && in_row >= self.config.failures_in_row;
                if too_many || self.exceeds_failure_percent(now) {
                    self.open(now);
                }
            }
            (State::HalfOpen { since, pending, succeeded }, Outcome::Success) => {
                *pending -= 1;
                *succeeded += 1;
                // Gives the other probes the full time again.
                *since = now;

                if *succeeded >= self.config.successes_to_close {
                    self.snapshot.closed += 1;
                    self.window.clear();
                    self.enter(State::Closed { failures_in_row: 0 });
                }
            }
            (State::HalfOpen { .. }, Outcome::Failure) => self.open(now),
            (State::HalfOpen { pending, .. }, Outcome::Ignored) => *pending -= 1,
            (State::Closed { .. }, Outcome::Ignored) | (State::Open { .. }, _) => {}
        }
    }

    fn exceeds_failure_percent(&mut self, now: Instant) -> bool {
        let [successes, failures] = self.window.totals(now);
        let calls = successes + failures;
        let share = u128::from(failures) * 100 >= u128::from(calls) * u128::from(self.config.failure_percent);
        calls >= self.config.calls_min && share
    }

    fn open(&mut self, now: Instant) {
        self.snapshot.opened += 1;
        self.enter(State::Open { until: now + self.config.open });
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.generation += 1;
    }
}

#[cfg(test)]
mod tests;
