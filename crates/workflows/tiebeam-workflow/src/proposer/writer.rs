//! The task of a proposer: it appends entries in order, and gives the callers their replies.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, OptionFuture, select};
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::lock;
use tokio::sync::mpsc;

use super::{CommittingSince, OutcomeUnknown, Queued, ReplySender};
use crate::command::{Command, Reply};
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use crate::operation::Operation;
use crate::partition::Partition;
use crate::replica::{PendingReply, Replica};
use crate::window::{ProposalSize, ProposalWindow};
use crate::worker_load::WorkerLoad;

/// Pauses before a command is proposed again.
const RETRY: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// How often the proposer looks whether a backup still holds the partition.
const HOLD_PAUSE: Duration = Duration::from_millis(2);

/// Appends an entry whenever the [`ProposalWindow`] admits it. Meanwhile the next entry collects commands. That needs
/// no timer, adds no delay under low load, and makes entries larger when the disk is slow.
pub(super) struct Writer<'a, R> {
    replica: &'a R,
    term: u64,
    committing_since: CommittingSince,
    /// The operations of the next entries.
    pending: VecDeque<Queued>,
    pending_bytes: usize,
    window: ProposalWindow<(Entry, PendingReply<'a>)>,
}

/// The operations of one entry, and their callers in the same order.
#[derive(Default)]
struct Batch {
    operations: Vec<Operation>,
    callers: Vec<ReplySender>,
}

/// An entry whose callers have no reply yet.
struct Entry {
    command: Bytes,
    callers: Vec<ReplySender>,
    proposed_at: Instant,
}

impl<'a, R: Replica> Writer<'a, R> {
    pub(super) fn new(replica: &'a R, term: u64, committing_since: CommittingSince) -> Self {
        let window = ProposalWindow::new(WorkerLoad::of_runtime());
        Self { replica, term, committing_since, pending: VecDeque::new(), pending_bytes: 0, window }
    }

    /// Commits the operations of `queued` until it is closed.
    pub(super) async fn run(mut self, mut queued: mpsc::Receiver<Queued>) {
        loop {
            while self.pending.len() < BATCH_COMMANDS_MAX
                && let Ok(next) = queued.try_recv()
            {
                self.add(next);
            }

            let next = ProposalSize { callers: self.pending.len(), bytes: self.pending_bytes };
            if !self.pending.is_empty() && self.window.admits(next) {
                self.append_next().await;
                continue;
            }

            let takes_more = self.pending.len() < BATCH_COMMANDS_MAX && !self.window.is_full();
            tokio::select! {
                biased;
                Some(outcome) = self.oldest_outcome() => self.finish_oldest(outcome).await,
                Some(next) = queued.recv(), if takes_more => self.add(next),
                else => return,
            }
        }
    }

    fn add(&mut self, queued: Queued) {
        self.pending_bytes += queued.operation.approximate_bytes();
        self.pending.push_back(queued);
    }

    /// Appends the first pending operations as one entry. If the log refuses that, commits it before any later one.
    async fn append_next(&mut self) {
        let Batch { operations, callers } = self.take_batch();
        if callers.is_empty() {
            return;
        }

        // This comes after the batch is complete, so that a backup has nothing that was decided during its hold.
        while self.replica.read(Partition::is_held) {
            self.finish_all().await;
            tiebeam_world::sleep(HOLD_PAUSE).await;
        }

        let mut entry = Entry { command: encode(self.replica, operations), callers, proposed_at: tiebeam_world::now() };
        if tiebeam_world::mutation("drop-open-proposal")
            && let Some((previous, _)) = self.window.entries().last()
        {
            entry.command = previous.command.clone();
        }
        lock(&self.committing_since).get_or_insert(entry.proposed_at);

        let Some(reply) = self.replica.append(entry.command.clone(), self.term).await else {
            tracing::debug!(term = self.term, "entry wasn't appended, proposing it after the open ones have ended");
            self.finish_all().await;
            return self.commit_alone(entry, None).await;
        };
        let size = ProposalSize { callers: entry.callers.len(), bytes: entry.command.len() };
        self.window.push(size, (entry, reply));
    }

