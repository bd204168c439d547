//! Requests and responses on streams of their own, for long bodies; [`super::short_requests`] handles the others.
//!
//! The request is `[service u16][length u32][body]`, the response `[status u8][length u32][body]`; big-endian.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use tiebeam_world::lock;

use super::response::{RequestError, ResponseStatus};
use super::slow_transfers::SLOW;
use super::{Inner, Patience};
use crate::Service;
use crate::frames::FRAME_BYTES_MAX;
use crate::quic::{ReadError, ReadExactError, RecvStream, SendStream, WriteError};

/// The most memory that is allocated for a body, as a multiple of the bytes that have arrived.
const GROWTH_FACTOR: usize = 16;

pub(super) async fn request(
    peer: &Inner,
    service: Service,
    body: Bytes,
    patience: Option<Patience>,
) -> Result<Bytes, RequestError> {
    if body.len() > FRAME_BYTES_MAX {
        return Err(RequestError::TooLarge { size: body.len() });
    }
    let _slot = RequestSlot::take(&peer.requests, peer.requests_max)?;
    let response = if peer.short_requests.accepts(&body) {
        peer.short_requests.send(service, body, patience).await
    } else {
        on_stream(peer, service, &[body]).await
    };
    if response == Err(RequestError::Forbidden) {
        tracing::warn!(peer = %peer.identity, %service, "refused by a peer: role forbids the service");
    }
    response
}

/// Sends a request on a stream of its own; `body` consists of several parts.
pub(super) async fn on_stream(peer: &Inner, service: Service, body: &[Bytes]) -> Result<Bytes, RequestError> {
    let streams = if service == Service::RAFT { &peer.raft_streams } else { &peer.request_streams };
    let _stream = streams.acquire().await.map_err(|_| RequestError::Lost)?;
    let (send, mut recv) = peer.connection.open_bi().await.map_err(|_| RequestError::Lost)?;
    let mut request = ResetOnDrop { stream: send, is_answered: false };

    let size = u32::try_from(body.iter().map(Bytes::len).sum::<usize>()).expect("checked against the limit");
    let [s0, s1] = service.0.to_be_bytes();
    let [l0, l1, l2, l3] = size.to_be_bytes();
    let header = Bytes::copy_from_slice(&[s0, s1, l0, l1, l2, l3]);
    let mut chunks: Vec<_> = std::iter::once(header).chain(body.iter().cloned()).collect();

    let response = tokio::select! {
        biased;
        Err(lost) = deliver(peer, &mut request.stream, &mut chunks) => return Err(lost),
        response = read_response(&mut recv) => response,
    };
    request.is_answered = true;
    response
}

/// Writes a request, and waits until the peer has all of it. Records if that takes long.
async fn deliver(peer: &Inner, stream: &mut SendStream, chunks: &mut [Bytes]) -> Result<(), RequestError> {
    let size: usize = chunks.iter().map(Bytes::len).sum();
    let mut delivery = pin!(async {
        match stream.write_all_chunks(chunks).await {
            // A peer that refuses the request stops the stream. Its response contains the reason.
            Ok(()) | Err(WriteError::Stopped(_)) => stream.finish(),
            Err(_) => return Err(RequestError::Lost),
        }
        stream.stopped().await;
        Ok(())
    });

    loop {
        if let Ok(outcome) = tiebeam_world::timeout(SLOW, &mut delivery).await {
            return outcome;
        }
        tracing::debug!(peer = %peer.identity, size, "transfer is slow: the peer doesn't have all of it yet");
        lock(&peer.slow_transfers).record(tiebeam_world::now());
    }
}

/// The sending half of a request. If the caller cancels before the response, the rest of the request isn't sent: on a
/// slow link it would delay later requests.
struct ResetOnDrop {
    stream: SendStream,
    is_answered: bool,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.is_answered {
            self.stream.reset();
        }
    }
}

async fn read_response(recv: &mut RecvStream) -> Result<Bytes, RequestError> {
    let mut header = [0; 5];
    recv.read_exact(&mut header).await.map_err(|_| RequestError::Lost)?;
    let [status, length @ ..] = header;
    let status = ResponseStatus::from_byte(status).ok_or(RequestError::Lost)?;
    let size = u32::from_be_bytes(length) as usize;
    if status == ResponseStatus::TooLarge || size > FRAME_BYTES_MAX {
        return Err(RequestError::TooLarge { size });
    }
    let body = read_body(recv, size).await.map_err(|_| RequestError::Lost)?;
    status.read(body)
}

/// Reads `size` bytes. Memory is allocated as they arrive, not as announced.
pub(super) async fn read_body(recv: &mut RecvStream, size: usize) -> Result<Bytes, ReadExactError> {
    let mut body = BytesMut::new();
    while body.len() < size {
        let chunk = recv.read_chunk(size - body.len()).await.map_err(ReadExactError::ReadError)?;
        let Some(chunk) = chunk else { return Err(ReadExactError::FinishedEarly(body.len())) };

        // A small body usually is a single chunk that needn't be copied.
        if body.is_empty() && chunk.len() == size {
            return Ok(chunk);
        }

        if body.capacity() - body.len() < chunk.len() {
            // Each step copies the body so far, so there are few of them.
            let mut larger = BytesMut::with_capacity(size.min((body.len() + chunk.len()) * GROWTH_FACTOR));
            larger.extend_from_slice(&body);
            body = larger;
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

/// Returns whether the stream ended because the peer cancelled the request, which is not an error.
pub(super) const fn is_cancelled(error: &ReadExactError) -> bool {
    matches!(
        error,
        ReadExactError::FinishedEarly(_)
            | ReadExactError::ReadError(ReadError::Reset(_) | ReadError::ConnectionLost(_))
    )
}

/// One of the permitted requests to a peer; dropping it frees the slot.
struct RequestSlot<'a>(&'a AtomicUsize);

impl<'a> RequestSlot<'a> {
    fn take(requests: &'a AtomicUsize, limit: usize) -> Result<Self, RequestError> {
        let slot = Self(requests);
        if requests.fetch_add(1, Ordering::Relaxed) < limit {
            Ok(slot)
        } else {
            Err(RequestError::Overloaded { limit })
        }
    }
}

impl Drop for RequestSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
