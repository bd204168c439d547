//! Short requests and responses in both directions, sent as frames on lanes. They cost a fraction of a stream.

mod message;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{AbortHandle, Abortable};
use tiebeam_world::lock;
use tokio::sync::{Semaphore, oneshot};

pub(crate) use self::message::Message;
use self::message::{ResponseHead, SHORT_BYTES_MAX};
use super::inbound::InboundHandler;
use super::request;
use super::response::{RequestError, ResponseStatus, truncated_text};
use super::{Declined, LaneSender, Patience, Peer};
use crate::Service;
use crate::frames::FRAME_BYTES_MAX;
use crate::lane::Lane;
use crate::transport::RAFT_STREAMS_MAX;

pub(super) use self::message::{ProtocolViolation, RESPONSE_HEAD_BYTES};

/// The state of all short requests on one connection.
pub(super) struct ShortRequests {
    /// Empty until the peer is served, because nobody would handle the responses.
    lanes: OnceLock<[LaneSender; LANES]>,
    permits: Semaphore,
    /// Separate from the others, as for streams: requests that wait for a leader must not prevent its election.
    raft_permits: Semaphore,
    id: AtomicU64,
    /// The callers that wait for responses. `None` after the connection has ended.
    waiting: Mutex<Option<HashMap<u64, Waiter>>>,
    /// The peer's requests that are being handled.
    serving: Mutex<HashMap<u64, AbortHandle>>,
}

struct Waiter {
    response: oneshot::Sender<Result<Bytes, RequestError>>,
    patience: Option<Patience>,
}

/// A request without a response. Dropping it cancels the request at the peer.
struct PendingRequest<'a> {
    short_requests: &'a ShortRequests,
    lane: &'a LaneSender,
    id: u64,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let is_open =
            lock(&self.short_requests.waiting).as_mut().is_some_and(|waiting| waiting.remove(&self.id).is_some());
        if is_open {
            // If the lane is closed, the peer no longer works on the request either.
            let _ = Message::Cancel { id: self.id }.queue(self.lane);
            self.lane.flush();
        }
    }
}

impl Default for ShortRequests {
    fn default() -> Self {
        Self {
            lanes: OnceLock::new(),
            permits: Semaphore::new(REQUESTS_MAX - RAFT_STREAMS_MAX as usize),
            raft_permits: Semaphore::new(RAFT_STREAMS_MAX as usize),
            id: AtomicU64::new(0),
            waiting: Mutex::new(Some(HashMap::new())),
            serving: Mutex::default(),
        }
    }
}

impl ShortRequests {
    /// Starts to accept the peer's messages.
    pub(super) fn open(&self, peer: &Peer) {
        let lane =
            |index| Lane { service: Service::REQUEST, index: u8::try_from(index).expect("there are only a few lanes") };
        self.lanes.get_or_init(|| std::array::from_fn(|index| peer.lane(lane(index))));
    }

    /// Returns whether a request can be sent as a short one.
    pub(super) fn accepts(&self, body: &Bytes) -> bool {
        body.len() <= SHORT_BYTES_MAX && self.lanes.get().is_some()
    }

    /// Sends a request and waits for the response. Requires [`ShortRequests::accepts`].
    pub(super) async fn send(
        &self,
        service: Service,
        body: Bytes,
        patience: Option<Patience>,
    ) -> Result<Bytes, RequestError> {
        let permits = if service == Service::RAFT { &self.raft_permits } else { &self.permits };
        let _permit = permits.acquire().await.map_err(|_| RequestError::Lost)?;
        let lane = self.lane(service);
        lane.wait_until_below(WAITING_BYTES_MAX).await;
        let id = self.id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        let waiter = Waiter { response: sender, patience };
        lock(&self.waiting).as_mut().ok_or(RequestError::Lost)?.insert(id, waiter);
        let _request = PendingRequest { short_requests: self, lane, id };
        Message::Request { id, service, body }.queue(lane).map_err(|_| RequestError::Lost)?;
        flush_with_others(lane).await;
        response.await.unwrap_or(Err(RequestError::Lost))
    }

    /// Handles a frame of the peer.
    pub(super) fn receive(
        self: &Arc<Self>,
        inbound: &Arc<InboundHandler>,
        frame: Bytes,
    ) -> Result<(), ProtocolViolation> {
        match Message::read(frame)? {
            _ if self.lanes.get().is_none() => Err(ProtocolViolation("short messages were not negotiated")),
            Message::Request { id, service, body } => self.handle_request(inbound, id, service, body),
            Message::Response { head, body } => {
                self.handle_response(head, body);
                Ok(())
            }
            Message::Cancel { id } => {
                let abort_handle = lock(&self.serving).remove(&id);
                if let Some(abort_handle) = abort_handle {
                    abort_handle.abort();
                }
                Ok(())
            }
        }
    }

