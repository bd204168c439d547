//! Lets periodic work share its wake-ups.
//!
//! Loops that each sleep for their own interval drift apart, and each wakes the process at a moment of its own. Ticks
//! lie on multiples of their period, so all loops with a period of 100 ms or a multiple of it run in the same wake-up.

use std::time::Duration;

use tiebeam_wire::Instant;

use crate::{now, sleep_until};

/// Waits for the next multiple of `period`, which is at most `period` away. Use it between the rounds of a periodic
/// check. It guarantees no minimum pause, so a retry or a grace period needs [`sleep`](crate::sleep).
pub async fn tick(period: Duration) {
    sleep_until(next_tick(period)).await;
}

/// Returns when a [`tick`] that begins now ends.
#[must_use]
pub fn next_tick(period: Duration) -> Instant {
    let period_nanos = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX).max(1);
    let passed = now().nanos / period_nanos;
    Instant { nanos: (passed + 1).saturating_mul(period_nanos) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::future::join_all;

    use super::*;
    use crate::sleep;

    #[tokio::test(start_paused = true)]
    async fn loops_that_begin_apart_and_work_for_a_while_wake_together() {
        tick(Duration::from_secs(1)).await;
        let start = now();
        let run = async |(delay_ms, period_ms): (u64, u64)| {
            let mut woken_ms = Vec::new();
            while woken_ms.last() != Some(&2_000) {
                sleep(Duration::from_millis(delay_ms)).await;
                tick(Duration::from_millis(period_ms)).await;
                woken_ms.push(now().since(start).as_millis());
            }
            woken_ms
        };
        let woken: BTreeSet<_> =
            join_all([(3, 500), (70, 500), (410, 1_000)].map(run)).await.concat().into_iter().collect();
        assert_eq!(woken, BTreeSet::from([500, 1_000, 1_500, 2_000]));
    }

    #[tokio::test(start_paused = true)]
    async fn extreme_periods_end_in_the_future() {
        assert!(next_tick(Duration::ZERO) > now());
        assert_eq!(next_tick(Duration::MAX).nanos, u64::MAX);
    }
}
