//! The lanes of a connection: queued outgoing frames, and incoming streams that are decoded as frames.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use quinn_proto::{Dir, ReadError, ReadableError, StreamId, VarInt, WriteError};
use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::frames::FrameDecoder;
use crate::lane::{FORBIDDEN, HEAD_BYTES, LANES, Lane, LaneBuffer, SendError};
use crate::{Identity, Service, Trust};

/// Receives the frames of a connection's lanes.
pub(crate) struct FrameReceiver {
    pub(crate) identity: Identity,
    pub(crate) trust: Trust,
    pub(crate) receive: Box<dyn Fn(Lane, Bytes) + Send + Sync>,
}

/// A frame and its receiver.
pub(crate) struct Frame {
    pub(crate) frame_receiver: Arc<FrameReceiver>,
    pub(crate) lane: Lane,
    pub(crate) body: Bytes,
}

/// Marks the lanes of a connection with new frames in a single word, so that a sender needn't check each lane. Lanes
/// whose numbers differ by a multiple of 64 share a bit.
type Dirty = AtomicU64;

/// The queue of an outgoing lane.
#[derive(Debug)]
pub(crate) struct LaneQueue {
    pub(crate) lane: Lane,
    /// This lane's bit in `dirty`.
    bit: u64,
    dirty: Arc<Dirty>,
    waiting: Mutex<LaneBuffer>,
    /// Signals that fewer bytes are waiting, or that the lane was closed.
    pub(crate) written: Notify,
}

impl LaneQueue {
    /// Records that a frame is waiting. Returns whether the connection may not know that yet.
    #[inline]
    pub(crate) fn touch(&self) -> bool {
        let was_clean = self.dirty.load(Ordering::Relaxed) & self.bit == 0;
        if was_clean {
            self.dirty.fetch_or(self.bit, Ordering::Release);
        }
        was_clean
    }

    #[inline]
    pub(crate) fn waiting(&self) -> MutexGuard<'_, LaneBuffer> {
        lock(&self.waiting)
    }

    /// Accepts no more frames. The first error counts.
    pub(crate) fn end(&self, error: SendError) {
        self.waiting().end(error);
        self.written.notify_waiters();
    }
}

/// The lanes of one connection.
#[derive(Default)]
pub(super) struct Lanes {
    out: Vec<OutboundLane>,
    dirty: Arc<Dirty>,
    /// The same as `dirty`, for lanes whose stream accepts data again.
    unblocked: u64,
    /// The same for lanes whose frames wait for other data, so that they cause no packet of their own.
    deferred: u64,
    inbound: BTreeMap<StreamId, InboundLane>,
    open: BTreeSet<Lane>,
    /// Streams that may have data to read.
    readable: Vec<StreamId>,
    /// Whether it was logged that the peer uses a service that its role forbids. Logged once for each connection, so
    /// that the peer can't fill the log.
    pub(super) forbidden_logged: bool,
}

/// The state of an outgoing lane.
struct OutboundLane {
    lane: Arc<LaneQueue>,
    stream: Option<StreamId>,
    chunks: VecDeque<Bytes>,
    /// Whether the stream accepts no data until it reports otherwise.
    is_blocked: bool,
}

/// The state of an incoming lane.
#[derive(Default)]
struct InboundLane {
    lane: Option<Lane>,
    head: BytesMut,
    frames: FrameDecoder,
}

/// Reports that a peer has violated the protocol.
pub(super) struct ProtocolViolation(pub(super) String);

impl Lanes {
    /// Returns the queue of a lane, which is created if necessary.
    pub(super) fn lane(&mut self, lane: Lane, bytes_max: usize) -> Arc<LaneQueue> {
        if let Some(known) = self.out.iter().find(|out| out.lane.lane == lane) {
            return Arc::clone(&known.lane);
        }
        let new = Arc::new(LaneQueue {
            lane,
            bit: bit(self.out.len()),
            dirty: Arc::clone(&self.dirty),
            waiting: Mutex::new(LaneBuffer::new(lane, bytes_max)),
            written: Notify::new(),
        });
        self.out.push(OutboundLane {
            lane: Arc::clone(&new),
            stream: None,
            chunks: VecDeque::new(),
            is_blocked: false,
        });
        new
    }

