use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;

use crate::child_info::{ChildFailure, FAST_LOOP, SLOW_LOOP};

/// The failures of one child. Pure logic; the time is an argument.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    /// How often the supervisor has restarted the child after a failure.
    pub(super) restarts: u64,
    pub(super) last: Option<ChildFailure>,
    /// The failures in a row that count for [`FAST_LOOP`] and for [`SLOW_LOOP`], including the one that ended a stable run.
    pub(super) in_a_row: [u32; 2],
    /// When the child started, while it runs.
    pub(super) started: Option<Instant>,
}

impl Failures {
    /// Counts the end of the child, or a failed start.
    pub(super) fn record(&mut self, now: Instant, failure: ChildFailure) {
        let ran_for = self.started.take().map(|started| now.since(started)).unwrap_or_default();
        for (kind, count) in [FAST_LOOP, SLOW_LOOP].into_iter().zip(&mut self.in_a_row) {
            *count = if ran_for >= kind.stable_after { 1 } else { count.saturating_add(1) };
        }
        self.last = Some(failure);
    }

    /// Returns how long the next start waits; `None` if it follows at once.
    pub(super) fn pause(&self, backoff: Backoff, random: u64) -> Option<Duration> {
        let [fast_failures, _] = self.in_a_row;
        let attempt = fast_failures.checked_sub(FAST_LOOP.tolerated + 1)?;
        Some(backoff.delay(attempt, random))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExitReason;

    /// Returns the pauses in milliseconds after runs of the given lengths.
    fn pauses(runs_ms: &[u64]) -> Vec<u128> {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_millis(300) };
        let mut failures = Failures::default();
        let mut nanos = 0;
        let run = |run_ms: &u64| {
            failures.started = Some(Instant { nanos });
            nanos += run_ms * 1_000_000;
            failures.record(Instant { nanos }, ChildFailure { at_ms: 0, reason: ExitReason::Killed });
            failures.pause(backoff, u64::MAX).unwrap_or_default().as_millis()
        };
        runs_ms.iter().map(run).collect()
    }

    #[test]
    fn pauses_grow_while_a_child_fails_at_once_and_end_with_a_stable_run() {
        assert_eq!(pauses(&[0, 0, 0, 0, 0, 999, 0, 1_000, 0]), [0, 0, 0, 100, 200, 300, 300, 0, 0]);
    }

    #[test]
    fn child_that_crashes_now_and_then_never_waits() {
        assert_eq!(pauses(&[2_000; 50]), [0; 50]);
    }
}
