use std::collections::{HashMap, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use crossbeam_queue::SegQueue;
use futures::FutureExt as _;
use quinn_proto::{
    ClientConfig, ConnectError, ConnectionError, ConnectionEvent, ConnectionHandle, DatagramEvent, EcnCodepoint,
    EndpointConfig, EndpointEvent, ServerConfig, VarInt,
};
use quinn_udp::RecvMeta;
use tiebeam_wire::Instant;
use tiebeam_world::shards::TaskGroup;
use tiebeam_world::{ReadMostly, TaskGuard, lock};
use tokio::sync::Notify;

use super::busy_poll::{BusyPoll, Polled};
use super::connection::{Connection, Inner};
use super::drive;
use super::inbox::Datagram;
use super::socket::Socket;
use super::timers::Timers;
use crate::path::NetworkPath;
use crate::probe::{PathProbe, PathProbes};

/// A socket with its connections. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Endpoint {
    shared: Arc<Shared>,
    tasks: Arc<EndpointTasks>,
}

/// Says what follows when a peer sends nothing.
#[derive(Clone, Copy)]
pub(crate) struct SilenceLimits {
    /// When its path is suspect. This exceeds the keep-alive interval, so a healthy connection needs no timer for it.
    pub(crate) suspect_after: Duration,
    /// When its connection is lost.
    pub(crate) lost_after: Duration,
}

/// Keeps the endpoint running while a handle or connection exists.
pub(super) struct EndpointTasks {
    shared: Arc<Shared>,
    /// Empty once the port is released.
    guards: Mutex<Vec<TaskGuard>>,
}

pub(super) struct Shared {
    pub(super) socket: Arc<dyn Socket>,
    /// Runs the tasks that watch the socket.
    pub(super) tasks: TaskGroup,
    pub(super) silence: SilenceLimits,
    probes: Arc<PathProbes>,
    /// The connections are spread over as many sets of timers as there are shards. Each has a task that moves by load.
    timers: Box<[Timers]>,
    /// Taken for each datagram, but only by the thread that has `receiver`.
    routes: Mutex<Routes>,
    /// Changed only while `routes` is held, so that a datagram finds each connection that QUIC knows.
    connections: ReadMostly<HashMap<ConnectionHandle, Arc<Inner>>>,
    receiver: Mutex<Receiver>,
    /// Whether the receiving task waits for the receiver, which another thread holds.
    is_receiver_requested: AtomicBool,
    receiver_released: Notify,
    /// When a worker thread last polled the socket, as [`tiebeam_world::now`] counts; 0 if it has stopped polling.
    last_polled: AtomicU64,
    /// Whether the socket will report received datagrams.
    is_armed: AtomicBool,
    /// The connections that the next flush processes.
    marked: SegQueue<Arc<Inner>>,
    /// Connections that a task must process as soon as the socket has room.
    deferred: Mutex<Vec<ConnectionHandle>>,
    has_deferred: Notify,
    incoming: Notify,
    idle: Notify,
}

/// Assigns datagrams to connections.
struct Routes {
    proto: quinn_proto::Endpoint,
    incoming: VecDeque<quinn_proto::Incoming>,
    closed: Option<(VarInt, Bytes)>,
    response: Vec<u8>,
}

/// The buffers for receiving datagrams.
struct Receiver {
    memory: Vec<u8>,
    events: Vec<RoutedDatagram>,
    busy_poll: BusyPoll,
}

/// A datagram that waits for its connection.
struct RoutedDatagram {
    connection: Arc<Inner>,
    datagram: Datagram,
}

/// An incoming connection. Dropping it refuses the connection.
pub(crate) struct Incoming {
    endpoint: Endpoint,
    incoming: Option<quinn_proto::Incoming>,
}

