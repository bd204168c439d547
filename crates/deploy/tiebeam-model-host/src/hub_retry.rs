//! Decides whether and when a failed request to the hub is repeated.

use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;
use tiebeam_world::{now, sleep};

/// How often a request is repeated without progress. Then the load fails.
const RETRIES_MAX: u32 = 5;

const PAUSE: Backoff = Backoff { first: Duration::from_millis(500), max: Duration::from_secs(4) };

/// Why a request to the hub has failed.
#[derive(Debug)]
pub(crate) enum HubError {
    /// A repeat would fail too.
    Permanent(String),
    Transient {
        reason: String,
        retry_after: Option<Duration>,
    },
}

/// Why a request to the hub isn't repeated any more.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestFailed {
    #[error("{reason}")]
    Permanent { reason: String },
    #[error("{reason}; hint: try again in {} s", .retry_after.as_secs())]
    Busy { reason: String, retry_after: Duration },
    #[error("{reason} (attempt {attempts})")]
    Exhausted { reason: String, attempts: u32 },
}

/// Counts failures in a row.
pub(crate) struct Retries {
    count: u32,
    /// No repeat begins after this.
    deadline: Instant,
}

impl HubError {
    pub(crate) const fn transient(reason: String) -> Self {
        Self::Transient { reason, retry_after: None }
    }
}

impl From<std::io::Error> for HubError {
    fn from(error: std::io::Error) -> Self {
        Self::Permanent(error.to_string())
    }
}

impl Retries {
    pub(crate) fn within(time: Duration) -> Self {
        Self { count: 0, deadline: now() + time }
    }

    /// Waits until the request may be repeated, or returns the reason to give up.
    pub(crate) async fn back_off(&mut self, error: HubError) -> Result<(), RequestFailed> {
        sleep(self.pause(error, now())?).await;
        Ok(())
    }

    fn pause(&mut self, error: HubError, now: Instant) -> Result<Duration, RequestFailed> {
        let (reason, retry_after) = match error {
            HubError::Permanent(reason) => return Err(RequestFailed::Permanent { reason }),
            HubError::Transient { reason, retry_after } => (reason, retry_after),
        };

        let pause = PAUSE.delay(self.count, tiebeam_world::random()).max(retry_after.unwrap_or_default());
        self.count += 1;
        if self.count > RETRIES_MAX || pause > self.deadline.since(now) {
            return Err(match retry_after {
                Some(retry_after) => RequestFailed::Busy { reason, retry_after },
                None => RequestFailed::Exhausted { reason, attempts: self.count },
            });
        }
        tracing::warn!(reason, ?pause, "a request to the hub of models has failed, and will be repeated");
        Ok(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_bounded_and_wait_as_long_as_the_hub_asks() {
        let start = Instant::default();
        let mut retries = Retries { count: 0, deadline: start + Duration::from_secs(60) };
        let mut pause = |error| retries.pause(error, start).map_err(|error| error.to_string());
        let busy =
            |seconds| HubError::Transient { reason: "busy".into(), retry_after: Some(Duration::from_secs(seconds)) };
        assert_eq!(pause(HubError::Permanent("gone".into())).unwrap_err(), "gone");
        assert_eq!(pause(busy(60)), Ok(Duration::from_secs(60)));
        assert_eq!(pause(busy(61)).unwrap_err(), "busy; hint: try again in 61 s");
        for _ in 2..RETRIES_MAX {
            assert!(pause(HubError::transient("cut".into())).unwrap() <= PAUSE.max);
        }
        assert_eq!(pause(HubError::transient("cut".into())).unwrap_err(), "cut (attempt 6)");
    }
}
