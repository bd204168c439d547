//! Commits batches in order, and then lets out the answers and the outboxes that depend on each.
//!
//! A batch names the one before it, and has no effect after any other. So no batch is applied without all earlier ones.

use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::{FutureExt, TryFutureExt};
use tiebeam_log::{ProposeError, Term};
use tiebeam_workflow::{ActorBatch, Partition, ProposalSize};
use tokio::sync::oneshot;

use super::sessions::PendingChange;
use super::{BACKGROUND_BYTES, Engine};
use crate::commit_limit::{Admission, Permit};
use crate::effects::Destination;
use crate::outbox::{Progress, Sender};
use crate::protocol::Response;
use crate::replica::Replica;

/// About the memory of an answer without its text.
const ANSWER_BYTES: usize = 128;

/// A partition whose last batch answered fewer calls has too few callers to fill a batch that waits.
const BUSY_CALLS_MIN: usize = 4;

/// How often the engine looks whether a backup still holds the partition.
const HOLD_PAUSE: Duration = Duration::from_millis(2);

/// The answers that may be sent when the rows that they were decided on are committed.
#[derive(Default)]
pub(super) struct Answers {
    all: Vec<(oneshot::Sender<Response>, Response)>,
    /// What followers learn then.
    changes: Vec<PendingChange>,
    /// About their size. It counts towards the next batch, so that reads don't pile up while a commit stalls.
    pub(super) bytes: usize,
    /// How many calls of actors they answer.
    pub(super) calls: usize,
}

impl Answers {
    pub(super) fn push(&mut self, to: oneshot::Sender<Response>, response: Response) {
        self.bytes += ANSWER_BYTES + response.as_ref().map_or(0, String::len);
        self.all.push((to, response));
    }

    pub(super) fn push_change(&mut self, pending: PendingChange) {
        self.bytes += pending.change.bytes();
        self.changes.push(pending);
    }

    fn send(&mut self) {
        // An error means that the caller has stopped waiting.
        for (to, response) in self.all.drain(..) {
            drop(to.send(response));
        }
    }
}

/// A batch in flight, with the consequences of its commit.
pub(super) struct OpenBatch {
    /// A batch without rows has the id of the one before it.
    id: u64,
    answers: Answers,
    /// The outboxes that have changed, each with the end of its rows.
    outboxes: Vec<(Destination, u64)>,
}

/// Ends when the log has committed a batch, or has confirmed the leader for a batch without rows.
type Commit<'a> = BoxFuture<'a, Result<(), ProposeError>>;

type NextStep<'a> = BoxFuture<'a, Result<CommitStep<'a>, CommitError>>;

/// The result of [`Engine::next_commit_step`].
pub(super) enum CommitStep<'a> {
    /// The batch has waited, and is to be committed next.
    Admitted(Permit),
    /// The batch has its place in the log, so the next one may follow.
    Begun(Commit<'a>),
}

/// Why a batch may not be committed. The rows in memory are then unreliable, so the run of the engine ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommitError {
    /// The state store of this replica can't be read.
    #[error("{failure}")]
    Store { failure: String },
    #[error(transparent)]
    Log(#[from] ProposeError),
    #[error("the partition has rows of another run")]
    OtherRun,
}

