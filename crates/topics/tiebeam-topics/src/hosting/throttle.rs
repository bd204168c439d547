//! Limits the requests by which a node copies segments: their rate in bytes, and how many are in flight.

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

pub(super) struct Throttle {
    pub(super) transport: Arc<dyn FetchTransport>,
    /// At least 1.
    pub(super) bytes_per_second: u64,
    requests: Semaphore,
    /// When the bytes that were received or reserved so far are within the rate.
    paid_at: Mutex<Instant>,
}

/// Sends fetches whose answers are probably full. Each reserves its limit before it is sent, because several that
/// begin together would otherwise exceed the rate.
pub(super) struct Reserving(pub(super) Arc<Throttle>);

impl Throttle {
    pub(super) fn new(transport: Arc<dyn FetchTransport>, bytes_per_second: u64) -> Self {
        let requests = Semaphore::new(REQUESTS_MAX);
        let paid_at = Mutex::new(tiebeam_world::now());
        Self { transport, bytes_per_second: bytes_per_second.max(1), requests, paid_at }
    }

    /// Sends a request once the earlier answers are within the rate. Its own answer delays the later ones.
    pub(super) async fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        // The semaphore is never closed.
        let _request = self.requests.acquire().await;
        let due = *lock(&self.paid_at);
        tiebeam_world::sleep_until(due).await;

        let began = tiebeam_world::now();
        let answer = self.transport.fetch(to, body, timeout).await.map_err(io::Error::other)?;

        let mut paid_at = lock(&self.paid_at);
        *paid_at = began.max(*paid_at) + self.cost(answer.len());
        Ok(answer)
    }

    /// Delays later requests by `cost`, and returns when this one may be sent.
    fn reserve(&self, cost: Duration) -> Instant {
        let mut paid_at = lock(&self.paid_at);
        let due = tiebeam_world::now().max(*paid_at);
        *paid_at = due + cost;
        due
    }

    fn cost(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64)
    }
}

impl FetchTransport for Reserving {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let throttle = Arc::clone(&self.0);
        let bytes_max = FetchRequest::decode(&body).map_or(0, |request| request.bytes_max);
        let reserved = throttle.cost(bytes_max as usize);
        let due = throttle.reserve(reserved);

        Box::pin(async move {
            tiebeam_world::sleep_until(due).await;
            let _request = throttle.requests.acquire().await;
            let answer = throttle.transport.fetch(to, body, timeout).await;

            let cost = throttle.cost(answer.as_ref().map_or(0, Bytes::len));
            let mut paid_at = lock(&throttle.paid_at);
            *paid_at = *paid_at + cost - reserved;
            answer
        })
    }
}
