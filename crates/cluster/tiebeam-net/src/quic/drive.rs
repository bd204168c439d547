//! The state of a connection and its processing. The thread that holds the lock completes all pending work.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{
    ConnectionError, ConnectionEvent, ConnectionHandle, Dir, Event, StreamEvent, StreamId, Transmit, VarInt,
};
use tokio::sync::Notify;

use super::congestion::WindowSignals;
use super::endpoint;
use super::lanes::{Frame, FrameReceiver, LaneQueue, Lanes};
use super::socket::{QUOTE_BYTES, Socket};
use crate::path::NetworkPath;
use crate::refusal::Reason;

/// Wakes tasks that wait for a connection. Each notification wakes all of them, and each checks its own condition.
#[derive(Debug, Default)]
pub(super) struct Notifications {
    pub(super) established: Notify,
    pub(super) closed: Notify,
    pub(super) incoming: Notify,
    pub(super) budget: Notify,
    /// Unlike the others, this wakes one task, and is kept while none waits.
    pub(super) path_suspected: Notify,
    /// Whether a thread that didn't wait for the lock wants the lanes to be flushed.
    pub(super) is_flush_requested: AtomicBool,
}

/// A ping to a peer whose port was reported as closed.
pub(super) struct Probe {
    /// The number of datagrams that had arrived before.
    pub(super) received: u64,
    /// The start of the first datagram that was sent since.
    pub(super) sent: Option<[u8; QUOTE_BYTES]>,
}

pub(super) struct State {
    pub(super) proto: quinn_proto::Connection,
    pub(super) handle: ConnectionHandle,
    /// Set before the endpoint forgets the connection.
    pub(super) error: Option<ConnectionError>,
    pub(super) is_established: bool,
    pub(super) writers: HashMap<StreamId, Waker>,
    pub(super) readers: HashMap<StreamId, Waker>,
    pub(super) stopped: HashMap<StreamId, Arc<Notify>>,
    pub(super) lanes: Lanes,
    pub(super) window: Arc<WindowSignals>,
    /// The deadline for which the timer is set.
    pub(super) armed: Option<Instant>,
    /// When the last datagram of the peer arrived.
    pub(super) last_received: Option<Instant>,
    /// When the last datagram left, or a ping was tried.
    last_sent: Option<Instant>,
    /// Whether a datagram has arrived since then.
    has_received_since_sent: bool,
    /// Whether the congestion window, or its pacing, holds back a packet.
    is_window_full: bool,
    /// How many datagrams have arrived since the last pause of [`PAUSE`].
    received_since_pause: u32,
    /// When deferred frames are sent although there is nothing else.
    deferred_until: Option<Instant>,
    /// Where datagrams are sent, whatever address QUIC gives them.
    pub(super) path: NetworkPath,
    /// The address that the peer advertises, unless it is a core. Any other one belongs to a NAT.
    pub(super) advertised: Option<SocketAddr>,
    /// When the path was last suspected.
    last_suspected: Option<Instant>,
    /// The number of packets that were lost until then.
    lost_packets: u64,
    pub(super) probe: Option<Probe>,
    buffer: Vec<u8>,
    /// A transmission that is pending because the socket was full. Its content is in `buffer`.
    unsent: Option<Transmit>,
}

impl State {
    pub(super) fn new(handle: ConnectionHandle, proto: quinn_proto::Connection, path: NetworkPath) -> Self {
        Self {
            window: WindowSignals::of(proto.congestion_state()),
            proto,
            handle,
            error: None,
            is_established: false,
            writers: HashMap::new(),
            readers: HashMap::new(),
            stopped: HashMap::new(),
            lanes: Lanes::default(),
            armed: None,
            last_received: None,
            last_sent: None,
            has_received_since_sent: false,
            is_window_full: false,
            received_since_pause: 0,
            deferred_until: None,
            path,
            advertised: None,
            last_suspected: None,
            lost_packets: 0,
            probe: None,
            buffer: Vec::new(),
            unsent: None,
        }
    }

