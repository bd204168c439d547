//! Limits the number of connections and of requests, and ends the connections that are idle.
//!
//! A request only sets flags. One task reads those of all connections each second, so no request needs a timer here.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tiebeam_listener::{ConnectionId, ConnectionLimit, Eviction};
use tiebeam_metrics::Scrape;
use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock};

const TICK: Duration = Duration::from_secs(1);

/// How long a connection may wait for the complete head of a request, by default. Most load balancers close theirs
/// after a minute, and so never send a request on a connection that is being closed.
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a connection must have had no request before it is closed early. A busy client's next one may be on its
/// way.
const UNUSED_MIN: Duration = TICK;

/// How long an idle connection has to close in good order, and the proxy to report a timeout itself.
const GRACE: Duration = Duration::from_secs(2);

/// A service gets no further call once it has this many for each that is still free. So one that hangs leaves an eighth
/// of the limit to the others and to health checks, and a second one an eighth of that.
const OWN_PER_FREE_MAX: usize = 7;

/// For how long a refusal is a problem of the node.
const PROBLEM_DURATION: Duration = Duration::from_secs(60);

/// The connections of a listener.
pub(super) struct Connections {
    limit: ConnectionLimit<LongestUnused>,
    silence_max: Duration,
    /// The longest `timeouts.answer` of any deployment. A connection is silent while it waits for that.
    longest_answer: Mutex<Duration>,
    calls: AtomicUsize,
    endless_calls: AtomicUsize,
    refused: AtomicU64,
    refused_at: Mutex<Option<Instant>>,
}

/// Makes room by cutting the connection that was unused for longest.
struct LongestUnused {
    /// The connections that were unused at the last tick, the one that was unused for longest at the end.
    replaceable: Vec<ConnectionId>,
    /// How long an unused connection stays open if no new one needs its slot.
    keep_alive: Duration,
}

struct Entry {
    connection: Arc<Connection>,
    /// For how long it has had no request.
    unused: Duration,
    /// For how long no byte has moved.
    silent: Duration,
}

/// What a connection does, and what it should do.
#[derive(Default)]
pub(super) struct Connection {
    requests: AtomicUsize,
    /// Whether it was opened, or a request has ended, since the last tick.
    was_used: AtomicBool,
    /// Whether a byte has moved since the last tick.
    pub(super) has_traffic: AtomicBool,
    /// Whether the end of an answer may still wait for the client.
    pub(super) is_write_blocked: AtomicBool,
    /// Whether its client would take an orderly close for the end of an answer, as in HTTP/1.0.
    pub(super) needs_reset: AtomicBool,
    /// Set once it carries another protocol than HTTP. The proxy's relay then watches its idle time.
    tunnel: OnceLock<Call>,
    revocation: OnceLock<TaskGuard>,
    is_closing: AtomicBool,
    is_cut: AtomicBool,
    /// Wakes the one task that owns the socket.
    owner: AtomicWaker,
}

/// The place of a connection within the limit. Dropping it frees the place.
pub(super) struct Slot {
    _slot: tiebeam_listener::Slot<LongestUnused>,
    pub(super) connection: Arc<Connection>,
}

/// Counts a request as running until this is dropped.
pub(super) struct RunningRequest {
    connection: Arc<Connection>,
}

/// Counts a request, a WebSocket or a TCP connection against the share of its service, until this is dropped.
pub(super) struct Call {
    all: Arc<Connections>,
    of_service: Arc<AtomicUsize>,
    is_endless: bool,
}

impl Connections {
    pub(super) fn new(max: usize, keep_alive: Duration, silence_max: Duration) -> Arc<Self> {
        let eviction = LongestUnused { replaceable: Vec::new(), keep_alive };
        Arc::new(Self {
            limit: ConnectionLimit::new(max, eviction),
            silence_max,
            longest_answer: Mutex::default(),
            calls: AtomicUsize::new(0),
            endless_calls: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            refused_at: Mutex::new(None),
        })
    }