impl Endpoint {
    /// Creates an endpoint. `socket` must be registered with `tasks`.
    pub(crate) fn new(
        config: EndpointConfig,
        server: Arc<ServerConfig>,
        socket: Arc<dyn Socket>,
        tasks: TaskGroup,
        silence: SilenceLimits,
        probes: Arc<PathProbes>,
    ) -> Self {
        let allows_discovery = !socket.may_fragment();
        let routes = Routes {
            proto: quinn_proto::Endpoint::new(Arc::new(config), Some(server), allows_discovery, None),
            incoming: VecDeque::new(),
            closed: None,
            response: Vec::new(),
        };
        let receiver = Receiver {
            memory: vec![0; BATCH * DATAGRAMS_BYTES_MAX],
            events: Vec::new(),
            busy_poll: BusyPoll::default(),
        };

        let timers = (0..tasks.shard_count()).map(|_| Timers::default()).collect();

        let shared = Arc::new(Shared {
            socket,
            tasks,
            silence,
            probes,
            timers,
            routes: Mutex::new(routes),
            connections: ReadMostly::default(),
            receiver: Mutex::new(receiver),
            is_receiver_requested: AtomicBool::new(false),
            receiver_released: Notify::new(),
            last_polled: AtomicU64::new(0),
            is_armed: AtomicBool::new(false),
            marked: SegQueue::new(),
            deferred: Mutex::default(),
            has_deferred: Notify::new(),
            incoming: Notify::new(),
            idle: Notify::new(),
        });

        let mut guards =
            vec![shared.tasks.spawn("net.receive", Arc::clone(&shared).receive_loop().boxed()).into_guard()];
        for index in 0..shared.timers.len() {
            let watching = Arc::clone(&shared).watch_timers(index).boxed();
            guards.push(shared.tasks.sibling().spawn("net.timers", watching).into_guard());
        }
        guards.push(shared.tasks.spawn("net.later", Arc::clone(&shared).drive_deferred().boxed()).into_guard());
        guards.push(shared.tasks.spawn("net.refused", Arc::clone(&shared).watch_refusals().boxed()).into_guard());

        let tasks = Arc::new(EndpointTasks { shared: Arc::clone(&shared), guards: Mutex::new(guards) });
        Self { shared, tasks }
    }

    /// Starts to dial.
    pub(crate) fn connect(&self, config: ClientConfig, to: SocketAddr, name: &str) -> Result<Connection, ConnectError> {
        let to = self.shared.destination(to);
        let inner = {
            let mut routes = lock(&self.shared.routes);
            if routes.closed.is_some() {
                return Err(ConnectError::EndpointStopping);
            }
            let (handle, proto) = routes.proto.connect(tiebeam_world::std_now(), config, to, name)?;
            self.shared.add(handle, proto)
        };
        drop(inner.lock_state());
        Ok(Connection::new(inner, Arc::clone(&self.tasks)))
    }

    /// Waits for an incoming connection; returns `None` after the endpoint was closed. Cancel safe.
    pub(crate) async fn accept(&self) -> Option<Incoming> {
        loop {
            let mut notified = std::pin::pin!(self.shared.incoming.notified());
            notified.as_mut().enable();
            {
                let mut routes = lock(&self.shared.routes);
                if routes.closed.is_some() {
                    return None;
                }
                if let Some(incoming) = routes.incoming.pop_front() {
                    return Some(Incoming { endpoint: self.clone(), incoming: Some(incoming) });
                }
            }
            notified.await;
        }
    }

    /// Sends the queued frames of all connections.
    #[inline]
    pub(crate) fn flush(&self) {
        self.shared.flush();
    }

    pub(crate) fn look(&self) {
        self.shared.look();
    }

    pub(crate) fn poll(&self) -> Polled {
        self.shared.poll()
    }

    pub(crate) fn probes(&self) -> &Arc<PathProbes> {
        &self.shared.probes
    }

    pub(crate) fn send_probe(&self, datagram: &[u8], path: NetworkPath) {
        self.shared.send_probe(datagram, path);
    }

    pub(crate) fn open_connections(&self) -> usize {
        lock(&self.shared.routes).proto.open_connections()
    }

    /// Returns the number of bytes that wait in the lanes of all connections.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.shared.connections().iter().map(|connection| connection.waiting_bytes()).sum()
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.socket.local_addr()
    }

    /// Closes all connections and accepts no more.
    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        let reason = Bytes::copy_from_slice(reason);
        let incoming = {
            let mut routes = lock(&self.shared.routes);
            routes.closed = Some((code, reason.clone()));
            std::mem::take(&mut routes.incoming)
        };
        for incoming in incoming {
            self.refuse(incoming);
        }
        for connection in self.shared.connections() {
            connection.close(code, reason.clone());
        }
        self.shared.incoming.notify_waiters();
    }

    pub(crate) fn release_port(&self) {
        self.shared.socket.close();
        // Handles of a stopped node may keep this endpoint for any time.
        lock(&self.tasks.guards).clear();
    }

    /// Waits until all connections are forgotten.
    pub(crate) async fn wait_idle(&self) {
        loop {
            let mut notified = std::pin::pin!(self.shared.idle.notified());
            notified.as_mut().enable();
            if self.shared.connections.read().is_empty() {
                return;
            }
            notified.await;
        }
    }

    fn refuse(&self, incoming: quinn_proto::Incoming) {
        let mut routes = lock(&self.shared.routes);
        let Routes { proto, response, .. } = &mut *routes;
        response.clear();
        let transmit = proto.refuse(incoming, response);
        self.shared.respond(&transmit, response);
    }
}

