//! The circuit breaker that all workers of a member share.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_resilience::{Breaker, BreakerConfig, BreakerState, Outcome, Permit};
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::client::GroupCounters;

/// The most slots of a breaker's window.
const SLOTS_MAX: u32 = 1_000;

/// Decides whether a member's handler is called.
pub(super) struct GroupBreaker {
    topic: String,
    group: String,
    /// From this many failures in a row on, they use up no attempts, also before the breaker opens.
    outage_failures_min: usize,
    state: Mutex<State>,
    counters: Arc<GroupCounters>,
}

struct State {
    breaker: Breaker,
    /// The breaker's time. It stands still while the breaker is half open: a probe may take as long as any other call
    /// of the handler, but [`Breaker`] would give it up after [`BreakerConfig::open`].
    now: Instant,
    /// The failures since the last success.
    failures_in_row: usize,
}

/// A permitted call of the handler. Dropping it reports that the call has no outcome.
pub(super) struct Call {
    breaker: Arc<GroupBreaker>,
    permit: Option<Permit>,
    is_dead_letter: bool,
}

impl GroupBreaker {
    /// Makes a closed breaker for records that have this many `attempts`. An error names the invalid setting.
    pub(super) fn new(
        topic: &str,
        group: &str,
        config: BreakerConfig,
        attempts: usize,
        counters: Arc<GroupCounters>,
    ) -> Result<Self, &'static str> {
        if config.probes_max == 0 || config.successes_to_close == 0 {
            return Err("probes_max and successes_to_close must be at least 1");
        }
        if !(1..=SLOTS_MAX).contains(&config.slots) {
            return Err("slots must be from 1 to 1000");
        }
        if config.window.min(config.open) < Duration::from_millis(1) {
            return Err("window and open must be at least 1 ms");
        }
        let state = Mutex::new(State { breaker: Breaker::new(config), now: tiebeam_world::now(), failures_in_row: 0 });
        // A single failure is no sign of an outage.
        let outage_failures_min = attempts.max(2);
        Ok(Self { topic: topic.to_owned(), group: group.to_owned(), outage_failures_min, state, counters })
    }

    /// Returns the state at `now`.
    pub(super) fn state(&self, now: Instant) -> BreakerState {
        lock(&self.state).advance(now)
    }

    /// Returns a call, unless the breaker is open or has enough probes.
    pub(super) fn try_call(self: &Arc<Self>, now: Instant) -> Option<Call> {
        let state = &mut *lock(&self.state);
        state.advance(now);
        let permit = state.breaker.try_call(state.now).ok()?;
        Some(Call { breaker: Arc::clone(self), permit: Some(permit), is_dead_letter: false })
    }

    /// Returns whether there is no sign of an outage.
    fn record(&self, permit: Permit, outcome: Outcome, now: Instant) -> bool {
        let state = &mut *lock(&self.state);
        let was_closed = state.advance(now) == BreakerState::Closed;
        match outcome {
            Outcome::Success => state.failures_in_row = 0,
            Outcome::Failure => (state.now, state.failures_in_row) = (state.now.max(now), state.failures_in_row + 1),
            Outcome::Ignored => {}
        }
        state.breaker.record(state.now, permit, outcome);
        let is_closed = state.breaker.state(state.now) == BreakerState::Closed;
        let Self { topic, group, .. } = self;
        if was_closed && !is_closed {
            tracing::warn!(topic, group, "circuit breaker opened: consuming pauses until the handler succeeds again");
            self.counters.breakers_open.fetch_add(1, Ordering::Relaxed);
            self.counters.breakers_opened.fetch_add(1, Ordering::Relaxed);
        } else if is_closed && !was_closed {
            tracing::info!(topic, group, "circuit breaker closed");
            self.counters.breakers_open.fetch_sub(1, Ordering::Relaxed);
        }
        was_closed && state.failures_in_row < self.outage_failures_min
    }
}

impl Drop for GroupBreaker {
    fn drop(&mut self) {
        if self.state(tiebeam_world::now()) != BreakerState::Closed {
            self.counters.breakers_open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl State {
    fn advance(&mut self, now: Instant) -> BreakerState {
        if self.breaker.state(self.now) != BreakerState::HalfOpen {
            self.now = self.now.max(now);
        }
        self.breaker.state(self.now)
    }
}

impl Call {
    /// Marks the call as one with a record that has failed before, so that another failure is no sign of an outage.
    pub(super) const fn of_dead_letter(mut self) -> Self {
        self.is_dead_letter = true;
        self
    }

    /// Reports the outcome. Returns whether a failure uses up an attempt.
    pub(super) fn finish(mut self, outcome: Outcome, now: Instant) -> bool {
        if self.is_dead_letter && outcome == Outcome::Failure {
            return true;
        }
        self.permit.take().is_some_and(|permit| self.breaker.record(permit, outcome, now))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.breaker.record(permit, Outcome::Ignored, tiebeam_world::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a handler that is slower than the breaker's pause could never close it, or if a probe of a partition
    /// that moved away could keep it open.
    #[tokio::test(start_paused = true)]
    async fn slow_probe_closes_the_breaker_and_dropped_probe_is_replaced() {
        let config = BreakerConfig { failures_in_row: 1, successes_to_close: 1, ..BreakerConfig::default() };
        let counters = Arc::new(GroupCounters::default());
        let breaker = Arc::new(GroupBreaker::new("orders", "billing", config, 4, Arc::clone(&counters)).unwrap());
        let (start, open) = (tiebeam_world::now(), || counters.breakers_open.load(Ordering::Relaxed));
        let at = |pauses: u32| start + config.open * pauses;
        assert!(breaker.try_call(at(0)).unwrap().finish(Outcome::Failure, at(0)));
        assert!(breaker.try_call(at(0)).is_none());
        assert!(!breaker.try_call(at(1)).unwrap().finish(Outcome::Failure, at(3)), "a probe uses up no attempt");
        assert_eq!((breaker.state(at(3)), open()), (BreakerState::Open, 1));

        drop(breaker.try_call(at(4)).unwrap());
        let probe = breaker.try_call(at(4)).unwrap();
        assert!(breaker.try_call(at(8)).is_none());
        probe.finish(Outcome::Success, at(9));
        assert_eq!((breaker.state(at(9)), open()), (BreakerState::Closed, 0));
    }
}
