//! Carries many tunnels on one lane of the connection between two nodes.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::{BufMut as _, Bytes};
use tiebeam_net::{Features, Lane, LaneSender, Peer, Reason, Service};
use tiebeam_wire::codec;
use tiebeam_world::shards::spawn_here;
use tiebeam_world::{ReadMostly, lock};
use tokio::sync::{Notify, Semaphore};

use super::backlog::Backlog;
use super::message::{DATA_BYTES_MAX, Message, Open, VERSION};
use super::window::{GROWTH_BYTES_MAX, WINDOW_BYTES_MIN, Window};
use crate::message::Failure;

const LANE: Lane = Lane { service: Service::GATEWAY, index: 0 };

/// While more bytes than this wait in the lane, senders wait as well. A lane that overflows ends its connection.
const WAITING_BYTES_MAX: usize = 256 * 1024;

/// The tunnels of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Tunnels {
    by_connection: Arc<ReadMostly<BTreeMap<usize, Arc<Multiplexer>>>>,
    growth_budget: Arc<Semaphore>,
}

/// One end of a tunnel, for one reader and one writer at a time. Dropping its last clone closes the tunnel.
#[derive(Clone, Debug)]
pub(crate) struct Tunnel(Arc<Handle>);

/// Says why a tunnel carries no more messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TunnelError {
    #[error("the other end has closed the stream")]
    Closed,
    #[error("the connection between the nodes was lost")]
    Lost,
}

#[derive(Debug)]
struct Handle {
    multiplexer: Arc<Multiplexer>,
    number: u64,
    shared: Arc<Shared>,
}

/// The tunnels of one connection.
#[derive(Debug)]
struct Multiplexer {
    peer: Peer,
    lane: LaneSender,
    /// The node that dialled uses odd numbers, the other one even numbers.
    next_number: AtomicU64,
    /// `None` after the connection has ended.
    open: Mutex<Option<BTreeMap<u64, Arc<Shared>>>>,
    /// Orders the senders that wait for room in the lane.
    turn: tokio::sync::Mutex<()>,
    backlog: Backlog,
    /// Whether a task is about to send the queued frames.
    is_flush_due: Arc<AtomicBool>,
    growth_budget: Arc<Semaphore>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Signals new credit, and the end.
    changed: Notify,
}

#[derive(Debug)]
struct State {
    inbox: VecDeque<Message>,
    reader: Option<Waker>,
    window: Window,
    sent_bytes: u64,
    /// The sum of all credit. This end may send while `sent_bytes` is less.
    permitted_bytes: u64,
    ended: Option<TunnelError>,
}

impl Tunnels {
    pub(crate) fn new() -> Self {
        Self { by_connection: Arc::default(), growth_budget: Arc::new(Semaphore::new(GROWTH_BYTES_MAX)) }
    }

    /// Opens a tunnel without waiting for the peer. After an error nothing was sent.
    pub(crate) async fn open(&self, peer: &Peer, open: Open) -> Result<Tunnel, TunnelError> {
        let multiplexer = self.multiplexer(peer);
        let number = multiplexer.next_number.fetch_add(2, Ordering::Relaxed);
        let tunnel = multiplexer.add(number).ok_or(TunnelError::Lost)?;
        tunnel.send(Message::Open(Box::new(open))).await?;
        Ok(tunnel)
    }

    /// Handles a frame of the lane. Returns the tunnel that it opens, if it does.
    pub(crate) fn receive(&self, peer: &Peer, frame: &[u8]) -> Option<(Tunnel, Open)> {
        let Some((number, message)) = Message::decode(frame) else {
            peer.close(Reason::Protocol, "message of a tunnel can't be decoded");
            return None;
        };
        let multiplexer = self.multiplexer(peer);
        if let Some(bytes) = multiplexer.backlog.on_arrived(message.window_bytes()) {
            // If the connection is lost, nobody waits for the report.
            let _ = multiplexer.queue(0, &Message::Arrived(bytes));
        }

        match message {
            Message::Arrived(bytes) => multiplexer.backlog.on_report(bytes),
            Message::Open(open) => return Some((multiplexer.add(number)?, *open)),
            Message::Close => multiplexer.remove(number)?.end(TunnelError::Closed),
            Message::Credit(bytes) => multiplexer.find(number)?.add_credit(bytes),
            message => {
                if !multiplexer.find(number)?.deliver(message) {
                    peer.close(Reason::Protocol, "tunnel exceeds its window");
                }
            }
        }
        None
    }

