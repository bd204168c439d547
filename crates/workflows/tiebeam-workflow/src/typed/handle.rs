//! The handle through which programs use one instance of a typed workflow.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::json;
use super::names::{Query, Signal, Workflow};
use crate::child::WAIT_TIMEOUT;
use crate::client::{OperateError, Started, Workflows, WorkflowsError};
use crate::query::{InstanceDetails, Status};

/// An instance of a workflow whose result is an `O`. Dropping the handle doesn't affect the instance.
pub struct WorkflowHandle<O> {
    workflows: Workflows,
    id: String,
    name: &'static str,
    pub(super) started: Option<Started>,
    result: PhantomData<fn() -> O>,
}

/// Describes why an instance has no result, or no answer to a query.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// There is no such instance, or it was removed.
    #[error("there is no workflow {0:?}")]
    Unknown(String),
    /// The instance failed, was cancelled, or is stuck.
    #[error("workflow {id:?} is {}: {error}", status.as_str())]
    NotCompleted {
        /// Which instance.
        id: String,
        /// How the instance has ended, or [`Status::Stuck`].
        status: Status,
        /// Why it has that status.
        error: String,
    },
    /// The value isn't of the expected type, or isn't kept any more.
    #[error("result of workflow {id:?} can't be read: {reason}")]
    Unreadable {
        /// Which instance.
        id: String,
        /// What is wrong.
        reason: String,
    },
    /// A partition gave no answer.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl ResultError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Workflows(error) if error.is_retryable())
    }
}

impl Workflows {
    /// Returns a handle of the instance `id` of `workflow`, without checking that it exists.
    #[must_use]
    pub fn handle<I, O>(&self, workflow: &Workflow<I, O>, id: &str) -> WorkflowHandle<O> {
        let workflows = self.clone();
        let id = id.to_owned();
        let name = workflow.name();
        WorkflowHandle { workflows, id, name, started: None, result: PhantomData }
    }
}

impl<O> WorkflowHandle<O> {
    /// Returns the id of the instance.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether [`Workflows::start`] started the instance or found it. `None` if [`Workflows::handle`] made this
    /// handle.
    #[must_use]
    pub const fn started(&self) -> Option<Started> {
        self.started
    }

    /// Waits until the instance has ended, however long that takes, and returns its result. Cancel safe.
    ///
    /// # Errors
    /// [`ResultError::NotCompleted`] if it failed, was cancelled or is stuck.
    pub async fn result(&self) -> Result<O, ResultError>
    where
        O: DeserializeOwned,
    {
        let details = loop {
            let details = self.workflows.wait(&self.id, WAIT_TIMEOUT.max(self.workflows.quiet_period())).await?;
            let details = details.ok_or_else(|| ResultError::Unknown(self.id.clone()))?;
            if details.view.definition != self.name {
                let reason = format!("it is an instance of {}, not of {}", details.view.definition, self.name);
                return Err(self.unreadable(reason));
            }
            if !matches!(details.view.status, Status::Running | Status::Compensating) {
                break details;
            }
        };
        self.result_of(details)
    }

    /// Returns the result of an instance that has ended.
    pub(super) fn result_of(&self, InstanceDetails { view, has_history, .. }: InstanceDetails) -> Result<O, ResultError>
    where
        O: DeserializeOwned,
    {
        match view.status {
            Status::Completed if view.result.is_empty() && !has_history => {
                Err(self.unreadable("it was removed with the history".to_owned()))
            }
            Status::Completed => self.decode(&view.result),
            status => Err(ResultError::NotCompleted { id: view.id, status, error: view.error }),
        }
    }

    /// Sends a signal as [`Workflows::signal`] does.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn signal<T: Serialize>(&self, signal: &Signal<T>, payload: &T) -> Result<(), OperateError> {
        tiebeam_world::consume_budget().await;
        let payload = json::encode(payload).map_err(|reason| OperateError::Payload { id: self.id.clone(), reason })?;
        self.workflows.signal(&self.id, signal.name(), payload).await
    }

    /// Sends a signal that may be repeated, as [`Workflows::signal_once`] does.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn signal_once<T: Serialize>(
        &self,
        signal: &Signal<T>,
        payload: &T,
        idempotency_key: &str,
    ) -> Result<(), OperateError> {
        tiebeam_world::consume_budget().await;
        let payload = json::encode(payload).map_err(|reason| OperateError::Payload { id: self.id.clone(), reason })?;
        self.workflows.signal_once(&self.id, signal.name(), payload, idempotency_key).await
    }

    /// Returns the last answer that the instance gave with [`Wf::answer`](crate::Wf::answer), or `None` as
    /// [`Workflows::query`] does.
    ///
    /// # Errors
    /// [`ResultError`]
    pub async fn query<T: DeserializeOwned>(&self, query: &Query<T>) -> Result<Option<T>, ResultError> {
        self.workflows.query(&self.id, query.name()).await?.map(|answer| self.decode(&answer)).transpose()
    }

    /// Cancels the instance as [`Workflows::cancel`] does.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn cancel(&self, reason: &str) -> Result<(), OperateError> {
        self.workflows.cancel(&self.id, reason).await
    }

    fn decode<T: DeserializeOwned>(&self, value: &Bytes) -> Result<T, ResultError> {
        json::decode(value).map_err(|error| self.unreadable(error.to_string()))
    }

    fn unreadable(&self, reason: String) -> ResultError {
        ResultError::Unreadable { id: self.id.clone(), reason }
    }
}

impl<O> Clone for WorkflowHandle<O> {
    fn clone(&self) -> Self {
        Self { workflows: self.workflows.clone(), id: self.id.clone(), ..*self }
    }
}

impl<O> fmt::Debug for WorkflowHandle<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowHandle").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}
