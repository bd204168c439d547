//! Combines the commands of many instances into few log entries.
//!
//! The leader of a partition has one [`Proposer`] for each term. Instances and clients put their operations into its
//! queue. One task takes all that wait, commits them as one entry, and gives each caller its own reply. An
//! [`Operation`] is a [`Command`], or one of the requests that later cluster versions have added.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, TryFutureExt};
use tiebeam_log::BatchedReply;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::lock;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::command::{Command, Reply};
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use crate::operation::Operation;
use crate::partition::Partition;
use crate::replica::Replica;

/// The maximum number of waiting commands. [`Proposer::propose`] waits until there is room.
const QUEUE_MAX: usize = 4_096;

/// Pauses before a command is proposed again.
const RETRY: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// How often the proposer looks whether a backup still holds the partition.
const HOLD_PAUSE: Duration = Duration::from_millis(2);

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

/// The operations of one entry, and their callers in the same order.
#[derive(Default)]
struct Batch {
    operations: Vec<Operation>,
    callers: Vec<ReplySender>,
}

/// A handle to the proposing task of one term. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Queued>,
    committing_since: CommittingSince,
}

/// When the entry in flight was first proposed, if there is one.
type CommittingSince = Arc<Mutex<Option<Instant>>>;

impl Proposer {
    /// Makes a proposer for `term` and its background task, which ends when the last handle is dropped.
    pub(crate) fn new<R: Replica>(replica: R, term: u64) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let committing_since = CommittingSince::default();
        let work = run_proposer(replica, term, queued, Arc::clone(&committing_since));
        (Self { queue, committing_since }, work)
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

/// Writes one entry at a time. Meanwhile the next entry collects commands. That needs no timer, adds no delay under low
/// load, and makes entries larger when the disk is slow.
///
/// After an entry, the instances with commands in it run first, because most of them propose their next command
/// immediately. So concurrent instances share entries instead of alternating.
async fn run_proposer<R: Replica>(
    replica: R,
    term: u64,
    mut queued: mpsc::Receiver<Queued>,
    committing_since: CommittingSince,
) {
    let mut pending: VecDeque<Queued> = VecDeque::new();
    loop {
        if pending.is_empty() {
            let Some(first) = queued.recv().await else { return };
            pending.push_back(first);
        }
        while pending.len() < BATCH_COMMANDS_MAX
            && let Ok(next) = queued.try_recv()
        {
            pending.push_back(next);
        }

        // A caller that has given up may have repeated its command, or reported a failure long ago.
        pending.retain(|waiting| !waiting.reply_to.is_closed());
        if pending.is_empty() {
            continue;
        }

        let Batch { operations, callers } = take_batch(&mut pending);
        // This comes after the batch is complete, so that a backup has nothing that was decided during its hold.
        while replica.read(Partition::is_held) {
            tiebeam_world::sleep(HOLD_PAUSE).await;
        }

        *lock(&committing_since) = Some(tiebeam_world::now());
        let outcome = commit(&replica, term, operations).await;
        *lock(&committing_since) = None;

        answer(callers, outcome);
        tokio::task::yield_now().await;
    }
}

/// Gives each caller its reply. A caller that has stopped waiting needs none.
fn answer(callers: Vec<ReplySender>, outcome: Result<Vec<Reply>, OutcomeUnknown>) {
    match outcome {
        Ok(replies) => {
            for (caller, reply) in callers.into_iter().zip(replies) {
                drop(caller.send(Ok(reply)));
            }
        }
        Err(error) => {
            tracing::debug!(commands = callers.len(), %error, "outcome of an entry is unknown");
            for caller in callers {
                drop(caller.send(Err(error.clone())));
            }
        }
    }
}

/// Proposes `command` until there is a reply or `term` is over.
///
/// A failed proposal doesn't mean that leadership is lost: the log may temporarily have no quorum or no disk space. If
/// instances were stopped for that, their running steps would be repeated with all effects. The partition recognises a
/// command that was committed before.
async fn propose_until_deposed<R: Replica>(replica: &R, term: u64, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
    let mut attempt = 0;
    loop {
        let error = match replica.propose(command.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        tracing::debug!(
            term,
            attempt,
            lost = %error,
            "command not committed, proposing it again unless the term is over"
        );

        let pause = tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random()));
        if let Either::Left(_) = select(pin!(replica.wait_until_deposed(term)), pin!(pause)).await {
            return Err(error);
        }
        attempt = attempt.saturating_add(1);
    }
}

/// Takes the commands that fit into one entry from the front, at least one.
fn take_batch(pending: &mut VecDeque<Queued>) -> Batch {
    let mut batch = Batch::default();
    let mut bytes = 0;
    while let Some(next) = pending.front() {
        bytes += next.operation.approximate_bytes();
        if !batch.operations.is_empty() && bytes > BATCH_BYTES_MAX {
            break;
        }

        let Some(Queued { operation, reply_to }) = pending.pop_front() else { break };
        batch.operations.push(operation);
        batch.callers.push(reply_to);
    }
    batch
}

/// Encodes the commands of an entry as earlier releases do, unless one is newer or the partition is to be upgraded.
fn encode<R: Replica>(replica: &R, operations: Vec<Operation>) -> Bytes {
    // The first entry in the format of a cluster version upgrades the partition, on all replicas at the same index.
    if replica.cluster_version() >= ClusterVersion::V4 && !replica.read(Partition::has_version_4) {
        return Operation::encode_for_version_4(&operations);
    }
    let upgrades = replica.cluster_version() >= ClusterVersion::V3 && !replica.read(Partition::is_stored);
    if upgrades || operations.iter().any(|operation| !matches!(operation, Operation::Command(_))) {
        return Operation::encode_all(&operations);
    }

    let commands = operations.into_iter().filter_map(|operation| match operation {
        Operation::Command(command) => Some(command),
        _ => None,
    });
    match <[Command; 1]>::try_from(commands.collect::<Vec<_>>()) {
        Ok([only]) => only.encode(),
        Err(commands) => Command::Batch(commands).encode(),
    }
}

/// Commits `operations` as one entry, and returns one reply for each.
async fn commit<R: Replica>(replica: &R, term: u64, operations: Vec<Operation>) -> Result<Vec<Reply>, OutcomeUnknown> {
    let count = operations.len();
    let reply = propose_until_deposed(replica, term, encode(replica, operations)).await?;

    let reply = Reply::decode(&reply).map_err(|e| OutcomeUnknown(format!("reply can't be decoded: {e}")))?;
    let replies = match reply {
        Reply::Batch(replies) => replies,
        // A single command has a plain reply, and so has a batch that is refused as a whole.
        reply => vec![reply; count],
    };
    if replies.len() != count {
        return Err(OutcomeUnknown(format!("batch of {count} commands got {} replies", replies.len())));
    }
    Ok(replies)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tiebeam_log::StateMachine;
    use tiebeam_world::ClusterClock;

    use super::*;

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

        fn batch_proposals(&self, _: Proposer) {}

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
