//! Keeps the datagrams of a connection in order while different threads process them.
//!
//! The thread that reads the socket processes a connection's datagrams itself, which wakes nobody. Under load the
//! connection moves to another shard, and a task there takes them from a queue. Until that task has found the queue
//! empty, all further datagrams join the queue, also if the connection has moved back.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

use quinn_proto::ConnectionEvent;
use tiebeam_world::lock;

use super::lanes::Frame;

/// The maximum size of the datagrams that wait for one connection. Further ones are dropped, as by a full socket.
const QUEUED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The size of the datagrams that are processed before other tasks of the shard get their turn.
const BATCH_BYTES: usize = 256 * 1024;

/// A received datagram, not yet decrypted.
pub(super) struct Datagram<E = ConnectionEvent> {
    pub(super) event: E,
    /// The real sender, which may differ from the one in `event`.
    pub(super) from: SocketAddr,
    pub(super) bytes: usize,
}

pub(super) struct Inbox<E = ConnectionEvent> {
    queue: Mutex<Queue<E>>,
    /// Locked from reading frames until their handlers have returned. Empty otherwise.
    frames: Mutex<Vec<Frame>>,
}

struct Queue<E> {
    datagrams: VecDeque<Datagram<E>>,
    bytes: usize,
    /// Whether a task will call [`Inbox::take`].
    has_task: bool,
}

/// The result of [`Inbox::push`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Queued {
    /// The caller must start the task that takes the datagrams.
    First,
    Behind,
}

impl<E> Default for Inbox<E> {
    fn default() -> Self {
        let queue = Queue { datagrams: VecDeque::new(), bytes: 0, has_task: false };
        Self { queue: Mutex::new(queue), frames: Mutex::default() }
    }
}

impl<E> Inbox<E> {
    /// Returns whether all queued datagrams are processed. That lasts until the caller, which reads the socket, pushes.
    pub(super) fn is_idle(&self) -> bool {
        !lock(&self.queue).has_task
    }

    pub(super) fn push(&self, datagrams: impl Iterator<Item = Datagram<E>>) -> Queued {
        let mut queue = lock(&self.queue);
        for datagram in datagrams {
            if queue.bytes + datagram.bytes > QUEUED_BYTES_MAX {
                tracing::trace!(from = %datagram.from, "datagram dropped: too many wait for its connection");
                continue;
            }
            queue.bytes += datagram.bytes;
            queue.datagrams.push_back(datagram);
        }

        if std::mem::replace(&mut queue.has_task, true) { Queued::Behind } else { Queued::First }
    }

    /// Returns the oldest datagrams. After `None` the task must end.
    pub(super) fn take(&self) -> Option<Vec<Datagram<E>>> {
        let mut queue = lock(&self.queue);
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(datagram) = queue.datagrams.pop_front()
        {
            bytes += datagram.bytes;
            batch.push(datagram);
        }

        queue.bytes -= bytes;
        queue.has_task = !batch.is_empty();
        queue.has_task.then_some(batch)
    }

    /// Waits until no other thread delivers frames of the connection. Returns room for the next ones.
    pub(super) fn turn(&self) -> MutexGuard<'_, Vec<Frame>> {
        lock(&self.frames)
    }
}

/// Passes frames to their receivers. No connection may be locked, because the receivers may send.
pub(super) fn deliver_frames(frames: &mut Vec<Frame>) {
    for Frame { frame_receiver, lane, body } in frames.drain(..) {
        (frame_receiver.receive)(lane, body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn datagrams(numbers: std::ops::Range<usize>, bytes: usize) -> impl Iterator<Item = Datagram<usize>> {
        numbers.map(move |event| Datagram { event, from: SocketAddr::from(([127, 0, 0, 1], 1)), bytes })
    }

    fn take(inbox: &Inbox<usize>) -> Option<Vec<usize>> {
        Some(inbox.take()?.into_iter().map(|datagram| datagram.event).collect())
    }

    /// If it were idle while the task processes its last batch, later datagrams would overtake that.
    #[test]
    fn inbox_is_idle_only_after_its_task_has_found_it_empty() {
        let inbox = Inbox::default();
        assert_eq!(inbox.push(datagrams(0..2, 1)), Queued::First);
        assert_eq!((take(&inbox), inbox.is_idle()), (Some(vec![0, 1]), false));

        assert_eq!(inbox.push(datagrams(2..3, 1)), Queued::Behind);
        assert_eq!((take(&inbox), take(&inbox), inbox.is_idle()), (Some(vec![2]), None, true));
        assert_eq!(inbox.push(datagrams(3..4, 1)), Queued::First);
    }

    #[test]
    fn full_inbox_drops_the_newest_datagrams() {
        let inbox = Inbox::default();
        let fitting = QUEUED_BYTES_MAX / BATCH_BYTES;
        inbox.push(datagrams(0..fitting * 10, BATCH_BYTES));
        assert_eq!(take(&inbox), Some(vec![0]));

        inbox.push(datagrams(1_000..1_002, BATCH_BYTES));
        let rest = std::iter::from_fn(|| take(&inbox)).flatten();
        assert!(rest.eq((1..fitting).chain([1_000])));
    }
}