impl Incoming {
    pub(crate) fn remote_address(&self) -> SocketAddr {
        self.incoming.as_ref().expect("present until `self` is consumed").remote_address()
    }

    /// Returns whether the client has proven that it receives packets at its address.
    pub(crate) fn remote_address_validated(&self) -> bool {
        self.incoming.as_ref().expect("present until `self` is consumed").remote_address_validated()
    }

    /// Requests a proof that the client receives packets at its address. If it has given that already, refuses the
    /// connection.
    pub(crate) fn retry(mut self) {
        let incoming = self.incoming.take().expect("present until `self` is consumed");
        let shared = &self.endpoint.shared;
        let mut routes = lock(&shared.routes);
        let Routes { proto, response, .. } = &mut *routes;
        response.clear();
        match proto.retry(incoming, response) {
            Ok(transmit) => shared.respond(&transmit, response),
            Err(error) => {
                drop(routes);
                self.endpoint.refuse(error.into_incoming());
            }
        }
    }

    /// Drops the connection without a response.
    pub(crate) fn ignore(mut self) {
        let incoming = self.incoming.take().expect("present until `self` is consumed");
        lock(&self.endpoint.shared.routes).proto.ignore(incoming);
    }

    /// Starts the TLS handshake with the configuration `server`.
    pub(crate) fn accept(mut self, server: &Arc<ServerConfig>) -> Result<Connection, ConnectionError> {
        let incoming = self.incoming.take().expect("present until `self` is consumed");
        let shared = &self.endpoint.shared;
        let inner = {
            let mut routes = lock(&shared.routes);
            let Routes { proto, response, .. } = &mut *routes;
            response.clear();
            match proto.accept(incoming, tiebeam_world::std_now(), response, Some(Arc::clone(server))) {
                Ok((handle, proto)) => shared.add(handle, proto),
                Err(error) => {
                    if let Some(transmit) = error.response {
                        shared.respond(&transmit, response);
                    }
                    return Err(error.cause);
                }
            }
        };

        drop(inner.lock_state());
        Ok(Connection::new(inner, Arc::clone(&self.endpoint.tasks)))
    }
}

impl Drop for EndpointTasks {
    fn drop(&mut self) {
        // Connections and the endpoint refer to each other, and no handle is left that could use them.
        let connections = std::mem::take(&mut *self.shared.connections.write());
        drop(connections);
        while self.shared.marked.pop().is_some() {}
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(incoming) = self.incoming.take() {
            self.endpoint.refuse(incoming);
        }
    }
}

impl Shared {
    /// Adds a connection that QUIC has just made. The caller still holds `routes`.
    fn add(self: &Arc<Self>, handle: ConnectionHandle, proto: quinn_proto::Connection) -> Arc<Inner> {
        let inner = Arc::new(Inner::new(Arc::clone(self), handle, proto));
        self.connections.write().insert(handle, Arc::clone(&inner));
        inner
    }

    fn connection(&self, handle: ConnectionHandle) -> Option<Arc<Inner>> {
        self.connections.read().get(&handle).cloned()
    }

    fn connections(&self) -> Vec<Arc<Inner>> {
        self.connections.read().values().cloned().collect()
    }

    pub(super) fn timers_of(&self, connection: ConnectionHandle) -> &Timers {
        &self.timers[connection.0 % self.timers.len()]
    }

    /// Returns an address in the form that the socket needs: an IPv6 socket reaches IPv4 addresses as mapped ones.
    pub(super) fn destination(&self, to: SocketAddr) -> SocketAddr {
        match (self.socket.local_addr(), to) {
            (Ok(SocketAddr::V6(_)), SocketAddr::V4(v4)) => SocketAddr::from((v4.ip().to_ipv6_mapped(), v4.port())),
            _ => to,
        }
    }

