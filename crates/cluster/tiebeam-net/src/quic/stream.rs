//! Streams with asynchronous reads and writes, for requests and the handshake. Names and behaviour follow quinn.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quinn_proto::{ConnectionError, Dir, FinishError, ReadableError, StreamId, VarInt};

use super::Connection;
use super::congestion::STREAMS;

/// Describes why a stream accepts no more data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteError {
    Stopped(VarInt),
    ConnectionLost(ConnectionError),
    ClosedStream,
}

/// Describes why a stream yields no more data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadError {
    Reset(VarInt),
    ConnectionLost(ConnectionError),
    ClosedStream,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadExactError {
    /// The stream ended after this many bytes.
    FinishedEarly(usize),
    ReadError(ReadError),
}

impl std::fmt::Display for WriteError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stopped(code) => write!(f, "peer stopped the stream, code {code}"),
            Self::ConnectionLost(error) => error.fmt(f),
            Self::ClosedStream => f.write_str("stream is closed"),
        }
    }
}

impl std::fmt::Display for ReadExactError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::FinishedEarly(bytes) => write!(f, "stream ended after {bytes} bytes"),
            Self::ReadError(ReadError::Reset(code)) => write!(f, "peer reset the stream, code {code}"),
            Self::ReadError(ReadError::ConnectionLost(error)) => error.fmt(f),
            Self::ReadError(ReadError::ClosedStream) => f.write_str("stream is closed"),
        }
    }
}

impl Connection {
    /// Opens a bidirectional stream, as soon as the peer's limit permits it.
    pub(crate) async fn open_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        let opened = self.wait(&self.inner().notifications.budget, |locked| match locked.error() {
            Some(error) => Some(Err(error)),
            None => locked.proto().streams().open(Dir::Bi).map(Ok),
        });
        Ok(self.streams(opened.await?))
    }

    /// Accepts a bidirectional stream of the peer. Cancel safe.
    pub(crate) async fn accept_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        let accepted = self.wait(&self.inner().notifications.incoming, |locked| match locked.error() {
            Some(error) => Some(Err(error)),
            None => locked.proto().streams().accept(Dir::Bi).map(Ok),
        });
        Ok(self.streams(accepted.await?))
    }

    fn streams(&self, id: StreamId) -> (SendStream, RecvStream) {
        (SendStream::new(self.clone(), id), RecvStream::new(self.clone(), id))
    }
}

/// The sending half of a stream. Dropping it finishes the stream.
#[derive(Debug)]
pub(crate) struct SendStream {
    connection: Connection,
    id: StreamId,
}

impl SendStream {
    const fn new(connection: Connection, id: StreamId) -> Self {
        Self { connection, id }
    }

    /// Writes all of `bytes`.
    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        self.write_all_chunks(&mut [Bytes::copy_from_slice(bytes)]).await
    }

    /// Writes all of `chunks`, which are empty afterwards.
    pub(crate) async fn write_all_chunks(&mut self, mut chunks: &mut [Bytes]) -> Result<(), WriteError> {
        while !chunks.is_empty() {
            let written = poll_fn(|cx| self.poll_write(cx, chunks)).await?;
            chunks = &mut chunks[written..];
        }
        Ok(())
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, chunks: &mut [Bytes]) -> Poll<Result<usize, WriteError>> {
        use quinn_proto::WriteError as Proto;
        let mut locked = self.connection.lock_state();
        if let Some(error) = locked.error() {
            return Poll::Ready(Err(WriteError::ConnectionLost(error)));
        }
        locked.state.window.sent(STREAMS);
        Poll::Ready(match locked.proto().send_stream(self.id).write_chunks(chunks) {
            Ok(written) => Ok(written.chunks),
            Err(Proto::Blocked) => {
                locked.writers().insert(self.id, cx.waker().clone());
                return Poll::Pending;
            }
            Err(Proto::Stopped(code)) => Err(WriteError::Stopped(code)),
            Err(Proto::ClosedStream) => Err(WriteError::ClosedStream),
        })
    }

    /// Finishes the stream: no data follows.
    pub(crate) fn finish(&mut self) {
        // If this fails, the peer has already stopped the stream.
        let _ = self.connection.lock_state().proto().send_stream(self.id).finish();
    }

    /// Resets the stream and discards unsent data.
    pub(crate) fn reset(&mut self) {
        // An error means that the stream is closed already.
        let _ = self.connection.lock_state().proto().send_stream(self.id).reset(VarInt::from_u32(0));
    }

    /// Waits until the peer has stopped the stream, or has acknowledged all data of a finished stream.
    pub(crate) async fn stopped(&self) {
        loop {
            let notify = {
                let mut locked = self.connection.lock_state();
                if locked.error().is_some() {
                    return;
                }
                match locked.proto().send_stream(self.id).stopped() {
                    Ok(None) => Arc::clone(locked.stopped().entry(self.id).or_default()),
                    Ok(Some(_)) | Err(_) => return,
                }
            };
            // The entry was created under the connection's lock, and a notification stays valid until it is awaited.
            notify.notified().await;
        }
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        self.connection.inner().update(|state, _| {
            state.stopped.remove(&self.id);
            state.writers.remove(&self.id);
            if state.error.is_none()
                && let Err(FinishError::Stopped(code)) = state.proto.send_stream(self.id).finish()
            {
                // An error means that the stream is closed already.
                let _ = state.proto.send_stream(self.id).reset(code);
            }
        });
    }
}

