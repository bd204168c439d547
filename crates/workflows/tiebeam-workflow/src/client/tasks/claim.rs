//! Takes a task for a worker, and releases it unless it is passed on.
//!
//! The worker may disconnect while the partition commits the claim. So a background task sees each claim to its end.

use std::time::Duration;

use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;
use tokio::sync::{oneshot, watch};

use super::TakenTask;
use crate::client::operate::reply_error;
use crate::client::{OperateError, Workflows};
use crate::command::{Command, Message, Reply, TaskReport};
use crate::query::OpenTask;
use crate::task::TASK_NOT_SENT;

/// How often a claim without an outcome, or a release, is proposed. Then only the timeouts of the task end it.
const PROPOSALS_MAX: u32 = 20;

/// The pause between two of those proposals.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A task on its way to a worker. Dropping it offers the task again.
#[derive(Debug)]
pub struct ClaimedTask {
    task: TakenTask,
    confirmation: oneshot::Sender<()>,
}

impl ClaimedTask {
    /// Returns the token and the input for the worker.
    #[must_use]
    pub const fn task(&self) -> &TakenTask {
        &self.task
    }

    /// Leaves the task to its worker, which may have it from now on.
    #[must_use]
    pub fn confirm(self) -> TakenTask {
        // An error means that the runtime ends.
        let _ = self.confirmation.send(());
        self.task
    }
}

/// Takes a task for `worker`. Returns `None` if another worker was faster. Cancel safe.
pub(super) async fn claim(
    workflows: &Workflows,
    OpenTask { id, task, token, input }: OpenTask,
    worker: &str,
    stopping: watch::Receiver<bool>,
) -> Result<Option<ClaimedTask>, OperateError> {
    let claim = Claim { workflows: workflows.clone(), id, token: token.clone(), _stopping: stopping };
    let take = claim.command(Message::TakeTask { task, worker: worker.to_owned() });
    let (outcome, is_taken) = oneshot::channel();
    let (confirmation, confirmed) = oneshot::channel();
    drop(tiebeam_world::spawn("workflow.claim", claim.run(take, outcome, confirmed)));
    let is_taken = is_taken.await.unwrap_or(Ok(false))?;
    Ok(is_taken.then_some(ClaimedTask { task: TakenTask { token, input }, confirmation }))
}

struct Claim {
    workflows: Workflows,
    /// The instance that has the task.
    id: String,
    token: String,
    /// Makes a server that stops wait for this claim.
    _stopping: watch::Receiver<bool>,
}

impl Claim {
    async fn run(
        self,
        take: Command,
        outcome: oneshot::Sender<Result<bool, OperateError>>,
        confirmed: oneshot::Receiver<()>,
    ) {
        let taken = self.propose(&take).await;
        let is_taken = matches!(taken, Ok(true));
        let is_unknown = taken.as_ref().is_err_and(OperateError::may_have_been_done);
        // A caller that is gone doesn't confirm either.
        drop(outcome.send(taken));
        let released = if is_unknown {
            self.release_if_taken(&take).await
        } else if is_taken && confirmed.await.is_err() {
            self.release().await
        } else {
            Ok(())
        };
        if let Err(error) = released {
            self.warn(&error_chain(&error));
        }
    }

    /// Learns the outcome of `take` by repeating it, since the task must stay with another worker that has it.
    async fn release_if_taken(&self, take: &Command) -> Result<(), OperateError> {
        if self.propose_until_known(take).await? { self.release().await } else { Ok(()) }
    }

    async fn release(&self) -> Result<(), OperateError> {
        let Workflows { client, timeout, .. } = &self.workflows;
        if !client.cluster_version(*timeout).await.is_ok_and(|version| version >= ClusterVersion::V4) {
            self.warn("that needs cluster version 4");
            return Ok(());
        }
        let report = TaskReport::Failed { error: TASK_NOT_SENT.to_owned(), cause: String::new() };
        let message = Message::ReportTask { token: self.token.clone(), at_ms: client.clock().now_ms(), report };
        self.propose_until_known(&self.command(message)).await.map(drop)
    }

    fn warn(&self, reason: &str) {
        tracing::warn!(
            instance = self.id,
            reason,
            "task wasn't sent to its worker and can't be offered again; hint: without a timeout, stop and redrive it"
        );
    }

    /// Returns a command whose repetitions the partition recognises.
    fn command(&self, message: Message) -> Command {
        Command::Send { id: self.id.clone(), message_id: tiebeam_world::random(), message }
    }

    async fn propose_until_known(&self, command: &Command) -> Result<bool, OperateError> {
        for _ in 1..PROPOSALS_MAX {
            match self.propose(command).await {
                Err(error) if error.is_retryable() => tiebeam_world::sleep(RETRY_PAUSE).await,
                known => return known,
            }
        }
        self.propose(command).await
    }

    /// Returns whether the instance has accepted the message of `command`.
    async fn propose(&self, command: &Command) -> Result<bool, OperateError> {
        match self.workflows.propose(self.workflows.partition_of(&self.id), command).await? {
            Reply::Sent => Ok(true),
            Reply::NoTask | Reply::Ended { .. } | Reply::Unknown => Ok(false),
            other => Err(reply_error(&self.workflows, &self.id, "worked on", other)),
        }
    }
}
