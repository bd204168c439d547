//! Warns when actors lose messages, without flooding the log.

use std::sync::Mutex;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::lock;

/// The period for which warnings are counted.
const PERIOD: Duration = Duration::from_secs(60);
/// How many warnings are logged in one period.
const WARNINGS_MAX: u32 = 20;

/// Limits the warnings of all actors of a node.
#[derive(Debug, Default)]
pub(crate) struct LossLog(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    began: Instant,
    logged: u32,
    suppressed: u64,
}

impl LossLog {
    /// Returns `None` if a warning must not be logged now, otherwise how many were suppressed before it.
    pub(crate) fn admit(&self, now: Instant) -> Option<u64> {
        let mut period = lock(&self.0);
        if now.since(period.began) >= PERIOD {
            period.began = now;
            period.logged = 0;
        }
        if period.logged >= WARNINGS_MAX {
            period.suppressed += 1;
            return None;
        }
        period.logged += 1;
        Some(std::mem::take(&mut period.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thousand actors that lose messages at once must not fill the log.
    #[test]
    fn twenty_warnings_are_logged_a_minute_and_the_others_counted() {
        let log = LossLog::default();
        let start = Instant::default() + PERIOD;
        let logged = (0..1_000).filter_map(|_| log.admit(start)).count();
        assert_eq!(logged, 20);
        assert_eq!(log.admit(start + PERIOD), Some(980));
        assert_eq!(log.admit(start + PERIOD), Some(0));
    }
}
