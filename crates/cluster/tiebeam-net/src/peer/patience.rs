//! A timeout that ends only the wait for the beginning of a response.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest time that a response may take to arrive. The largest one needs it at 28 kB/s.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(600);

/// Lets one request outlast its timeout once its response has begun to arrive.
///
/// If a large response is cut off on a slow link and requested again, the link stays full and no response ever
/// arrives. Waiting is safe, because the peer has the whole response by then, and a lost connection ends the wait.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct Patience {
    has_response_begun: Arc<AtomicBool>,
}

impl Patience {
    /// Awaits `work`, which passes `self` to [`Peer::request_with`](crate::Peer::request_with). Returns `None` if no
    /// response has begun within `timeout`.
    pub async fn wait<T>(&self, timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        if let Ok(outcome) = tiebeam_world::timeout(timeout, &mut work).await {
            return Some(outcome);
        }
        if !self.has_response_begun.load(Ordering::Relaxed) {
            return None;
        }

        tracing::debug!(?timeout, "response is still arriving, waiting for its end");
        tiebeam_world::timeout(TRANSFER_TIME_MAX, work).await.ok()
    }

    pub(super) fn note_response(&self) {
        self.has_response_begun.store(true, Ordering::Relaxed);
    }
}