    /// Returns the number of bytes that the peer hasn't accepted yet.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.out.iter().map(|out| out.lane.waiting().bytes()).sum()
    }

    /// Closes the lanes in both directions.
    pub(super) fn end(&mut self) {
        for out in &mut self.out {
            out.chunks.clear();
            out.lane.end(SendError::Lost);
        }
        self.inbound.clear();
        self.readable.clear();
    }

    /// Writes queued frames to their streams, as far as flow control permits. Returns the bits of the lanes that had
    /// new frames or could continue.
    pub(super) fn write(&mut self, connection: &mut quinn_proto::Connection) -> u64 {
        let mut dirty = std::mem::take(&mut self.deferred);
        if self.dirty.load(Ordering::Relaxed) != 0 {
            // Clear the bits first, so that frames that are queued from here on set them again.
            dirty |= self.dirty.swap(0, Ordering::AcqRel);
        }

        let writing = dirty | std::mem::take(&mut self.unblocked);
        let mut ready = writing;
        while ready != 0 {
            let first = ready.trailing_zeros() as usize;
            ready &= !bit(first);
            for out in self.out.iter_mut().skip(first).step_by(BITS) {
                if dirty & bit(first) != 0 {
                    out.lane.waiting().take(&mut out.chunks);
                }
                if !out.is_blocked && !out.chunks.is_empty() {
                    out.write(connection);
                }
            }
        }
        writing
    }

    /// Lets the next [`Lanes::write`] include the frames of `lane`.
    pub(super) fn defer(&mut self, lane: &LaneQueue) {
        self.deferred |= lane.bit;
    }

    /// Records that a stream, or all of them, may accept data again.
    pub(super) fn unblock(&mut self, stream: Option<StreamId>) {
        let streams = self.out.iter_mut().enumerate().filter(|(_, out)| stream.is_none() || out.stream == stream);
        for (index, out) in streams {
            out.is_blocked = false;
            self.unblocked |= bit(index);
        }
    }

    /// Handles a stream that the peer has stopped. Returns whether it belongs to a lane.
    pub(super) fn stopped(&mut self, stream: StreamId, code: VarInt) -> bool {
        let Some(out) = self.out.iter_mut().find(|out| out.stream == Some(stream)) else { return false };
        let service = out.lane.lane.service;
        let error = if code == FORBIDDEN { SendError::Forbidden { service } } else { SendError::Lost };
        out.chunks.clear();
        out.lane.end(error);
        true
    }

    /// Records that a stream may have data to read. Returns whether it belongs to a lane.
    pub(super) fn note_readable(&mut self, stream: StreamId) -> bool {
        let is_lane = self.inbound.contains_key(&stream);
        if is_lane {
            self.readable.push(stream);
        }
        is_lane
    }

    /// Accepts new lanes of the peer, and decodes the received data as frames.
    pub(super) fn read(
        &mut self,
        connection: &mut quinn_proto::Connection,
        frame_receiver: &Arc<FrameReceiver>,
        frames: &mut Vec<Frame>,
    ) -> Result<(), ProtocolViolation> {
        while let Some(stream) = connection.streams().accept(Dir::Uni) {
            self.inbound.insert(stream, InboundLane::default());
            self.readable.push(stream);
        }
        while let Some(stream) = self.readable.pop() {
            self.read_stream(connection, stream, frame_receiver, frames)?;
        }
        Ok(())
    }

    /// Adds the complete frames that have arrived on `stream` to `frames`. Forgets the stream when it has ended, or
    /// when the peer's role forbids its service.
    fn read_stream(
        &mut self,
        connection: &mut quinn_proto::Connection,
        stream: StreamId,
        frame_receiver: &Arc<FrameReceiver>,
        frames: &mut Vec<Frame>,
    ) -> Result<(), ProtocolViolation> {
        let Some(inbound) = self.inbound.get_mut(&stream) else { return Ok(()) };
        let mut recv = connection.recv_stream(stream);
        let mut chunks = match recv.read(true) {
            Ok(chunks) => chunks,
            Err(ReadableError::ClosedStream | ReadableError::IllegalOrderedRead) => return Ok(()),
        };

        let mut is_open = true;
        let mut refused = None;
        loop {
            let chunk = match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => chunk.bytes,
                Ok(None) if !inbound.frames.is_empty() => {
                    return Err(ProtocolViolation("lane ended within a frame".to_owned()));
                }
                Ok(None) | Err(ReadError::Reset(_)) => {
                    is_open = false;
                    break;
                }
                Err(ReadError::Blocked) => break,
            };
            match inbound.decode_chunk(chunk, frame_receiver, &mut self.open, frames) {
                Ok(()) => {}
                Err(LaneReadError::Forbidden(service)) => {
                    refused = Some(service);
                    break;
                }
                Err(LaneReadError::ProtocolViolation(violation)) => return Err(violation),
            }
        }
        let _ = chunks.finalize();

        if let Some(service) = refused {
            let _ = recv.stop(FORBIDDEN);
            if !std::mem::replace(&mut self.forbidden_logged, true) {
                tracing::warn!(peer = %frame_receiver.identity, %service, "refused a peer: role forbids the service");
            }
            is_open = false;
        }

        if !is_open {
            self.inbound.remove(&stream);
        }
        Ok(())
    }
}

