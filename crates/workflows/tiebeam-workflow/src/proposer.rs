//! Combines the commands of many instances into few log entries.
//!
//! The leader of a partition has one [`Proposer`] for each term. Instances and clients put their operations into its
//! queue. One task takes all that wait, appends them as one entry, and gives each caller its own reply. Several entries
//! may be in flight. An [`Operation`] is a [`Command`], or one of the requests that later cluster versions have added.

#[cfg(test)]
mod ordered_tests;
mod writer;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tiebeam_log::BatchedReply;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use self::writer::Writer;
use crate::command::{Command, Reply};
use crate::operation::Operation;
use crate::replica::Replica;

/// The maximum number of waiting commands. [`Proposer::propose`] waits until there is room.
const QUEUE_MAX: usize = 4_096;

/// How long an entry may take until the commands of clients no longer wait behind it. The log then tells them at once
/// that the disk is full or the majority is lost, and their attempts don't pile up here.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// A command whose outcome is unknown: it may have been committed or not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("command may not be committed: {0}")]
pub(crate) struct OutcomeUnknown(pub(crate) String);

type ReplySender = oneshot::Sender<Result<Reply, OutcomeUnknown>>;

/// An operation that waits for its entry.
#[derive(Debug)]
struct Queued {
    operation: Operation,
    reply_to: ReplySender,
}

/// A handle to the proposing task of one term. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Queued>,
    committing_since: CommittingSince,
}

/// When the oldest entry in flight was first proposed, if there is one.
type CommittingSince = Arc<Mutex<Option<Instant>>>;

