//! Serves HTTP connections and limits their number. Each one takes a file descriptor, and the node also needs some for
//! its log, its snapshots and its connections to other nodes.
//!
//! At the limit, a new connection replaces the one that has been idle for longest. If all are busy with requests, the
//! new one gets 503. A connection counts as idle during its TLS handshake, so the same limit applies to handshakes, and
//! slow ones can't keep other clients out.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::{setsockopt, sockopt};
use tiebeam_listener::{ConnectionId, ConnectionLimit, Eviction, Refusals, Slot};
use tiebeam_metrics::Scrape;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tower::ServiceExt as _;
use tracing::Instrument as _;

use crate::drain::{DRAIN_TIME_MAX, Drain, STOPPING};
use crate::problem::refused;
use crate::response_counts::ResponseCounts;
use crate::tls::{Accepted, Encrypted, Tls};

/// The default of [`Bound::connections_max`](crate::Bound::connections_max).
pub const CONNECTIONS_MAX: usize = 1024;

/// How long a connection may be open without a request. Load balancers close theirs after a minute. The longer timeout
/// here ensures that they never send a request on a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a client of an HTTPS address may take from connecting until its handshake is complete.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The paths that an HTTPS address also serves without encryption, so that health checks need no certificate. Anyone
/// may read them.
const PLAIN_PATHS: [&str; 2] = ["/api/health", "/api/live"];

/// How long a client may pause while it sends the body of a request.
const BODY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// How long sent data may stay unacknowledged by the client.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a closing connection has to finish its work.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// For how long a client's bytes are discarded after the last answer, as nginx's `lingering_time`. Then the connection
/// is reset.
const LINGER: Duration = Duration::from_secs(30);

/// The number of excess connections that get 503 at the same time. Further ones are closed without an answer.
const REFUSALS_MAX: usize = 8;

/// The HTTP connections of a server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Connections(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    limit: ConnectionLimit<LongestIdle>,
    /// A counter that orders the moments at which connections became idle.
    moments: AtomicU64,
    refused: AtomicU64,
    refusals: Refusals,
    /// The share of the connections for calls of services, whose streams would otherwise keep administrators out.
    service_calls: Arc<Semaphore>,
    /// The certificate, if the server speaks HTTPS.
    tls: Option<Tls>,
    failed_handshakes: AtomicU64,
    responses: ResponseCounts,
    drain: Drain,
}

/// Makes room by closing the connection that has been idle for longest.
#[derive(Debug)]
struct LongestIdle;

#[derive(Debug)]
struct Connection {
    /// The moment at which the connection became idle, or [`BUSY`]. Requests set it without the limit's lock.
    idle_since: Arc<AtomicU64>,
    close: Arc<Notify>,
}

/// Stands in for the moment while a connection serves a request.
const BUSY: u64 = u64::MAX;

/// A connection with or without encryption.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Http,
    Https,
    /// The client sends plain HTTP to an HTTPS address.
    HttpToHttps,
}

impl Connections {
    pub(crate) fn new(max: usize, tls: Option<Tls>) -> Self {
        let max = max.max(1);
        let service_calls_max = (max - max / 4).min(Semaphore::MAX_PERMITS);
        Self(Arc::new(Inner {
            limit: ConnectionLimit::new(max, LongestIdle),
            moments: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            refusals: Refusals::new(REFUSALS_MAX),
            service_calls: Arc::new(Semaphore::new(service_calls_max)),
            tls,
            failed_handshakes: AtomicU64::new(0),
            responses: ResponseCounts::default(),
            drain: Drain::default(),
        }))
    }

    pub(crate) fn responses(&self) -> &ResponseCounts {
        &self.0.responses
    }

    pub(crate) fn drain(&self) -> &Drain {
        &self.0.drain
    }

    /// Returns `http` or `https`.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.0.tls.is_some() { "https" } else { "http" }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        self.0.responses.measure(scrape);

        let open = self.0.limit.count();
        scrape.gauge("tiebeam_admin_connections", "Open HTTP connections.", open);
        scrape.gauge("tiebeam_admin_connections_max", "Limit of HTTP connections.", self.0.limit.max());

