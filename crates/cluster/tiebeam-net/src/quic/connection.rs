use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use quinn_proto::{ConnectionError, ConnectionHandle, StreamId, VarInt};
use tiebeam_world::lock;
use tiebeam_world::shards::TaskGroup;
use tokio::sync::Notify;

use super::drive::{Notifications, Probe, State};
use super::endpoint::{self, EndpointTasks};
use super::inbox::{Datagram, Inbox, Queued, deliver_frames};
use super::lanes::{FrameReceiver, LaneQueue};
use super::rebinding;
use super::socket::ClosedPort;
use crate::lane::Lane;
use crate::path::NetworkPath;

/// How long a peer whose port is reported as closed has to respond.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The maximum number of frames that are handled before their connection sends. More would take longer than sending.
const FRAMES_BEFORE_SEND_MAX: usize = 16;

/// A connection, from its first packet on. Cloning is cheap. It is closed when its last clone and its last stream are
/// dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    handle: Arc<Handle>,
}

/// The part that is dropped with the last clone.
struct Handle {
    link: ConnectionRef,
    _tasks: Arc<EndpointTasks>,
}

/// A reference to a connection that doesn't keep it open.
#[derive(Clone)]
pub(crate) struct ConnectionRef {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) endpoint: Arc<endpoint::Shared>,
    pub(super) state: Mutex<State>,
    pub(super) notifications: Notifications,
    /// Does the work for received datagrams and streams.
    pub(super) tasks: TaskGroup,
    pub(super) inbox: Inbox,
    frame_receiver: Mutex<Weak<FrameReceiver>>,
    /// Whether the connection is on the endpoint's list of connections to flush.
    pub(super) is_marked: AtomicBool,
    /// The path of the handshake, which is the only one that QUIC knows.
    pub(super) first_path: NetworkPath,
    /// The path through the network. After a relayed handshake it is unknown until a datagram arrives on it.
    pub(super) direct_path: Mutex<Option<NetworkPath>>,
}

/// Exclusive access to a connection. Dropping it sends the resulting packets.
pub(super) struct LockedConnection<'a> {
    pub(super) state: MutexGuard<'a, State>,
    // This field is dropped after the lock is released.
    flush: FlushOnDrop<'a>,
}

/// Flushes a connection after its lock was released, if that was requested in the meantime.
struct FlushOnDrop<'a>(&'a Inner);

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("remote", &self.remote_address()).finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.link.inner.update(|state, notifications| state.close(VarInt::from_u32(0), Bytes::new(), notifications));
    }
}

impl Drop for LockedConnection<'_> {
    fn drop(&mut self) {
        let FlushOnDrop(inner) = &self.flush;
        self.state.drive(&inner.endpoint, &inner.notifications);
    }
}

impl Drop for FlushOnDrop<'_> {
    fn drop(&mut self) {
        // A thread that wants to flush doesn't wait for the lock. It leaves the request to the current holder.
        while self.0.notifications.is_flush_requested.load(Ordering::SeqCst) {
            if !self.0.drive_unless_locked() {
                return;
            }
        }
    }
}

impl LockedConnection<'_> {
    pub(super) fn proto(&mut self) -> &mut quinn_proto::Connection {
        &mut self.state.proto
    }

    pub(super) fn error(&self) -> Option<ConnectionError> {
        self.state.error.clone()
    }

    pub(super) fn writers(&mut self) -> &mut HashMap<StreamId, Waker> {
        &mut self.state.writers
    }

    pub(super) fn readers(&mut self) -> &mut HashMap<StreamId, Waker> {
        &mut self.state.readers
    }

    pub(super) fn stopped(&mut self) -> &mut HashMap<StreamId, Arc<Notify>> {
        &mut self.state.stopped
    }
}

impl Inner {
    pub(super) fn new(
        endpoint: Arc<endpoint::Shared>,
        handle: ConnectionHandle,
        proto: quinn_proto::Connection,
    ) -> Self {
        let first_path = NetworkPath { address: proto.remote_address(), local_ip: proto.local_ip() };
        Self {
            tasks: endpoint.tasks.sibling(),
            inbox: Inbox::default(),
            endpoint,
            first_path,
            direct_path: Mutex::new((!first_path.is_relayed()).then_some(first_path)),
            state: Mutex::new(State::new(handle, proto, first_path)),
            notifications: Notifications::default(),
            frame_receiver: Mutex::default(),
            is_marked: AtomicBool::new(false),
        }
    }

