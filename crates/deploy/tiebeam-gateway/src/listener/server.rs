//! Serves the connections of one address with HTTP/1.1 and HTTP/2.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use nix::sys::socket::{setsockopt, sockopt};
use tiebeam_admin::{Accepted, Tls};
use tiebeam_listener::Refusals;
use tokio::net::TcpStream;
use tracing::Instrument as _;

use super::connections::Slot;
use super::forwarded::{Peer, Transport};
use super::requests::{self, Session};
use super::sockets::{self, ClientStream, HttpSocket, Stream};
use super::state::State;
use crate::headers::HEADERS_MAX;
use crate::threads::ProxyThreads;

/// The largest head of a request. It also bounds the buffers of a connection.
const HEAD_BYTES_MAX: u32 = 64 * 1024;

/// The most requests that one connection of HTTP/2 has at a time. The client waits with further ones.
const STREAMS_MAX: u32 = 256;

/// The window of an upload in HTTP/2. That of the connection is larger, so that one stalled upload doesn't stop others.
const STREAM_WINDOW_BYTES: u32 = 512 * 1024;

/// How long a TLS handshake may take. After this time the connection is closed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may take none of the bytes that wait for it. Then the connection is closed.
const UNACKNOWLEDGED_TIMEOUT_MS: u32 = 120_000;

/// The number of excess connections that get 503 at the same time. Further ones are closed without an answer.
const REFUSALS_MAX: usize = 64;

/// How long an excess connection has to send its request.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

struct Server {
    state: Arc<State>,
    address: SocketAddr,
    tls: Option<Tls>,
    http: Builder<TokioExecutor>,
}

/// Accepts connections until the listener is closed. They outlive this future.
pub(super) async fn serve(state: Arc<State>, socket: HttpSocket) {
    let mut http = Builder::new(TokioExecutor::new());
    http.http1().max_buf_size(HEAD_BYTES_MAX as usize).max_headers(HEADERS_MAX);
    http.http2()
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .max_send_buf_size(HEAD_BYTES_MAX as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(4 * STREAM_WINDOW_BYTES);

    let server = Arc::new(Server { state, address: socket.address, tls: socket.tls, http });
    let refusals = Refusals::new(REFUSALS_MAX);
    let threads = ProxyThreads::default();
    while let Some((stream, from)) = sockets::accept(&server.state, &socket.listener).await {
        let server = Arc::clone(&server);
        if let Some(slot) = server.state.connections.admit() {
            let span = tracing::debug_span!("connection", address = %from);
            let serve = move |stream| server.serve(stream, from, slot).instrument(span).boxed();
            threads.serve("listener.connection", stream, serve);
        } else {
            tracing::debug!(%from, "connection to services refused: all others are in use");
            refusals.spawn("listener.refusal", async move {
                let _ = tiebeam_world::timeout(REFUSAL_TIMEOUT, server.refuse(stream).boxed()).await;
            });
        }
    }
}

impl Server {
    async fn serve(self: Arc<Self>, stream: TcpStream, from: SocketAddr, slot: Slot) {
        // The connection also works without this option.
        let _ = setsockopt(&stream, sockopt::TcpUserTimeout, &UNACKNOWLEDGED_TIMEOUT_MS);

        let connection = Arc::clone(&slot.connection);
        let opened = tokio::select! {
            biased;
            opened = self.handshake(stream) => opened,
            () = poll_fn(|cx| connection.poll_closing(cx)) => None,
        };
        let Some((stream, transport)) = opened else { return };

        let peer = Peer::new(from.ip(), transport, &self.state.config.trusted_proxies);
        let state = Arc::clone(&self.state);
        let session = Arc::new(Session { state, connection: Arc::clone(&connection), peer, bound: self.address });
        let service = service_fn(move |request| Arc::clone(&session).answer(request).map(Ok::<_, Infallible>));
        let stream = TokioIo::new(ClientStream::new(stream, slot));
        let mut serving = pin!(self.http.serve_connection_with_upgrades(stream, service));

        // An error means that the client has disconnected or sent invalid HTTP, or that an answer was cut.
        tokio::select! {
            biased;
            ended = serving.as_mut() => {
                if let Err(error) = ended {
                    tracing::debug!(%from, %error, "connection to services broke");
                }
                return;
            }
            () = poll_fn(|cx| connection.poll_closing(cx)) => {}
        }

        serving.as_mut().graceful_shutdown();
        tokio::select! {
            biased;
            _ = serving.as_mut() => {}
            () = poll_fn(|cx| connection.poll_cut(cx)) => tracing::debug!(%from, "connection to services is cut"),
        }
    }

    async fn refuse(&self, stream: TcpStream) {
        let Some((stream, _)) = self.handshake(stream).await else { return };
        let max = self.state.config.connections_max;
        let service =
            service_fn(move |_: http::Request<Incoming>| ready(Ok::<_, Infallible>(requests::overloaded(max))));
        let mut http = self.http.clone();
        http.http1().keep_alive(false);
        let _ = http.serve_connection(TokioIo::new(stream), service).await;
    }

    /// Completes the TLS handshake, if the address serves HTTPS. Returns none if it fails.
    async fn handshake(&self, stream: TcpStream) -> Option<(Box<dyn Stream>, Transport)> {
        let Some(tls) = &self.tls else { return Some((Box::new(stream), Transport::Http)) };
        // Boxed, so that its kilobytes don't stay with the connection.
        let accepted = tiebeam_world::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream).boxed()).await;
        match accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(Accepted::Encrypted(stream)) => Some((stream, Transport::Https)),
            Ok(Accepted::Plain(stream)) => Some((Box::new(stream), Transport::HttpToHttps)),
            Err(error) => {
                // Anyone can cause these, so they must not fill the log.
                self.state.failed_handshakes.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%error, "TLS handshake failed");
                None
            }
        }
    }
}
