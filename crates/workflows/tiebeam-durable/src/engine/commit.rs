//! Commits a batch, and then lets out the answers and the outboxes that depend on it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_log::ProposeError;
use tiebeam_workflow::{ActorBatch, Partition};
use tokio::sync::oneshot;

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

    fn send(&mut self) {
        // An error means that the caller has stopped waiting.
        for (to, response) in self.all.drain(..) {
            drop(to.send(response));
        }
    }
}

/// The consequences of a batch.
pub(super) struct Committed {
    answers: Answers,
    /// The outboxes that have changed, each with the end of its rows.
    outboxes: Vec<(Destination, u64)>,
}

/// The result of [`Engine::next_commit_step`].
pub(super) enum CommitStep {
    /// The batch has waited, and is to be committed next.
    Admitted(Permit),
    Committed(Committed),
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
    /// Begins to commit the changes or to wait for a permit, if there are any changes or an answer waits.
    pub(super) fn next_commit_step(&mut self) -> Option<BoxFuture<'static, Result<CommitStep, CommitError>>> {
        let permit = self.permit.take();
        let has_changes = self.database.has_changes();
        if self.waiting.all.is_empty() && !has_changes {
            return None;
        }
        // Reads write no entry, and a large batch has no need to grow.
        let should_grow = has_changes && self.last_calls >= BUSY_CALLS_MIN && self.has_room(BACKGROUND_BYTES);
        let admission = match permit {
            None if should_grow => self.shared.commit_limit.admit(),
            permit => Admission::Now(permit.unwrap_or(Permit::EXEMPT)),
        };
        Some(match admission {
            Admission::Now(permit) => self.commit(permit),
            Admission::Later(permit) => permit.map(|permit| Ok(CommitStep::Admitted(permit))).boxed(),
        })
    }

    fn commit(&mut self, permit: Permit) -> BoxFuture<'static, Result<CommitStep, CommitError>> {
        let changed = self.database.flush();
        self.last_calls = self.waiting.calls;
        let outboxes = changed.into_iter().map(|to| {
            let end = self.database.outboxes[&to].end;
            (to, end)
        });
        let mut committed = Committed { outboxes: outboxes.collect(), answers: std::mem::take(&mut self.waiting) };
        if tiebeam_world::mutation("reply-before-commit") {
            committed.answers.send();
        }

        let rows = self.database.rows.take_batch();
        let garbage_bytes = std::mem::take(&mut self.database.garbage_bytes);
        let after = self.last_batch;
        if !rows.is_empty() {
            self.last_batch = tiebeam_world::random().max(1);
        }
        let batch = ActorBatch { term: self.term.0, after, id: self.last_batch, garbage_bytes, rows };

        let group = self.group.clone();
        Box::pin(
            async move { permit.hold_during(commit(&group, batch)).await.map(|()| CommitStep::Committed(committed)) },
        )
    }

    pub(super) fn committed(&mut self, Committed { mut answers, outboxes }: Committed) {
        self.database.rows.batch_committed();
        answers.send();
        for (to, end) in outboxes {
            match self.senders.get(&to) {
                Some(sender) => sender.send_until(end),
                None => self.start_sender(to, 0..end),
            }
        }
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

/// Commits a batch. If it has no rows, only makes sure that the engine has seen all committed ones.
async fn commit(group: &Replica, mut batch: ActorBatch) -> Result<(), CommitError> {
    if let Some(failure) = group.read(|partition| Some(partition.actor_rows()?.failure()?.to_owned())) {
        // Rows may have seemed to be missing. The replica stops at the next entry, and another one takes over.
        batch.rows = Vec::new();
        batch.id = batch.after;
        drop(group.propose(batch.encode()).await);
        return Err(CommitError::Store { failure });
    }

    if batch.rows.is_empty() {
        group.linearize().await?;
    } else {
        // The batch is complete, so a backup has nothing that was decided during its hold.
        while group.read(Partition::is_held) {
            tiebeam_world::sleep(HOLD_PAUSE).await;
        }
        group.propose(batch.encode()).await?;
    }

    let is_last = group.read(Partition::last_actor_batch) == Some(batch.id);
    if !is_last {
        return Err(CommitError::OtherRun);
    }
    Ok(())
}
