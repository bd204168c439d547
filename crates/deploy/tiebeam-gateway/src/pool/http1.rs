//! HTTP/1 connections to an instance.
//!
//! A connection has no task: the caller drives it, first while it waits for the head and then while it reads the body.
//! That saves two switches between tasks for each request. Head and body change only while the connection is driven,
//! so they are polled without a waker.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderValue, Request, StatusCode};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tiebeam_wire::Instant;
use tiebeam_world::{error_chain, lock};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;

use super::socket::{RequestSocket, is_idle};
use crate::byte_stream::ByteStream;
use crate::exchange::{Answer, Content};
use crate::headers::HEADERS_MAX;
use crate::message::Failure;
use crate::threads::adopt;
use crate::upload::Upload;

/// How long a connection stays open without a request. Servers such as gunicorn close theirs after two seconds, and a
/// request that crosses the close is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum size of a connection's buffers, and so of the head of an answer. A longer head gives the client the
/// status 502.
const BUFFER_BYTES_MAX: usize = 128 * 1024;

/// The connections of one thread to an instance.
#[derive(Default)]
pub(super) struct Http1Pool {
    idle: Mutex<Idle>,
    /// Each connection has a clone, whether it is idle or not.
    members: Arc<()>,
}

#[derive(Default)]
struct Idle {
    /// Each with the time at which it expires. The newest is last, and is taken first.
    connections: Vec<(Instant, Connection)>,
    /// Whether a task closes those that expire.
    is_watched: bool,
}

pub(super) struct Connection {
    sender: http1::SendRequest<Upload>,
    /// `None` after HTTP has ended on the socket.
    driver: Option<Box<http1::Connection<TokioIo<RequestSocket>, Upload>>>,
    _member: Arc<()>,
}

/// The body of an answer. Dropping it after its end returns the connection to the pool; before, it closes it.
struct PooledBody {
    body: Incoming,
    connection: Option<Connection>,
    pool: Arc<Http1Pool>,
}

impl Http1Pool {
    /// Takes a connection that isn't known to be closed.
    pub(super) fn take(&self) -> Option<Connection> {
        loop {
            let (expiry, mut connection) = lock(&self.idle).connections.pop()?;
            // This also removes the waker of the previous caller.
            connection.drive(&mut Context::from_waker(Waker::noop()));
            if connection.sender.is_ready() && tiebeam_world::now() < expiry {
                return Some(connection);
            }
        }
    }

    /// Takes a connection that is open now, at the price of a system call.
    pub(super) fn take_checked(&self) -> Option<Connection> {
        Some(self.open(self.take_open_socket()?))
    }