impl OutboundLane {
    /// Writes as many queued chunks as flow control allows, and opens the lane's stream first if there is none.
    fn write(&mut self, connection: &mut quinn_proto::Connection) {
        let stream = match self.stream {
            Some(stream) => stream,
            None => match connection.streams().open(Dir::Uni) {
                Some(stream) => *self.stream.insert(stream),
                None => {
                    self.is_blocked = true;
                    return;
                }
            },
        };

        let mut written = 0;
        let chunks = self.chunks.make_contiguous();
        let mut send = connection.send_stream(stream);
        let mut next = 0;
        while next < chunks.len() {
            match send.write_chunks(&mut chunks[next..]) {
                Ok(wrote) => {
                    next += wrote.chunks;
                    written += wrote.bytes;
                }
                Err(WriteError::Blocked) => {
                    self.is_blocked = true;
                    break;
                }
                // An event reports whether the stream was stopped, and why.
                Err(WriteError::Stopped(_) | WriteError::ClosedStream) => break,
            }
        }

        self.chunks.drain(..next);
        if written > 0 {
            self.lane.waiting().written(written);
            self.lane.written.notify_waiters();
        }
    }
}

/// The number of distinguishable lanes.
const BITS: usize = u64::BITS as usize;

/// Returns the bit of the lane with this index.
const fn bit(index: usize) -> u64 {
    1 << (index % BITS)
}

enum LaneReadError {
    Forbidden(Service),
    ProtocolViolation(ProtocolViolation),
}

impl InboundLane {
    /// Adds the frames that `chunk` completes to `frames`. The first bytes of a stream name its lane, which is checked
    /// and entered in `open`.
    fn decode_chunk(
        &mut self,
        mut chunk: Bytes,
        frame_receiver: &Arc<FrameReceiver>,
        open: &mut BTreeSet<Lane>,
        frames: &mut Vec<Frame>,
    ) -> Result<(), LaneReadError> {
        let lane = match self.lane {
            Some(lane) => lane,
            None => {
                let missing = (HEAD_BYTES - self.head.len()).min(chunk.len());
                self.head.extend_from_slice(&chunk.split_to(missing));
                let [s0, s1, index] = self.head[..] else { return Ok(()) };

                let lane = Lane { service: Service(u16::from_be_bytes([s0, s1])), index };
                if !frame_receiver.identity.may_use(lane.service) || !frame_receiver.trust.may_use(lane.service) {
                    return Err(LaneReadError::Forbidden(lane.service));
                }
                // A second stream for the same lane would break its order.
                if index >= LANES || !open.insert(lane) {
                    return Err(LaneReadError::ProtocolViolation(ProtocolViolation(
                        "lane is out of range or open already".to_owned(),
                    )));
                }
                *self.lane.insert(lane)
            }
        };

        self.frames.push(chunk);
        loop {
            match self.frames.next_frame() {
                Ok(Some(body)) => frames.push(Frame { frame_receiver: Arc::clone(frame_receiver), lane, body }),
                Ok(None) => return Ok(()),
                Err(error) => return Err(LaneReadError::ProtocolViolation(ProtocolViolation(error.to_string()))),
            }
        }
    }
}
