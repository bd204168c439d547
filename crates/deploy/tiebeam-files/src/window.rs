//! Limits the requests that a transfer has in flight.

use std::sync::Mutex;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_world::{lock, std_now};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The most parts of an archive that one upload or download holds in memory at a time. Further parts wait.
pub const PARTS_IN_FLIGHT_MAX: usize = 4;

/// Admits as many requests at a time as the link answers quickly, in the order in which they ask.
///
/// Requests that share a slow link would all miss their timeouts, although each alone would succeed. So the window
/// begins with one slot. A request that succeeds within the target time adds a slot, and any other removes one.
#[derive(Debug)]
pub struct RequestWindow {
    free_slots: Semaphore,
    slots: Mutex<usize>,
    slots_max: usize,
    target_time: Duration,
}

/// The right to send one request. Dropping it counts as a failure.
#[derive(Debug)]
#[must_use]
pub struct RequestSlot<'a> {
    window: &'a RequestWindow,
    permit: SemaphorePermit<'a>,
    began: std::time::Instant,
    was_quick: bool,
}

impl RequestWindow {
    /// Makes a window with one slot. `target_time` must be well below the timeout of a request.
    #[must_use]
    pub const fn new(slots_max: usize, target_time: Duration) -> Self {
        Self { free_slots: Semaphore::const_new(1), slots: Mutex::new(1), slots_max, target_time }
    }

    /// Waits for a free slot. Cancel safe.
    pub async fn acquire(&self) -> RequestSlot<'_> {
        let permit = self.free_slots.acquire().await.expect("the semaphore is never closed");
        RequestSlot { window: self, permit, began: std_now(), was_quick: false }
    }

    /// Runs each request in a slot, and returns their results in order. The first error cancels the others.
    pub(crate) async fn run_all<T, E, F>(&self, requests: Vec<F>) -> Result<Vec<T>, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        try_join_all(requests.into_iter().map(|request| self.run(request))).await
    }

    async fn run<T, E>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let slot = self.acquire().await;
        let answer = request.await?;
        slot.succeed();
        Ok(answer)
    }
}

impl RequestSlot<'_> {
    /// Frees the slot after its request has succeeded.
    pub fn succeed(mut self) {
        self.was_quick = std_now().saturating_duration_since(self.began) <= self.window.target_time;
    }
}

impl Drop for RequestSlot<'_> {
    fn drop(&mut self) {
        let mut slots = lock(&self.window.slots);
        if self.was_quick && *slots < self.window.slots_max {
            *slots += 1;
            self.window.free_slots.add_permits(1);
        } else if !self.was_quick
            && *slots > 1
            && let Some(permit) = self.permit.split(1)
        {
            *slots -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tiebeam_world::sleep;

    use super::*;

    const TARGET_TIME: Duration = Duration::from_secs(1);
    const ROUND_TRIP: Duration = Duration::from_millis(40);

    /// Runs requests that each take `time`. Returns how long all have taken, and how many were in flight at most.
    async fn transfer(window: &RequestWindow, count: usize, time: Duration) -> (Duration, usize) {
        let in_flight = &Cell::new(0);
        let in_flight_max = &Cell::new(0);
        let request = |number: usize| async move {
            in_flight.set(in_flight.get() + 1);
            in_flight_max.set(in_flight_max.get().max(in_flight.get()));
            sleep(time).await;
            in_flight.set(in_flight.get() - 1);
            Ok::<_, ()>(number)
        };

        let began = std_now();
        let answers = window.run_all((0..count).map(request).collect()).await;
        assert_eq!(answers, Ok((0..count).collect()));
        (std_now() - began, in_flight_max.get())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_in_flight_double_with_each_round_trip_up_to_the_limit() {
        let window = RequestWindow::new(16, TARGET_TIME);
        assert_eq!(transfer(&window, 1 + 2 + 4 + 8 + 3 * 16, ROUND_TRIP).await, (7 * ROUND_TRIP, 16));
        assert_eq!(transfer(&window, 16, ROUND_TRIP).await, (ROUND_TRIP, 16));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_link_carries_one_request_at_a_time() {
        let window = RequestWindow::new(16, TARGET_TIME);
        assert_eq!(transfer(&window, 8, 2 * TARGET_TIME).await.1, 1);

        transfer(&window, 64, ROUND_TRIP).await;
        assert_eq!(transfer(&window, 16, 2 * TARGET_TIME).await.1, 16);
        assert_eq!(transfer(&window, 8, 2 * TARGET_TIME).await.1, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_and_cancelled_requests_remove_their_slots_but_not_the_last_one() {
        let window = RequestWindow::new(16, TARGET_TIME);
        transfer(&window, 64, ROUND_TRIP).await;

        let fail = |_| async {
            sleep(ROUND_TRIP).await;
            Err::<(), ()>(())
        };
        assert_eq!(window.run_all((0..20).map(fail).collect()).await, Err(()));
        assert_eq!(transfer(&window, 3, ROUND_TRIP).await, (2 * ROUND_TRIP, 2));
    }
}