    /// Completes all pending work and sets the timer.
    pub(super) fn drive(&mut self, endpoint: &endpoint::Shared, notifications: &Notifications) {
        let now = tiebeam_world::std_now();
        loop {
            let sent = self.transmit(endpoint, notifications, now);
            let again = self.forward_events(endpoint, notifications);
            if !again || !sent {
                break;
            }
        }
        self.arm(endpoint);
    }

    /// Sets the timer for the next deadline.
    ///
    /// Most packets postpone that. A busy connection lets its timer expire in vain now and then, which is cheaper than
    /// moving it each time. One that has only exchanged a heartbeat moves it, which saves the node a wake-up.
    pub(super) fn arm(&mut self, endpoint: &endpoint::Shared) {
        let own = [
            self.silence_deadline(endpoint),
            self.suspicion_deadline(endpoint),
            self.ping_deadline(endpoint),
            self.deferred_until,
        ];
        let Some(deadline) = own.into_iter().flatten().chain(self.proto.poll_timeout()).min() else { return };

        let is_quiet = self.received_since_pause <= QUIET_DATAGRAMS;
        if self.armed.is_none_or(|armed| deadline < armed || (is_quiet && deadline > armed + PAUSE)) {
            endpoint.timers_of(self.handle).arm(self.handle, self.armed.replace(deadline), deadline);
        }
    }

    /// Lets the frames of `lane` wait for the next packet, but not for longer than [`DEFERRAL`].
    pub(super) fn defer(&mut self, endpoint: &endpoint::Shared, lane: &LaneQueue) {
        if self.error.is_none() {
            self.lanes.defer(lane);
            self.deferred_until.get_or_insert_with(|| tiebeam_world::std_now() + DEFERRAL);
            self.arm(endpoint);
        }
    }

    /// Handles an expired timer.
    pub(super) fn tick(&mut self, endpoint: &endpoint::Shared, notifications: &Notifications) {
        self.armed = None;
        let now = tiebeam_world::std_now();
        if self.proto.poll_timeout().is_some_and(|timeout| timeout <= now) {
            self.proto.handle_timeout(now);
        }
        if self.silence_deadline(endpoint).is_some_and(|silent| silent <= now) {
            tracing::debug!(
                address = %self.path.address,
                silence = ?endpoint.silence.lost_after,
                "connection is lost: nothing has arrived"
            );

            self.time_out(notifications);
        }
        if self.ping_deadline(endpoint).is_some_and(|due| due <= now) {
            tracing::debug!(
                address = %self.path.address,
                has_received = self.has_received_since_sent,
                "a full window holds back acknowledgements or the keep-alive, sending a ping"
            );

            self.note_sent(now);
            self.ping();
        }

        // A path whose MTU has shrunk isn't silent: it loses only the large packets.
        let lost_packets = self.proto.stats().path.lost_packets;
        if lost_packets > self.lost_packets || self.suspicion_deadline(endpoint).is_some_and(|due| due <= now) {
            self.lost_packets = lost_packets;
            self.last_suspected = Some(now);
            notifications.path_suspected.notify_one();
        }
    }

    /// Returns when a ping is sent regardless of the congestion window, unless another packet leaves first.
    ///
    /// A full window blocks keep-alives. QUIC's probe timeout then may exceed the peer's idle timeout, as after the long
    /// round trips of a relay.
    fn ping_deadline(&self, endpoint: &endpoint::Shared) -> Option<Instant> {
        let last_sent = self.last_sent.filter(|_| self.is_established && self.error.is_none())?;
        let keep_alive = last_sent.checked_add(endpoint.silence.suspect_after);

        keep_alive.into_iter().chain(self.deadlock_deadline()).min()
    }

