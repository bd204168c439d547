//! Polls a condition until it holds, and panics if it doesn't in time.
//!
//! `tiebeam-testkit` re-exports all of this. The tests of low crates use this crate directly, so that they don't wait
//! for a whole node to compile.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long to wait for a condition before the test fails, and how often to check it.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

/// Waits until `condition` holds, for up to three minutes. `what` describes the condition in the panic.
pub async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    Wait::secs(180).until(what, condition).await;
}

/// Blocks the thread until `read` returns a value that satisfies `condition`, for up to 90 seconds, and returns that
/// value. It reads five times a second, which suits a `read` that runs a command.
#[track_caller]
pub fn poll_until<T: Debug>(read: impl FnMut() -> T, condition: impl Fn(&T) -> bool) -> T {
    Wait::secs(90).every_ms(200).block_until_value("the expected answer", read, condition)
}

impl Wait {
    /// Waits for up to `seconds`, with 20 ms between checks.
    #[must_use]
    pub const fn secs(seconds: u64) -> Self {
        Self { timeout: Duration::from_secs(seconds), interval: Duration::from_millis(20) }
    }

    /// Waits until the test runner ends the test, with 20 ms between checks.
    #[must_use]
    pub const fn unlimited() -> Self {
        Self::secs(u64::MAX)
    }

    /// Sets the pause between checks.
    #[must_use]
    pub const fn every_ms(mut self, interval_ms: u64) -> Self {
        self.interval = Duration::from_millis(interval_ms);
        self
    }

    /// Waits until `condition` holds. The timeout also ends a check that hangs.
    pub async fn until(self, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        let holds = async {
            while !condition().await {
                tiebeam_world::sleep(self.interval).await;
            }
        };
        let result = tiebeam_world::timeout(self.timeout, holds).await;
        assert!(result.is_ok(), "timed out waiting for: {what}");
    }

    /// Waits until a `condition` that awaits nothing holds. The future is `Send` if `condition` is.
    pub async fn until_true(self, what: &str, mut condition: impl FnMut() -> bool) {
        // This doesn't call `until`: the compiler often can't prove that the future of an `AsyncFnMut` is `Send`.
        let holds = async {
            while !condition() {
                tiebeam_world::sleep(self.interval).await;
            }
        };
        let result = tiebeam_world::timeout(self.timeout, holds).await;
        assert!(result.is_ok(), "timed out waiting for: {what}");
    }

    /// Waits until `read` returns a value, and returns that value.
    pub async fn until_some<T: Debug>(self, what: &str, read: impl AsyncFnMut() -> Option<T>) -> T {
        let found = self.until_value(what, read, Option::is_some).await;
        found.expect("the condition accepts only `Some`")
    }

    /// Waits until `read` returns a value that satisfies `condition`, and returns that value. The panic shows the last
    /// value.
    pub async fn until_value<T: Debug>(
        self,
        what: &str,
        mut read: impl AsyncFnMut() -> T,
        condition: impl Fn(&T) -> bool,
    ) -> T {
        let mut last = None;
        let wanted = async {
            loop {
                let found = read().await;
                if condition(&found) {
                    return found;
                }
                last = Some(found);
                tiebeam_world::sleep(self.interval).await;
            }
        };
        let result = tiebeam_world::timeout(self.timeout, wanted).await;
        result.unwrap_or_else(|_| panic!("timed out waiting for: {what}; found {last:#?}"))
    }

    /// Blocks the thread until `condition` holds.
    #[track_caller]
    pub fn block_until(self, what: &str, condition: impl FnMut() -> bool) {
        self.block_until_value(what, condition, |holds| *holds);
    }

    /// Blocks the thread until `read` returns a value that satisfies `condition`, and returns that value. The panic
    /// shows the last value.
    #[expect(clippy::disallowed_methods, reason = "the test waits for real processes")]
    #[track_caller]
    pub fn block_until_value<T: Debug>(
        self,
        what: &str,
        mut read: impl FnMut() -> T,
        condition: impl Fn(&T) -> bool,
    ) -> T {
        let began = Instant::now();
        loop {
            let found = read();
            if condition(&found) {
                return found;
            }
            assert!(began.elapsed() < self.timeout, "timed out waiting for: {what}; found {found:#?}");
            std::thread::sleep(self.interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use tiebeam_world::panic_message;

    use super::*;

    #[test]
    fn first_value_that_satisfies_the_condition_is_returned() {
        let mut numbers = 1..10;
        let found = Wait::secs(60).block_until_value("three", || numbers.next(), |number| *number >= Some(3));
        assert_eq!(found, Some(3));
    }

    #[tokio::test]
    async fn plain_condition_is_checked_until_it_holds_also_in_a_spawned_task() {
        let mut numbers = 1..10;
        let wait = async move {
            Wait::unlimited().every_ms(1).until_true("three", || numbers.next() == Some(3)).await;
            numbers.next()
        };
        assert_eq!(tiebeam_world::spawn("wait", wait).await.unwrap(), Some(4));
    }

    #[tokio::test]
    async fn first_value_that_is_present_is_returned() {
        let mut answers = [None, Some(1), Some(2)].into_iter();
        let found = Wait::secs(60).until_some("an answer", async || answers.next().flatten()).await;
        assert_eq!(found, 1);
    }

    #[test]
    fn timeout_shows_the_last_value() {
        let panic = catch_unwind(|| Wait::secs(0).block_until_value("three", || 2, |number| *number == 3)).unwrap_err();
        assert_eq!(panic_message(&*panic), "timed out waiting for: three; found 2");
    }

    #[test]
    fn timeout_ends_a_check_that_hangs() {
        let wait = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            runtime.block_on(Wait::secs(0).until("an answer", async || std::future::pending::<bool>().await));
        };
        let panic = catch_unwind(wait).unwrap_err();
        assert_eq!(panic_message(&*panic), "timed out waiting for: an answer");
    }
}
