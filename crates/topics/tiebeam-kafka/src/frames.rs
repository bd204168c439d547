//! Reads requests from a connection. Each has a length of four bytes, followed by as many bytes.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The unit of memory permits.
const KIB: usize = 1024;

/// How long a client may pause within a request, since the request takes memory meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// After a larger request, the connection gets a new buffer. It would otherwise keep the memory while it is idle.
const KEPT_BUFFER_BYTES_MAX: usize = 256 * KIB;

/// A limit of memory that all connections share.
#[derive(Clone, Debug)]
pub(crate) struct MemoryLimit {
    kib: Arc<Semaphore>,
    kib_max: u32,
}

impl MemoryLimit {
    pub(crate) fn new(bytes: usize) -> Self {
        let kib_max = u32::try_from(bytes / KIB).unwrap_or(u32::MAX);
        Self { kib: Arc::new(Semaphore::new(kib_max as usize)), kib_max }
    }

    /// Waits until `bytes` are free. Requests beyond the whole limit wait until nobody else uses memory.
    pub(crate) async fn acquire(&self, bytes: usize) -> OwnedSemaphorePermit {
        let kib = u32::try_from(bytes.div_ceil(KIB)).unwrap_or(u32::MAX).min(self.kib_max);
        Arc::clone(&self.kib).acquire_many_owned(kib).await.expect("the semaphore is never closed")
    }

    /// Returns how many bytes are in use.
    pub(crate) fn used(&self) -> usize {
        (self.kib_max as usize - self.kib.available_permits()) * KIB
    }
}

/// Releases the memory that `bytes` don't need.
pub(crate) fn shrink(permit: &mut OwnedSemaphorePermit, bytes: usize) {
    let excess = permit.num_permits().saturating_sub(bytes.div_ceil(KIB));
    drop(permit.split(excess));
}

/// A request without its length, with the permit for its memory.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

/// Why no further request can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("request has {size} bytes, the limit is {limit}; is this a client of Kafka, without TLS?")]
    Size { size: i64, limit: usize },
    #[error("connection ended within a request")]
    Truncated,
    #[error("client paused for {} s within a request", PAUSE_MAX.as_secs())]
    Pause,
}

/// The requests of a connection.
#[derive(Debug)]
pub(crate) struct Frames<R> {
    stream: R,
    memory: MemoryLimit,
    bytes_max: usize,
    buffer: BytesMut,
    /// Length and memory of the request that is being read.
    begun: Option<(usize, OwnedSemaphorePermit)>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(crate) fn new(stream: R, memory: MemoryLimit, bytes_max: usize) -> Self {
        Self { stream, memory, bytes_max, buffer: BytesMut::new(), begun: None }
    }

    /// Sets the limit for the requests that haven't begun yet.
    pub(crate) const fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Waits for the next request; `None` when the client has closed the connection. Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            if self.begun.is_none() && self.buffer.len() >= 4 {
                let size = i64::from((&self.buffer[..4]).get_i32());
                let length = usize::try_from(size).ok().filter(|length| *length <= self.bytes_max);
                let length = length.ok_or(FrameError::Size { size, limit: self.bytes_max })?;

                let memory = self.memory.acquire(length).await;
                self.buffer.advance(4);
                self.buffer.reserve(length.saturating_sub(self.buffer.len()));
                self.begun = Some((length, memory));
                tiebeam_world::shorten_time_slices();
            }

            if let Some((length, memory)) = self.begun.take_if(|(length, _)| *length <= self.buffer.len()) {
                let bytes = self.buffer.split_to(length).freeze();
                if length > KEPT_BUFFER_BYTES_MAX {
                    self.buffer = BytesMut::from(&self.buffer[..]);
                }
                return Ok(Some(Frame { bytes, _memory: memory }));
            }

            let read = self.stream.read_buf(&mut self.buffer);
            let read = match self.begun {
                None => read.await?,
                Some(_) => tiebeam_world::timeout(PAUSE_MAX, read).await.map_err(|_| FrameError::Pause)??,
            };
            if read == 0 {
                return if self.buffer.is_empty() && self.begun.is_none() {
                    Ok(None)
                } else {
                    Err(FrameError::Truncated)
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(bytes: &[u8], memory: &MemoryLimit) -> Frames<std::io::Cursor<Vec<u8>>> {
        Frames::new(std::io::Cursor::new(bytes.to_vec()), memory.clone(), 5)
    }

    #[tokio::test]
    async fn requests_are_read_one_by_one_and_release_their_memory() {
        let memory = MemoryLimit::new(10 * KIB);
        let mut frames = frames(b"\0\0\0\x01a\0\0\0\0\0\0\0\x05hello", &memory);
        let mut found = Vec::new();
        while let Some(frame) = frames.next().await.unwrap() {
            found.push(frame.bytes.clone());
            assert_eq!(memory.used(), frame.bytes.len().div_ceil(KIB) * KIB);
        }
        assert_eq!(found, ["a", "", "hello"]);
        assert_eq!(memory.used(), 0);
    }

    #[tokio::test]
    async fn oversized_and_truncated_requests_are_errors() {
        let memory = MemoryLimit::new(10 * KIB);
        for size in [[0, 0, 0, 6], [0xff; 4], *b"GET "] {
            let error = frames(&size, &memory).next().await.unwrap_err();
            assert!(matches!(error, FrameError::Size { limit: 5, .. }), "{error}");
        }
        for cut in [&b"\0\0"[..], b"\0\0\0\x05hell", b"\0\0\0\x05"] {
            assert!(matches!(frames(cut, &memory).next().await, Err(FrameError::Truncated)));
        }
    }

    /// Fails if a request that waits for memory were lost when the wait is dropped.
    #[tokio::test]
    async fn request_waits_until_there_is_memory() {
        let memory = MemoryLimit::new(KIB);
        let mut frames = frames(b"\0\0\0\x01a", &memory);
        let all = memory.acquire(KIB).await;
        assert!(futures::FutureExt::now_or_never(frames.next()).is_none());
        drop(all);
        assert_eq!(frames.next().await.unwrap().unwrap().bytes, "a");
    }
}