    /// Returns when a silent peer is assumed to wait for acknowledgements that the window holds back.
    ///
    /// quinn sends no acknowledgement while data waits for the window. So if both windows are full, each end waits for
    /// the other until a probe timeout. That wait counts as a round trip, and makes the next timeout longer still.
    fn deadlock_deadline(&self) -> Option<Instant> {
        let last_received = self.last_received.filter(|_| self.is_window_full && self.has_received_since_sent)?;
        // Each ping postpones QUIC's own probes, and only those pass a path whose MTU has shrunk.
        if self.window.is_exceeded() {
            return None;
        }

        // A whole round trip would keep the estimate of the round trip growing.
        last_received.checked_add(self.proto.rtt() / 2 + DEADLOCK_SILENCE_MIN)
    }

    const fn note_sent(&mut self, now: Instant) {
        self.last_sent = Some(now);
        self.has_received_since_sent = false;
    }

    /// Returns when the path is suspected, or suspected again, if the peer remains silent.
    fn suspicion_deadline(&self, endpoint: &endpoint::Shared) -> Option<Instant> {
        let since =
            self.last_received.max(self.last_suspected).filter(|_| self.is_established && self.error.is_none())?;
        since.checked_add(endpoint.silence.suspect_after)
    }

    pub(super) fn set_path(&mut self, path: NetworkPath) {
        if self.error.is_none() && self.path.is_relayed() && !path.is_relayed() {
            // A relay carries datagrams of any size, so the MTU must be discovered anew.
            self.proto.path_changed(tiebeam_world::std_now());
            self.window = WindowSignals::of(self.proto.congestion_state());
        }
        self.path = path;
    }

    /// Returns whether the peer's port may close although the peer runs.
    pub(super) fn is_behind_nat(&self) -> bool {
        self.advertised.is_some_and(|advertised| !self.path.leads_to(advertised))
    }

    /// Prepares one packet that the peer must acknowledge, even if the window is full. After an outage lost packets
    /// fill it, and QUIC's own probes have backed off so far that the next one may come after the idle timeout.
    pub(super) fn ping(&mut self) {
        if self.error.is_some() || self.unsent.is_some() {
            return;
        }
        self.proto.ping();
        self.buffer.clear();
        self.window.lift();
        self.unsent = self.proto.poll_transmit(tiebeam_world::std_now(), 1, &mut self.buffer);
        self.window.restore();
    }

    /// Handles a datagram.
    pub(super) fn handle_event(&mut self, event: ConnectionEvent, now: Instant) {
        self.proto.handle_event(event);
        self.has_received_since_sent = true;

        let is_after_pause = self.last_received.replace(now).is_none_or(|last| now > last + PAUSE);
        self.received_since_pause = if is_after_pause { 1 } else { self.received_since_pause.saturating_add(1) };
    }

    /// Returns when the connection is closed if the peer remains silent.
    ///
    /// QUIC alone would wait for three of its probe timeouts (RFC 9000, 10.1). These depend on the round trip time,
    /// and can take many seconds after a slow network with high loss. Forged datagrams count here, but not for QUIC's
    /// own timeout, which limits their effect.
    fn silence_deadline(&self, endpoint: &endpoint::Shared) -> Option<Instant> {
        let last_received = self.last_received.filter(|_| self.is_established && self.error.is_none())?;
        last_received.checked_add(endpoint.silence.lost_after)
    }

    /// Reads the lanes. The caller must pass the frames on in this order after releasing the connection's lock.
    pub(super) fn read_lanes(
        &mut self,
        endpoint: &endpoint::Shared,
        notifications: &Notifications,
        frame_receiver: &Arc<FrameReceiver>,
        frames: &mut Vec<Frame>,
    ) {
        self.forward_events(endpoint, notifications);
        if self.error.is_some() {
            return;
        }
        if let Err(violation) = self.lanes.read(&mut self.proto, frame_receiver, frames) {
            tracing::warn!(peer = %frame_receiver.identity, detail = violation.0, "peer violated the protocol");
            self.close(Reason::Protocol.code(), violation.0.into(), notifications);
        }
    }

    pub(super) fn close(&mut self, code: VarInt, reason: Bytes, notifications: &Notifications) {
        if self.error.is_none() {
            WindowSignals::of(self.proto.congestion_state()).lift();
            self.proto.close(tiebeam_world::std_now(), code, reason);
            self.end(ConnectionError::LocallyClosed, notifications);
        }
    }

