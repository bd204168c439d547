use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_actor::Pid;
use tiebeam_wire::Instant;
use tiebeam_world::{Task, lock, now};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// How many bytes of messages wait for their receiver before the port stops reading. Replies pass the waiting messages,
/// so a receiver that awaits a reply gets it.
const QUEUED_BYTES_MAX: u32 = 4 * 1024 * 1024;

/// The bytes that a waiting message counts in addition to its body.
const OVERHEAD_BYTES: usize = 64;

/// A message from the program of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PortMessage {
    /// The port whose program sent the message. It tells the programs of a pool apart.
    pub port: Pid,
    /// The line without its ending, the JSON value, or the body of the frame.
    pub body: Bytes,
}

pub(crate) type Receiver = Arc<dyn Fn(PortMessage) -> BoxFuture<'static, ()> + Send + Sync>;

/// Queues a program's messages for their receiver.
pub(crate) struct Deliveries {
    port: Pid,
    /// Bounded by `room`.
    queue: mpsc::UnboundedSender<(PortMessage, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
    blocked_since: Mutex<Option<Instant>>,
}

impl Deliveries {
    /// Starts the task that delivers. It ends when this value is dropped and the queue is empty.
    pub(crate) fn start(port: Pid, receive: Receiver) -> (Self, Task<()>) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let task = tiebeam_world::spawn("port.deliveries", async move {
            while let Some((message, _room)) = queued.recv().await {
                receive(message).await;
            }
        });
        let room = Arc::new(Semaphore::new(QUEUED_BYTES_MAX as usize));
        (Self { port, queue, room, blocked_since: Mutex::default() }, task)
    }

    /// Queues a message, and waits for room first. Returns `None` if the receiver has panicked.
    pub(crate) async fn push(&self, body: Bytes) -> Option<()> {
        let bytes = u32::try_from(body.len() + OVERHEAD_BYTES).unwrap_or(u32::MAX).min(QUEUED_BYTES_MAX);
        *lock(&self.blocked_since) = Some(now());
        let room = Arc::clone(&self.room).acquire_many_owned(bytes).await;
        *lock(&self.blocked_since) = None;
        self.queue.send((PortMessage { port: self.port, body }, room.ok()?)).ok()
    }

    /// Returns for how long the current message has waited for room.
    pub(crate) fn blocked_for(&self) -> Option<Duration> {
        lock(&self.blocked_since).map(|since| now().since(since))
    }

    /// Makes room for the messages that a program has left in its pipe, even if all of them are empty.
    pub(crate) fn make_room_for_rest(&self) {
        self.room.add_permits(4 * QUEUED_BYTES_MAX as usize);
    }
}