    /// Returns whether a datagram has come through a relay while the handshake didn't, or the reverse, or from another
    /// port. After a relayed handshake it remembers the direct path, because a peer behind a NAT can't be reached at
    /// the address in its hello.
    #[inline]
    pub(super) fn accept_other_path(&self, path: NetworkPath) -> bool {
        let is_other = path.is_relayed() != self.first_path.is_relayed();
        if is_other && !path.is_relayed() {
            *lock(&self.direct_path) = Some(path);
        }
        is_other || self.first_path.differs_in_port(path.address)
    }

    /// Processes `datagrams` on this thread, or passes them to the shard to which the connection has moved.
    pub(super) fn receive(self: &Arc<Self>, datagrams: impl Iterator<Item = Datagram>) {
        let is_beside_socket = self.tasks.shard() == self.endpoint.tasks.shard();
        if is_beside_socket && self.inbox.is_idle() {
            self.tasks.account(|| self.process(datagrams));
        } else if self.inbox.push(datagrams) == Queued::First {
            drop(self.tasks.spawn("net.inbox", Arc::clone(self).empty_inbox().boxed()));
        }
    }

    async fn empty_inbox(self: Arc<Self>) {
        while let Some(datagrams) = self.inbox.take() {
            self.process(datagrams.into_iter());
            self.endpoint.flush();
            // Let the receivers of the frames run before processing more.
            tokio::task::yield_now().await;
        }
    }

    /// Decrypts `datagrams`, and passes their frames on. The endpoint's next flush may have packets to send.
    fn process(self: &Arc<Self>, datagrams: impl Iterator<Item = Datagram>) {
        let mut frames = self.inbox.turn();
        // Get the receiver before the lock and drop it afterwards: it owns the handler, which may be the last user of
        // the connection.
        let frame_receiver = self.frame_receiver();
        let mut state = lock(&self.state);

        let now = tiebeam_world::std_now();
        for Datagram { event, from, .. } in datagrams {
            rebinding::handle_datagram(self, &mut state, event, from, now);
        }
        if let Some(frame_receiver) = &frame_receiver {
            state.read_lanes(&self.endpoint, &self.notifications, frame_receiver, &mut frames);
        }

        if (1..=FRAMES_BEFORE_SEND_MAX).contains(&frames.len()) {
            // The handlers may respond before a full window is sent, so that their responses share packets with the
            // other data.
            state.arm(&self.endpoint);
            drop(state);
            deliver_frames(&mut frames);
            self.mark();
        } else {
            drop(state);
            drop(self.lock_state());
            deliver_frames(&mut frames);
        }
    }

    fn frame_receiver(&self) -> Option<Arc<FrameReceiver>> {
        lock(&self.frame_receiver).upgrade()
    }

    fn set_frame_receiver(&self, frame_receiver: &Arc<FrameReceiver>) {
        *lock(&self.frame_receiver) = Arc::downgrade(frame_receiver);
    }

    /// Handles a report that a port is closed, if it is the peer's. If that begins a probe, returns its timeout.
    ///
    /// The first report sends a ping. A report that quotes the ping ends the connection, because only the peer's
    /// machine and those on the way to it have seen these bytes. But a NAT also refuses the ping if it has given
    /// the peer a new port, which only the peer's next keep-alive may reveal.
    pub(super) fn handle_closed_port(&self, report: &ClosedPort) -> Option<Duration> {
        let mut locked = self.lock_state();
        let state = &mut *locked.state;
        if !state.path.leads_to(report.address) || state.error.is_some() {
            return None;
        }

        let is_behind_nat = state.is_behind_nat();
        let received = state.proto.stats().udp_rx.datagrams;
        let Some(probe) = &state.probe else {
            tracing::debug!(
                address = %report.address,
                is_behind_nat,
                "peer's port is reported as closed, checking with a ping"
            );
            state.probe = Some(Probe { received, sent: None });
            state.proto.ping();
            let keep_alive = if is_behind_nat { self.endpoint.silence.suspect_after } else { Duration::ZERO };
            return Some(PROBE_TIMEOUT.saturating_add(keep_alive));
        };

        if !is_behind_nat && probe.sent.is_some() && probe.sent == report.quote && probe.received == received {
            tracing::debug!(address = %report.address, "connection is lost: the ping has reached a closed port");

            state.time_out(&self.notifications);
        }
        None
    }

