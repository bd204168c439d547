//! Ordered one-way streams that last as long as their connection.
//!
//! A lane starts with `[service u16][index u8]`, followed by frames. Frames are written to the lane's buffer and wait
//! until the endpoint is flushed. So a busier sender produces larger packets.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use quinn_proto::VarInt;

use crate::Service;
use crate::frames::FRAME_BYTES_MAX;

/// The number of lanes of a service. A pair of actors always uses the same lane, so that a lost packet delays one pair
/// in sixteen.
pub const LANES: u8 = 16;

/// Identifies an ordered stream of frames to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lane {
    /// The service that the frames belong to.
    pub service: Service,
    /// The index among the service's lanes; below [`LANES`].
    pub index: u8,
}

/// Describes why a lane didn't accept a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The connection is gone.
    #[error("connection is lost")]
    Lost,
    /// The peer doesn't admit this node's role to the service.
    #[error("peer forbids {service} to this node's role")]
    Forbidden {
        /// The service to which the lane belongs.
        service: Service,
    },
    /// The frame exceeds the limit. The lane remains usable.
    #[error("frame has {size} bytes, more than the limit of {FRAME_BYTES_MAX}")]
    TooLarge {
        /// Size of the frame in bytes.
        size: usize,
    },
    /// The peer is so slow that the lane is full. The connection was closed, because a gap in the order would be
    /// worse.
    #[error("lane holds {bytes} bytes, its limit")]
    Overflow {
        /// The size of the queue in bytes.
        bytes: usize,
    },
}

/// The frames that wait in a lane.
#[derive(Debug)]
pub(crate) struct LaneBuffer {
    /// Follows `chunks`.
    buffer: BytesMut,
    chunks: VecDeque<Bytes>,
    /// The size of all waiting frames, including those that were taken but not written to the stream.
    bytes: usize,
    bytes_max: usize,
    ended: Option<SendError>,
}

impl LaneBuffer {
    pub(crate) fn new(lane: Lane, bytes_max: usize) -> Self {
        let [high, low] = lane.service.0.to_be_bytes();
        let head = [high, low, lane.index];
        Self {
            buffer: BytesMut::from(&head[..]),
            chunks: VecDeque::new(),
            bytes: HEAD_BYTES,
            bytes_max: bytes_max.saturating_add(HEAD_BYTES),
            ended: None,
        }
    }

    /// Appends a frame of about `size` bytes that `write` produces.
    pub(crate) fn put(&mut self, size: usize, write: impl FnOnce(&mut BytesMut)) -> Result<(), SendError> {
        if let Some(ended) = self.ended {
            return Err(ended);
        }
        if self.bytes > HEAD_BYTES && self.bytes + size > self.bytes_max {
            let overflow = SendError::Overflow { bytes: self.bytes };
            // End the lane before closing the connection, which would end it as lost: the first error counts.
            self.end(overflow);
            return Err(overflow);
        }

        if self.buffer.capacity() - self.buffer.len() < size + LENGTH_BYTES {
            self.grow(size);
        }
        // The length is known only after `write`, so reserve its place.
        let start = self.buffer.len();
        self.buffer.put_u32(0);
        write(&mut self.buffer);

        let size = self.buffer.len() - start - LENGTH_BYTES;
        if size > FRAME_BYTES_MAX {
            self.buffer.truncate(start);
            return Err(SendError::TooLarge { size });
        }

        let length = u32::try_from(size).expect("frames are below 16 MiB");
        self.buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        self.bytes += LENGTH_BYTES + size;
        Ok(())
    }

    /// Makes room for a frame. A full buffer is passed on, because growing it would copy it.
    #[cold]
    fn grow(&mut self, size: usize) {
        if self.buffer.len() >= BUFFER_BYTES / 2 {
            self.chunks.push_back(self.buffer.split().freeze());
        }
        self.buffer.reserve((size + LENGTH_BYTES).max(BUFFER_BYTES));
    }

    /// Takes the queued chunks. They count as waiting until [`LaneBuffer::written`].
    pub(crate) fn take(&mut self, chunks: &mut VecDeque<Bytes>) {
        chunks.append(&mut self.chunks);
        if !self.buffer.is_empty() {
            chunks.push_back(self.buffer.split().freeze());
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether so much is buffered that it should be sent without waiting for more.
    pub(crate) fn is_full(&self) -> bool {
        self.buffer.len() >= FLUSH_BYTES
    }

    pub(crate) const fn is_closed(&self) -> bool {
        self.ended.is_some()
    }

    pub(crate) const fn written(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    /// Drops the queued frames and accepts no more. The first error counts.
    pub(crate) fn end(&mut self, error: SendError) {
        self.buffer = BytesMut::new();
        self.chunks = VecDeque::new();
        self.ended.get_or_insert(error);
    }
}

/// The number of bytes with which a lane starts.
pub(crate) const HEAD_BYTES: usize = 3;
const LENGTH_BYTES: usize = 4;
/// The size of each allocation. It is freed after the peer has acknowledged all its bytes.
const BUFFER_BYTES: usize = 16 * 1024;
/// The buffer is flushed automatically at this size.
const FLUSH_BYTES: usize = 32 * 1024;
/// The stream code that reports that the role of the sender is not admitted.
pub(crate) const FORBIDDEN: VarInt = VarInt::from_u32(1);
