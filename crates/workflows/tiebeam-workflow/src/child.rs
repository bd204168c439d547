//! Workflows that other workflows start.

use std::time::Duration;

use bytes::Bytes;

use crate::client::{OperateError, StartDeployedError, StartError, Started, Workflows, WorkflowsError};
use crate::command::Refusal;
use crate::failure::Failure;
use crate::published::Selection;
use crate::query::{InstanceDetails, Status};
use crate::search::Attributes;

/// How long one request waits for the end of an instance, before it is repeated. The end itself is noticed at once.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The pause after a partition didn't answer, and before the status of a stuck child is read again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A workflow that another workflow starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildWorkflow {
    name: String,
    origin: Origin,
    input: Bytes,
    attributes: Attributes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Code,
    Deployed { version: Option<u32> },
}

impl ChildWorkflow {
    /// Selects workflow code that every node has registered.
    pub fn registered(name: impl Into<String>, input: impl Into<Bytes>) -> Self {
        Self { name: name.into(), origin: Origin::Code, input: input.into(), attributes: Attributes::new() }
    }

    /// Selects a deployed definition, whose newest version runs. `input` is JSON text.
    pub fn deployed(name: impl Into<String>, input: impl Into<Bytes>) -> Self {
        Self { origin: Origin::Deployed { version: None }, ..Self::registered(name, input) }
    }

    /// Runs the selected version of a deployed definition instead.
    pub(crate) fn select(self, Selection { version, attributes }: Selection) -> Self {
        Self { origin: Origin::Deployed { version }, attributes, ..self }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn input(&self) -> &Bytes {
        &self.input
    }

    /// Starts the child as `id` unless it exists, and repeats that until the outcome is known. Its recorded start is
    /// not before `earliest_ms`.
    pub(crate) async fn start(&self, workflows: &Workflows, id: &str, earliest_ms: i64) -> Result<Started, ChildError> {
        loop {
            let reason: String = match self.origin {
                Origin::Code => match self.start_code(workflows, id, earliest_ms).await {
                    Ok(started) => return Ok(started),
                    // An overload ends by itself, and must not fail a parent that was admitted.
                    Err(StartError::Refused { refusal: Refusal::Overloaded(why), .. }) => why,
                    Err(StartError::Refused { refusal, .. }) => return Err(ChildError::Refused(refusal.to_string())),
                    Err(error) => error.to_string(),
                },
                Origin::Deployed { version } => {
                    let input = self.input.clone();
                    let attributes = self.attributes.clone();
                    match workflows.start_with(id, &self.name, version, input, earliest_ms, attributes).await {
                        Ok((started, _)) => return Ok(started),
                        Err(StartDeployedError::Workflows(error)) => error.to_string(),
                        Err(StartDeployedError::Refused { refusal: Refusal::Overloaded(why), .. }) => why,
                        Err(error @ StartDeployedError::NotDeployed { .. }) => {
                            return Err(ChildError::NotDeployed(error.to_string()));
                        }
                        Err(error @ StartDeployedError::Refused { refusal: Refusal::IdTaken { .. }, .. }) => {
                            return Err(ChildError::IdTaken(error.to_string()));
                        }
                        Err(error) => return Err(ChildError::Refused(error.to_string())),
                    }
                }
            };

            tracing::debug!(child = id, error = reason, "start of a child has no outcome, trying again");
            tiebeam_world::sleep(RETRY_DELAY).await;
        }
    }

    async fn start_code(&self, workflows: &Workflows, id: &str, earliest_ms: i64) -> Result<Started, StartError> {
        let new = crate::NewInstance { id: id.to_owned(), definition: self.name.clone(), input: self.input.clone() };
        workflows.start_not_before(vec![new], earliest_ms).await.pop().expect("one result for each")
    }
}

/// Why a child can't be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChildError {
    #[error("{0}")]
    NotDeployed(String),
    #[error("{0}")]
    IdTaken(String),
    #[error("{0}")]
    Refused(String),
}

/// Reads a child, as often as it takes. Returns `None` if it was removed.
pub(crate) async fn details(workflows: &Workflows, id: &str) -> Option<InstanceDetails> {
    until_answered(id, || workflows.details(id)).await
}

/// Reads why a child didn't complete, as often as it takes.
pub(crate) async fn failure(workflows: &Workflows, child: &InstanceDetails) -> Failure {
    until_answered(&child.view.id, || workflows.failure(child)).await.unwrap_or_default()
}

async fn until_answered<T, F: Future<Output = Result<T, WorkflowsError>>>(id: &str, read: impl Fn() -> F) -> T {
    loop {
        match read().await {
            Ok(answer) => return answer,
            Err(error) => tracing::debug!(child = id, %error, "child can't be read, trying again"),
        }
        tiebeam_world::sleep(RETRY_DELAY).await;
    }
}

/// Waits until a child has ended. `started` is the result of its start. Returns `None` if the child was removed.
///
/// A child that had failed by `attempt_ms`, when its parent decided to try the step again, is retried. A later failure
/// is the outcome that an earlier run of the parent has missed. A stuck child hasn't ended: an operator has to retry or
/// resolve it.
pub(crate) async fn wait_for_end(
    workflows: &Workflows,
    id: &str,
    started: Started,
    attempt_ms: i64,
) -> Option<InstanceDetails> {
    let is_retried =
        started == Started::Before(Status::Failed) && details(workflows, id).await?.finished_ms <= attempt_ms;
    while is_retried && let Err(OperateError::Workflows(error)) = workflows.retry(id).await {
        tracing::debug!(child = id, %error, "retry of a child has no outcome, trying again");
        tiebeam_world::sleep(RETRY_DELAY).await;
    }

    loop {
        match workflows.wait(id, WAIT_TIMEOUT).await {
            Ok(Some(child)) if child.view.status.is_finished() => return Some(child),
            Ok(Some(child)) if child.view.status != Status::Stuck => {}
            Ok(None) => return None,
            Ok(Some(_)) => tiebeam_world::sleep(RETRY_DELAY).await,
            Err(error) => {
                tracing::debug!(child = id, %error, "status of a child can't be read, trying again");
                tiebeam_world::sleep(RETRY_DELAY).await;
            }
        }
    }
}
