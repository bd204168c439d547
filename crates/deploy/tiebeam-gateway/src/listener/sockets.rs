//! Binds and accepts, and lets a client's socket report its traffic.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use socket2::SockRef;
use tiebeam_admin::Tls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::server::TlsStream;

use super::connections::Slot;
use super::raw_targets::TargetEncoder;
use super::state::{Phase, State};

/// How many connections may wait to be accepted. All clients of a node that has stopped come at once.
const BACKLOG: u32 = 4096;

/// A bound address for HTTP or HTTPS. Clones share the socket.
#[derive(Clone, Debug)]
pub struct HttpSocket {
    pub(super) listener: Arc<TcpListener>,
    pub(super) address: SocketAddr,
    pub(super) tls: Option<Tls>,
}

impl HttpSocket {
    /// Binds `address`; port 0 selects a free port. With `tls` it serves HTTPS.
    ///
    /// # Errors
    /// If the address is in use, or isn't one of this machine.
    pub fn bind(address: SocketAddr, tls: Option<Tls>) -> io::Result<Self> {
        let listener = bind(address)?;
        Ok(Self { address: listener.local_addr()?, listener: Arc::new(listener), tls })
    }

    pub(super) const fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit it.
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns the next connection; none once the listener is closed and no client waits.
pub(super) async fn accept(state: &State, listener: &TcpListener) -> Option<(TcpStream, SocketAddr)> {
    let mut phase = state.phase.subscribe();
    // The sender lives as long as `state`.
    let closed = async { drop(phase.wait_for(|phase| *phase == Phase::Closed).await) };
    tiebeam_listener::accept_until(listener, "clients of services", closed).await
}

/// A connection with or without encryption.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Stream for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// A client's connection. It holds its slot also after an upgrade, and fails once it is cut.
pub(super) struct ClientStream {
    stream: Box<dyn Stream>,
    slot: Slot,
    is_shut_down: bool,
    targets: TargetEncoder,
    /// What was read and encoded, but not yet passed on.
    encoded: Bytes,
}

impl ClientStream {
    pub(super) fn new(stream: Box<dyn Stream>, slot: Slot) -> Self {
        Self { stream, slot, is_shut_down: false, targets: TargetEncoder::new(), encoded: Bytes::new() }
    }

    /// Discards what the client still sends, until it closes or the unused connection is cut. A close with unread bytes
    /// is a reset, which would destroy an early answer to an upload (RFC 9112, section 9.6).
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_cut(cx)?;
        let mut discarded = [0; 8192];
        loop {
            let mut buffer = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }

    fn observe_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.slot.connection.is_write_blocked.store(written.is_pending(), Relaxed);
        self.observe(written)
    }

    fn observe<T>(&self, moved: Poll<T>) -> Poll<T> {
        if moved.is_ready() {
            self.slot.connection.has_traffic.store(true, Relaxed);
        }
        moved
    }

    fn check_cut(&self, cx: &Context<'_>) -> io::Result<()> {
        if self.slot.connection.poll_cut(cx).is_ready() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if self.slot.connection.needs_reset.load(Relaxed) {
            // It fails only if the connection is broken already.
            let _ = SockRef::from(self.stream.socket()).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_cut(cx)?;
        if self.encoded.is_empty() {
            let filled = buffer.filled().len();
            let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
            ready!(self.observe(read))?;
            let Some(encoded) = self.targets.encode(&buffer.filled()[filled..]) else { return Poll::Ready(Ok(())) };
            buffer.set_filled(filled);
            self.encoded = encoded.into();
        }

        let fitting = self.encoded.len().min(buffer.remaining());
        buffer.put_slice(&self.encoded.split_to(fitting));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_cut(cx)?;
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.observe_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_cut(cx)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.observe_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.slot.connection.is_write_blocked.store(flushed.is_pending(), Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.slot.connection.needs_reset.store(false, Relaxed);
        if !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_shut_down = true;
        }
        // The other direction of a tunnel is still in use.
        if self.slot.connection.is_tunnel() { Poll::Ready(Ok(())) } else { self.poll_linger(cx) }
    }
}
