//! The timestamps that a topic accepts.

use std::time::Duration;

use crate::batch::PushError;
use crate::settings::{TimestampType, TopicSettings};

/// The timestamps that a topic accepts at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampLimits {
    earliest_ms: i64,
    latest_ms: i64,
}

impl TimestampLimits {
    /// Returns the limits of a topic with `settings`; `None` if it has none. A topic whose records get the cluster's
    /// time has none, as in Kafka. Calls `now_ms` only if there are limits.
    pub fn of(settings: &TopicSettings, now_ms: impl FnOnce() -> i64) -> Option<Self> {
        let before = settings.timestamp_before_max;
        let after = settings.timestamp_after_max;
        if settings.timestamp_type == TimestampType::Broker || before.or(after).is_none() {
            return None;
        }
        let ms =
            |limit: Option<Duration>| limit.and_then(|limit| limit.as_millis().try_into().ok()).unwrap_or(i64::MAX);
        let now_ms = now_ms();
        Some(Self {
            earliest_ms: now_ms.saturating_sub(ms(before)).max(0),
            latest_ms: now_ms.saturating_add(ms(after)),
        })
    }

    /// Checks the timestamp of a record. A record without one passes.
    ///
    /// # Errors
    /// [`PushError::TooOld`] or [`PushError::TooNew`].
    pub const fn check(self, timestamp_ms: i64) -> Result<(), PushError> {
        let Self { earliest_ms, latest_ms } = self;
        match timestamp_ms {
            -1 => Ok(()),
            _ if timestamp_ms < earliest_ms => Err(PushError::TooOld { timestamp_ms, earliest_ms }),
            _ if timestamp_ms > latest_ms => Err(PushError::TooNew { timestamp_ms, latest_ms }),
            _ => Ok(()),
        }
    }
}