    /// Ends the connection like an idle timeout.
    pub(super) fn time_out(&mut self, notifications: &Notifications) {
        self.proto.close(tiebeam_world::std_now(), VarInt::from_u32(0), Bytes::new());
        self.end(ConnectionError::TimedOut, notifications);
    }

    /// Sends pending packets. Returns whether the socket accepted all of them.
    fn transmit(&mut self, endpoint: &endpoint::Shared, notifications: &Notifications, now: Instant) -> bool {
        let socket = &*endpoint.socket;
        let is_bulk = self.proto.congestion_state().window() >= BULK_WINDOW_BYTES;
        let batch_bytes = if is_bulk { BULK_BATCH_BYTES_MAX } else { BATCH_BYTES_MAX };
        let fitting = batch_bytes / usize::from(self.proto.current_mtu());
        let segments_max = fitting.clamp(1, socket.segments_max());

        loop {
            // Read the lanes before each system call, so that a frame on another lane doesn't wait until a full window
            // was sent.
            notifications.is_flush_requested.store(false, Ordering::SeqCst);
            self.deferred_until = None;
            if self.error.is_none() {
                self.window.sent(self.lanes.write(&mut self.proto));
            }

            let next = self.unsent.take().or_else(|| self.poll_transmit(now, segments_max));
            let Some(mut transmit) = next else { return true };

            transmit.destination = self.path.address;
            transmit.src_ip = self.path.local_ip;
            if let Some(Probe { sent: sent @ None, .. }) = &mut self.probe {
                *sent = self.buffer.first_chunk().copied();
            }

            if !send(socket, &transmit, &self.buffer) {
                self.unsent = Some(transmit);
                endpoint.drive_soon(self.handle);
                return false;
            }
            self.note_sent(now);
        }
    }

    /// Writes the next datagrams to the buffer, or notes whether the window is the reason that there are none.
    fn poll_transmit(&mut self, now: Instant, segments_max: usize) -> Option<Transmit> {
        self.buffer.clear();
        self.window.take_was_read();

        let transmit = self.proto.poll_transmit(now, segments_max, &mut self.buffer);
        self.is_window_full = transmit.is_none() && self.window.take_was_read();
        transmit
    }

    /// Forwards the events of the protocol state machine to the endpoint and to waiting tasks. Returns whether there
    /// may be more to send.
    fn forward_events(&mut self, endpoint: &endpoint::Shared, notifications: &Notifications) -> bool {
        let mut again = false;
        while let Some(event) = self.proto.poll_endpoint_events() {
            if let Some(reply) = endpoint.handle_event(self.handle, event) {
                self.proto.handle_event(reply);
                again = true;
            }
        }
        while let Some(event) = self.proto.poll() {
            again |= self.forward_event(event, notifications);
        }
        again
    }

    /// Wakes the tasks that wait for `event`. Returns whether there may be more to send.
    fn forward_event(&mut self, event: Event, notifications: &Notifications) -> bool {
        match event {
            Event::Connected => {
                self.is_established = true;
                notifications.established.notify_waiters();
            }
            Event::ConnectionLost { reason } => self.end(reason, notifications),
            Event::Stream(StreamEvent::Opened { dir: Dir::Bi }) => notifications.incoming.notify_waiters(),
            Event::Stream(StreamEvent::Readable { id }) => {
                if !self.lanes.note_readable(id) {
                    wake(&mut self.readers, id);
                }
            }
            Event::Stream(StreamEvent::Writable { id }) => {
                wake(&mut self.writers, id);
                self.lanes.unblock(Some(id));
                return true;
            }
            Event::Stream(StreamEvent::Finished { id }) => self.notify_stopped(id),
            Event::Stream(StreamEvent::Stopped { id, error_code }) => {
                if !self.lanes.stopped(id, error_code) {
                    wake(&mut self.writers, id);
                    self.notify_stopped(id);
                }
            }
            Event::Stream(StreamEvent::Available { dir: Dir::Bi }) => notifications.budget.notify_waiters(),
            Event::Stream(StreamEvent::Available { dir: Dir::Uni }) => {
                self.lanes.unblock(None);
                return true;
            }
            // Unidirectional streams are lanes, which are checked with each packet. QUIC datagrams are disabled.
            Event::Stream(StreamEvent::Opened { dir: Dir::Uni })
            | Event::HandshakeDataReady
            | Event::DatagramReceived
            | Event::DatagramsUnblocked => {}
        }

        false
    }