    pub(super) fn set_longest_answer(&self, timeout: Duration) {
        *lock(&self.longest_answer) = timeout;
    }

    /// Returns a slot, at the limit that of an unused connection. Returns none if all are in use.
    pub(super) fn admit(&self) -> Option<Slot> {
        let connection = Arc::new(Connection { was_used: AtomicBool::new(true), ..Connection::default() });
        let entry = Entry { connection: Arc::clone(&connection), unused: Duration::ZERO, silent: Duration::ZERO };
        let Some(slot) = self.limit.admit(entry) else {
            self.count_refusal();
            return None;
        };
        Some(Slot { _slot: slot, connection })
    }

    /// Admits a call of a service that has `of_service` others. Calls have the same limit as connections, since with
    /// HTTP/2 a connection has many, and each may take a file descriptor.
    pub(super) fn begin_call(self: &Arc<Self>, of_service: &Arc<AtomicUsize>) -> Option<Call> {
        let free = self.limit.max().saturating_sub(self.calls.fetch_add(1, Relaxed));
        let own = of_service.fetch_add(1, Relaxed);
        let call = Call { all: Arc::clone(self), of_service: Arc::clone(of_service), is_endless: false };
        if own >= free.saturating_mul(OWN_PER_FREE_MAX) {
            tracing::debug!(own, free, "call refused: its service has its share of the listener's limit");
            self.count_refusal();
            return None;
        }
        Some(call)
    }

    /// Returns whether a call runs that will end by itself.
    pub(super) fn has_finite_calls(&self) -> bool {
        let calls = self.calls.load(Acquire);
        calls > self.endless_calls.load(Relaxed)
    }

    fn count_refusal(&self) {
        self.refused.fetch_add(1, Relaxed);
        *lock(&self.refused_at) = Some(tiebeam_world::now());
    }

    pub(super) fn has_refused_recently(&self) -> bool {
        lock(&self.refused_at).is_some_and(|at| tiebeam_world::now().since(at) < PROBLEM_DURATION)
    }

    pub(super) fn count(&self) -> usize {
        self.limit.count()
    }

    /// Closes each connection from now on as soon as it is unused.
    pub(super) fn end_keep_alive(&self) {
        let mut open = self.limit.lock();
        open.eviction.keep_alive = UNUSED_MIN;
        for (_, entry) in open.connections_mut() {
            entry.unused = Duration::ZERO;
        }
    }

    pub(super) fn cut_all(&self) {
        for (_, entry) in self.limit.lock().connections_mut() {
            entry.connection.cut();
        }
    }

    /// Never returns.
    pub(super) async fn enforce_timeouts(self: Arc<Self>) {
        loop {
            tiebeam_world::tick(TICK).await;
            self.tick();
        }
    }

    /// Closes or cuts the connections that have timed out, and lists those that may make way for new ones.
    fn tick(&self) {
        let mut open = self.limit.lock();
        let keep_alive = open.eviction.keep_alive;
        let silence_max = self.silence_max.max(*lock(&self.longest_answer));

        let mut replaceable = Vec::new();
        for (id, entry) in open.connections_mut() {
            entry.advance();
            if entry.unused >= keep_alive + GRACE || entry.silent >= silence_max + GRACE {
                tracing::debug!(
                    ?id,
                    unused = ?entry.unused,
                    silent = ?entry.silent,
                    "cutting a connection: it has timed out"
                );
                entry.connection.cut();
            } else if entry.unused >= keep_alive {
                entry.connection.close();
            }
            if entry.unused >= UNUSED_MIN {
                replaceable.push((entry.unused, id));
            }
        }

        replaceable.sort_unstable();
        open.eviction.replaceable = replaceable.into_iter().map(|(_, id)| id).collect();
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        scrape.gauge(
            "tiebeam_gateway_connections",
            "Open client connections of the ingress, for HTTP and TCP.",
            self.count(),
        );
        scrape.gauge("tiebeam_gateway_connections_max", "Limit of connections, and also of calls.", self.limit.max());
        scrape.gauge(
            "tiebeam_gateway_calls",
            "Running requests, WebSockets and TCP connections.",
            self.calls.load(Relaxed),
        );
        let help = "Connections and requests refused at the limit.";
        scrape.counter("tiebeam_gateway_refusals_total", help, self.refused.load(Relaxed));
    }
}