    /// Returns the multiplexer of the connection to `peer`, and starts it at the first call. Of two that are made at
    /// the same time, only one runs.
    fn multiplexer(&self, peer: &Peer) -> Arc<Multiplexer> {
        let id = peer.connection_id();
        let known = self.by_connection.read().get(&id).cloned();
        if let Some(known) = known {
            return known;
        }

        let new = Arc::new(Multiplexer {
            peer: peer.clone(),
            lane: peer.lane(LANE),
            next_number: AtomicU64::new(u64::from(peer.dialled())),
            open: Mutex::new(Some(BTreeMap::new())),
            turn: tokio::sync::Mutex::default(),
            backlog: Backlog::new(peer.agreed().features.contains(Features::CLUSTER_VERSION_5)),
            is_flush_due: Arc::default(),
            growth_budget: Arc::clone(&self.growth_budget),
        });

        let first = Arc::clone(self.by_connection.write().entry(id).or_insert_with(|| Arc::clone(&new)));
        if Arc::ptr_eq(&first, &new) {
            let by_connection = Arc::clone(&self.by_connection);
            drop(tiebeam_world::spawn("gateway.tunnels", async move {
                new.run().await;
                by_connection.write().remove(&id);
            }));
        }
        first
    }
}

/// Flushes a lane when it is dropped, also with a runtime that ends before it has run the task.
struct Flush {
    lane: LaneSender,
    is_due: Arc<AtomicBool>,
}

impl Drop for Flush {
    fn drop(&mut self) {
        self.is_due.swap(false, Ordering::AcqRel);
        self.lane.flush();
    }
}

impl Multiplexer {
    /// Waits until the connection ends, and then ends all tunnels.
    async fn run(&self) {
        self.peer.drained().await;

        self.backlog.end();
        let open = lock(&self.open).take().unwrap_or_default();
        tracing::debug!(tunnels = open.len(), "connection to a node has ended, and its tunnels with it");
        for shared in open.into_values() {
            shared.end(TunnelError::Lost);
        }
    }

    /// Adds a tunnel, unless the connection has ended or the number is in use.
    fn add(self: Arc<Self>, number: u64) -> Option<Tunnel> {
        let state = State {
            inbox: VecDeque::new(),
            reader: None,
            window: Window::new(),
            sent_bytes: 0,
            permitted_bytes: WINDOW_BYTES_MIN.into(),
            ended: None,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Notify::new() });
        match lock(&self.open).as_mut()?.entry(number) {
            Entry::Vacant(entry) => entry.insert(Arc::clone(&shared)),
            Entry::Occupied(_) => return None,
        };
        Some(Tunnel(Arc::new(Handle { multiplexer: self, number, shared })))
    }

    fn find(&self, number: u64) -> Option<Arc<Shared>> {
        lock(&self.open).as_ref()?.get(&number).cloned()
    }

    fn remove(&self, number: u64) -> Option<Arc<Shared>> {
        lock(&self.open).as_mut()?.remove(&number)
    }

    fn queue(&self, number: u64, message: &Message) -> Result<(), TunnelError> {
        let frame = (number, message);
        self.backlog.on_sent(message.window_bytes());
        let queued = self.lane.queue(message.window_bytes(), |buffer| {
            codec::encode_into(VERSION, &frame, &mut buffer.writer());
        });

        self.flush_soon();
        queued.map(drop).map_err(|_| TunnelError::Lost)
    }

    /// Sends the queued frames from this thread, after its other tasks have added theirs. So one packet carries many.
    fn flush_soon(&self) {
        // A tunnel may be dropped after its runtime.
        if tokio::runtime::Handle::try_current().is_err() {
            return self.lane.flush();
        }
        if self.is_flush_due.swap(true, Ordering::AcqRel) {
            return;
        }

        let flush = Flush { lane: self.lane.clone(), is_due: Arc::clone(&self.is_flush_due) };
        let later = async move {
            tokio::task::yield_now().await;
            drop(flush);
        };
        drop(spawn_here("gateway.flush", Box::pin(later)));
    }

    /// Returns whether a sender needs no turn. It doesn't ask for the path's size, which takes the connection's lock.
    fn surely_has_room(&self) -> bool {
        !self.backlog.is_full(0) && self.lane.waiting_bytes() <= WAITING_BYTES_MAX
    }

    async fn wait_for_room(&self) {
        let _turn = self.turn.lock().await;
        self.backlog.wait_for_room(|| self.peer.congestion_window()).await;
        self.lane.wait_until_below(WAITING_BYTES_MAX).await;
    }
}

impl Shared {
    /// Passes a message to the reader. Returns whether its sender had credit.
    fn deliver(&self, message: Message) -> bool {
        let mut state = lock(&self.state);
        if !state.window.admit(message.window_bytes()) {
            return false;
        }
        state.inbox.push_back(message);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        true
    }