    fn send_probe(&self, contents: &[u8], path: NetworkPath) {
        let destination = self.destination(path.address);
        let transmit =
            quinn_udp::Transmit { destination, ecn: None, contents, segment_size: None, src_ip: path.local_ip };
        // A probe that can't be sent gets no answer, which is its result.
        let _ = self.socket.send(&transmit);
    }

    /// Adds a connection to the list that the next flush processes.
    pub(super) fn mark(&self, connection: Arc<Inner>) {
        self.marked.push(connection);
    }

    #[inline]
    pub(super) fn flush(&self) {
        if !self.marked.is_empty() {
            self.flush_marked();
        }
    }

    #[cold]
    fn flush_marked(&self) {
        // Connections that other threads mark meanwhile are left to those, or this thread might never return.
        for _ in 0..self.marked.len() {
            let Some(connection) = self.marked.pop() else { return };
            connection.flush();
        }
    }

    /// Lets a task process a connection as soon as the socket has room.
    pub(super) fn drive_soon(&self, connection: ConnectionHandle) {
        lock(&self.deferred).push(connection);
        self.has_deferred.notify_one();
    }

    /// Handles an event from a connection, which the caller has locked.
    pub(super) fn handle_event(&self, connection: ConnectionHandle, event: EndpointEvent) -> Option<ConnectionEvent> {
        let mut routes = lock(&self.routes);
        if event.is_drained() {
            let mut connections = self.connections.write();
            connections.remove(&connection);
            if connections.is_empty() {
                self.idle.notify_waiters();
            }
        }
        routes.proto.handle_event(connection, event)
    }

    fn release_receiver(&self, receiver: MutexGuard<'_, Receiver>) {
        drop(receiver);
        if self.is_receiver_requested.swap(false, Ordering::SeqCst) {
            self.receiver_released.notify_one();
        }
    }

    fn look(&self) {
        // If another thread is receiving, this one need not.
        if let Some(receiver) = self.try_receiver() {
            self.receive_now(receiver);
        }
    }

    fn poll(&self) -> Polled {
        let Some(mut receiver) = self.try_receiver() else {
            // Another thread is receiving, and may be waiting for this one's core.
            tiebeam_world::yield_thread();
            return Polled::Hot;
        };
        if receiver.busy_poll.is_hot(tiebeam_world::std_now()) {
            return self.receive_now(receiver);
        }
        self.release_receiver(receiver);
        // The order matters: if the socket was armed before and fires just now, the receiving task will arm it again.
        self.last_polled.store(0, Ordering::SeqCst);
        self.arm();
        Polled::Quiet
    }

    /// Returns whether a worker thread has polled the socket recently, and so will poll it again.
    fn is_polled(&self) -> bool {
        let last_polled = Instant { nanos: self.last_polled.load(Ordering::SeqCst) };
        last_polled.nanos > 0 && tiebeam_world::now().since(last_polled) < POLL_INTERVAL_MAX
    }

    /// Lets received datagrams wake the receiving task.
    fn arm(&self) {
        if !self.is_armed.swap(true, Ordering::SeqCst) {
            self.socket.arm();
        }
    }

    /// Waits until datagrams may have arrived that no worker thread receives.
    async fn wait_readable(&self) -> io::Result<()> {
        while self.is_polled() {
            let readable = std::future::poll_fn(|cx| self.socket.poll_readable(cx));
            // A worker thread that polls arms the socket when it stops. One that is blocked by an actor doesn't.
            if let Ok(fired) = tiebeam_world::timeout(POLL_CHECK_INTERVAL, readable).await {
                self.is_armed.store(false, Ordering::SeqCst);
                return fired;
            }
        }
        self.arm();
        let fired = std::future::poll_fn(|cx| self.socket.poll_readable(cx)).await;
        self.is_armed.store(false, Ordering::SeqCst);
        fired
    }