/// The receiving half of a stream. Dropping it stops the stream, unless all data was read.
#[derive(Debug)]
pub(crate) struct RecvStream {
    connection: Connection,
    id: StreamId,
    is_finished: bool,
}

impl RecvStream {
    const fn new(connection: Connection, id: StreamId) -> Self {
        Self { connection, id, is_finished: false }
    }

    /// Returns the next bytes, at most `max`, or `None` at the end of the stream. Cancel safe.
    pub(crate) async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, ReadError> {
        poll_fn(|cx| self.poll_chunk(cx, max)).await
    }

    /// Fills `buffer`.
    pub(crate) async fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), ReadExactError> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_chunk(buffer.len() - filled).await.map_err(ReadExactError::ReadError)? {
                Some(chunk) => {
                    buffer[filled..filled + chunk.len()].copy_from_slice(&chunk);
                    filled += chunk.len();
                }
                None => return Err(ReadExactError::FinishedEarly(filled)),
            }
        }
        Ok(())
    }

    /// Tells the peer to stop sending.
    pub(crate) fn stop(&mut self, code: VarInt) {
        self.is_finished = true;
        // An error means that the stream is closed already.
        let _ = self.connection.lock_state().proto().recv_stream(self.id).stop(code);
    }

    /// Reads up to `max` bytes in order, or `None` at the end of the stream. Data that has arrived is still returned
    /// after the connection was lost.
    fn poll_chunk(&mut self, cx: &mut Context<'_>, max: usize) -> Poll<Result<Option<Bytes>, ReadError>> {
        use quinn_proto::ReadError as Proto;
        if self.is_finished {
            return Poll::Ready(Ok(None));
        }

        let mut locked = self.connection.lock_state();
        let error = locked.error();
        let mut stream = locked.proto().recv_stream(self.id);
        let mut chunks = match stream.read(true) {
            Ok(chunks) => chunks,
            Err(ReadableError::ClosedStream | ReadableError::IllegalOrderedRead) => {
                return Poll::Ready(Err(ReadError::ClosedStream));
            }
        };
        let next = chunks.next(max);
        let _ = chunks.finalize();

        Poll::Ready(match next {
            Ok(Some(chunk)) => Ok(Some(chunk.bytes)),
            Ok(None) => {
                self.is_finished = true;
                Ok(None)
            }
            Err(Proto::Reset(code)) => {
                self.is_finished = true;
                Err(ReadError::Reset(code))
            }
            Err(Proto::Blocked) => match error {
                Some(error) => Err(ReadError::ConnectionLost(error)),
                None => {
                    locked.readers().insert(self.id, cx.waker().clone());
                    return Poll::Pending;
                }
            },
        })
    }
}

impl Drop for RecvStream {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        self.connection.inner().update(|state, _| {
            state.readers.remove(&self.id);
            if state.error.is_none() {
                let _ = state.proto.recv_stream(self.id).stop(VarInt::from_u32(0));
            }
        });
    }
}