        let refused = self.0.refused.load(Ordering::Relaxed);
        let help = "HTTP connections answered with 503 because all others were busy.";
        scrape.counter("tiebeam_admin_refused_connections_total", help, refused);

        let failed = self.0.failed_handshakes.load(Ordering::Relaxed);
        scrape.counter("tiebeam_admin_failed_handshakes_total", "TLS handshakes that failed or took too long.", failed);

        let left = self.0.tls.iter().map(|tls| tls.certificate().validity().left(tiebeam_world::wall_clock_ms()));
        let help = "Time until the HTTPS certificate expires; no value without HTTPS.";
        scrape.gauges(
            "tiebeam_admin_certificate_left_seconds",
            help,
            [],
            left.map(|left| ([], left.as_secs())).collect::<Vec<([String; 0], _)>>(),
        );
    }

    /// Accepts connections and serves them with `router`. Never returns.
    pub(crate) async fn serve(self, listener: Arc<TcpListener>, router: Router) {
        let free_descriptor = || {
            self.0.limit.lock().evict();
        };
        loop {
            let (stream, from) = tiebeam_listener::accept(&listener, "HTTP connections", free_descriptor).await;
            self.handle(stream, from, &router);
        }
    }

    fn handle(&self, stream: TcpStream, from: SocketAddr, router: &Router) {
        let unacknowledged_ms = u32::try_from(UNACKNOWLEDGED_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
        // The connection also works without these options.
        let _ = setsockopt(&stream, sockopt::TcpUserTimeout, &unacknowledged_ms);
        let _ = stream.set_nodelay(true);

        if self.drain().has_begun() {
            tracing::debug!(%from, "HTTP connection refused: the node is stopping");
            return self.turn_away(stream, from, STOPPING.to_owned());
        }
        if let Some(slot) = self.acquire_slot() {
            let span = tracing::debug_span!("connection", address = %from);
            drop(tiebeam_world::spawn("admin.connection", serve(stream, from, router.clone(), slot).instrument(span)));
            return;
        }

        let max = self.0.limit.max();
        if self.0.refused.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::warn!(max, "HTTP connection refused: all others are busy with requests");
        } else {
            tracing::debug!(%from, max, "another HTTP connection refused: all others are busy with requests");
        }
        let reason = format!("all {max} HTTP connections of this node are busy; hint: close some, or try again later");
        self.turn_away(stream, from, reason);
    }

    /// Answers a new connection with 503, or closes it if too many get that answer.
    fn turn_away(&self, stream: TcpStream, from: SocketAddr, reason: String) {
        let connections = self.clone();
        self.0.refusals.spawn("admin.refusal", async move {
            let opened = tiebeam_world::timeout(CLOSE_TIMEOUT, connections.handshake(stream, from)).await;
            if let Ok(Some((stream, _))) = opened {
                refuse(stream, &reason).await;
            }
        });
    }

    /// Completes the TLS handshake, if the server speaks HTTPS. Returns none if it fails.
    async fn handshake(&self, stream: TcpStream, from: SocketAddr) -> Option<(Box<dyn Stream>, Transport)> {
        let Some(tls) = &self.0.tls else { return Some((Box::new(stream), Transport::Http)) };
        let accepted = tiebeam_world::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await;
        match accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(Accepted::Encrypted(stream)) => Some((stream, Transport::Https)),
            Ok(Accepted::Plain(stream)) => Some((Box::new(stream), Transport::HttpToHttps)),
            Err(error) => {
                // Anyone who reaches the address can cause these, so they must not fill the log.
                self.0.failed_handshakes.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%from, %error, "TLS handshake failed");
                None
            }
        }
    }

    /// Acquires a slot for a new connection, if necessary from an idle one. Returns none if all are busy.
    fn acquire_slot(&self) -> Option<ConnectionSlot> {
        let close = Arc::new(Notify::new());
        let idle_since = Arc::new(AtomicU64::new(self.next_moment()));
        let connection = Connection { idle_since: Arc::clone(&idle_since), close: Arc::clone(&close) };

        let slot = self.0.limit.admit(connection)?;
        Some(ConnectionSlot {
            _slot: slot,
            connections: self.clone(),
            idle_since,
            close,
            _tracked: self.drain().track(),
        })
    }

    fn next_moment(&self) -> u64 {
        self.0.moments.fetch_add(1, Ordering::Relaxed)
    }
}

