//! Sends signals to instances, cancels them, and retries failed ones.

use bytes::Bytes;

use super::deploy::unexpected_reply;
use super::{ForkError, Workflows, WorkflowsError};
use crate::command::{Command, Message, Refusal, Reply};
use crate::operation::Operation;
use crate::query::{InstanceDetails, Status};

/// The operation of [`Workflows::retry`] in errors.
pub(super) const RETRIED: &str = "retried";

/// Describes why an operation on an instance failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OperateError {
    /// There is no such instance, or it was removed.
    #[error("there is no workflow {0:?}")]
    Unknown(String),
    /// The status of the instance doesn't allow the operation.
    #[error("workflow {id:?} is {}, so it can't be {what}{}", status.as_str(), alternative(*status, what))]
    Status {
        /// Which instance.
        id: String,
        /// The status of the instance, which doesn't allow the operation.
        status: Status,
        /// The requested operation, as in "cancelled".
        what: &'static str,
    },
    /// The partition refused the request. Nothing was changed.
    #[error("workflow {id:?} can't be {what}: {refusal}")]
    Refused {
        /// Which instance.
        id: String,
        /// The operation that was refused, as a participle for the message, such as "signalled".
        what: &'static str,
        /// The rule that the request violates.
        refusal: Refusal,
    },
    /// The version of the definition that the instance ran was removed.
    #[error("workflow {0:?} can't be retried: the version of its definition was removed")]
    NoDefinition(String),
    /// The instance doesn't wait for the task any more: it timed out, was reported before, or its workflow has ended.
    #[error("no workflow waits for task {0:?}: it timed out, was reported before, or its workflow has ended")]
    NoTask(String),
    /// The payload of a signal can't be written as JSON. Nothing was changed.
    #[error("workflow {id:?} can't be signalled: payload can't be written as JSON: {reason}")]
    Payload {
        /// Which instance.
        id: String,
        /// What is wrong with the payload.
        reason: String,
    },
    /// The instance doesn't compensate that step now. Nothing was changed.
    #[error("workflow {id:?} doesn't compensate {step} now, but {}", current.as_deref().unwrap_or("nothing"))]
    NoCompensation {
        /// Which instance.
        id: String,
        /// The step that was named.
        step: String,
        /// The step whose compensation is in progress or has failed.
        current: Option<String>,
    },
    /// The replacement of the instance can't be started. The instance wasn't resolved.
    #[error("workflow {id:?} can't be replaced: {reason}")]
    NotReplaced {
        /// Which instance.
        id: String,
        /// Why the new instance can't be started.
        reason: Box<ForkError>,
    },
    /// The instance can't run again, because another one has taken over its work.
    #[error("workflow {id:?} was replaced by {by:?}, so it can't run again; hint: retry, replace or cancel that one")]
    Replaced {
        /// Which instance.
        id: String,
        /// The id of its replacement.
        by: String,
    },
    /// The outcome is unknown: the operation may have been applied. Trying again is safe.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

/// Returns a hint at another operation that the status allows.
fn alternative(status: Status, what: &str) -> &'static str {
    match (status, what) {
        (Status::Cancelled, RETRIED) => {
            "; hint: start a new instance or, if it ran a deployed definition, call RedriveExecution of Step Functions"
        }
        _ => "",
    }
}

impl OperateError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } => refusal.is_retryable(),
            Self::NotReplaced { reason, .. } => reason.is_retryable(),
            Self::Workflows(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Workflows(error) => error.may_have_been_done(),
            _ => false,
        }
    }
}