    /// Starts to handle a request.
    fn handle_request(
        self: &Arc<Self>,
        inbound: &Arc<InboundHandler>,
        id: u64,
        service: Service,
        body: Bytes,
    ) -> Result<(), ProtocolViolation> {
        let (abort_handle, registration) = AbortHandle::new_pair();
        {
            let mut serving = lock(&self.serving);
            // The peer no longer counts requests that it has cancelled or that were just answered, and this node may
            // learn of that after its next request.
            if serving.len() >= 2 * REQUESTS_MAX || serving.insert(id, abort_handle).is_some() {
                return Err(ProtocolViolation("too many short requests, or a duplicate id"));
            }
        }

        let short_requests = Arc::clone(self);
        let group = inbound.handler.task_group(service, &body);
        let inbound = Arc::clone(inbound);
        let task = async move {
            let response = async {
                if inbound.admits(service) {
                    inbound.handler.request(service, body).await.map_err(Some)
                } else {
                    Err(None)
                }
            };
            // Catch the panic, because the peer would otherwise wait for ever.
            let response = AssertUnwindSafe(response).catch_unwind().map(|response| {
                response.unwrap_or_else(|_| Err(Some(Declined::Failed("handler panicked".to_owned()))))
            });

            // A cancellation also stops a large response that is under way, which would only delay later ones.
            let served = async { short_requests.respond(&inbound, service, id, response.await).await };
            let _ = Abortable::new(served, registration).await;
            lock(&short_requests.serving).remove(&id);
        };

        drop(match group {
            Some(group) => group.spawn("net.short_request", task.boxed()),
            None => tiebeam_world::spawn("net.short_request", task),
        });
        Ok(())
    }

    /// Sends a response; `Err(None)` means that the peer's role forbids the service.
    async fn respond(
        &self,
        inbound: &InboundHandler,
        service: Service,
        id: u64,
        response: Result<Bytes, Option<Declined>>,
    ) {
        let (status, body) = match response {
            Ok(body) if body.len() > FRAME_BYTES_MAX => {
                let size = u32::try_from(body.len()).unwrap_or(u32::MAX);
                (ResponseStatus::TooLarge, Bytes::copy_from_slice(&size.to_be_bytes()))
            }
            Ok(body) => (ResponseStatus::Ok, body),
            Err(None) => (ResponseStatus::Forbidden, Bytes::new()),
            Err(Some(Declined::NoService)) => (ResponseStatus::NoService, Bytes::new()),
            Err(Some(Declined::Failed(text))) => (ResponseStatus::Failed, truncated_text(text)),
        };

        let head = ResponseHead { id, status };
        if body.len() > SHORT_BYTES_MAX {
            // If the connection is lost, nobody waits for the response.
            let _ = request::on_stream(&inbound.peer, Service::ANSWER, &[head.to_bytes(), body]).await;
            return;
        }

        let lane = self.lane(service);
        lane.wait_until_below(WAITING_BYTES_MAX).await;
        if (Message::Response { head, body }).queue(lane).is_ok() {
            flush_with_others(lane).await;
        }
    }

    /// Tells the caller that its response has begun to arrive on a stream of its own. Returns the decoded `head`.
    pub(super) fn begin_response(&self, mut head: Bytes) -> Result<ResponseHead, ProtocolViolation> {
        let head = ResponseHead::take(&mut head)?;
        if let Some(waiting) = &*lock(&self.waiting)
            && let Some(Waiter { patience: Some(patience), .. }) = waiting.get(&head.id)
        {
            patience.note_response();
        }
        Ok(head)
    }

    pub(super) fn handle_response(&self, head: ResponseHead, body: Bytes) {
        // The caller may have stopped waiting.
        let waiter = lock(&self.waiting).as_mut().and_then(|waiting| waiting.remove(&head.id));
        if let Some(waiter) = waiter {
            let _ = waiter.response.send(head.status.read(body));
        }
    }

    /// Ends all requests in both directions, because the connection has ended.
    pub(super) fn end(&self) {
        drop(lock(&self.waiting).take());
        let serving = std::mem::take(&mut *lock(&self.serving));
        serving.values().for_each(AbortHandle::abort);
    }

    /// Returns the lane of a service. A lost packet delays only the requests on its lane, about a quarter of them.
    fn lane(&self, service: Service) -> &LaneSender {
        let lanes = self.lanes.get().expect("lanes are opened before any message is sent or received");
        &lanes[usize::from(service.0) % LANES]
    }
}

/// Sends the queued frames, after other tasks that are ready have had the chance to add theirs.
async fn flush_with_others(lane: &LaneSender) {
    tokio::task::yield_now().await;
    lane.flush();
}

const LANES: usize = 4;
/// The maximum number of short requests to one peer that are running; further ones wait.
const REQUESTS_MAX: usize = 1024;
/// While more bytes than this wait in a lane for a slow peer, further messages wait as well.
const WAITING_BYTES_MAX: usize = 1024 * 1024;
