//! Handles the streams that a peer opens.
//!
//! A unidirectional stream is a lane. The thread that receives a datagram passes its complete frames to
//! [`InboundHandler::frame`], without a task in between. A bidirectional stream carries one request and its response,
//! and gets a task of its own. Short requests travel as frames of a lane instead.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use quinn_proto::VarInt;
use tiebeam_world::shards::{on_workers, spawn_in_group};
use tokio::sync::Semaphore;

use super::request::{is_cancelled, read_body};
use super::response::{ResponseStatus, truncated_text};
use super::short_requests::{ProtocolViolation, RESPONSE_HEAD_BYTES};
use super::{Declined, Handler, INBOUND_BYTES_MAX, Inner, Peer};
use crate::close::close;
use crate::frames::FRAME_BYTES_MAX;
use crate::lane::{FORBIDDEN, Lane};
use crate::quic::{FrameReceiver, RecvStream, SendStream};
use crate::refusal::Reason;
use crate::{Features, Service};

/// The state that all tasks of one connection share.
pub(super) struct InboundHandler {
    pub(super) peer: Arc<Inner>,
    pub(super) handler: Arc<dyn Handler>,
    /// Limits the memory of the requests that are being read. One permit is one KiB.
    memory: Semaphore,
    /// The size of the responses that the peer hasn't read yet, in bytes.
    unread_bytes: AtomicUsize,
    /// Whether it was logged that the peer uses a service that its role forbids. Logged once for each connection, so
    /// that the peer can't fill the log.
    forbidden_logged: AtomicBool,
    /// The same for requests that are too large.
    too_large_logged: AtomicBool,
    /// The same for responses that the peer doesn't read.
    unread_logged: AtomicBool,
}

/// Passes the peer's frames and requests to `handler` until the connection ends.
pub(super) fn start(peer: &Peer, handler: Arc<dyn Handler>) {
    let inbound = Arc::new(InboundHandler {
        peer: Arc::clone(&peer.inner),
        handler,
        memory: Semaphore::new(INBOUND_BYTES_MAX / 1024),
        unread_bytes: AtomicUsize::new(0),
        forbidden_logged: AtomicBool::new(false),
        too_large_logged: AtomicBool::new(false),
        unread_logged: AtomicBool::new(false),
    });

    if peer.inner.agreed.features.contains(Features::SHORT) {
        peer.inner.short_requests.open(peer);
    }

    let shared = Arc::clone(&inbound);
    let receive = Box::new(move |lane, frame| shared.frame(lane, frame));
    let frame_receiver = Arc::new(FrameReceiver { identity: peer.identity().clone(), trust: peer.trust(), receive });
    peer.inner.connection.serve(&frame_receiver);

    let accept = async move {
        Arc::clone(&inbound).accept_requests().await;
        inbound.peer.short_requests.end();
        drop(frame_receiver);
    };
    drop(peer.inner.connection.tasks().spawn("net.requests", accept.boxed()));
}

