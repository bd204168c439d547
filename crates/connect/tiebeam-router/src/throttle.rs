//! Holds back the records of a route while its target asks for a pause.

use std::sync::Mutex;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};

use crate::targets::SendError;

/// The longest pause, and how long one attempt of a record waits through pauses before it fails. The record is tried
/// again later.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(900);

/// The shortest pause. A target may ask for none, or name a time that has passed on this node's clock.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// How many requests of one attempt the target may put off. It may mean only this record, so then others get a turn.
const REQUESTS_MAX: u32 = 4;

/// The pause that all partitions of a route share on one core.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    ends_at: Mutex<Instant>,
}

impl Throttle {
    /// Calls `send` after the current pause, and again after each pause that it returns. The group sees one attempt, so
    /// a limit of the target's rate doesn't open the circuit breaker.
    pub(crate) async fn send<T, F>(&self, send: impl Fn() -> F) -> Result<T, SendError>
    where
        F: Future<Output = Result<T, SendError>>,
    {
        let deadline = now() + PAUSE_MAX;
        let mut requests = 0;
        loop {
            let resumes_at = deadline.min(*lock(&self.ends_at));
            if now() < resumes_at {
                // Another request may extend the pause meanwhile.
                tiebeam_world::sleep_until(resumes_at).await;
                continue;
            }

            let result = send().await;
            requests += 1;
            let Err(SendError::Throttled { pause, .. }) = result else { return result };

            let mut ends_at = lock(&self.ends_at);
            *ends_at = (now() + pause.clamp(PAUSE_MIN, PAUSE_MAX)).max(*ends_at);
            if *ends_at >= deadline || requests == REQUESTS_MAX {
                tracing::debug!(requests, "target still asks for a pause, so the attempt fails");
                return result;
            }
            tracing::debug!(?pause, requests, "target asks for a pause, so all partitions of the route wait");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Sends to a target that asks for these pauses and then accepts. Returns the seconds of the requests.
    async fn send(throttle: &Throttle, pauses: &[Duration]) -> (Vec<u64>, bool) {
        let requests = RefCell::new(Vec::new());
        let began = now();
        let target = || async {
            let pause = pauses.get(requests.borrow().len());
            requests.borrow_mut().push(now().since(began).as_secs());
            pause.map_or(Ok(()), |&pause| Err(SendError::Throttled { reason: String::new(), pause }))
        };
        let is_sent = throttle.send(target).await.is_ok();
        (requests.into_inner(), is_sent)
    }

    #[tokio::test(start_paused = true)]
    async fn all_records_wait_for_the_pause_and_use_up_no_attempt() {
        let throttle = Throttle::default();
        let pauses = [30, 0, 5].map(Duration::from_secs);
        let sent = futures::join!(send(&throttle, &pauses), send(&throttle, &[]));
        assert!(matches!(sent.1, (ref seconds, true) if seconds[0] >= 30), "{sent:?}");
        assert_eq!(sent.0, (vec![0, 30, 31, 36], true));
    }

    #[tokio::test(start_paused = true)]
    async fn record_that_is_always_put_off_gives_way_to_others() {
        let throttle = Throttle::default();
        assert_eq!(send(&throttle, &[Duration::from_secs(2); 9]).await, (vec![0, 2, 4, 6], false));
        assert_eq!(send(&throttle, &[]).await, (vec![2], true));
    }

    #[tokio::test(start_paused = true)]
    async fn attempt_fails_at_the_longest_pause_and_the_next_one_waits_no_longer() {
        let throttle = Throttle::default();
        assert_eq!(send(&throttle, &[Duration::MAX]).await, (vec![0], false));
        assert_eq!(send(&throttle, &[]).await, (vec![900], true));
        assert_eq!(send(&throttle, &[Duration::from_secs(400); 9]).await, (vec![0, 400, 800], false));
    }
}