impl Workflows {
    /// Sends a signal to an instance and waits until it is durable. The instance takes it when it waits for a signal of
    /// that name, now or later. Deployed definitions get `payload` as JSON, or as a string if it isn't valid JSON.
    /// If the instance was replaced, its replacement gets the signal.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn signal(&self, id: &str, name: &str, payload: impl Into<Bytes>) -> Result<(), OperateError> {
        self.send_signal(id, name, payload.into(), None).await
    }

    /// Asks an instance to end and waits until that is durable. Running steps and tasks are dropped; code runs its
    /// compensations.
    ///
    /// A stuck instance runs again for that. It becomes stuck again if a compensation fails for good, or if its code
    /// doesn't reach a step that has to be compensated. A retry then continues with the compensations.
    ///
    /// # Errors
    /// [`OperateError`]; [`OperateError::Replaced`] names the instance that has taken over the work.
    pub async fn cancel(&self, id: &str, reason: &str) -> Result<(), OperateError> {
        let cancelled = self.cancel_itself(id, reason).await;
        if matches!(cancelled, Err(OperateError::Status { .. })) {
            self.check_not_replaced(id).await?;
        }
        cancelled
    }

    /// As [`Workflows::cancel`], but a replaced instance is refused like any finished one.
    pub(crate) async fn cancel_itself(&self, id: &str, reason: &str) -> Result<(), OperateError> {
        match self.cancel_unless_stuck(id, reason).await {
            Err(OperateError::Status { status: Status::Stuck, .. }) => {}
            sent => return sent,
        }
        // Both commands are in one entry of the log, so that the instance can't do anything between them.
        let message = Message::Cancel { reason: reason.to_owned() };
        let cancel = Command::Send { id: id.to_owned(), message_id: tiebeam_world::random(), message };
        let both = Command::Batch(vec![Command::Resume { id: id.to_owned() }, cancel]);
        let reply = match self.propose(self.partition_of(id), &both).await? {
            Reply::Batch(mut replies) if replies.len() == 2 => replies.remove(1),
            other => other,
        };
        if reply == Reply::Sent { Ok(()) } else { Err(reply_error(self, id, "cancelled", reply)) }
    }

    pub(super) async fn cancel_unless_stuck(&self, id: &str, reason: &str) -> Result<(), OperateError> {
        let message = Message::Cancel { reason: reason.to_owned() };
        // The message id is the same for every attempt that the client makes, so that the partition recognises a
        // repetition.
        let command = Command::Send { id: id.to_owned(), message_id: tiebeam_world::random(), message };
        match self.propose(self.partition_of(id), &command).await? {
            Reply::Sent => Ok(()),
            other => Err(reply_error(self, id, "cancelled", other)),
        }
    }

    /// Resumes a stuck instance, or a failed one from before the event that made it fail: the last task or step runs
    /// again, with its idempotency key. Children that didn't complete continue with it. From cluster version 4 on, a
    /// compensating instance ends the pause before its next attempt.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn retry(&self, id: &str) -> Result<(), OperateError> {
        self.check_not_replaced(id).await?;
        let at_ms = self.timestamp_ms(self.partition_of(id)).await?;
        let retry = if self.has_version_5(id).await? {
            Operation::Retry { id: id.to_owned(), at_ms }
        } else {
            Operation::Command(Command::Retry { id: id.to_owned(), at_ms })
        };

        match self.reopen(id, retry).await? {
            Reply::Resumed => Ok(()),
            Reply::NotStuck { status: Status::Compensating } => self.retry_compensation(id).await,
            other => Err(reply_error(self, id, RETRIED, other)),
        }
    }

    /// Continues a cancelled instance where it was cancelled, unless it has run since `cancelled` was read.
    pub(crate) async fn revive(&self, cancelled: &InstanceDetails) -> Result<(), OperateError> {
        let id = &cancelled.view.id;
        let position = cancelled.view.position;
        if !self.has_version_5(id).await? {
            return self.redrive(id, &format!("revived-at-{position}")).await;
        }

        let at_ms = self.timestamp_ms(self.partition_of(id)).await?;
        match self.reopen(id, Operation::Revive { id: id.clone(), position, at_ms }).await? {
            Reply::Resumed => Ok(()),
            other => Err(reply_error(self, id, "revived", other)),
        }
    }

    /// Proposes an operation that makes an instance run again. Copies the definition to its partition if necessary.
    async fn reopen(&self, id: &str, operation: Operation) -> Result<Reply, OperateError> {
        let partition = self.partition_of(id);
        let reply = self.operate(partition, operation.clone()).await?;
        if reply != Reply::NotDeployed {
            return Ok(reply);
        }

        let details = self.details(id).await?.ok_or_else(|| OperateError::Unknown(id.to_owned()))?;
        let definition = self.definition(&details.view.definition, Some(details.version)).await?;
        let definition = definition.ok_or_else(|| OperateError::NoDefinition(id.to_owned()))?;
        match self.propose(partition, &Command::CopyDefinition(definition)).await? {
            Reply::Copied => Ok(self.operate(partition, operation).await?),
            other => Ok(other),
        }
    }

    /// Records what was done about a stuck or failed instance, so that it is no longer a dead letter. A stuck one ends;
    /// nothing of it is compensated.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn resolve(&self, id: &str, note: &str) -> Result<(), OperateError> {
        let command = Command::Resolve { id: id.to_owned(), note: note.to_owned() };
        match self.propose(self.partition_of(id), &command).await? {
            Reply::Resolved => Ok(()),
            other => Err(reply_error(self, id, "resolved", other)),
        }
    }
}

pub(super) fn reply_error(workflows: &Workflows, id: &str, what: &'static str, reply: Reply) -> OperateError {
    let id = id.to_owned();
    match reply {
        Reply::Unknown => OperateError::Unknown(id),
        Reply::Ended { status } | Reply::NotStuck { status } => OperateError::Status { id, status, what },
        Reply::Refused(refusal) => OperateError::Refused { id, what, refusal },
        other => unexpected_reply(workflows.partition_of(&id), &other).into(),
    }
}