impl Proposer {
    /// Makes a proposer for `term` and its background task, which ends when the last handle is dropped.
    pub(crate) fn new<R: Replica>(replica: R, term: u64) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let committing_since = CommittingSince::default();
        let proposer = Self { queue, committing_since: Arc::clone(&committing_since) };
        let work = async move { Writer::new(&replica, term, committing_since).run(queued).await };
        (proposer, work)
    }

    /// Commits `command` together with the other waiting commands, and returns the answer to it. It may be committed
    /// even if the future is dropped before it is polled.
    pub(crate) fn propose(&self, command: Command) -> BoxFuture<'static, Result<Reply, OutcomeUnknown>> {
        self.propose_operation(Operation::Command(command))
    }

    /// As [`Proposer::propose`]. The cluster must have version 3.
    pub(crate) fn propose_operation(&self, operation: Operation) -> BoxFuture<'static, Result<Reply, OutcomeUnknown>> {
        let (reply_to, reply) = oneshot::channel();
        let reply = reply.map(|reply| reply.unwrap_or_else(|_| Err(OutcomeUnknown("proposer is gone".to_owned()))));

        // The queue nearly always has room, and then the future needn't hold the operation.
        let Err(TrySendError::Full(queued)) = self.queue.try_send(Queued { operation, reply_to }) else {
            return reply.boxed();
        };

        let queue = self.queue.clone();
        Box::pin(async move {
            // An error drops the sender of the reply.
            drop(queue.send(queued).await);
            reply.await
        })
    }

    /// Commits the command of a client as [`Proposer::propose`] does. Returns it if it can't share an entry with
    /// others, or if the log has stalled; the log then proposes it by itself.
    pub(crate) fn propose_encoded(&self, encoded: Bytes) -> Result<BatchedReply, Bytes> {
        if self.is_stalled() {
            tracing::debug!(stalled_after = ?STALLED_AFTER, "entry in flight is slow, so a command bypasses the batch");
            return Err(encoded);
        }

        // Clients send even a single start as a batch.
        let (operations, is_batch) = match Command::decode(&encoded) {
            Ok(Command::Batch(commands)) => (commands.into_iter().map(Operation::Command).collect(), true),
            Ok(command) => (vec![Operation::Command(command)], false),
            // The partition itself refuses commands that can't be decoded.
            Err(_) => (Operation::decode_all(&encoded).unwrap_or_default(), true),
        };
        let operation = match <[Operation; 1]>::try_from(operations) {
            // Batches can't contain batches.
            Ok([Operation::Command(Command::Batch(_))]) | Err(_) => return Err(encoded),
            Ok([operation]) => operation,
        };

        // The client expects the reply in the form of its request.
        let encode = move |reply: Reply| {
            let reply = if is_batch { Reply::Batch(vec![reply]) } else { reply };
            reply.encode()
        };
        Ok(self.propose_operation(operation).map_ok(encode).map_err(|error| error.to_string()).boxed())
    }

    fn is_stalled(&self) -> bool {
        lock(&self.committing_since).is_some_and(|since| tiebeam_world::now().since(since) > STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;
    use tiebeam_world::ClusterClock;

    use super::*;
    use crate::partition::Partition;
    use crate::replica::Serve;

    /// Fails if a client's start gets an entry of its own, or another reply than it would get from that entry.
    #[tokio::test]
    async fn single_commands_share_entries_also_inside_a_batch() {
        let (queue, mut queued) = mpsc::channel(1);
        let proposer = Proposer { queue, committing_since: Arc::default() };
        let start = || Command::Start { id: "i".to_owned(), definition: "d".to_owned(), input: Bytes::new() };
        let operations = |count| Operation::encode_all(&vec![Operation::Command(start()); count]);
        for encoded in [start().encode(), Command::Batch(vec![start()]).encode(), operations(1)] {
            let reply = proposer.propose_encoded(encoded.clone()).unwrap();
            let Queued { operation, reply_to: to } = queued.try_recv().unwrap();
            assert!(matches!(operation, Operation::Command(command) if command == start()));
            to.send(Ok(Reply::Started)).unwrap();
            assert_eq!(reply.await.unwrap(), Partition::new().apply(1, &encoded));
        }
        let batches = [vec![], vec![start(), start()], vec![Command::Batch(vec![start()])]];
        for encoded in batches.map(|of| Command::Batch(of).encode()).into_iter().chain([operations(2), "?".into()]) {
            assert_eq!(proposer.propose_encoded(encoded.clone()).err(), Some(encoded));
        }
    }

    /// Fails if a command is lost when the queue is full, or waits for ever after the proposer has ended.
    #[tokio::test]
    async fn command_waits_for_room_and_fails_without_a_proposer() {
        let (queue, mut queued) = mpsc::channel(1);
        let proposer = Proposer { queue, committing_since: Arc::default() };
        let propose = |until_ms| proposer.propose(Command::Wake { until_ms });
        let first = propose(1);
        let mut second = propose(2);
        let third = propose(3);
        assert_eq!((&mut second).now_or_never(), None);
        for count in [1, 2] {
            let Queued { operation, reply_to: reply } = queued.try_recv().unwrap();
            assert!(
                matches!(operation, Operation::Command(Command::Wake { until_ms }) if until_ms == i64::from(count))
            );
            assert_eq!((&mut second).now_or_never(), None);
            reply.send(Ok(Reply::Woken { count })).unwrap();
        }
        assert_eq!([first.await, second.await], [1, 2].map(|count| Ok(Reply::Woken { count })));
        drop(queued);
        assert!(third.await.is_err() && propose(4).await.is_err());
    }

    /// A log whose disk is full until the test says otherwise.
    #[derive(Clone, Default)]
    struct FullDisk(Arc<Mutex<(bool, Partition)>>);

    impl Replica for FullDisk {
        type BatchingGuard = ();

        async fn propose(&self, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
            let (has_room, partition) = &mut *lock(&self.0);
            has_room.then(|| partition.apply(1, &command)).ok_or_else(|| OutcomeUnknown("disk is full".to_owned()))
        }

        fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
            read(&lock(&self.0).1)
        }

        async fn wait_until_leader(&self) -> u64 {
            1
        }

        async fn wait_until_deposed(&self, _: u64) {
            pending().await
        }

        fn batch_proposals(&self, _: Serve) {}

        fn clock(&self) -> ClusterClock {
            ClusterClock::default()
        }

        fn cluster_version(&self) -> ClusterVersion {
            ClusterVersion::NEWEST
        }

        async fn applied_past(&self, _: u64) -> u64 {
            pending().await
        }
    }

    /// Fails if clients can't learn why the log has stalled, or if a start that was given up runs after the stall.
    #[tokio::test(start_paused = true)]
    async fn clients_bypass_a_stalled_entry_and_abandoned_commands_are_dropped() {
        let log = FullDisk::default();
        let (proposer, work) = Proposer::new(log.clone(), 1);
        let _work = tiebeam_world::spawn("test.proposer", work).into_guard();
        let start = |id: &str| {
            let command = Command::Start { id: id.to_owned(), definition: "d".to_owned(), input: Bytes::new() };
            proposer.propose_encoded(command.encode()).ok()
        };
        let first = start("first").unwrap();
        tiebeam_world::sleep(STALLED_AFTER / 2).await;
        drop(start("abandoned").unwrap());
        tiebeam_world::sleep(STALLED_AFTER).await;
        assert!(start("bypasses").is_none());
        lock(&log.0).0 = true;
        first.await.unwrap();
        start("later").unwrap().await.unwrap();
        let exists = ["first", "abandoned", "later"].map(|id| log.read(|partition| partition.status(id).is_some()));
        assert_eq!(exists, [true, false, true]);
    }
}
