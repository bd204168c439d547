//! Limits the bytes that the takes of one queue have in flight from one leader.
//!
//! A lease runs while its records travel. If many workers took large jobs at once over a slow link, all leases would
//! expire on the way, and the jobs would use up their deliveries unseen. So takes wait here, before they lease.

use std::sync::atomic::{AtomicU32, Ordering};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// Enough for 70 MB/s at a round trip of 60 ms. At 250 kB/s it arrives within half of the default lease.
const WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// The expected size of a take's records, until the first take has returned.
const FIRST_TAKE_BYTES: u32 = WINDOW_BYTES / 4;

pub(super) struct TakeWindow {
    line: Mutex<()>,
    free_bytes: Semaphore,
    /// The size of the records of the last take that had any.
    expected_bytes: AtomicU32,
}

impl Default for TakeWindow {
    fn default() -> Self {
        Self {
            line: Mutex::default(),
            free_bytes: Semaphore::new(WINDOW_BYTES as usize),
            expected_bytes: AtomicU32::new(FIRST_TAKE_BYTES),
        }
    }
}

impl TakeWindow {
    /// Waits until there is room for one more take. Cancel safe.
    pub(super) async fn enter(&self) -> SemaphorePermit<'_> {
        // Only the first in line reads the size, so that the others use what the earlier takes have found meanwhile.
        let _first = self.line.lock().await;
        let bytes = self.expected_bytes.load(Ordering::Relaxed);
        self.free_bytes.acquire_many(bytes).await.expect("the semaphore is never closed")
    }

    /// Returns room for one more take if there is some now.
    pub(super) fn try_enter(&self) -> Option<SemaphorePermit<'_>> {
        self.free_bytes.try_acquire_many(self.expected_bytes.load(Ordering::Relaxed)).ok()
    }

    /// Records that a take has brought records of so many bytes.
    pub(super) fn record(&self, bytes: usize) {
        if bytes > 0 {
            self.expected_bytes.store(bytes.min(WINDOW_BYTES as usize) as u32, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use tiebeam_world::{now, sleep};

    use super::*;

    /// Returns how many round trips 32 workers need for one take each.
    async fn round_trips(job_bytes: usize) -> u64 {
        let window = TakeWindow::default();
        let take = async |_| {
            let _room = window.enter().await;
            sleep(Duration::from_secs(1)).await;
            window.record(job_bytes);
        };

        let began = now();
        join_all((0..32).map(take)).await;
        now().since(began).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn small_takes_go_all_at_once_after_the_first_and_large_ones_four_at_a_time() {
        assert_eq!(round_trips(1_000).await, 2);
        assert_eq!(round_trips(900_000).await, 8);
        assert_eq!(round_trips(16_000_000).await, 29);
    }
}