impl Eviction for LongestUnused {
    type Connection = Entry;

    fn choose(&mut self, open: &BTreeMap<ConnectionId, Entry>) -> Option<ConnectionId> {
        while let Some(id) = self.replaceable.pop() {
            // It may have ended, or have been used, since the last tick.
            let Some(Entry { connection, .. }) = open.get(&id) else { continue };
            if !connection.is_busy() && !connection.was_used.load(Relaxed) {
                return Some(id);
            }
        }
        None
    }

    fn close(entry: Entry) {
        tracing::debug!(unused = ?entry.unused, "cutting an unused connection to make room for a new one");
        entry.connection.cut();
    }
}

impl Entry {
    fn advance(&mut self) {
        let connection = &self.connection;
        let is_busy = connection.is_busy();
        let was_used = connection.was_used.swap(false, Relaxed);
        self.unused = if is_busy || was_used { Duration::ZERO } else { self.unused + TICK };
        let has_traffic = connection.has_traffic.swap(false, Relaxed);
        let is_stalled = is_busy && !has_traffic && !connection.is_tunnel();
        self.silent = if is_stalled { self.silent + TICK } else { Duration::ZERO };
    }
}

impl Connection {
    fn is_busy(&self) -> bool {
        self.requests.load(Acquire) > 0 || self.is_tunnel() || self.is_write_blocked.load(Relaxed)
    }

    pub(super) fn is_tunnel(&self) -> bool {
        self.tunnel.get().is_some()
    }

    pub(super) fn begin_request(self: &Arc<Self>) -> RunningRequest {
        self.requests.fetch_add(1, Relaxed);
        RunningRequest { connection: Arc::clone(self) }
    }

    /// Marks the connection as in use by `call` until it ends.
    pub(super) fn become_tunnel(&self, mut call: Call) {
        call.set_endless();
        self.tunnel.get_or_init(|| call);
    }

    /// Cuts the connection when `revoked` completes.
    pub(super) fn cut_when(self: &Arc<Self>, revoked: BoxFuture<'static, ()>) {
        let connection = Arc::downgrade(self);
        let watch = async move {
            revoked.await;
            if let Some(connection) = connection.upgrade() {
                tracing::debug!("cutting a connection: its client has lost the right to the service");
                connection.cut();
            }
        };
        self.revocation.get_or_init(|| tiebeam_world::spawn("listener.revocation", watch).into_guard());
    }

    /// Asks the connection to finish its requests, and to take no others.
    pub(super) fn close(&self) {
        self.is_closing.store(true, Release);
        self.owner.wake();
    }

    fn cut(&self) {
        self.is_cut.store(true, Release);
        self.close();
    }

    /// Is ready once the connection should close, or was cut. Only for the task that owns the socket.
    pub(super) fn poll_closing(&self, cx: &Context<'_>) -> Poll<()> {
        self.poll_flag(&self.is_closing, cx)
    }

    /// Is ready once the connection must end at once. Only for the task that owns the socket.
    pub(super) fn poll_cut(&self, cx: &Context<'_>) -> Poll<()> {
        self.poll_flag(&self.is_cut, cx)
    }