impl Eviction for LongestIdle {
    type Connection = Connection;

    fn choose(&mut self, open: &BTreeMap<ConnectionId, Connection>) -> Option<ConnectionId> {
        let moments = open.iter().map(|(id, connection)| (connection.idle_since.load(Ordering::Relaxed), *id));
        let (moment, id) = moments.min()?;
        (moment != BUSY).then_some(id)
    }

    fn close(connection: Connection) {
        tracing::debug!("closing the HTTP connection that was idle for longest, to make room for a new one");
        connection.close.notify_one();
    }
}

/// The slot of an open connection. Dropping it frees the slot.
#[derive(Debug)]
struct ConnectionSlot {
    /// The first field, so that the slot is free when a server that stops sees the connection end.
    _slot: Slot<LongestIdle>,
    connections: Connections,
    idle_since: Arc<AtomicU64>,
    close: Arc<Notify>,
    _tracked: watch::Receiver<bool>,
}

/// Marks a connection as busy until this is dropped.
#[derive(Debug)]
struct ActiveRequest {
    connections: Connections,
    idle_since: Arc<AtomicU64>,
    service_call: Option<Arc<OwnedSemaphorePermit>>,
}

impl ActiveRequest {
    fn new(slot: &ConnectionSlot) -> Self {
        slot.idle_since.store(BUSY, Ordering::Relaxed);
        Self { connections: slot.connections.clone(), idle_since: Arc::clone(&slot.idle_since), service_call: None }
    }

    /// Returns whether the request may run. A call of a service counts until its answer or its upgrade has ended.
    fn admit(&mut self, request: &mut Request) -> bool {
        if !request.uri().path().starts_with("/services/") {
            return true;
        }
        self.service_call = Arc::clone(&self.connections.0.service_calls).try_acquire_owned().ok().map(Arc::new);
        request.extensions_mut().insert(self.service_call.clone());
        self.service_call.is_some()
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.idle_since.store(self.connections.next_moment(), Ordering::Relaxed);
    }
}

async fn serve(stream: TcpStream, from: SocketAddr, router: Router, slot: ConnectionSlot) {
    let opened = tokio::select! {
        // A connection without a handshake still answers the request that it has received.
        biased;
        opened = slot.connections.handshake(stream, from) => opened,
        () = slot.close.notified() => None,
        () = slot.connections.drain().begun() => None,
    };
    let Some((stream, transport)) = opened else { return };
    answer_requests(stream, transport, from, router, slot).await;
}

/// Generic and boxed, because the compiler can't prove `Send` for hyper's upgrades on a trait object.
fn answer_requests(
    stream: impl Stream + 'static,
    transport: Transport,
    from: SocketAddr,
    router: Router,
    slot: ConnectionSlot,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let upgrades = watch::Sender::new(());
        let answer = service_fn(|mut request: Request<Incoming>| {
            if request.headers().contains_key(header::UPGRADE) {
                // A handler that takes over the connection keeps the request's extensions as long as it uses it.
                request.extensions_mut().insert(upgrades.subscribe());
            }

            let mut active_request = ActiveRequest::new(&slot);
            let router = router.clone();
            async move {
                let mut request = request.map(with_read_timeout);
                request.extensions_mut().insert(ConnectInfo(from));
                if transport == Transport::Https {
                    request.extensions_mut().insert(Encrypted);
                }

                let Ok(answer) = if transport == Transport::HttpToHttps && needs_https(&request) {
                    Ok(last_answer(
                        StatusCode::BAD_REQUEST,
                        "this address serves HTTPS; hint: use https:// instead of http://",
                    ))
                } else if active_request.admit(&mut request) {
                    router.oneshot(request).await
                } else {
                    tracing::debug!(%from, "call of a service refused: such calls have their share of the connections");
                    let reason = "calls of services have three quarters of this address's connections, their limit; \
                                  hint: use the ingress";
                    Ok(last_answer(StatusCode::SERVICE_UNAVAILABLE, reason))
                };
                Ok::<_, Infallible>(answer.map(|body| TrackedBody { body, _active_request: active_request }))
            }
        });

        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
        let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), answer).with_upgrades());

        // Errors are the client's fault: it disconnected or sent invalid HTTP.
        let time_left = tokio::select! {
            ended = connection.as_mut() => {
                let stream = Pin::into_inner(connection).into_parts().map(|parts| parts.io.into_inner());
                match stream {
                    Some(stream) if ended.is_ok() => linger(stream, &slot).await,
                    Some(_) => tracing::debug!(%from, ?ended, "HTTP connection has ended with an error"),
                    None => hold_while_upgraded(&slot, &upgrades).await,
                }
                return;
            }
            () = slot.close.notified() => CLOSE_TIMEOUT,
            // The server gives up first, so that it reports the unanswered request.
            () = slot.connections.drain().begun() => DRAIN_TIME_MAX + CLOSE_TIMEOUT,
        };

        connection.as_mut().graceful_shutdown();
        if tiebeam_world::timeout(time_left, connection).await.is_err() {
            tracing::debug!(%from, waited = ?time_left, "closing HTTP connection is cut: its request hasn't ended");
        }
    })
}