    fn notify_stopped(&mut self, stream: StreamId) {
        if let Some(notify) = self.stopped.remove(&stream) {
            notify.notify_one();
        }
    }

    fn end(&mut self, error: ConnectionError, notifications: &Notifications) {
        self.error.get_or_insert(error);
        self.lanes.end();
        self.writers.drain().chain(self.readers.drain()).for_each(|(_, waker)| waker.wake());
        self.stopped.drain().for_each(|(_, notify)| notify.notify_one());
        for notify in
            [&notifications.established, &notifications.closed, &notifications.incoming, &notifications.budget]
        {
            notify.notify_waiters();
        }
    }
}

/// Sends datagrams. Returns whether the socket had room. After any other error they are lost, like packets in a
/// network.
pub(super) fn send(socket: &dyn Socket, transmit: &Transmit, buffer: &[u8]) -> bool {
    let datagrams = quinn_udp::Transmit {
        destination: transmit.destination,
        ecn: transmit.ecn.and_then(|ecn| quinn_udp::EcnCodepoint::from_bits(ecn as u8)),
        contents: &buffer[..transmit.size],
        segment_size: transmit.segment_size,
        src_ip: transmit.src_ip,
    };

    match socket.send(&datagrams) {
        Ok(()) => {
            count_transferred(transmit.size);
            true
        }
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => false,
        // The search for the path's MTU causes these.
        Err(error) if error.raw_os_error() == Some(EMSGSIZE) => true,
        Err(error) => {
            tracing::debug!(to = %transmit.destination, %error, "datagram not sent");
            true
        }
    }
}

/// Counts a batch of datagrams towards the thread's next yield. A bulk batch counts less: small messages on its
/// connection wait for a large window anyway, so yielding often would only cost throughput.
pub(super) fn count_transferred(bytes: usize) {
    tiebeam_world::count_transferred(if bytes > BATCH_BYTES_MAX { bytes / BULK_YIELD_FACTOR } else { bytes });
}

fn wake(wakers: &mut HashMap<StreamId, Waker>, stream: StreamId) {
    if let Some(waker) = wakers.remove(&stream) {
        waker.wake();
    }
}

/// How long a deferred frame waits at most. That is a little longer than the pause between two heartbeats of `meta`.
const DEFERRAL: Duration = Duration::from_millis(120);
/// The shortest silence that may be a deadlock. A peer delays its acknowledgements for up to 4 ms.
const DEADLOCK_SILENCE_MIN: Duration = Duration::from_millis(5);
/// A connection counts as quiet until it has received more than so many datagrams without a pause of this length.
const QUIET_DATAGRAMS: u32 = 6;
const PAUSE: Duration = Duration::from_millis(20);

/// The maximum number of bytes in one system call, unless a single datagram is larger. The system's limit is 64 KiB,
/// but other senders wait during the call.
const BATCH_BYTES_MAX: usize = 30_000;
/// The same for a connection whose window has [`BULK_WINDOW_BYTES`].
const BULK_BATCH_BYTES_MAX: usize = 63_000;
const BULK_WINDOW_BYTES: u64 = 192 * 1024;
/// How many times as many bytes a thread transfers in such batches before it yields.
const BULK_YIELD_FACTOR: usize = 5;

/// The system's error for a datagram that is larger than the interface's MTU.
const EMSGSIZE: i32 = if cfg!(target_os = "linux") { 90 } else { 40 };
