//! Workflows that other workflows start.
//!
//! The parent answers for its children. A child's failure becomes the parent's, so the child is no dead letter. A parent
//! that tries again continues the children that didn't complete, and a replacement replaces them.

use std::time::Duration;

use bytes::Bytes;

use crate::client::replace::{Successor, successor_id};
use crate::client::{
    OperateError, ReplacementKeys, StartDeployedError, StartError, Started, Workflows, WorkflowsError,
};
use crate::command::Refusal;
use crate::failure::Failure;
use crate::published::Selection;
use crate::query::{InstanceDetails, Status};
use crate::search::Attributes;

/// How long one request waits for the end of an instance, before it is repeated. The end itself is noticed at once.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The pause after a partition didn't answer, and before the status of a stuck child is read again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a parent waits for the end of a child that it has cancelled, to resolve it if it fails instead.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(60);

/// The id of a parent is between these two in the reason with which it cancels a child.
const CANCEL_PREFIX: &str = "workflow ";
const CANCEL_SUFFIX: &str = " doesn't wait for it any more";

/// The id of a parent follows this in the note with which it resolves a child.
const RESOLUTION_PREFIX: &str = "left to its parent ";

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

/// The instance that needs a child.
pub(crate) struct Parent<'a> {
    pub(crate) workflows: &'a Workflows,
    pub(crate) id: &'a str,
    /// The recorded start of the child is not before this time.
    pub(crate) earliest_ms: i64,
    /// When the parent last decided to try the step.
    pub(crate) attempt_ms: i64,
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

    /// Runs the selected version of a deployed definition instead. Code has no versions.
    pub(crate) fn select(self, Selection { version, attributes }: Selection) -> Self {
        match self.origin {
            Origin::Code => self,
            Origin::Deployed { .. } => Self { origin: Origin::Deployed { version }, attributes, ..self },
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn input(&self) -> &Bytes {
        &self.input
    }

    /// Starts the child as `id` unless it exists, and returns the instance to wait for.
    ///
    /// `earlier` is a child that has begun this work. If it completes with the same input, it is that instance.
    /// Otherwise the new child replaces it.
    pub(crate) async fn start(
        &self,
        parent: &Parent<'_>,
        id: &str,
        earlier: Option<&str>,
    ) -> Result<(String, Started), ChildError> {
        let workflows = parent.workflows;
        if let Some(earlier) = earlier
            && details(workflows, id).await.is_none()
            && let Some(first) = details(workflows, earlier).await
            && let Some(newest) = wait_until_stopped(parent, &newest(workflows, earlier).await).await
        {
            // An operator may have corrected the input of the child.
            let has_input = !first.has_history || first.input == self.input || newest.input == self.input;
            let status = newest.view.status;
            if status == Status::Completed && has_input {
                tracing::debug!(child = newest.view.id, parent = parent.id, "earlier child has completed the work");
                return Ok((newest.view.id, Started::Before(status)));
            }

            return match self.replace(parent, &newest, id).await {
                Ok(started) => Ok((id.to_owned(), started)),
                Err(error) if error.lacks_keys() && has_input => {
                    tracing::info!(child = newest.view.id, %error, "child continues with its old version, to keep its keys");
                    Ok((newest.view.id, Started::Before(status)))
                }
                Err(error) => Err(ChildError::Refused(error.to_string())),
            };
        }

        Ok((id.to_owned(), self.start_anew(workflows, id, parent.earliest_ms).await?))
    }

    /// Starts the child as `id` unless it exists, and repeats that until the outcome is known. Its recorded start is
    /// not before `earliest_ms`.
    async fn start_anew(&self, workflows: &Workflows, id: &str, earliest_ms: i64) -> Result<Started, ChildError> {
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

    /// Starts the child as `id` in place of `old`, with the keys of `old`.
    async fn replace(&self, parent: &Parent<'_>, old: &InstanceDetails, id: &str) -> Result<Started, OperateError> {
        let version = match self.origin {
            Origin::Deployed { version } => version,
            Origin::Code => None,
        };
        let start = |keys| {
            let selection = Selection { version, attributes: self.attributes.clone() };
            let input = self.input.clone();
            let successor = Successor { id: id.to_owned(), input, keys, selection, earliest_ms: parent.earliest_ms };
            parent.workflows.start_successor(old, successor)
        };

        let replaced = match until_decided(id, || start(ReplacementKeys::Inherited)).await {
            Err(error) if error.lacks_keys() && !until_answered(id, || parent.workflows.has_version_5(id)).await => {
                tracing::warn!(child = old.view.id, "child gets new idempotency keys until the upgrade is finalized");
                until_decided(id, || start(ReplacementKeys::New)).await
            }
            replaced => replaced,
        };
        Ok(replaced?.started)
    }

    /// Waits until the child `id` has ended. `started` is the result of its start. Returns `None` if it was removed.
    ///
    /// A child is continued if it had ended without success when its parent decided to try the step again, or if the
    /// parent has cancelled it. A later failure is the outcome, which an earlier run of the parent may have missed. A
    /// stuck child hasn't ended: an operator has to retry or resolve it.
    pub(crate) async fn wait_for_end(
        &self,
        parent: &Parent<'_>,
        id: &str,
        started: Started,
    ) -> Option<InstanceDetails> {
        let workflows = parent.workflows;
        let mut id = id.to_owned();
        let mut may_predate_attempt = matches!(started, Started::Before(_));
        loop {
            let child = wait_until_stopped(parent, &id).await?;
            match child.view.status {
                Status::Completed => return Some(child),
                Status::Stuck => {
                    tiebeam_world::sleep(RETRY_DELAY).await;
                    continue;
                }
                _ => {}
            }

            if let Some(replacement) = until_answered(&id, || workflows.replacement_of(&id)).await {
                id = replacement;
                continue;
            }

            // The request to cancel may arrive after the parent was retried.
            let was_abandoned = child.view.was_cancelled() && child.view.error.ends_with(&cancel_reason(parent.id));
            let predates_attempt = may_predate_attempt && child.finished_ms <= parent.attempt_ms;
            may_predate_attempt = false;
            if !(was_abandoned || predates_attempt) || !self.revive(parent, &child).await {
                resolve_failure(workflows, &child, parent.id).await;
                return Some(child);
            }
        }
    }

    /// Continues the work of a child that has ended without success. Returns false if that is impossible.
    async fn revive(&self, parent: &Parent<'_>, child: &InstanceDetails) -> bool {
        let workflows = parent.workflows;
        let id = &child.view.id;
        let revived = match child.view.status {
            Status::Cancelled if tiebeam_world::mutation("leave-children-cancelled") => return false,
            Status::Cancelled => until_decided(id, || workflows.revive(child)).await,
            // Its effects were undone, so the work begins again.
            Status::Compensated if until_answered(id, || workflows.has_version_5(id)).await => {
                self.replace(parent, child, &successor_id(id)).await.map(drop)
            }
            _ => until_decided(id, || workflows.retry(id)).await,
        };

        match revived {
            // An operator or an earlier proposal may have been faster.
            Err(OperateError::Status { status, .. }) if status != child.view.status => true,
            Err(error) => {
                tracing::warn!(child = id, parent = parent.id, %error, "child can't be revived, so its task fails");
                false
            }
            Ok(()) => {
                tracing::debug!(child = id, parent = parent.id, status = child.view.status.as_str(), "child revived");
                true
            }
        }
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

/// Repeats an operation on a child until it has succeeded or is refused for good.
async fn until_decided<T, F: Future<Output = Result<T, OperateError>>>(
    id: &str,
    operate: impl Fn() -> F,
) -> Result<T, OperateError> {
    loop {
        match operate().await {
            Err(error) if error.is_retryable() || matches!(error, OperateError::Workflows(_)) => {
                tracing::debug!(child = id, %error, "operation on a child has no outcome, trying again");
            }
            decided => return decided,
        }
        tiebeam_world::sleep(RETRY_DELAY).await;
    }
}

/// Returns the last instance in the line of replacements that begins with `id`.
async fn newest(workflows: &Workflows, id: &str) -> String {
    until_answered(id, || workflows.newest_replacement(id)).await
}

/// Waits until a child has ended or is stuck. Returns `None` if it was removed.
async fn wait_until_stopped(parent: &Parent<'_>, id: &str) -> Option<InstanceDetails> {
    let workflows = parent.workflows;
    loop {
        let mut child = until_answered(id, || workflows.wait(id, WAIT_TIMEOUT)).await?;
        if child.view.status != Status::Completed {
            // A replica that lags behind may have answered with the end from before a revival.
            child = details(workflows, id).await?;
        }
        if !child.view.status.is_finished() {
            workflows.note_stuck_child(parent.id, id).await;
        }
        if child.view.status.is_finished() || child.view.status == Status::Stuck {
            return Some(child);
        }
    }
}

/// Cancels the child `id`, which the instance `parent` no longer needs.
pub(crate) async fn abandon(workflows: Workflows, id: String, parent: String) {
    let reason = cancel_reason(&parent);
    let mut id = id;
    let mut cancelled = workflows.cancel_itself(&id, &reason).await;
    if matches!(cancelled, Err(OperateError::Status { .. })) {
        id = newest(&workflows, &id).await;
        cancelled = workflows.cancel_itself(&id, &reason).await;
    }
    if let Err(error) = cancelled {
        tracing::debug!(child = id, %error, "child not cancelled");
    }

    // It may fail before it reads the request.
    if let Ok(Some(child)) = workflows.wait(&id, CANCEL_TIMEOUT).await {
        resolve_failure(&workflows, &child, &parent).await;
        if child.view.status == Status::Stuck {
            workflows.forget_stuck_child(&parent).await;
        }
    }
}

fn cancel_reason(parent: &str) -> String {
    format!("{CANCEL_PREFIX}{parent}{CANCEL_SUFFIX}")
}

/// Returns the parent that has cancelled `child`, or has taken over its failure.
pub(crate) fn responsible_parent(child: &InstanceDetails) -> Option<&str> {
    let resolved_by = child.resolution.as_deref().and_then(|note| note.strip_prefix(RESOLUTION_PREFIX));
    resolved_by.or_else(|| Some(child.view.error.strip_suffix(CANCEL_SUFFIX)?.split_once(CANCEL_PREFIX)?.1))
}

/// Takes a child off the dead letters if it has failed. If the failure matters, the parent becomes one.
async fn resolve_failure(workflows: &Workflows, child: &InstanceDetails, parent: &str) {
    if child.view.status != Status::Failed || child.resolution.is_some() {
        return;
    }

    let id = &child.view.id;
    let note = format!("{RESOLUTION_PREFIX}{parent}");
    if let Err(error) = until_decided(id, || workflows.resolve(id, &note)).await {
        tracing::debug!(child = id, %error, "failed child not resolved");
    }
}
