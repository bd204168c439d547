//! The circuit breaker that all workers of a member share.
//!
//! It also tells a bad record from an outage. Both fail alike, so the only evidence is that other records succeed.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_resilience::{Breaker, BreakerConfig, BreakerState, Outcome, Permit};
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::Offset;
use crate::client::GroupCounters;

/// The most slots of a breaker's window.
const SLOTS_MAX: u32 = 1_000;

/// Decides whether a member's handler is called.
pub(super) struct GroupBreaker {
    topic: String,
    group: String,
    /// From this many failures in a row on, they use up no attempts, also before the breaker opens.
    outage_failures_min: usize,
    /// How long the breaker stays open.
    pub(super) pause: Duration,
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
    /// The record that caused all of them, if there is one.
    lone_record: Option<RecordId>,
    /// The number of the latest failure.
    failures: FailureNumber,
    /// The latest failure after which a call has begun and succeeded.
    has_worked_after: FailureNumber,
}

/// The partition and the offset of a record.
type RecordId = (u32, Offset);

/// Counts the failures of a member, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailureNumber(pub(super) u64);

/// The history of a record, which decides whether its failure counts against the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// Nothing speaks against the record, so its failure counts against the target.
    None,
    /// It was parked, so its failure doesn't open a half-open breaker again. That would hold up fresh records.
    Parked,
    /// A later record has succeeded, so its failure doesn't open the breaker.
    Overtaken,
    /// It is a dead letter that is sent again. Its failure says nothing about the target, and uses up an attempt.
    DeadLetter,
}

/// The circumstances of a call that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    pub(super) failure: FailureNumber,
    /// Whether there is a sign of an outage.
    pub(super) is_in_outage: bool,
    /// [`State::has_worked_after`] when the call began.
    pub(super) has_worked_after: FailureNumber,
}

/// A permitted call of the handler. Dropping it reports that the call has no outcome.
pub(super) struct Call {
    breaker: Arc<GroupBreaker>,
    permit: Option<Permit>,
    pub(super) record: Option<RecordId>,
    pub(super) suspicion: Suspicion,
    /// These two are the values of [`State`] when the call began.
    failures: FailureNumber,
    has_worked_after: FailureNumber,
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

        let state = Mutex::new(State {
            breaker: Breaker::new(config),
            now: tiebeam_world::now(),
            failures_in_row: 0,
            lone_record: None,
            failures: FailureNumber(0),
            has_worked_after: FailureNumber(0),
        });

        // A single failure is no sign of an outage.
        let outage_failures_min = attempts.max(2);
        Ok(Self {
            topic: topic.to_owned(),
            group: group.to_owned(),
            outage_failures_min,
            pause: config.open,
            state,
            counters,
        })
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
        Some(Call {
            breaker: Arc::clone(self),
            permit: Some(permit),
            record: None,
            suspicion: Suspicion::None,
            failures: state.failures,
            has_worked_after: state.has_worked_after,
        })
    }

    fn record(&self, call: &Call, permit: Permit, outcome: Outcome, now: Instant) -> Verdict {
        let state = &mut *lock(&self.state);
        let was_closed = state.advance(now) == BreakerState::Closed;
        let is_overtaken = call.suspicion == Suspicion::Overtaken;

        let mut reported = outcome;
        match outcome {
            Outcome::Success => {
                state.failures_in_row = 0;
                state.has_worked_after = state.has_worked_after.max(call.failures);
            }
            Outcome::Failure => {
                let is_alone = state.failures_in_row == 0 || state.lone_record == call.record;
                state.lone_record = call.record.filter(|_| is_alone);
                state.failures_in_row += 1;
                state.failures.0 += 1;
                if is_overtaken || call.suspicion == Suspicion::Parked && !was_closed {
                    reported = Outcome::Ignored;
                } else {
                    state.now = state.now.max(now);
                }
            }
            Outcome::Ignored => {}
        }
        state.breaker.record(state.now, permit, reported);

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

        let has_many_failures = state.failures_in_row >= self.outage_failures_min;
        let is_in_outage = if is_overtaken {
            // Its own failures are no sign, or it would never use up its attempts in a quiet topic.
            has_many_failures && state.lone_record.is_none()
        } else {
            has_many_failures || !was_closed
        };
        Verdict { failure: state.failures, is_in_outage, has_worked_after: call.has_worked_after }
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
    /// Reports the outcome. Returns no verdict for a dead letter that has failed again.
    pub(super) fn finish(mut self, outcome: Outcome, now: Instant) -> Option<Verdict> {
        if self.suspicion == Suspicion::DeadLetter && outcome == Outcome::Failure {
            return None;
        }
        let permit = self.permit.take()?;
        Some(self.breaker.record(&self, permit, outcome, now))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.breaker.record(self, permit, Outcome::Ignored, tiebeam_world::now());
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
        let start = tiebeam_world::now();
        let open = || counters.breakers_open.load(Ordering::Relaxed);
        let at = |pauses: u32| start + config.open * pauses;
        assert!(!breaker.try_call(at(0)).unwrap().finish(Outcome::Failure, at(0)).unwrap().is_in_outage);
        assert!(breaker.try_call(at(0)).is_none());
        let verdict = breaker.try_call(at(1)).unwrap().finish(Outcome::Failure, at(3)).unwrap();
        assert!(verdict.is_in_outage, "a probe uses up no attempt");
        assert_eq!((breaker.state(at(3)), open()), (BreakerState::Open, 1));

        drop(breaker.try_call(at(4)).unwrap());
        let probe = breaker.try_call(at(4)).unwrap();
        assert!(breaker.try_call(at(8)).is_none());
        probe.finish(Outcome::Success, at(9));
        assert_eq!((breaker.state(at(9)), open()), (BreakerState::Closed, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn overtaken_record_is_in_an_outage_only_if_another_fails_too() {
        let breaker = GroupBreaker::new("orders", "billing", BreakerConfig::default(), 4, Arc::default());
        let breaker = Arc::new(breaker.unwrap());
        let now = tiebeam_world::now();
        let is_in_outage = |partition| {
            let mut call = breaker.try_call(now).unwrap();
            call.record = Some((partition, Offset::ZERO));
            call.suspicion = Suspicion::Overtaken;
            call.finish(Outcome::Failure, now).unwrap().is_in_outage
        };
        assert_eq!([0; 6].map(is_in_outage), [false; 6]);
        assert_eq!([1, 0].map(is_in_outage), [true; 2]);
    }

    /// Fails if an answer that was on its way when an outage began could make a dead letter.
    #[tokio::test(start_paused = true)]
    async fn only_a_call_that_began_after_a_failure_shows_that_the_target_works() {
        let breaker = GroupBreaker::new("orders", "billing", BreakerConfig::default(), 1, Arc::default());
        let breaker = Arc::new(breaker.unwrap());
        let now = tiebeam_world::now();
        let call = |outcome| breaker.try_call(now).unwrap().finish(outcome, now).unwrap();
        let slow = breaker.try_call(now).unwrap();
        let first = call(Outcome::Failure).failure;
        slow.finish(Outcome::Success, now);
        call(Outcome::Ignored);
        assert!(call(Outcome::Failure).has_worked_after < first);
        call(Outcome::Success);
        assert!(call(Outcome::Failure).has_worked_after >= first);
    }
}
