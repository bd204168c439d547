//! The sending side of a lane: an ordered sequence of frames on one QUIC stream. The frames wait in a [`LaneQueue`]
//! until the connection writes them, so that a sender never waits for the network.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};

use crate::lane::SendError;
use crate::quic::{self, LaneQueue};
use crate::refusal::{Reason, Refusal};

/// Sends frames on a lane. Cloning is cheap, and all clones use the same lane.
#[derive(Clone)]
pub struct LaneSender {
    connection: quic::ConnectionRef,
    lane: Arc<LaneQueue>,
    /// Why this node closed the connection, if it did.
    ended: Arc<OnceLock<Refusal>>,
    /// Whether the peer is confined, and must get nothing of the lane's service.
    is_closed: bool,
}

impl fmt::Debug for LaneSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaneSender").field("lane", &self.lane.lane).finish_non_exhaustive()
    }
}

/// What a lane holds after a frame was added.
struct Waiting {
    bytes: usize,
    is_full: bool,
}

impl LaneSender {
    pub(super) const fn new(
        connection: quic::ConnectionRef,
        lane: Arc<LaneQueue>,
        ended: Arc<OnceLock<Refusal>>,
    ) -> Self {
        Self { connection, lane, ended, is_closed: false }
    }

    /// Makes this sender refuse all frames.
    pub(super) fn closed(self) -> Self {
        Self { is_closed: true, ..self }
    }

    /// Queues `frame` after all earlier ones, and sends as much as the network accepts, without waiting.
    ///
    /// An accepted frame arrives after all earlier ones unless the connection is lost.
    ///
    /// # Errors
    /// [`SendError`]. After any error except [`SendError::TooLarge`], the lane accepts no more frames.
    pub fn send(&self, frame: Bytes) -> Result<(), SendError> {
        self.queue(frame.len(), |buffer| buffer.extend_from_slice(&frame))?;
        self.connection.flush();
        Ok(())
    }

    /// As [`LaneSender::send`], for periodic messages that nobody waits for. The frame goes with the connection's next
    /// packet, such as a heartbeat, or alone after 120 ms.
    ///
    /// # Errors
    /// As [`LaneSender::send`].
    pub fn send_with_next(&self, frame: &[u8]) -> Result<(), SendError> {
        self.put(frame.len(), |buffer| buffer.extend_from_slice(frame))?;
        self.connection.defer(&self.lane);
        Ok(())
    }

    /// Queues a frame of about `size` bytes that `write` produces. It is sent by the next [`Endpoint::flush`], or with
    /// other data on the same connection. Returns how many bytes wait in the lane.
    ///
    /// Guarantees and errors are those of [`LaneSender::send`]. `write` must only append.
    ///
    /// [`Endpoint::flush`]: crate::Endpoint::flush
    ///
    /// # Errors
    /// [`SendError`].
    #[inline]
    pub fn queue(&self, size: usize, write: impl FnOnce(&mut BytesMut)) -> Result<usize, SendError> {
        let Waiting { bytes, is_full } = self.put(size, write)?;

        // The next flush of the endpoint visits only marked connections.
        if self.lane.touch() {
            self.connection.mark();
        }
        if is_full {
            self.connection.flush();
        }
        Ok(bytes)
    }

    #[inline]
    fn put(&self, size: usize, write: impl FnOnce(&mut BytesMut)) -> Result<Waiting, SendError> {
        if self.is_closed {
            return Err(SendError::Forbidden { service: self.lane.lane.service });
        }

        let mut waiting = self.lane.waiting();
        match waiting.put(size, write) {
            Ok(()) => {}
            Err(error @ SendError::Overflow { .. }) => {
                drop(waiting);
                self.close_for_overflow();
                return Err(error);
            }
            Err(error) => return Err(error),
        }

        Ok(Waiting { bytes: waiting.bytes(), is_full: waiting.is_full() })
    }

    /// Closes the connection, because a dropped frame would leave a gap in the lane.
    #[cold]
    fn close_for_overflow(&self) {
        tracing::debug!(lane = ?self.lane.lane, "closing the connection: the peer reads a lane too slowly");
        let detail = format!("{:?} is full", self.lane.lane);
        // An earlier reason remains.
        let _ = self.ended.set(Refusal::local(Reason::Overflow, detail.clone()));
        self.connection.close(Reason::Overflow.code(), detail.into());
    }

    /// Returns how many bytes wait in the lane.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.lane.waiting().bytes()
    }

    /// Sends the queued frames of the connection.
    pub fn flush(&self) {
        self.connection.flush();
    }

    /// Waits until at most `bytes` are waiting in the lane, or until it is closed. Cancel safe.
    pub async fn wait_until_below(&self, bytes: usize) {
        loop {
            let mut written = std::pin::pin!(self.lane.written.notified());
            // Register for notifications before the check, so that none is missed.
            written.as_mut().enable();

            {
                let waiting = self.lane.waiting();
                if waiting.bytes() <= bytes || waiting.is_closed() {
                    return;
                }
            }

            written.await;
        }
    }
}
