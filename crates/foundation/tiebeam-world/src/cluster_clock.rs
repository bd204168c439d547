//! The wall-clock time on which a majority of the cores agree.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Two clocks agree if they differ by no more than this.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(2);

/// The node trusts its own clock, because it has nobody to compare it with.
const OWN: i64 = i64::MIN;
/// No majority has agreed on the time yet.
const UNVERIFIED: i64 = i64::MIN + 1;
/// As [`UNVERIFIED`], and the node hasn't heard from enough cores to compare their clocks.
const PENDING: i64 = i64::MIN + 2;

/// How often [`ClusterClock::wait_while_pending`] looks for the first comparison.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Tells the wall-clock time for decisions, such as deleting old records or firing a timer.
///
/// This is the node's own clock while it agrees with the majority of the cores, and the majority's time otherwise.
/// That time advances with the monotonic clock, so a jump of the node's own clock has no effect, even before the next
/// comparison. Cheap to clone; clones share their state. The default always trusts the node's own clock.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    /// The majority's time minus the monotonic time, in milliseconds; or [`OWN`], [`UNVERIFIED`] or [`PENDING`].
    epoch_ms: Arc<AtomicI64>,
}

impl Default for ClusterClock {
    fn default() -> Self {
        Self { epoch_ms: Arc::new(AtomicI64::new(OWN)) }
    }
}

impl ClusterClock {
    /// Returns the best known time in milliseconds since 1970. Until a majority has agreed, this is the node's own time.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.verified_now_ms().unwrap_or_else(crate::wall_clock_ms)
    }

    /// As [`ClusterClock::now_ms`], for a time from which an age or a deadline will be counted. A node that has just
    /// started first waits for the clocks of the cores. Returns `None` if it hasn't heard of them within `timeout`.
    pub async fn timestamp_ms(&self, timeout: Duration) -> Option<i64> {
        if self.is_pending() {
            crate::timeout(timeout, self.wait_while_pending()).await.ok()?;
        }
        Some(self.now_ms())
    }

    /// Waits until a node that has just started has heard of the clocks of the cores. They may still disagree.
    pub async fn wait_while_pending(&self) {
        while self.is_pending() {
            crate::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the time in milliseconds since 1970, or `None` if no majority has agreed on it yet. Use this to decide
    /// what can't be undone; on `None`, try again a little later.
    #[must_use]
    pub fn verified_now_ms(&self) -> Option<i64> {
        match self.epoch_ms.load(Ordering::Relaxed) {
            OWN => Some(crate::wall_clock_ms()),
            UNVERIFIED | PENDING => None,
            epoch_ms => {
                let own = crate::wall_clock_ms();
                let agreed = epoch_ms.saturating_add(monotonic_ms());
                Some(if Duration::from_millis(own.abs_diff(agreed)) <= CLOCK_SKEW_MAX { own } else { agreed })
            }
        }
    }

    /// Records that the majority's time is `now_ms` at this moment.
    pub fn set_agreed(&self, now_ms: i64) {
        self.epoch_ms.store(now_ms.saturating_sub(monotonic_ms()).max(PENDING + 1), Ordering::Relaxed);
    }

    /// Records that no majority has agreed on the time.
    pub fn set_unverified(&self) {
        self.epoch_ms.store(UNVERIFIED, Ordering::Relaxed);
    }

    /// Records that the clocks of the cores are yet to be compared.
    pub fn set_pending(&self) {
        self.epoch_ms.store(PENDING, Ordering::Relaxed);
    }

    /// Records that there is no other clock to compare with.
    pub fn trust_own(&self) {
        self.epoch_ms.store(OWN, Ordering::Relaxed);
    }

    fn is_pending(&self) -> bool {
        self.epoch_ms.load(Ordering::Relaxed) == PENDING
    }
}

fn monotonic_ms() -> i64 {
    i64::try_from(crate::now().nanos / 1_000_000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 60 * 60 * 1000;

    #[tokio::test(start_paused = true)]
    async fn clock_that_disagrees_follows_the_majority() {
        let clock = ClusterClock::default();
        clock.set_unverified();
        assert_eq!(clock.verified_now_ms(), None);

        let agreed = crate::wall_clock_ms() - 10 * DAY_MS;
        clock.set_agreed(agreed);
        crate::sleep(Duration::from_secs(60)).await;
        assert_eq!((clock.verified_now_ms(), clock.now_ms()), (Some(agreed + 60_000), agreed + 60_000));
    }
}