    /// Takes the commands that fit into one entry from the front.
    fn take_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        let mut batch_bytes = 0;
        while let Some(next) = self.pending.front() {
            let bytes = next.operation.approximate_bytes();
            if !batch.operations.is_empty() && batch_bytes + bytes > BATCH_BYTES_MAX {
                break;
            }

            let Some(Queued { operation, reply_to }) = self.pending.pop_front() else { break };
            self.pending_bytes -= bytes;
            // A caller that has given up may have repeated its command, or reported a failure long ago.
            if !reply_to.is_closed() {
                batch_bytes += bytes;
                batch.operations.push(operation);
                batch.callers.push(reply_to);
            }
        }
        batch
    }

    /// Waits for the outcome of the oldest entry in flight, if there is one. Cancel safe.
    fn oldest_outcome(&mut self) -> OptionFuture<&mut PendingReply<'a>> {
        self.window.oldest_mut().map(|(_, reply)| reply).into()
    }

    async fn finish_all(&mut self) {
        while let Some(outcome) = self.oldest_outcome().await {
            self.finish_oldest(outcome).await;
        }
    }

    /// Answers the callers of the oldest entry. If it has failed, repeats all entries in flight, in their order.
    async fn finish_oldest(&mut self, outcome: Result<Bytes, OutcomeUnknown>) {
        let Some((entry, _)) = self.window.pop() else { return };
        match outcome {
            Ok(reply) => self.finish(entry, Ok(reply)).await,
            Err(error) => {
                self.commit_alone(entry, Some(error.clone())).await;
                while let Some((later, _)) = self.window.pop() {
                    self.commit_alone(later, Some(error.clone())).await;
                }
            }
        }
    }

    /// Proposes `entry` until there is a reply or the term is over. `failure` is that of an earlier attempt.
    ///
    /// A failed proposal doesn't mean that leadership is lost: the log may temporarily have no quorum or no disk space.
    /// If instances were stopped for that, their running steps would be repeated with all effects. The partition
    /// recognises a command that was committed before.
    async fn commit_alone(&mut self, entry: Entry, mut failure: Option<OutcomeUnknown>) {
        *lock(&self.committing_since) = Some(entry.proposed_at);

        let mut attempt = 0;
        let outcome = loop {
            if let Some(error) = failure {
                tracing::debug!(
                    term = self.term,
                    attempt,
                    lost = %error,
                    "command not committed, proposing it again unless the term is over"
                );
                let pause = tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random()));
                if let Either::Left(_) = select(pin!(self.replica.wait_until_deposed(self.term)), pin!(pause)).await {
                    break Err(error);
                }
                attempt = attempt.saturating_add(1);
            }

            match self.replica.propose(entry.command.clone()).await {
                Ok(reply) => break Ok(reply),
                Err(error) => failure = Some(error),
            }
        };
        self.finish(entry, outcome).await;
    }

    /// Answers the callers of an entry that has left the window.
    ///
    /// They run first, because most instances propose their next command immediately. So concurrent instances share
    /// entries instead of alternating.
    async fn finish(&mut self, entry: Entry, outcome: Result<Bytes, OutcomeUnknown>) {
        *lock(&self.committing_since) = self.window.oldest_mut().map(|(oldest, _)| oldest.proposed_at);

        let replies = outcome.and_then(|reply| decode_replies(&reply, entry.callers.len()));
        answer(entry.callers, replies);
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

/// Returns one reply for each of the `count` operations of an entry.
fn decode_replies(reply: &Bytes, count: usize) -> Result<Vec<Reply>, OutcomeUnknown> {
    let reply = Reply::decode(reply).map_err(|e| OutcomeUnknown(format!("reply can't be decoded: {e}")))?;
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
