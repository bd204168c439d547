//! Passes bytes between the two ends of a TCP connection or of an upgraded request.

use std::future::{pending, poll_fn};
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::future::{OptionFuture, select};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::meter::RunningCall;
use crate::tunnel::{DATA_BYTES_MAX, Message, Tunnel};

/// How long one end may take to read the last bytes of another end that is gone.
const LINGER: Duration = Duration::from_secs(30);

/// One end of a connection. It has no buffer while it is idle.
pub(crate) enum ByteStream {
    Socket(Mutex<Socket>),
    Tunnel(Tunnel),
}

pub(crate) struct Socket {
    io: Box<dyn Io>,
    /// The bytes that arrived together with the head of an upgrade.
    unread: Bytes,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {
    /// Lets the peer see an error instead of a regular end, where that is possible.
    fn reset_on_close(&self) {}
}

impl Io for TokioIo<Upgraded> {}

impl Io for TcpStream {
    fn reset_on_close(&self) {
        // This fails only if the connection has ended.
        let _ = SockRef::from(self).set_linger(Some(Duration::ZERO));
    }
}

/// Says which end of a copy has failed.
enum CopyError {
    Source(io::Error),
    Target(io::Error),
}

impl ByteStream {
    pub(crate) fn tcp(stream: TcpStream, unread: &[u8]) -> Self {
        Self::Socket(Mutex::new(Socket { io: Box::new(stream), unread: Bytes::copy_from_slice(unread) }))
    }

    pub(crate) fn upgraded(client: Upgraded) -> Self {
        Self::Socket(Mutex::new(Socket { io: Box::new(TokioIo::new(client)), unread: Bytes::new() }))
    }

    /// Copies in both directions until both have ended, or nothing has moved for `idle_timeout`. `running` counts
    /// what `other` sends as signs of life.
    pub(crate) async fn relay(
        &self,
        other: &Self,
        running: Option<&RunningCall>,
        idle_timeout: Option<Duration>,
    ) -> io::Result<()> {
        let moved_at = Mutex::new(tiebeam_world::now());
        let both = async {
            let forth = pin!(self.copy_to(other, &moved_at, None));
            let back = pin!(other.copy_to(self, &moved_at, running));
            let (first, second) = select(forth, back).await.factor_first();
            match first {
                Ok(()) => second.await.map_err(|(CopyError::Source(error) | CopyError::Target(error))| error),
                Err(CopyError::Source(error)) => Err(error),
                Err(CopyError::Target(error)) => {
                    // The end that is gone may have sent its reason before.
                    let _ = tiebeam_world::timeout(LINGER, second).await;
                    Err(error)
                }
            }
        };

        let abandoned = async {
            let error = tokio::select! {
                error = self.closed() => error,
                error = other.closed() => error,
            };
            tiebeam_world::sleep(LINGER).await;
            error
        };

        let result = tokio::select! {
            biased;
            result = both => result,
            error = abandoned => Err(error),
            () = idle(&moved_at, idle_timeout) => Err(io::ErrorKind::TimedOut.into()),
            Some(()) = OptionFuture::from(running.map(RunningCall::closing)) => Err(io::ErrorKind::ConnectionAborted.into()),
        };

        for end in [self, other] {
            if let (Err(_), Self::Socket(socket)) = (&result, end) {
                lock(socket).io.reset_on_close();
            }
        }
        result
    }

    async fn copy_to(
        &self,
        target: &Self,
        moved_at: &Mutex<Instant>,
        running: Option<&RunningCall>,
    ) -> Result<(), CopyError> {
        loop {
            let data = tokio::select! {
                biased;
                data = self.read() => data.map_err(CopyError::Source)?,
                error = target.closed() => return Err(CopyError::Target(error)),
            };
            *lock(moved_at) = tiebeam_world::now();
            if let Some(running) = running {
                running.count_piece();
            }
            match data {
                Some(data) => target.write(data).await.map_err(CopyError::Target)?,
                None => return target.finish().await.map_err(CopyError::Target),
            }
        }
    }

    /// Returns the next bytes, or `None` at the regular end.
    async fn read(&self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Socket(socket) => poll_fn(|cx| lock(socket).poll_read(cx)).await,
            Self::Tunnel(tunnel) => match tunnel.receive().await? {
                Message::Data(data) => Ok(Some(data)),
                Message::End => Ok(None),
                other => Err(io::Error::other(other.into_failure())),
            },
        }
    }

    async fn write(&self, mut data: Bytes) -> io::Result<()> {
        match self {
            Self::Socket(socket) => poll_fn(|cx| lock(socket).poll_write_all(cx, &mut data)).await,
            Self::Tunnel(tunnel) => Ok(tunnel.send_data(data).await?),
        }
    }

    /// Ends the direction towards this end. The other direction goes on.
    async fn finish(&self) -> io::Result<()> {
        match self {
            Self::Socket(socket) => poll_fn(|cx| Pin::new(&mut lock(socket).io).poll_shutdown(cx)).await,
            Self::Tunnel(tunnel) => Ok(tunnel.send(Message::End).await?),
        }
    }

    /// Waits until this end takes no more bytes. A socket shows that only when it is used.
    async fn closed(&self) -> io::Error {
        match self {
            Self::Socket(_) => pending().await,
            Self::Tunnel(tunnel) => tunnel.closed().await.into(),
        }
    }
}

impl Socket {
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        if !self.unread.is_empty() {
            return Poll::Ready(Ok(Some(std::mem::take(&mut self.unread))));
        }
        let mut buffer = [const { MaybeUninit::uninit() }; DATA_BYTES_MAX];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer))?;
        let data = buffer.filled();
        Poll::Ready(Ok((!data.is_empty()).then(|| Bytes::copy_from_slice(data))))
    }

    fn poll_write_all(&mut self, cx: &mut Context<'_>, data: &mut Bytes) -> Poll<io::Result<()>> {
        while !data.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, data))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => data.advance(written),
            }
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }
}

/// Waits until nothing has moved for `timeout`.
async fn idle(moved_at: &Mutex<Instant>, timeout: Option<Duration>) {
    let Some(timeout) = timeout else { return pending().await };
    loop {
        let deadline = *lock(moved_at) + timeout;
        if deadline <= tiebeam_world::now() {
            return;
        }
        tiebeam_world::sleep_until(deadline).await;
    }
}