    /// Closes the connection, unless the peer was heard from since the ping.
    pub(super) fn end_probe(&self) {
        let mut locked = self.lock_state();
        let received = locked.state.proto.stats().udp_rx.datagrams;
        if locked.state.probe.take().is_some_and(|probe| probe.received == received) && locked.error().is_none() {
            tracing::debug!(
                address = %locked.state.path.address,
                "connection is lost: no answer since its port was reported as closed"
            );

            locked.state.time_out(&self.notifications);
        }
    }

    /// Returns the number of bytes that wait in the lanes.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.with_state(|state| state.lanes.waiting_bytes())
    }

    pub(super) fn lock_state(&self) -> LockedConnection<'_> {
        LockedConnection { state: lock(&self.state), flush: FlushOnDrop(self) }
    }

    /// Gives access to the state for operations after which nothing must be sent.
    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        let _flush = FlushOnDrop(self);
        access(&mut lock(&self.state))
    }

    /// Changes the state for a handle that is being dropped. A task sends the resulting packets, so that nothing is
    /// sent after the runtime of a node was dropped.
    pub(super) fn update(&self, change: impl FnOnce(&mut State, &Notifications)) {
        self.with_state(|state| {
            change(state, &self.notifications);
            self.endpoint.drive_soon(state.handle);
        });
    }

    pub(super) fn close(&self, code: VarInt, reason: Bytes) {
        self.lock_state().state.close(code, reason, &self.notifications);
    }

    /// Adds the connection to the list that the endpoint's next flush processes.
    pub(super) fn mark(self: &Arc<Self>) {
        if !self.is_marked.swap(true, Ordering::SeqCst) {
            self.endpoint.mark(Arc::clone(self));
        }
    }

    /// Sends the queued frames, or leaves that to the thread that holds the connection. Waiting for the lock could
    /// take as long as sending a full window of other data.
    pub(super) fn flush(&self) {
        // Clear the flag first, so that frames that are queued from here on mark the connection again.
        self.is_marked.store(false, Ordering::SeqCst);
        self.notifications.is_flush_requested.store(true, Ordering::SeqCst);
        drop(FlushOnDrop(self));
    }

    /// Processes the connection unless another thread holds it. Returns whether it did.
    fn drive_unless_locked(&self) -> bool {
        let mut state = match self.state.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        state.drive(&self.endpoint, &self.notifications);
        true
    }
}

impl ConnectionRef {
    /// Adds the connection to the list that the endpoint's next flush processes.
    pub(crate) fn mark(&self) {
        self.inner.mark();
    }

    /// Sends the frames of `lane` with the next packet, or alone after a while.
    pub(crate) fn defer(&self, lane: &LaneQueue) {
        self.inner.with_state(|state| state.defer(&self.inner.endpoint, lane));
    }

    pub(crate) fn flush(&self) {
        self.inner.flush();
    }

    pub(crate) fn close(&self, code: VarInt, reason: Bytes) {
        self.inner.close(code, reason);
    }
}

impl Connection {
    pub(super) fn new(inner: Arc<Inner>, tasks: Arc<EndpointTasks>) -> Self {
        Self { handle: Arc::new(Handle { link: ConnectionRef { inner }, _tasks: tasks }) }
    }

    pub(super) fn inner(&self) -> &Inner {
        &self.handle.link.inner
    }