impl InboundHandler {
    /// Passes a frame of a lane to the handler, unless it belongs to a short request.
    fn frame(self: &Arc<Self>, lane: Lane, frame: Bytes) {
        if lane.service == Service::REQUEST {
            if let Err(ProtocolViolation(detail)) = self.peer.short_requests.receive(self, frame) {
                self.close_for_violation(detail);
            }
            return;
        }

        // A few threads handle the frames of all peers, and must survive a panic. The connection must end, because the
        // lane would have a gap.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.handler.frame(lane, frame))) {
            tracing::error!(?lane, panic = tiebeam_world::panic_message(&*panic), "handler of a frame panicked");
            close(&self.peer.connection, &self.peer.ended, Reason::Protocol, "handler of a frame panicked");
        }
    }

    /// Returns whether the peer may use a service, and logs the first violation.
    pub(super) fn admits(&self, service: Service) -> bool {
        let admits = self.peer.may_use(service);
        if !admits && !self.forbidden_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(peer = %self.peer.identity, %service, "refused a peer: role forbids the service");
        }
        admits
    }

    /// Ends with the connection. The peer's limit on open streams also limits the number of tasks.
    async fn accept_requests(self: Arc<Self>) {
        while let Ok((send, recv)) = self.peer.connection.accept_bi().await {
            drop(spawn_in_group("net.request", Arc::clone(&self).serve_request(send, recv).boxed()));
        }
    }

    /// Reads the request of one stream, `[service u16][size u32][body]`, and writes the response.
    async fn serve_request(self: Arc<Self>, mut send: SendStream, mut recv: RecvStream) {
        let mut header = [0; 6];
        if let Err(error) = recv.read_exact(&mut header).await {
            if !is_cancelled(&error) {
                self.close_for_violation("request has no header");
            }
            return;
        }
        let [s0, s1, length @ ..] = header;
        let service = Service(u16::from_be_bytes([s0, s1]));
        let size = u32::from_be_bytes(length) as usize;

        if !self.admits(service) {
            recv.stop(FORBIDDEN);
            return send_response(&mut send, ResponseStatus::Forbidden, Bytes::new()).await;
        }

        // The response to a short request comes on a stream of its own if it is too large for a lane.
        let is_response = service == Service::ANSWER;
        let size_max = if is_response { FRAME_BYTES_MAX + RESPONSE_HEAD_BYTES } else { FRAME_BYTES_MAX };
        if size > size_max {
            if !self.too_large_logged.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    peer = %self.peer.identity,
                    %service,
                    size,
                    limit = FRAME_BYTES_MAX,
                    "request is too large"
                );
            }
            recv.stop(TOO_LARGE);
            return send_too_large(&mut send, size).await;
        }

        if is_response {
            return self.receive_response(send, recv, size).await;
        }
        let Some(body) = self.read_within_memory(&mut recv, size).await else { return };

        let stopped = send.stopped();
        tokio::select! {
            result = self.handle(service, body) => self.respond(&mut send, result).await,
            // Nobody waits for the response, so the rest of the work isn't needed.
            _ = stopped => {}
        }
    }

    /// Lets the handler answer a request, on the thread that it chooses.
    async fn handle(&self, service: Service, body: Bytes) -> Result<Bytes, Declined> {
        let group = self.handler.task_group(service, &body);
        let handler = Arc::clone(&self.handler);
        let work = async move { handler.request(service, body).await }.boxed();

        match group {
            Some(group) => group.run("net.handler", work).await,
            None => on_workers("net.handler", work).await,
        }
    }

    /// Reads the response to a short request, which has `size` bytes with its head, and passes it to its caller.
    async fn receive_response(&self, mut send: SendStream, mut recv: RecvStream, size: usize) {
        let short_requests = &self.peer.short_requests;
        let Ok(head) = read_body(&mut recv, size.min(RESPONSE_HEAD_BYTES)).await else { return };
        let head = match short_requests.begin_response(head) {
            Ok(head) => head,
            Err(ProtocolViolation(detail)) => return self.close_for_violation(detail),
        };

        let Some(body) = self.read_within_memory(&mut recv, size - RESPONSE_HEAD_BYTES).await else { return };
        short_requests.handle_response(head, body);
        send_response(&mut send, ResponseStatus::Ok, Bytes::new()).await;
    }

    /// Reads a body as soon as there is memory for it. Returns `None` if the peer has cancelled it or is gone.
    async fn read_within_memory(&self, recv: &mut RecvStream, size: usize) -> Option<Bytes> {
        let kib = u32::try_from(size.div_ceil(1024)).unwrap_or(u32::MAX);
        let _memory = self.memory.acquire_many(kib).await.ok()?;
        read_body(recv, size).await.ok()
    }

    /// Sends the handler's result, unless the peer leaves too many responses unread.
    async fn respond(&self, send: &mut SendStream, result: Result<Bytes, Declined>) {
        let size = result.as_ref().map_or(0, Bytes::len);
        let waiting = self.unread_bytes.fetch_add(size, Ordering::Relaxed) + size;
        let counted = CountedBytes { bytes: &self.unread_bytes, size };

        // A peer that sends requests and never reads could otherwise fill this node's memory with responses.
        if waiting > UNREAD_BYTES_MAX {
            if !self.unread_logged.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    peer = %self.peer.identity,
                    waiting,
                    limit = UNREAD_BYTES_MAX,
                    "peer doesn't read its responses"
                );
            }
            // Free the memory before sending the error, which the peer may not read either.
            drop((result, counted));
            let text = format!("responses of {waiting} bytes are waiting to be read, the limit is {UNREAD_BYTES_MAX}");
            return send_result(send, Err(Declined::Failed(text))).await;
        }

        send_result(send, result).await;
    }

    fn close_for_violation(&self, detail: &str) {
        tracing::warn!(peer = %self.peer.identity, detail, "peer violated the protocol");
        close(&self.peer.connection, &self.peer.ended, Reason::Protocol, detail);
    }
}

/// Counts bytes until this is dropped, also if the future that holds it is dropped.
struct CountedBytes<'a> {
    bytes: &'a AtomicUsize,
    size: usize,
}

impl Drop for CountedBytes<'_> {
    fn drop(&mut self) {
        self.bytes.fetch_sub(self.size, Ordering::Relaxed);
    }
}

async fn send_result(send: &mut SendStream, result: Result<Bytes, Declined>) {
    match result {
        Ok(body) if body.len() > FRAME_BYTES_MAX => send_too_large(send, body.len()).await,
        Ok(body) => send_response(send, ResponseStatus::Ok, body).await,
        Err(Declined::NoService) => send_response(send, ResponseStatus::NoService, Bytes::new()).await,
        Err(Declined::Failed(text)) => send_response(send, ResponseStatus::Failed, truncated_text(text)).await,
    }
}

async fn send_response(send: &mut SendStream, status: ResponseStatus, body: Bytes) {
    let size = u32::try_from(body.len()).expect("checked against the limit");
    write_response(send, status, size, body).await;
}

/// The response contains only the size.
async fn send_too_large(send: &mut SendStream, size: usize) {
    write_response(send, ResponseStatus::TooLarge, u32::try_from(size).unwrap_or(u32::MAX), Bytes::new()).await;
}

async fn write_response(send: &mut SendStream, status: ResponseStatus, size: u32, body: Bytes) {
    let [l0, l1, l2, l3] = size.to_be_bytes();
    let header = Bytes::copy_from_slice(&[status as u8, l0, l1, l2, l3]);
    // The peer may be gone.
    let _ = send.write_all_chunks(&mut [header, body]).await;
    send.finish();
}

/// The maximum size in bytes of the responses that one peer hasn't read; further ones are replaced by errors. It is
/// eight times the largest response, so that a peer that reads never reaches it.
const UNREAD_BYTES_MAX: usize = 8 * FRAME_BYTES_MAX;
/// The stream code that reports that a request is too large.
const TOO_LARGE: VarInt = VarInt::from_u32(2);
