//! Lets an operator retry or skip a compensation that keeps failing.

use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;

use super::operate::{RETRIED, reply_error};
use super::{OperateError, Workflows, WorkflowsError};
use crate::command::{Command, Refusal, Reply};
use crate::compensation::{Action, Request};
use crate::event::{Event, StepId};
use crate::limits::truncate_error;
use crate::query::Status;

/// The operation of [`Workflows::skip_compensation`] in errors.
const SKIPPED: &str = "told to skip a compensation";

impl Workflows {
    /// Gives up the compensation that an instance keeps trying or is stuck at, and waits until that request is durable.
    /// The instance goes on with its other compensations, and its history gets `note`.
    ///
    /// `step` names the step or state as the history does, so that a repetition doesn't skip the next one.
    ///
    /// # Errors
    /// [`OperateError::NoCompensation`] if it isn't the turn of `step`. This needs cluster version 4.
    pub fn skip_compensation<'a>(
        &'a self,
        id: &'a str,
        step: &'a str,
        note: &'a str,
    ) -> BoxFuture<'a, Result<(), OperateError>> {
        Box::pin(async move {
            if self.cluster_version(self.partition_of(id)).await? < ClusterVersion::V4 {
                return Err(reply_error(self, id, SKIPPED, Reply::Refused(Refusal::NeedsVersion4)));
            }

            let view = self.status(id).await?.ok_or_else(|| OperateError::Unknown(id.to_owned()))?;
            if !matches!(view.status, Status::Compensating | Status::Stuck) {
                return Err(OperateError::Status { id: view.id, status: view.status, what: SKIPPED });
            }

            match self.open_compensation(id).await? {
                Some(current) if current.name == step || current.to_string() == step => {
                    let request =
                        Request { step: current, action: Action::Skip, note: truncate_error(note.to_owned()) };
                    self.send_request(id, &request, SKIPPED).await
                }
                other => {
                    let current = other.map(|current| current.to_string());
                    Err(OperateError::NoCompensation { id: view.id, step: step.to_owned(), current })
                }
            }
        })
    }

    /// Makes a compensating instance begin its next attempt now.
    pub(super) fn retry_compensation<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), OperateError>> {
        Box::pin(async move {
            if self.cluster_version(self.partition_of(id)).await? < ClusterVersion::V4 {
                return Err(reply_error(self, id, RETRIED, Reply::NotStuck { status: Status::Compensating }));
            }
            // Otherwise the compensations have ended in the meantime.
            if let Some(step) = self.open_compensation(id).await? {
                self.send_request(id, &Request { step, action: Action::Retry, note: String::new() }, RETRIED).await?;
            }
            Ok(())
        })
    }

    /// Returns the step whose compensation has begun and not ended.
    pub(super) async fn open_compensation(&self, id: &str) -> Result<Option<StepId>, WorkflowsError> {
        let mut open = None;
        for recorded in self.recorded_events(id).await? {
            match recorded.event {
                Event::CompensationStarted { step, .. } => open = Some(step),
                Event::CompensationCompleted { .. } | Event::Compensated { .. } => open = None,
                _ => {}
            }
        }
        Ok(open)
    }

    async fn send_request(&self, id: &str, request: &Request, what: &'static str) -> Result<(), OperateError> {
        let send =
            Command::Send { id: id.to_owned(), message_id: tiebeam_world::random(), message: request.to_message() };
        // Both commands are in one entry of the log, so that a stuck instance makes no attempt before it has the
        // request.
        let both = Command::Batch(vec![send, Command::Resume { id: id.to_owned() }]);
        let reply = match self.propose(self.partition_of(id), &both).await? {
            Reply::Batch(mut replies) if replies.len() == 2 => replies.remove(0),
            other => other,
        };
        if reply == Reply::Sent { Ok(()) } else { Err(reply_error(self, id, what, reply)) }
    }
}