    fn receive_now(&self, mut receiver: MutexGuard<'_, Receiver>) -> Polled {
        let received = self.receive(&mut receiver, |socket, buffers, metas| socket.receive_now(buffers, metas));
        if received.is_ok() {
            receiver.busy_poll.hit(tiebeam_world::std_now());
        }
        self.release_receiver(receiver);

        match received {
            Ok(()) => {
                self.last_polled.store(tiebeam_world::now().nanos, Ordering::SeqCst);
                tiebeam_world::yield_thread_if_due();
                Polled::Arrived
            }
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Polled::Quiet,
            Err(_) => {
                self.last_polled.store(tiebeam_world::now().nanos, Ordering::SeqCst);
                tiebeam_world::yield_thread_if_busy();
                Polled::Hot
            }
        }
    }

    fn try_receiver(&self) -> Option<MutexGuard<'_, Receiver>> {
        match self.receiver.try_lock() {
            Ok(receiver) => Some(receiver),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Receives datagrams, unless another thread is doing that; then [`Shared::receiver_released`] signals its end.
    fn receive_unless_busy(&self) -> Option<io::Result<()>> {
        // Set the flag before trying the lock, so that the current holder sees it when it is done.
        self.is_receiver_requested.store(true, Ordering::SeqCst);
        let mut receiver = self.try_receiver()?;
        self.is_receiver_requested.store(false, Ordering::SeqCst);
        let received = self.receive(&mut receiver, |socket, buffers, metas| socket.receive(buffers, metas));
        if received.is_ok() {
            receiver.busy_poll.woken(tiebeam_world::std_now());
        }
        Some(received)
    }

    /// Receives and processes datagrams. [`Shared::flush`] sends the resulting packets.
    fn receive(
        &self,
        receiver: &mut Receiver,
        take: impl FnOnce(&dyn Socket, &mut [IoSliceMut<'_>], &mut [RecvMeta]) -> io::Result<usize>,
    ) -> io::Result<()> {
        tiebeam_world::shorten_time_slices();
        let Receiver { memory, events, .. } = &mut *receiver;

        let mut metas = [RecvMeta::default(); BATCH];
        let count = {
            let (chunks, _) = memory.as_chunks_mut::<DATAGRAMS_BYTES_MAX>();
            let mut slices = chunks.iter_mut().map(|chunk| IoSliceMut::new(chunk));
            let mut buffers: [_; BATCH] = std::array::from_fn(|_| slices.next().expect("memory is for BATCH buffers"));
            take(&*self.socket, &mut buffers, &mut metas)?
        };

        let arrived = metas[..count].iter().zip(memory.as_chunks::<DATAGRAMS_BYTES_MAX>().0);
        {
            let mut routes = lock(&self.routes);
            for (meta, buffer) in arrived {
                let mut datagrams = BytesMut::from(&buffer[..meta.len]);
                for received in buffer[..meta.len].chunks(meta.stride.max(1)) {
                    let datagram = datagrams.split_to(received.len());
                    if !PathProbe::matches(received) {
                        self.route(&mut routes, meta, datagram, received, events);
                    } else if let Some(reply) = self.probes.receive(received) {
                        self.answer_probe(&reply, meta);
                    }
                }
            }
        }

        let mut events = events.drain(..).peekable();
        while let Some(RoutedDatagram { connection, datagram }) = events.next() {
            let following = std::iter::from_fn(|| events.next_if(|next| Arc::ptr_eq(&next.connection, &connection)));
            connection.receive(std::iter::once(datagram).chain(following.map(|next| next.datagram)));
        }

        for meta in &metas[..count] {
            drive::count_transferred(meta.len);
        }
        Ok(())
    }

    /// Returns a probe on the path on which it has arrived.
    fn answer_probe(&self, reply: &[u8], meta: &RecvMeta) {
        // If only one direction of a path is cut, both nodes get no answers, but only one of them logs this.
        if PathProbe::is_full(reply) {
            tracing::debug!(from = %meta.addr, "probe has arrived, so the direct path works towards this node");
        }
        self.send_probe(reply, path_back(meta));
    }

    /// Passes a datagram to its connection. QUIC consumes `datagram`; `received` has the same bytes.
    fn route(
        &self,
        routes: &mut Routes,
        meta: &RecvMeta,
        datagram: BytesMut,
        received: &[u8],
        events: &mut Vec<RoutedDatagram>,
    ) {
        let Routes { proto, incoming, closed, response } = routes;
        response.clear();
        let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
        let now = tiebeam_world::std_now();

        let routed = |connection: &Arc<Inner>, event| RoutedDatagram {
            connection: Arc::clone(connection),
            datagram: Datagram { event, from: meta.addr, bytes: received.len() },
        };

        match proto.handle(now, meta.addr, meta.dst_ip, ecn, datagram, response) {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                let connections = self.connections.read();
                let Some(connection) = connections.get(&handle) else { return };
                if !connection.accept_other_path(path_back(meta)) {
                    events.push(routed(connection, event));
                    return;
                }

                // QUIC drops datagrams from any other address than that of the handshake.
                let NetworkPath { address, local_ip } = connection.first_path;
                let readdressed = proto.handle(now, address, local_ip, ecn, BytesMut::from(received), response);
                if let Some(DatagramEvent::ConnectionEvent(_, event)) = readdressed {
                    events.push(routed(connection, event));
                }
            }
            Some(DatagramEvent::NewConnection(new)) if closed.is_some() => {
                response.clear();
                let transmit = proto.refuse(new, response);
                self.respond(&transmit, response);
            }
            Some(DatagramEvent::NewConnection(new)) => {
                incoming.push_back(new);
                self.incoming.notify_waiters();
            }
            Some(DatagramEvent::Response(transmit)) => self.respond(&transmit, response),
            None => {}
        }
    }

    /// Sends a packet that belongs to no connection. If the socket is full it is lost, and the client will repeat its
    /// request.
    fn respond(&self, transmit: &quinn_proto::Transmit, response: &[u8]) {
        drive::send(&*self.socket, transmit, response);
    }

    async fn receive_loop(self: Arc<Self>) {
        let mut is_drained = true;
        loop {
            if is_drained && let Err(error) = self.wait_readable().await {
                tracing::error!(%error, "can't wait for the socket, receiving has stopped");
                return;
            }

            let received = self.receive_unless_busy();
            is_drained = !matches!(received, Some(Ok(())));

            match received {
                // Let the receivers of the frames run before receiving more.
                Some(Ok(())) => {
                    self.flush();
                    // During a flood there always are more datagrams.
                    tiebeam_world::yield_thread_if_due();
                    tokio::task::yield_now().await;
                }
                Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The error may belong to an earlier datagram that didn't reach its destination, which anybody can
                // cause.
                Some(Err(error)) => tracing::trace!(%error, "nothing received"),
                None => self.receiver_released.notified().await,
            }
            self.flush();
        }
    }

    async fn watch_timers(self: Arc<Self>, index: usize) {
        loop {
            for (deadline, handle) in self.timers[index].due().await {
                let Some(connection) = self.connection(handle) else { continue };
                let mut locked = connection.lock_state();
                // The timer was set anew in the meantime.
                if locked.state.armed != Some(deadline) {
                    continue;
                }
                locked.state.tick(&self, &connection.notifications);
            }
            self.flush();
        }
    }

    /// Pings peers whose port is reported as closed, and ends a connection if the ping is refused too or gets no
    /// response. So a killed process is detected long before the idle timeout.
    async fn watch_refusals(self: Arc<Self>) {
        loop {
            let report = self.socket.refused().await;
            for connection in self.connections() {
                if let Some(timeout) = connection.handle_closed_port(&report) {
                    drop(tiebeam_world::spawn("net.probe", async move {
                        tiebeam_world::sleep(timeout).await;
                        connection.end_probe();
                    }));
                }
            }
        }
    }

    async fn drive_deferred(self: Arc<Self>) {
        loop {
            self.has_deferred.notified().await;
            if std::future::poll_fn(|cx| self.socket.poll_writable(cx)).await.is_err() {
                return;
            }
            let deferred = std::mem::take(&mut *lock(&self.deferred));
            for handle in deferred {
                if let Some(connection) = self.connection(handle) {
                    drop(connection.lock_state());
                }
            }
        }
    }
}

/// Returns the path to the sender of a datagram.
const fn path_back(meta: &RecvMeta) -> NetworkPath {
    NetworkPath { address: meta.addr, local_ip: meta.dst_ip }
}

/// How long after polling a worker thread is assumed to poll again.
const POLL_INTERVAL_MAX: Duration = Duration::from_micros(200);
/// How often that is checked.
const POLL_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The number of buffers that are filled by one system call.
const BATCH: usize = 16;
/// The size of each buffer: the system merges datagrams up to the maximum size of one.
const DATAGRAMS_BYTES_MAX: usize = 64 * 1024;