    fn add_credit(&self, bytes: u32) {
        let mut state = lock(&self.state);
        state.permitted_bytes = state.permitted_bytes.saturating_add(bytes.into());
        drop(state);
        self.changed.notify_waiters();
    }

    fn end(&self, error: TunnelError) {
        let mut state = lock(&self.state);
        state.ended = Some(error);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        self.changed.notify_waiters();
    }

    /// Waits until `check` returns something.
    async fn wait_for<T>(&self, check: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = check(&mut lock(&self.state)) {
                return found;
            }
            changed.await;
        }
    }
}

impl State {
    /// Takes credit for a message. Returns `None` if the sender must wait.
    fn take_credit(&mut self, bytes: usize) -> Option<Result<(), TunnelError>> {
        if let Some(error) = self.ended {
            return Some(Err(error));
        }
        if self.sent_bytes >= self.permitted_bytes {
            return None;
        }
        self.sent_bytes += bytes as u64;
        Some(Ok(()))
    }
}

impl Tunnel {
    /// Sends a message as soon as the tunnel has credit and the lane has room. Not cancel safe.
    pub(crate) async fn send(&self, message: Message) -> Result<(), TunnelError> {
        let Handle { multiplexer, shared, .. } = &*self.0;
        let bytes = message.window_bytes();
        shared.wait_for(|state| state.take_credit(bytes)).await?;
        if !multiplexer.surely_has_room() {
            Box::pin(multiplexer.wait_for_room()).await;
        }
        self.0.queue(&message)
    }

    pub(crate) async fn send_data(&self, mut data: Bytes) -> Result<(), TunnelError> {
        while !data.is_empty() {
            tiebeam_world::consume_budget().await;
            let piece = data.split_to(data.len().min(DATA_BYTES_MAX));
            self.send(Message::Data(piece)).await?;
        }
        Ok(())
    }

    /// Returns the next message. Cancel safe.
    pub(crate) async fn receive(&self) -> Result<Message, TunnelError> {
        poll_fn(|cx| self.poll_receive(cx)).await
    }

    pub(super) fn poll_receive(&self, cx: &Context<'_>) -> Poll<Result<Message, TunnelError>> {
        let mut state = lock(&self.0.shared.state);
        let Some(message) = state.inbox.pop_front() else {
            if let Some(error) = state.ended {
                return Poll::Ready(Err(error));
            }
            state.reader = Some(cx.waker().clone());
            state.window.note_waiting_reader();
            return Poll::Pending;
        };
        if state.window.consume(message.window_bytes()) {
            let credit = state.window.grant(tiebeam_world::now(), &self.0.multiplexer.growth_budget);
            drop(state);
            // If the connection is lost, a later read reports it.
            let _ = self.0.queue(&Message::Credit(credit));
        }
        Poll::Ready(Ok(message))
    }

    /// Grants credit for a body before it begins, if the node's budget has room. Call it at most once.
    pub(crate) fn expect_body(&self) {
        let credit = lock(&self.0.shared.state).window.expect_body(&self.0.multiplexer.growth_budget);
        if let Some(credit) = credit {
            // If the connection is lost, a later read reports it.
            let _ = self.0.queue(&Message::Credit(credit));
        }
    }

    /// Sends [`Message::Continue`] without waiting. It must be the first message of this end that needs credit.
    pub(crate) fn send_continue(&self) -> Result<(), TunnelError> {
        lock(&self.0.shared.state).sent_bytes += Message::Continue.window_bytes() as u64;
        self.0.queue(&Message::Continue)
    }

    /// Waits until either end has closed the tunnel, or the connection is lost. Cancel safe.
    pub(crate) async fn closed(&self) -> TunnelError {
        self.0.shared.wait_for(|state| state.ended).await
    }

    /// Closes the tunnel for all clones.
    pub(crate) fn close(&self) {
        self.0.close();
    }
}

impl Handle {
    fn queue(&self, message: &Message) -> Result<(), TunnelError> {
        self.multiplexer.queue(self.number, message)
    }

    fn close(&self) {
        if self.multiplexer.remove(self.number).is_some() {
            self.shared.end(TunnelError::Closed);
            // The loss of the connection closes the other end as well.
            let _ = self.queue(&Message::Close);
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

impl From<TunnelError> for Failure {
    fn from(error: TunnelError) -> Self {
        Self::Lost(error.to_string())
    }
}

impl From<TunnelError> for io::Error {
    fn from(error: TunnelError) -> Self {
        Self::new(io::ErrorKind::ConnectionReset, error)
    }
}