    pub(super) fn lock_state(&self) -> LockedConnection<'_> {
        self.inner().lock_state()
    }

    pub(crate) fn link(&self) -> ConnectionRef {
        self.handle.link.clone()
    }

    /// Waits until `access` returns a value, and calls it after each notification.
    pub(super) async fn wait<T>(
        &self,
        notify: &Notify,
        mut access: impl FnMut(&mut LockedConnection<'_>) -> Option<T>,
    ) -> T {
        loop {
            let mut notified = std::pin::pin!(notify.notified());
            // Register for notifications before the check, so that none is missed.
            notified.as_mut().enable();
            if let Some(found) = access(&mut self.lock_state()) {
                return found;
            }
            notified.await;
        }
    }

    /// Waits until the TLS handshake is complete.
    pub(crate) async fn established(&self) -> Result<(), ConnectionError> {
        self.wait(&self.inner().notifications.established, |locked| {
            // A close that has followed the handshake fails the next step, which knows who has sent it.
            if locked.state.is_established { Some(Ok(())) } else { locked.error().map(Err) }
        })
        .await
    }

    /// Runs `work` while the connection is locked.
    #[cfg(test)]
    pub(crate) fn with_lock<T>(&self, work: impl FnOnce() -> T) -> T {
        self.inner().with_state(|_| work())
    }

    #[cfg(test)]
    pub(crate) fn datagrams_sent(&self) -> u64 {
        self.inner().with_state(|state| state.proto.stats().udp_tx.datagrams)
    }

    /// Returns the maximum size of a datagram on this path, as far as it is known.
    #[cfg(test)]
    pub(crate) fn datagram_bytes_max(&self) -> u16 {
        self.inner().with_state(|state| state.proto.current_mtu())
    }

    /// Handles a report that the peer's port is closed, from somebody who doesn't see the connection's datagrams.
    #[cfg(test)]
    pub(crate) fn forge_closed_port(&self, quote: Option<[u8; super::socket::QUOTE_BYTES]>) {
        self.inner().handle_closed_port(&ClosedPort { address: self.remote_address(), quote });
    }

    /// Returns the queue of an outgoing lane, which is created if necessary.
    pub(crate) fn lane(&self, lane: Lane, bytes_max: usize) -> Arc<LaneQueue> {
        let mut locked = self.lock_state();
        let lane = locked.state.lanes.lane(lane, bytes_max);
        if locked.state.error.is_some() {
            locked.state.lanes.end();
        }
        lane
    }

    /// Passes the frames of the peer's lanes to `frame_receiver`, from their beginning.
    ///
    /// The caller must keep `frame_receiver` alive: it refers to the connection, so the connection can't own it.
    pub(crate) fn serve(&self, frame_receiver: &Arc<FrameReceiver>) {
        let inner = self.inner();
        let mut frames = inner.inbox.turn();
        inner.set_frame_receiver(frame_receiver);
        inner.lock_state().state.read_lanes(&inner.endpoint, &inner.notifications, frame_receiver, &mut frames);
        deliver_frames(&mut frames);
    }

    /// Waits until the last frame of this closed connection was handled.
    pub(crate) fn drain(&self) {
        drop(self.inner().inbox.turn());
    }

    /// Returns the group for tasks that read from this connection.
    pub(crate) fn tasks(&self) -> &TaskGroup {
        &self.inner().tasks
    }

    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        self.inner().close(code, Bytes::copy_from_slice(reason));
    }

    pub(crate) async fn closed(&self) -> ConnectionError {
        self.wait(&self.inner().notifications.closed, |locked| locked.error()).await
    }

    pub(crate) fn close_reason(&self) -> Option<ConnectionError> {
        self.inner().with_state(|state| state.error.clone())
    }

    pub(crate) fn remote_address(&self) -> SocketAddr {
        self.inner().with_state(|state| state.proto.remote_address())
    }

    pub(crate) fn path(&self) -> NetworkPath {
        self.inner().with_state(|state| state.path)
    }

    pub(crate) fn direct_path(&self) -> Option<NetworkPath> {
        *lock(&self.inner().direct_path)
    }

    pub(crate) fn set_path(&self, path: NetworkPath) {
        let address = self.inner().endpoint.destination(path.address);
        self.lock_state().state.set_path(NetworkPath { address, ..path });
    }

    /// Lets the connection wait for a new port when the peer's is closed, unless that is the `advertised` one.
    pub(crate) fn tolerate_nat(&self, advertised: SocketAddr) {
        self.inner().with_state(|state| state.advertised = Some(advertised));
    }

    pub(crate) fn ping(&self) {
        self.lock_state().state.ping();
    }

    pub(crate) fn path_suspected(&self) -> &Notify {
        &self.inner().notifications.path_suspected
    }

    pub(crate) fn datagrams_received(&self) -> u64 {
        self.inner().with_state(|state| state.proto.stats().udp_rx.datagrams)
    }

    pub(crate) fn congestion_window(&self) -> u64 {
        self.inner().with_state(|state| state.proto.congestion_state().window())
    }

    /// Returns the peer's certificates.
    pub(crate) fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.inner().with_state(|state| state.proto.crypto_session().peer_identity())
    }

    /// Returns the parameters that the TLS handshake has negotiated.
    pub(crate) fn handshake_data(&self) -> Option<Box<dyn Any>> {
        self.inner().with_state(|state| state.proto.crypto_session().handshake_data())
    }

    /// Fills `output` with keying material that only the two ends of this connection know (RFC 9266). Returns whether
    /// that succeeded.
    pub(crate) fn export_keying_material(&self, output: &mut [u8], label: &[u8], context: &[u8]) -> bool {
        let export =
            |state: &mut State| state.proto.crypto_session().export_keying_material(output, label, context).is_ok();
        self.inner().with_state(export)
    }
}
