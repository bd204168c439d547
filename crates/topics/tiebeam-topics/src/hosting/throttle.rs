//! Limits the requests by which a node copies segments: their rate in bytes, their size, and how many are in flight.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::Semaphore;

use crate::fetch::{FetchRequest, FetchTransport};

/// The most requests of a node that are under way.
const REQUESTS_MAX: usize = 4;

/// About how many bytes are requested at a time on a fast link.
pub(super) const PART_BYTES_MAX: u32 = 2 * 1024 * 1024;

/// The same on the slowest links.
const PART_BYTES_MIN: u32 = 32 * 1024;

/// A request that takes longer makes the parts smaller. Requests share the link, so with large parts on a slow one
/// they would all time out together, and the copy would never advance.
const SLOW: Duration = Duration::from_secs(3);

/// An answer within this time makes the parts larger again.
const QUICK: Duration = Duration::from_secs(1);

pub(super) struct Throttle {
    pub(super) transport: Arc<dyn FetchTransport>,
    /// At least 1.
    pub(super) bytes_per_second: u64,
    requests: Semaphore,
    /// When the bytes that were received or reserved so far are within the rate.
    paid_at: Mutex<Instant>,
    /// The size of a part that the link has lately carried in good time.
    part_bytes: Mutex<u32>,
}

/// Sends fetches whose answers are probably full. Each reserves its limit before it is sent, because several that
/// begin together would otherwise exceed the rate.
pub(super) struct Reserving(pub(super) Arc<Throttle>);

/// A share of the rate. Dropping it corrects the share to the bytes that were `received`, also if it was never used.
struct Reservation {
    throttle: Arc<Throttle>,
    /// When the request may be sent.
    due: Instant,
    reserved: usize,
    received: usize,
}

/// A request under way. If it has been slow, dropping it makes later parts smaller, also if it was cancelled.
struct Timing<'a> {
    throttle: &'a Throttle,
    began: Instant,
    part_bytes: u32,
}

impl Throttle {
    pub(super) fn new(transport: Arc<dyn FetchTransport>, bytes_per_second: u64) -> Self {
        Self {
            transport,
            bytes_per_second: bytes_per_second.max(1),
            requests: Semaphore::new(REQUESTS_MAX),
            paid_at: Mutex::new(tiebeam_world::now()),
            part_bytes: Mutex::new(PART_BYTES_MAX),
        }
    }

    /// Returns the limit for the next request: at most the bytes of a second.
    pub(super) fn part_bytes(&self) -> u32 {
        let per_second = u32::try_from(self.bytes_per_second).unwrap_or(u32::MAX);
        per_second.min(*lock(&self.part_bytes))
    }

    /// Returns whether the link carries the largest parts quickly, so that several at a time don't time out.
    pub(super) fn is_link_fast(&self) -> bool {
        *lock(&self.part_bytes) == PART_BYTES_MAX
    }

    /// Sends a request once the earlier answers are within the rate. Its own answer delays the later ones.
    pub(super) async fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        // The semaphore is never closed.
        let _request = self.requests.acquire().await;
        let due = *lock(&self.paid_at);
        tiebeam_world::sleep_until(due).await;

        let began = tiebeam_world::now();
        let answer = self.send(to, body, timeout).await?;

        let mut paid_at = lock(&self.paid_at);
        *paid_at = began.max(*paid_at) + self.cost(answer.len());
        Ok(answer)
    }

    async fn send(&self, to: NodeId, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let part_bytes = requested_bytes(&body);
        let timing = Timing { throttle: self, began: tiebeam_world::now(), part_bytes };

        let answer = self.transport.fetch(to, body, timeout).await.map_err(io::Error::other)?;
        timing.on_answer();
        Ok(answer)
    }

    fn cost(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64)
    }
}

impl FetchTransport for Reserving {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let reservation = Reservation::new(Arc::clone(&self.0), requested_bytes(&body) as usize);
        Box::pin(async move { reservation.send(to, body, timeout).await.map_err(|error| error.to_string()) })
    }
}

impl Reservation {
    /// Delays later requests by the time of so many bytes.
    fn new(throttle: Arc<Throttle>, reserved: usize) -> Self {
        let mut paid_at = lock(&throttle.paid_at);
        let due = tiebeam_world::now().max(*paid_at);
        *paid_at = due + throttle.cost(reserved);
        drop(paid_at);

        Self { throttle, due, reserved, received: 0 }
    }

    /// Sends the request when it is due.
    async fn send(mut self, to: NodeId, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        tiebeam_world::sleep_until(self.due).await;
        let throttle = Arc::clone(&self.throttle);
        let _request = throttle.requests.acquire().await;

        // A request that is cancelled on its way may have used the link.
        self.received = self.reserved;
        let answer = throttle.send(to, body, timeout).await;
        self.received = answer.as_ref().map_or(0, Bytes::len);
        drop(self);
        answer
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut paid_at = lock(&self.throttle.paid_at);
        *paid_at = *paid_at + self.throttle.cost(self.received) - self.throttle.cost(self.reserved);
    }
}

impl Timing<'_> {
    fn on_answer(self) {
        if tiebeam_world::now().since(self.began) < QUICK {
            let mut part_bytes = lock(&self.throttle.part_bytes);
            *part_bytes = (2 * *part_bytes).min(PART_BYTES_MAX);
        }
    }
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        let took = tiebeam_world::now().since(self.began);
        if took > SLOW {
            let mut part_bytes = lock(&self.throttle.part_bytes);
            *part_bytes = (self.part_bytes / 4).clamp(PART_BYTES_MIN, *part_bytes);
            tracing::debug!(?took, part_bytes = *part_bytes, "copying is slow, asking for smaller parts");
        }
    }
}

fn requested_bytes(body: &Bytes) -> u32 {
    FetchRequest::decode(body).map_or(0, |request| request.bytes_max)
}
