//! Serves one connection: answers its requests in order.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::api::{ApiError, Request};
use crate::broker::Broker;
use crate::frames::{Frame, FrameError, Frames};
use crate::sasl::Session;

/// The largest request, in bytes. A larger one ends its connection.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How many requests of a connection are read ahead. The client waits with further ones.
const QUEUE_MAX: usize = 64;

/// How long a connection may be idle; Kafka's `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a client may take to accept an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may take until its connection is encrypted.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the listener closed a connection.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("answer can't be sent: {0}")]
    Write(#[from] io::Error),
    #[error("client doesn't read its answers")]
    WriteTimeout,
    #[error("connection can't be encrypted: {0}; hint: the client needs security.protocol=SSL or SASL_SSL")]
    Handshake(io::Error),
}

struct Connection<R> {
    frames: Frames<R>,
    /// Requests that wait until the one before them is answered.
    queue: VecDeque<Frame>,
    /// Set when the client has closed the connection, or broken the protocol.
    ended: Option<Result<(), FrameError>>,
}

/// Serves a client until it disconnects.
pub(crate) async fn serve(stream: TcpStream, from: SocketAddr, broker: Arc<Broker>) {
    match handshake_and_run(stream, from, &broker).await {
        Ok(()) => tracing::debug!(%from, "Kafka client left"),
        Err(ConnectionError::Frame(FrameError::Io(error)) | ConnectionError::Write(error)) => {
            tracing::debug!(%from, %error, "connection of a Kafka client broke");
        }
        Err(error) => {
            broker.counters.count_refused_connection();
            tracing::warn!(%from, %error, "connection of a Kafka client closed");
        }
    }
}

async fn handshake_and_run(stream: TcpStream, from: SocketAddr, broker: &Broker) -> Result<(), ConnectionError> {
    let Some(tls) = &broker.config.tls else {
        let (reader, writer) = stream.into_split();
        return run(reader, writer, from, broker).await;
    };
    let timed_out = |_| ConnectionError::Handshake(io::ErrorKind::TimedOut.into());
    let encrypted = tiebeam_world::timeout(HANDSHAKE_TIMEOUT, tls.0.accept(stream)).await.map_err(timed_out)?;
    let (reader, writer) = tokio::io::split(encrypted.map_err(ConnectionError::Handshake)?);
    run(reader, writer, from, broker).await
}

async fn run(
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    from: SocketAddr,
    broker: &Broker,
) -> Result<(), ConnectionError> {
    let host = format!("/{}", from.ip());
    let frames = Frames::new(reader, broker.request_memory.clone(), REQUEST_BYTES_MAX);
    let mut connection = Connection { frames, queue: VecDeque::new(), ended: None };
    let mut session = Session::new(&broker.users);
    while let Some(frame) = connection.next().await? {
        let request = Request::read(frame.bytes.clone())?;
        broker.counters.count_request(request.key);
        if !session.is_done() {
            if let Some(answer) = broker.authenticate(&request, &mut session).await? {
                write(&mut writer, &answer).await?;
            }
            continue;
        }
        let answer = broker.answer(&request, &host);
        let Some(answer) = connection.read_ahead_during(answer, request.is_long_poll()).await else { return Ok(()) };
        let answer: Option<Bytes> = answer?;
        drop(frame);
        if let Some(answer) = answer {
            write(&mut writer, &answer).await?;
        }
    }
    Ok(())
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), answer: &[u8]) -> Result<(), ConnectionError> {
    let write = async {
        writer.write_all(answer).await?;
        // TLS may buffer bytes until more follow.
        writer.flush().await
    };
    let written = tiebeam_world::timeout(WRITE_TIMEOUT, write).await;
    Ok(written.map_err(|_| ConnectionError::WriteTimeout)??)
}

impl<R: AsyncRead + Unpin> Connection<R> {
    /// Returns the next request; `None` when the client is gone, or was idle for too long.
    async fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        if let Some(frame) = self.queue.pop_front() {
            return Ok(Some(frame));
        }
        if let Some(ended) = self.ended.take() {
            return ended.map(|()| None);
        }
        tiebeam_world::timeout(IDLE_TIMEOUT, self.frames.next()).await.unwrap_or(Ok(None))
    }

    /// Reads further requests during `work`, which also detects when the client disconnects. Returns nothing if it did
    /// and `is_long_poll`.
    async fn read_ahead_during<T>(&mut self, work: impl Future<Output = T>, is_long_poll: bool) -> Option<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Some(done),
                frame = self.frames.next(), if self.ended.is_none() && self.queue.len() < QUEUE_MAX => match frame {
                    Ok(Some(frame)) => self.queue.push_back(frame),
                    ended => {
                        self.ended = Some(ended.map(drop));
                        if is_long_poll {
                            return None;
                        }
                    }
                }
            }
        }
    }
}