/// Discards what the client still sends. A close with unread bytes is a reset, which would destroy an early answer to an
/// upload (RFC 9112, section 9.6). The connection counts as idle meanwhile.
async fn linger(mut stream: impl Stream, slot: &ConnectionSlot) {
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = tiebeam_world::timeout(LINGER, tokio::io::copy(&mut stream, &mut sink)) => {}
        () = slot.close.notified() => {}
        () = slot.connections.drain().begun() => {}
    }
}

/// Lets an upgraded connection count as busy until it ends. A server that stops doesn't wait for it.
async fn hold_while_upgraded(slot: &ConnectionSlot, upgrades: &watch::Sender<()>) {
    if upgrades.is_closed() {
        return;
    }
    let _active_request = ActiveRequest::new(slot);
    tokio::select! {
        () = upgrades.closed() => {}
        () = slot.connections.drain().begun() => {}
    }
}

/// Answers the first request with 503.
async fn refuse(stream: Box<dyn Stream>, reason: &str) {
    let answer = service_fn(|_: Request<Incoming>| async {
        Ok::<_, Infallible>(last_answer(StatusCode::SERVICE_UNAVAILABLE, reason))
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(CLOSE_TIMEOUT);
    let connection = builder.serve_connection(TokioIo::new(stream), answer);
    let _ = tiebeam_world::timeout(CLOSE_TIMEOUT, connection).await;
}

/// Instances reach their own node without TLS, since its certificate rarely has the name by which they know it.
fn needs_https<B>(request: &axum::http::Request<B>) -> bool {
    !PLAIN_PATHS.contains(&request.uri().path()) && !crate::access::has_instance_token(request.headers())
}

/// Refuses a request, and closes its connection.
fn last_answer(status: StatusCode, reason: &str) -> Response {
    let mut answer = refused(status, reason);
    answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    answer
}

/// Wraps a request's body so that it fails if the client pauses for too long.
fn with_read_timeout(body: Incoming) -> Body {
    if body.is_end_stream() {
        return Body::empty();
    }
    let pieces = Body::new(body).into_data_stream();
    Body::from_stream(futures::stream::unfold(Some(pieces), async |pieces| {
        let mut pieces = pieces?;
        match tiebeam_world::timeout(BODY_PAUSE_MAX, pieces.next()).await {
            Ok(piece) => piece.map(|piece| (piece.map_err(io::Error::other), Some(pieces))),
            Err(_) => {
                let reason = format!("request body stalled for {} s", BODY_PAUSE_MAX.as_secs());
                Some((Err(io::Error::new(io::ErrorKind::TimedOut, reason)), None))
            }
        }
    }))
}

/// The body of an answer. Its connection counts as busy until the body is sent.
struct TrackedBody {
    body: Body,
    _active_request: ActiveRequest,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use axum::routing::get;
    use tiebeam_net::ca::Authority;
    use tiebeam_net::{Credentials, Identity, ServerCertificate};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn start(max: usize, tls: Option<Tls>) -> (Connections, SocketAddr, tiebeam_world::TaskGuard) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a port");
        let address = listener.local_addr().expect("it is bound");
        let slow = || async { Body::from_stream(futures::stream::pending::<Result<Bytes, Infallible>>()) };
        let router = Router::new()
            .route("/", get(async || "here"))
            .route("/slow", get(slow))
            .route("/services/slow", get(slow))
            .route("/services/private", axum::routing::put(async || StatusCode::FORBIDDEN))
            .route("/echo", get(upgrade_to_echo))
            .route("/put", axum::routing::put(async |body: Bytes| body));
        let connections = Connections::new(max, tls);
        let serve = tiebeam_world::spawn("admin.http", connections.clone().serve(listener.into(), router)).into_guard();
        (connections, address, serve)
    }

    async fn upgrade_to_echo(mut request: Request) -> StatusCode {
        drop(tiebeam_world::spawn("test.echo", async move {
            let upgrade = hyper::upgrade::on(&mut request);
            let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
            tokio::io::copy(&mut reader, &mut writer).await
        }));
        StatusCode::SWITCHING_PROTOCOLS
    }

    #[tokio::test]
    async fn upgraded_connection_keeps_its_slot_until_it_ends() {
        let (connections, address, _serve) = start(1, None).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET /echo HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n#").await.unwrap();
        while client.read_u8().await.unwrap() != b'#' {}
        assert!(connections.acquire_slot().is_none());
        drop(client);
        while connections.acquire_slot().is_none() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn calls_of_services_leave_connections_for_administrators() {
        let (_connections, address, _serve) = start(8, None).await;
        let mut open = Vec::new();
        for (path, status) in [("/services/slow", 200); 6].into_iter().chain([("/services/slow", 503), ("/", 200)]) {
            let mut client = TcpStream::connect(address).await.unwrap();
            let answer = send_get(&mut client, path).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
            open.push(client);
        }
    }

    #[tokio::test]
    async fn refusal_reaches_a_client_that_first_sends_more_than_the_sockets_hold() {
        let (_connections, address, _serve) = start(1, None).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"PUT /services/private HTTP/1.1\r\nContent-Length: 20000000\r\n\r\n").await.unwrap();
        client.write_all(&vec![0; 20_000_000]).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");

        let mut next = TcpStream::connect(address).await.unwrap();
        assert!(send_get(&mut next, "/").await.ends_with("here"), "the refused client keeps nobody out");
    }

    async fn send_get(stream: &mut TcpStream, path: &str) -> String {
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: here\r\n\r\n").as_bytes())
            .await
            .expect("the connection is open");
        let mut answer = vec![0; 1024];
        let count = stream.read(&mut answer).await.expect("the connection is open");
        String::from_utf8(answer[..count].to_vec()).expect("the body is UTF-8")
    }

    /// Fails if idle clients can keep others out, or if a busy one loses its connection to a new one.
    #[tokio::test]
    async fn new_connections_replace_idle_ones() {
        let (connections, address, _serve) = start(2, None).await;
        let connect = async || TcpStream::connect(address).await.expect("the server listens");
        let mut busy = connect().await;
        let mut idle = connect().await;
        assert!(send_get(&mut busy, "/slow").await.starts_with("HTTP/1.1 200"));
        assert!(send_get(&mut idle, "/").await.ends_with("here"));
        for _ in 0..5 {
            let mut next = connect().await;
            assert!(send_get(&mut next, "/").await.ends_with("here"));
            assert_eq!(idle.read(&mut [0]).await.expect("it is closed in order"), 0);
            assert_eq!(connections.0.limit.count(), 2);
            idle = next;
        }
        assert!(send_get(&mut idle, "/slow").await.starts_with("HTTP/1.1 200"));
        let refused = send_get(&mut connect().await, "/").await;
        assert!(refused.starts_with("HTTP/1.1 503") && refused.contains("all 2 HTTP connections"), "{refused}");
        drop(busy);
        while connections.0.limit.count() == 2 {
            tokio::task::yield_now().await;
        }
        assert!(send_get(&mut connect().await, "/").await.ends_with("here"));
        let mut scrape = Scrape::default();
        connections.measure(&mut scrape);
        assert!(scrape.into_text().contains("tiebeam_admin_refused_connections_total 1"));
    }

    #[tokio::test]
    async fn stop_closes_idle_connections_refuses_new_ones_and_waits_for_a_begun_request() {
        let (connections, address, _serve) = start(9, None).await;
        let connect = async || TcpStream::connect(address).await.unwrap();
        let mut busy = connect().await;
        let head = "PUT /put HTTP/1.1\r\nHost: here\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
        busy.write_all(head.as_bytes()).await.unwrap();
        busy.read_u8().await.unwrap();
        let mut idle = connect().await;
        assert!(send_get(&mut idle, "/").await.ends_with("here"));

        let mut stop = pin!(connections.drain().finish_answers());
        assert!(futures::poll!(&mut stop).is_pending());
        assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
        assert!(send_get(&mut connect().await, "/").await.contains(STOPPING));
        assert!(futures::poll!(&mut stop).is_pending());
        busy.write_all(b"late").await.unwrap();
        stop.await;
        assert_eq!(connections.0.limit.count(), 0);
        let mut answer = String::new();
        busy.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("late"), "{answer}");
    }

    /// Fails if a restart of the accept loop closes connections, or refuses the clients that come meanwhile.
    #[tokio::test]
    async fn accept_loop_can_be_restarted() {
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").await.expect("there is a port"));
        let address = listener.local_addr().expect("it is bound");
        let connections = Connections::new(9, None);
        let router = Router::new().route("/", get(async || "here"));
        let run = || {
            tiebeam_world::spawn("admin.http", connections.clone().serve(Arc::clone(&listener), router.clone()))
                .into_guard()
        };
        let first = run();
        let mut before = TcpStream::connect(address).await.expect("the server listens");
        assert!(send_get(&mut before, "/").await.ends_with("here"));
        first.stop().await;
        let mut meanwhile = TcpStream::connect(address).await.expect("the port stays bound");
        assert!(send_get(&mut before, "/").await.ends_with("here"));
        let _second = run();
        assert!(send_get(&mut meanwhile, "/").await.ends_with("here"));
    }

    /// Fails if unfinished handshakes aren't limited in number, or keep other clients out.
    #[tokio::test]
    async fn new_connections_replace_unfinished_handshakes() {
        let authority = Authority::ephemeral("tests").expect("the name is valid");
        let node =
            authority.issue(Identity::parse("a.1.core.tests.tiebeam").expect("it is valid")).expect("it is issued");
        let credentials =
            Credentials::from_pem(authority.pem().as_bytes(), node.certificate.as_bytes(), node.key.as_bytes());
        let certificate = ServerCertificate::of_node(&credentials.expect("they are valid")).expect("it is valid");
        let (connections, address, _serve) = start(2, Some(Tls::new(certificate))).await;
        let mut stalled = Vec::new();
        for _ in 0..5 {
            let mut client = TcpStream::connect(address).await.expect("the server listens");
            client.write_all(&[22, 3, 1]).await.expect("the connection is open");
            stalled.push(client);
        }
        let answer = send_get(&mut TcpStream::connect(address).await.expect("the server listens"), "/").await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("serves HTTPS"), "{answer}");
        for client in &mut stalled[..4] {
            assert!(!matches!(client.read(&mut [0]).await, Ok(1)));
        }
        assert_eq!(connections.0.failed_handshakes.load(Ordering::Relaxed), 0, "they were closed before their timeout");
    }

    /// Fails if a client can keep a connection for ever by sending nothing, half a request or half a body.
    #[tokio::test(start_paused = true)]
    async fn connections_of_silent_clients_are_closed() {
        let (_, address, _serve) = start(9, None).await;
        for partial_request in ["", "GET / HT", "PUT /put HTTP/1.1\r\nHost: here\r\nContent-Length: 9\r\n\r\nhalf"] {
            let mut client = TcpStream::connect(address).await.expect("the server listens");
            client.write_all(partial_request.as_bytes()).await.expect("the connection is open");
            let mut answer = Vec::new();
            // The connection may also end with an error.
            let _ = client.read_to_end(&mut answer).await;
            let answer = String::from_utf8(answer).expect("the body is UTF-8");
            assert!(
                answer.is_empty() || answer.starts_with("HTTP/1.1 4"),
                "{partial_request:?} is answered with {answer:?}"
            );
        }
    }
}
