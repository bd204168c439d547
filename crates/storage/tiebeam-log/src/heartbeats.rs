//! Sends the heartbeats of all idle groups to a node in one request.
//!
//! Each group has its own timer. One request for each heartbeat to each follower would make idle groups expensive, so a
//! heartbeat waits a little for those of other groups to the same node. A linearizable read waits for the next
//! heartbeat, which confirms the leader. While a read waits, heartbeats go at once.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{GroupId, NodeId, codec};
use tiebeam_world::shards::spawn_in_group;
use tiebeam_world::{ReadMostly, lock};
use tokio::sync::{Notify, oneshot};

use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::{Channel, Transport, TransportError};

/// A node's answers to the heartbeats of one request, in their order: Raft's answer, or why there is none.
pub(crate) type HeartbeatAnswers = Vec<Result<Bytes, String>>;

type Answer = Result<Bytes, TransportError>;

/// A heartbeat, and the channel for its answer.
type Heartbeat = (Bytes, oneshot::Sender<Answer>);

/// The heartbeats that wait to be sent to one node.
type Batch = Mutex<Vec<Heartbeat>>;

/// Collects the heartbeats of a node's groups.
pub(crate) struct HeartbeatBatcher {
    transport: Arc<dyn Transport>,
    /// A node keeps its entry, which is small. Only cores get heartbeats.
    batches: ReadMostly<HashMap<NodeId, Arc<Batch>>>,
    flush_now: Notify,
}

impl HeartbeatBatcher {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { transport, batches: ReadMostly::default(), flush_now: Notify::new() })
    }

    /// Sends a heartbeat with those of other groups, after at most `wait`.
    pub(crate) async fn send(
        self: &Arc<Self>,
        to: NodeId,
        heartbeat: Bytes,
        wait: Duration,
        timeout: Duration,
    ) -> Answer {
        let (answer, answered) = oneshot::channel();
        let is_first = {
            let batch = self.batch_for(to);
            let mut batch = lock(&batch);
            batch.push((heartbeat, answer));
            batch.len() == 1
        };

        if is_first {
            drop(spawn_in_group("log.heartbeats", Box::pin(Arc::clone(self).send_batch(to, wait, timeout))));
        }
        answered.await.unwrap_or(Err(TransportError::Unreachable(to)))
    }

    fn batch_for(&self, node: NodeId) -> Arc<Batch> {
        let known = self.batches.read().get(&node).cloned();
        known.unwrap_or_else(|| Arc::clone(self.batches.write().entry(node).or_default()))
    }

    async fn send_batch(self: Arc<Self>, to: NodeId, wait: Duration, timeout: Duration) {
        // The batch goes when the time is up, or earlier if a read waits.
        let _ = tiebeam_world::timeout(wait, self.flush_now.notified()).await;
        let batch = std::mem::take(&mut *lock(&self.batch_for(to)));
        let (heartbeats, callers): (Vec<Bytes>, Vec<_>) = batch.into_iter().unzip();

        let request = envelope(GroupId(0), Kind::Heartbeats, &codec::encode(WIRE_VERSION, &heartbeats));
        let answers = self.transport.request(to, Channel::Raft, request, timeout).await;
        let answers = answers.and_then(|bytes| {
            let refused = |reason: String| TransportError::Refused { node: to, reason };
            let answers: HeartbeatAnswers =
                codec::decode(WIRE_VERSION, &bytes).map_err(|error| refused(error.to_string()))?;
            Ok(answers.into_iter().map(|answer| answer.map_err(refused)).collect::<Vec<_>>())
        });

        // A caller without an answer notices the closed channel. A caller that gave up has closed it itself.
        match answers {
            Ok(answers) => callers.into_iter().zip(answers).for_each(|(caller, answer)| drop(caller.send(answer))),
            Err(error) => callers.into_iter().for_each(|caller| drop(caller.send(Err(error.clone())))),
        }
    }
}

/// Counts the linearizable reads of a group that wait for a heartbeat.
pub(crate) struct PendingReads {
    waiting: AtomicUsize,
    batcher: Arc<HeartbeatBatcher>,
}

/// A linearizable read that waits for a heartbeat.
pub(crate) struct PendingRead<'a>(&'a PendingReads);

impl PendingReads {
    pub(crate) const fn new(batcher: Arc<HeartbeatBatcher>) -> Self {
        Self { waiting: AtomicUsize::new(0), batcher }
    }

    /// Makes heartbeats go at once until the returned value is dropped.
    pub(crate) fn begin(&self) -> PendingRead<'_> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
            self.batcher.flush_now.notify_waiters();
        }
        PendingRead(self)
    }

    /// Returns the batcher if heartbeats may wait, that is, if no read does.
    pub(crate) fn batcher(&self) -> Option<&Arc<HeartbeatBatcher>> {
        (self.waiting.load(Ordering::Relaxed) == 0).then_some(&self.batcher)
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;
    use crate::message::open_envelope;
    use crate::transport::{Handler, LossHandler};

    /// Answers each heartbeat with its own bytes, refuses empty ones, and counts requests.
    #[derive(Default)]
    struct Echo {
        requests: AtomicUsize,
    }

    impl Transport for Echo {
        fn request(&self, _: NodeId, _: Channel, body: Bytes, _: Duration) -> BoxFuture<'static, Answer> {
            self.requests.fetch_add(1, Ordering::Relaxed);
            let (_, _, body) = open_envelope(body).unwrap();
            let heartbeats: Vec<Bytes> = codec::decode(WIRE_VERSION, &body).unwrap();
            let answer = |heartbeat: Bytes| if heartbeat.is_empty() { Err("empty".to_owned()) } else { Ok(heartbeat) };
            let answers: HeartbeatAnswers = heartbeats.into_iter().map(answer).collect();
            async move { Ok(codec::encode(WIRE_VERSION, &answers).into()) }.boxed()
        }

        fn serve(&self, _: Channel, _: Handler) {}

        fn on_loss(&self, _: LossHandler) {}
    }

    /// Fails if each heartbeat takes a request of its own, if one gets the answer of another, or if a read waits for
    /// the batch.
    #[tokio::test(start_paused = true)]
    async fn heartbeats_share_a_request_and_go_at_once_if_a_read_waits() {
        let echo = Arc::new(Echo::default());
        let batcher = HeartbeatBatcher::new(Arc::clone(&echo) as Arc<dyn Transport>);
        let second = Duration::from_secs(1);
        let all = |count: u8| {
            let send = |n: u8| batcher.send(NodeId(2), vec![n; n.into()].into(), second / 5, second);
            futures::future::join_all((0..count).map(send))
        };
        let began = tiebeam_world::now();
        let answers = all(5).await;
        assert_eq!(tiebeam_world::now().since(began), second / 5);
        assert_eq!(echo.requests.load(Ordering::Relaxed), 1);
        assert!(matches!(&answers[0], Err(TransportError::Refused { reason, .. }) if reason == "empty"));
        assert!((1..5).all(|n| answers[n].as_ref().unwrap()[..] == vec![n as u8; n]));

        let reads = PendingReads::new(Arc::clone(&batcher));
        let began = tiebeam_world::now();
        let read = async {
            tokio::task::yield_now().await;
            let pending = reads.begin();
            assert!(reads.batcher().is_none());
            drop(pending);
        };
        futures::join!(all(3), read);
        assert_eq!(tiebeam_world::now(), began);
        assert!(reads.batcher().is_some());
    }
}
