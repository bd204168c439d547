//! Collects the batches that a broker forwards to a partition's leader in one request.
//!
//! Separate requests could overtake each other, so a connection has one in flight for each partition. The batches that
//! arrive meanwhile wait, and the first of them takes the others along.

use tiebeam_topics::batch::EncodedBatch;
use tiebeam_topics::partition::{Produce, ProduceReply};
use tokio::sync::{mpsc, oneshot};

/// The most bytes of batches that are forwarded together. It is what Raft sends to a follower at once.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// What became of a batch that was to be forwarded with others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Forwarded {
    Answered(ProduceReply),
    /// It has to be sent alone.
    NotAppended,
    /// It may be stored, now or later.
    Unknown,
}

/// A batch that waits, with the channel for its outcome.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) produce: Produce,
    pub(crate) batch: EncodedBatch,
    pub(crate) outcome: oneshot::Sender<Forwarded>,
}

/// The batches of the next request to the leader. Their outcome is unknown if this is dropped.
#[derive(Debug)]
pub(crate) struct Queue(mpsc::UnboundedReceiver<Waiting>);

/// Lets the next produce request add its batch to a [`Queue`].
#[derive(Clone, Debug)]
pub(crate) struct QueueEnd {
    sender: mpsc::UnboundedSender<Waiting>,
    bytes: usize,
}

impl Queue {
    /// Makes a queue that begins with `first`.
    pub(crate) fn new(first: Waiting) -> (Self, QueueEnd) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let bytes = first.batch.bytes().len();
        sender.send(first).expect("the receiver is still here");
        (Self(receiver), QueueEnd { sender, bytes })
    }

    /// Refuses further batches, and returns those that it has.
    pub(crate) async fn close(mut self) -> Vec<Waiting> {
        self.0.close();
        let mut batches = Vec::new();
        while let Some(waiting) = self.0.recv().await {
            batches.push(waiting);
        }
        batches
    }
}

impl QueueEnd {
    /// Adds a batch, and returns the new end. Returns the batch if the queue is full or closed.
    pub(crate) fn push(self, next: Waiting) -> Result<Self, Waiting> {
        let bytes = self.bytes + next.batch.bytes().len();
        if bytes > BYTES_MAX {
            return Err(next);
        }
        self.sender.send(next).map_err(|refused| refused.0)?;
        Ok(Self { bytes, ..self })
    }
}
