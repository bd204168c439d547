use std::time::Duration;

use crate::nanos;

/// Exponential backoff with equal jitter: attempt *n* waits between half of and all of `first * 2^n`, at most `max`.
///
/// Jitter keeps callers that failed together from retrying together (Brooker, "Exponential Backoff And Jitter", 2015).
/// Half of the delay is fixed, so that no retry follows immediately.
///
/// ```
/// # mod tiebeam { pub use tiebeam_resilience as guard; }
/// use std::time::Duration;
/// use tiebeam::guard::Backoff;
///
/// let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };
/// assert_eq!(backoff.delay(2, u64::MAX), Duration::from_millis(400));
/// assert_eq!(backoff.delay(2, 0), Duration::from_millis(200));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The longest delay before the first retry.
    pub first: Duration,
    /// The longest delay before any retry.
    pub max: Duration,
}

impl Backoff {
    /// Returns the delay before retry number `attempt` (0 for the first). `random` are 64 random bits.
    #[must_use]
    pub fn delay(&self, attempt: u32, random: u64) -> Duration {
        let factor = 1_u64.checked_shl(attempt.min(63)).unwrap_or(u64::MAX);
        let longest = nanos(self.first).saturating_mul(factor).min(nanos(self.max));
        let half = longest / 2;
        Duration::from_nanos(half + spread(random, longest - half))
    }
}

/// Maps 64 random bits evenly to the numbers from 0 to `last`, inclusive.
fn spread(random: u64, last: u64) -> u64 {
    // Multiply-shift, without the bias of a remainder (Lemire, 2019).
    let product = u128::from(random) * (u128::from(last) + 1);
    u64::try_from(product >> 64).unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let longest: Vec<u128> = (0..8).map(|n| BACKOFF.delay(n, u64::MAX).as_millis()).collect();
        assert_eq!(longest, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
    }

    #[test]
    fn delay_is_at_least_half() {
        let shortest: Vec<u128> = (0..3).map(|n| BACKOFF.delay(n, 0).as_millis()).collect();
        assert_eq!(shortest, [50, 100, 200]);
    }

    #[test]
    fn late_attempts_keep_the_maximum_delay() {
        assert_eq!(BACKOFF.delay(u32::MAX, u64::MAX), Duration::from_secs(5));
    }

    #[test]
    fn longest_durations_do_not_overflow() {
        let backoff = Backoff { first: Duration::MAX, max: Duration::MAX };
        assert!((0..3).all(|attempt| backoff.delay(attempt, u64::MAX) <= Duration::from_nanos(u64::MAX)));
    }

    proptest! {
        #[test]
        fn spread_is_even(last in 0..1000_u64, random: u64) {
            let exact = u128::from(random) * u128::from(last + 1) / (1 << 64);
            prop_assert_eq!(u128::from(spread(random, last)), exact);
            prop_assert!(spread(u64::MAX, last) == last && spread(0, last) == 0);
        }
    }
}