    fn poll_flag(&self, flag: &AtomicBool, cx: &Context<'_>) -> Poll<()> {
        self.owner.register(cx.waker());
        if flag.load(Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Call {
    /// Notes that a stopping node would wait for it in vain.
    pub(super) fn set_endless(&mut self) {
        if !std::mem::replace(&mut self.is_endless, true) {
            self.all.endless_calls.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.is_endless {
            self.all.endless_calls.fetch_sub(1, Relaxed);
        }
        self.all.calls.fetch_sub(1, Release);
        self.of_service.fetch_sub(1, Relaxed);
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.connection.was_used.store(true, Relaxed);
        self.connection.requests.fetch_sub(1, Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(200);

    fn pass(all: &Connections, time: Duration) {
        (0..time.as_secs()).for_each(|_| all.tick());
    }

    fn fate(slot: &Slot) -> &'static str {
        match (slot.connection.is_closing.load(Relaxed), slot.connection.is_cut.load(Relaxed)) {
            (_, true) => "cut",
            (true, _) => "closing",
            _ => "open",
        }
    }

    #[test]
    fn new_connection_replaces_only_an_unused_one_and_the_oldest_first() {
        let all = Connections::new(3, KEEP_ALIVE_TIMEOUT, SILENCE);
        let [busy, old] = [(); 2].map(|()| all.admit().unwrap());
        pass(&all, 5 * TICK);
        let young = all.admit().unwrap();
        pass(&all, 2 * TICK);
        let _request = busy.connection.begin_request();
        let _fourth = all.admit().unwrap();
        assert_eq!([&busy, &old, &young].map(fate), ["open", "cut", "open"]);
        let fifth = all.admit().unwrap();
        assert!(!all.has_refused_recently());
        assert!(all.admit().is_none() && all.has_refused_recently());
        drop(fifth);
        assert!(all.admit().is_some());
    }

    #[test]
    fn services_that_hang_leave_room_for_others() {
        let all = Connections::new(64, KEEP_ALIVE_TIMEOUT, SILENCE);
        let services: [Arc<AtomicUsize>; 4] = Default::default();
        let fill = |service: &Arc<AtomicUsize>| std::iter::from_fn(|| all.begin_call(service)).collect::<Vec<_>>();
        let calls = services.each_ref().map(fill);
        assert_eq!(calls.each_ref().map(Vec::len), [56, 7, 1, 0]);
        assert!(all.has_finite_calls());
        drop(calls);
        assert_eq!(fill(&services[0]).len(), 56);
    }

    #[test]
    fn slow_head_and_stalled_answer_end_their_connections_but_a_tunnel_stays() {
        let all = Connections::new(3, KEEP_ALIVE_TIMEOUT, SILENCE);
        let [slow, stalled, tunnel] = [(); 3].map(|()| all.admit().unwrap());
        stalled.connection.is_write_blocked.store(true, Relaxed);
        tunnel.connection.become_tunnel(all.begin_call(&Arc::default()).unwrap());
        assert!(!all.has_finite_calls());
        for _ in 0..=KEEP_ALIVE_TIMEOUT.as_secs() {
            assert_eq!(fate(&slow), "open");
            slow.connection.has_traffic.store(true, Relaxed);
            all.tick();
        }
        assert_eq!(fate(&slow), "closing");
        pass(&all, GRACE);
        assert_eq!([&slow, &stalled, &tunnel].map(fate), ["cut", "open", "open"]);
        pass(&all, SILENCE);
        assert_eq!([&stalled, &tunnel].map(fate), ["cut", "open"]);
    }

    #[test]
    fn stop_closes_unused_connections_and_spares_those_whose_next_request_may_be_on_its_way() {
        let all = Connections::new(2, KEEP_ALIVE_TIMEOUT, SILENCE);
        let [unused, active] = [(); 2].map(|()| all.admit().unwrap());
        pass(&all, 30 * TICK);
        drop(active.connection.begin_request());
        all.end_keep_alive();
        all.tick();
        assert_eq!([&unused, &active].map(fate), ["closing", "open"]);
    }
}