impl Engine {
    /// Begins to commit the changes or to wait for a permit, if there are any changes or an answer waits, and the
    /// window admits them.
    pub(super) fn next_commit_step<'a>(&mut self, group: &'a Replica) -> Option<NextStep<'a>> {
        let permit = self.permit.take();
        let has_changes = self.database.has_changes();
        if self.waiting.all.is_empty() && self.waiting.changes.is_empty() && !has_changes {
            return None;
        }
        if !self.window.admits(self.next_size()) {
            return None;
        }

        // Reads write no entry, and a large batch has no need to grow.
        let should_grow = has_changes && self.last_calls >= BUSY_CALLS_MIN && self.has_room(BACKGROUND_BYTES);
        let admission = match permit {
            None if should_grow => self.shared.commit_limit.admit(),
            permit => Admission::Now(permit.unwrap_or(Permit::EXEMPT)),
        };
        Some(match admission {
            Admission::Now(permit) => self.commit(group, permit),
            Admission::Later(permit) => permit.map(|permit| Ok(CommitStep::Admitted(permit))).boxed(),
        })
    }

    fn next_size(&self) -> ProposalSize {
        ProposalSize { callers: self.waiting.all.len(), bytes: self.database.rows.pending_bytes() + self.waiting.bytes }
    }

    fn commit<'a>(&mut self, group: &'a Replica, mut permit: Permit) -> NextStep<'a> {
        let changed = self.database.flush();
        let size = self.next_size();
        self.last_calls = self.waiting.calls;
        let outboxes = changed.into_iter().map(|to| {
            let end = self.database.outboxes[&to].end;
            (to, end)
        });
        let outboxes = outboxes.collect();
        let mut answers = std::mem::take(&mut self.waiting);
        if tiebeam_world::mutation("reply-before-commit") {
            answers.send();
        }

        let rows = self.database.rows.take_batch();
        let garbage_bytes = std::mem::take(&mut self.database.garbage_bytes);
        let after = self.last_batch;
        if !rows.is_empty() {
            self.last_batch = tiebeam_world::random().max(1);
        }
        let batch = ActorBatch { term: self.term.0, after, id: self.last_batch, garbage_bytes, rows };
        self.window.push(size, OpenBatch { id: batch.id, answers, outboxes });

        Box::pin(async move {
            let commit = permit.hold_during(begin_commit(group, batch)).await?;
            Ok(CommitStep::Begun(Box::pin(async move { permit.hold_during(commit).await })))
        })
    }

    /// Lets out what depends on the oldest batch in flight, whose commit has ended with `outcome`.
    pub(super) fn finish_oldest_batch(&mut self, outcome: Result<(), ProposeError>) -> Result<(), CommitError> {
        outcome?;

        // The partition may have applied later batches too, each of which proves the ones before it.
        let applied = self.group.read(Partition::last_actor_batch);
        if !self.window.entries().any(|batch| Some(batch.id) == applied) {
            return Err(CommitError::OtherRun);
        }

        let OpenBatch { mut answers, outboxes, .. } = self.window.pop().expect("a batch was just found in it");
        self.database.rows.batch_committed();
        answers.send();
        self.sessions.publish(answers.changes, tiebeam_world::now());
        for (to, end) in outboxes {
            match self.senders.get(&to) {
                Some(sender) => sender.send_until(end),
                None => self.start_sender(to, 0..end),
            }
        }
        Ok(())
    }

    /// Starts the senders of the outboxes in which an earlier run has left rows.
    pub(super) fn start_senders(&mut self) {
        let left = self.database.outboxes.iter().filter(|(_, outbox)| outbox.first < outbox.end);
        for (to, end) in left.map(|(to, outbox)| (to.clone(), outbox.end)).collect::<Vec<_>>() {
            self.start_sender(to, end..end);
        }
    }

    /// `new` are the committed rows that no earlier sender can have had.
    fn start_sender(&mut self, to: Destination, new: std::ops::Range<u64>) {
        let outbox = self.database.outboxes[&to].clone();
        let source = (self.database.partition, self.group.clone(), self.progress.clone());
        let awaited_from = self.awaited_from.entry(to.clone()).or_default().clone();
        self.senders.insert(to.clone(), Sender::start(&self.shared, source, to, outbox, new, awaited_from));
    }

    pub(super) fn sent(&mut self, Progress { to, first, written, rejected, committed }: Progress) {
        self.database.sent(to, first, written, rejected);
        self.waiting.push(committed, Ok(String::new()));
    }
}

/// Appends a batch to the log. Without rows, its commit only makes sure that the engine has seen all committed ones.
async fn begin_commit(group: &Replica, mut batch: ActorBatch) -> Result<Commit<'_>, CommitError> {
    if let Some(failure) = group.read(|partition| Some(partition.actor_rows()?.failure()?.to_owned())) {
        // Rows may have seemed to be missing. The replica stops at the next entry, and another one takes over.
        batch.rows = Vec::new();
        batch.id = batch.after;
        drop(group.propose(batch.encode()).await);
        return Err(CommitError::Store { failure });
    }

    if batch.rows.is_empty() {
        return Ok(group.linearize().boxed());
    }

    // The batch is complete, so a backup has nothing that was decided during its hold.
    while group.read(Partition::is_held) {
        tiebeam_world::sleep(HOLD_PAUSE).await;
    }

    let command = batch.encode();
    if let Some(reply) = group.append(command.clone(), Term(batch.term)).await {
        return Ok(reply.map_ok(drop).boxed());
    }

    // A proposal renews an expired lease, or tells why the log refuses. No later batch is appended before its end.
    tracing::debug!(term = batch.term, "batch wasn't appended, proposing it");
    group.propose(command).await?;
    Ok(ready(Ok(())).boxed())
}
