use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;

use crate::child_info::{ChildFailure, FAILURES_TOLERATED, STABLE_AFTER};

/// The failures of one child. Pure logic; the time is an argument.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub(super) restarts: u64,
    pub(super) last: Option<ChildFailure>,
    /// The number of failures since the child last ran for [`STABLE_AFTER`], including the one that ended that run.
    pub(super) in_a_row: u32,
    /// When the child started, while it runs.
    pub(super) started: Option<Instant>,
}

impl Failures {
    /// Counts the end of the child, or a failed start.
    pub(super) fn record(&mut self, now: Instant, failure: ChildFailure) {
        let was_stable = self.started.take().is_some_and(|started| now.since(started) >= STABLE_AFTER);
        self.in_a_row = if was_stable { 1 } else { self.in_a_row.saturating_add(1) };
        self.last = Some(failure);
    }

    /// Returns how long the next start waits; `None` if it follows at once.
    pub(super) fn pause(&self, backoff: Backoff, random: u64) -> Option<Duration> {
        let attempt = self.in_a_row.checked_sub(FAILURES_TOLERATED + 1)?;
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
        let (mut failures, mut nanos) = (Failures::default(), 0);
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