    /// Takes an idle connection from one of the `pools` of other threads, if this one has no connection at all. A
    /// server that serves one connection at a time would leave a second one waiting until the first has expired.
    pub(super) fn take_over<'a>(&self, mut pools: impl Iterator<Item = &'a Arc<Self>>) -> Option<Connection> {
        if Arc::strong_count(&self.members) > 1 {
            return None;
        }
        let stream = pools.find_map(|pool| pool.take_open_socket())?;
        Some(self.open(adopt(stream).ok()?))
    }

    fn take_open_socket(&self) -> Option<TcpStream> {
        loop {
            let RequestSocket(stream) = self.take()?.driver?.into_parts().io.into_inner();
            if is_idle(&stream) {
                return Some(stream);
            }
        }
    }

    /// Begins HTTP on a socket that this thread watches.
    pub(super) fn open(&self, stream: TcpStream) -> Connection {
        Connection::new(stream, Arc::clone(&self.members))
    }

    /// Sends a request, and waits for the head of its answer.
    pub(super) async fn send(
        self: &Arc<Self>,
        mut connection: Connection,
        mut request: Request<Upload>,
    ) -> Result<Answer, Failure> {
        if request.body().whole().is_none() && !request.headers().contains_key(CONTENT_LENGTH) {
            // Otherwise hyper leaves out the body of a GET.
            request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }

        let mut response = pin!(unconstrained(connection.sender.try_send_request(request)));
        let mut ended = None;
        let response = poll_fn(|cx| {
            ended = connection.drive(cx);
            response.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        });
        let response = response.await.map_err(|mut error| match error.take_message() {
            Some(_) => Failure::Busy("it closed the connection before the request".to_owned()),
            None => lost(&error.into_error()),
        })?;

        let (head, body) = response.into_parts();
        let content = if head.status == StatusCode::SWITCHING_PROTOCOLS {
            let parts = ended.or_else(|| connection.end());
            let parts = parts.ok_or_else(|| Failure::Lost("its connection ended during the upgrade".to_owned()))?;
            Content::Upgraded(ByteStream::tcp(parts.io.into_inner().0, &parts.read_buf))
        } else {
            Content::Body(Body::new(PooledBody { body, connection: Some(connection), pool: Arc::clone(self) }))
        };
        Ok(Answer::new(head.status, head.headers, content))
    }

    fn put(self: &Arc<Self>, connection: Connection) {
        let expiry = tiebeam_world::now() + IDLE_TIMEOUT;
        let mut idle = lock(&self.idle);
        idle.connections.push((expiry, connection));
        let was_watched = std::mem::replace(&mut idle.is_watched, true);
        drop(idle);
        if !was_watched {
            drop(tiebeam_world::spawn("gateway.idle_connections", close_expired(Arc::downgrade(self))));
        }
    }
}

fn lost(error: &hyper::Error) -> Failure {
    if error.is_parse() {
        Failure::invalid_answer(&error_chain(error))
    } else {
        Failure::Lost(format!("its connection ended: {}", error_chain(error)))
    }
}

/// Closes connections as they expire, until none is idle.
async fn close_expired(pool: Weak<Http1Pool>) {
    loop {
        tiebeam_world::sleep(IDLE_TIMEOUT / 4).await;
        let Some(pool) = pool.upgrade() else { return };
        let now = tiebeam_world::now();
        let mut idle = lock(&pool.idle);
        idle.connections.retain(|(expiry, _)| now < *expiry);
        if idle.connections.is_empty() {
            idle.is_watched = false;
            return;
        }
    }
}

impl Connection {
    fn new(stream: TcpStream, member: Arc<()>) -> Self {
        let socket = TokioIo::new(RequestSocket(stream));
        let handshake = http1::Builder::new()
            .max_buf_size(BUFFER_BYTES_MAX)
            .max_headers(HEADERS_MAX)
            // A proxy has to repair both (RFC 9112, sections 5.1 and 5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(socket)
            .now_or_never();
        let (sender, driver) = handshake.and_then(Result::ok).expect("HTTP/1 exchanges nothing before a request");
        Self { sender, driver: Some(Box::new(driver)), _member: member }
    }

    /// Reads and writes as far as possible. Returns the socket when HTTP ends on it; the head or the body has the
    /// error.
    fn drive(&mut self, cx: &mut Context<'_>) -> Option<http1::Parts<TokioIo<RequestSocket>>> {
        let driver = self.driver.as_mut()?;
        // If the task's budget ran out, hyper would take its queue for empty, and call a busy connection ready.
        let has_ended = unconstrained(poll_fn(|cx| driver.poll_without_shutdown(cx))).poll_unpin(cx).is_ready();
        if has_ended { self.end() } else { None }
    }

    fn end(&mut self) -> Option<http1::Parts<TokioIo<RequestSocket>>> {
        Some(self.driver.take()?.into_parts())
    }
}

impl HttpBody for PooledBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let mut without_waker = Context::from_waker(Waker::noop());
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(&mut without_waker) {
            return Poll::Ready(frame);
        }
        if let Some(connection) = &mut self.connection {
            connection.drive(cx);
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for PooledBody {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take().filter(|connection| connection.sender.is_ready()) {
            self.pool.put(connection);
        }
    }
}
