//! Runs one step of workflow code, or returns its result from the journal.
//!
//! [`Step::run`] first *claims* the step: the [`Run`] looks it up in the journal by its name and occurrence. A recorded
//! outcome is returned as it is. Otherwise the step waits until the events before it are committed, and makes attempts
//! until one succeeds or none is left.
//!
//! This file writes nothing itself. It adds events to the buffer of the run, and `drive.rs` proposes them. A *ticket*
//! is the number of events that the journal must have before something may begin.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::ClusterVersion;

use super::order::Origin;
use super::result;
use super::run::Run;
use super::state::{Claim, Compensate, StepDeclaration, StepKind, Undoing};
use crate::event::StepId;
use crate::limits::{CAUSE_BYTES_MAX, ERROR_BYTES_MAX, STEP_BYTES_MAX, truncate_to};
use crate::retry::{Retry, StepError, WorkflowError};

/// One attempt of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepCall {
    /// The idempotency key, `<instance>/<step>/<occurrence>`, which is the same for all attempts on all nodes.
    /// After the instance has continued as new, the last part is `<run>.<occurrence>`.
    pub key: String,
    /// The number of the attempt, from 1. If a node dies during an attempt, the next node repeats it with the same
    /// number.
    pub attempt: u32,
}

/// A step that isn't running yet. Run it with [`Step::run`].
#[must_use = "a step does nothing until it is run"]
pub struct Step {
    run: Arc<Run>,
    name: String,
    retry: Retry,
    /// Recorded with the start of the step, so that a replay notices changed code.
    args: Bytes,
    compensation: Option<Compensate>,
}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("name", &self.name).field("retry", &self.retry).finish_non_exhaustive()
    }
}

impl Step {
    pub(super) fn new(run: Arc<Run>, name: String) -> Self {
        Self { run, name, retry: Retry::default(), args: Bytes::new(), compensation: None }
    }

    /// Sets when the step is retried.
    pub const fn retry(mut self, retry: Retry) -> Self {
        self.retry = retry;
        self
    }

    /// Records `args` with the step. Replay checks that they are unchanged.
    pub fn args(mut self, args: impl Into<Bytes>) -> Self {
        self.args = args.into();
        self
    }

    /// Declares a compensation, which undoes the step. `undo` gets the step's idempotency key; append `/undo` for a
    /// key of its own.
    ///
    /// The compensation runs if the workflow fails after the step completed **or may have had an effect**, because an
    /// attempt failed transiently or a node died during one. So it must be harmless if the step had no effect.
    /// Compensations run one after the other, in reverse order of their steps. Each is repeated until it succeeds,
    /// whatever its error, so their effects happen at least once, too.
    pub fn compensate<C, F>(self, undo: C) -> Self
    where
        C: Fn(String) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), StepError>> + Send + 'static,
    {
        self.compensated_by(None, move |key, _| Box::pin(undo(key)))
    }

    /// As [`Step::compensate`], but limits the attempts by `retry`.
    ///
    /// A compensation that fails permanently, or too often, makes the instance stuck: it is a dead letter. A retry of
    /// the instance continues with this compensation.
    pub fn compensate_with<C, F>(self, retry: Retry, undo: C) -> Self
    where
        C: Fn(String) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), StepError>> + Send + 'static,
    {
        self.compensated_by(Some(retry), move |key, _| Box::pin(undo(key)))
    }

    /// Declares a compensation that gets the key and the recorded result.
    pub(super) fn compensated_by(
        mut self,
        retry: Option<Retry>,
        undo: impl Fn(String, Option<&[u8]>) -> Undoing + Send + Sync + 'static,
    ) -> Self {
        self.compensation = Some(Compensate { undo: Arc::new(undo), retry });
        self
    }

    /// Runs the step and returns its result. If the result is recorded already, returns it without running `work`.
    ///
    /// The result is at most [`STEP_BYTES_MAX`] bytes encoded; a larger one makes the instance stuck. So does a
    /// panic. It is recorded with the names of its fields, so its type may change as far as serde can still read it.
    ///
    /// Dropping the future stops the attempt in progress; the step then counts as one whose outcome is unknown.
    ///
    /// # Errors
    /// [`WorkflowError::Step`] if it failed permanently or its attempts are exhausted; the same on every replay.
    pub async fn run<T, W, F>(self, work: W) -> Result<T, WorkflowError>
    where
        T: Serialize + DeserializeOwned,
        W: FnMut(StepCall) -> F,
        F: Future<Output = Result<T, StepError>>,
    {
        let declared = StepDeclaration { kind: StepKind::Work, compensation: self.compensation, args: self.args };
        let (step, claim) = self.run.claim(self.name, declared);
        // Concurrent steps get their recorded outcomes in the order of the first run.
        self.run.wait_for_turn(&step, Origin::Journal).await;

        match claim {
            Claim::Completed(recorded) => match result::decode(&recorded) {
                Ok(value) => Ok(value),
                Err(error) => {
                    let reason = format!("recorded result of {step} doesn't fit the code: {error}");
                    self.run.halt(reason).await
                }
            },
            Claim::Failed { attempts, error } => Err(WorkflowError::Step { step: step.to_string(), attempts, error }),
            // The run is ending or the instance is stuck, so the code must not continue.
            Claim::Halted => std::future::pending().await,
            Claim::Started { failures, mut ticket, restart } => {
                let _working = self.run.begin_attempt();
                if let Some(start) = restart {
                    // An earlier run has left the step unfinished. A new start fences its late records.

                    ticket = self.run.restart(*start).await;
                }
                self.run.wait_until_durable(ticket).await;

                // An earlier run may have been in the pause after a failed attempt.
                if failures.count > 0 {
                    let pause = self.run.remaining_pause(&self.retry, &self.run.key(&step), failures);
                    tiebeam_world::sleep(pause).await;
                }
                attempt_until_outcome(&self.run, step, self.retry, failures.count, work).await
            }
        }
    }
}

/// Repeats the attempts until one ends the step. `failed` is the number of those that earlier runs have recorded.
async fn attempt_until_outcome<T, W, F>(
    run: &Run,
    step: StepId,
    retry: Retry,
    mut failed: u32,
    mut work: W,
) -> Result<T, WorkflowError>
where
    T: Serialize + DeserializeOwned,
    W: FnMut(StepCall) -> F,
    F: Future<Output = Result<T, StepError>>,
{
    loop {
        let attempt = failed.saturating_add(1);
        let call = StepCall { key: run.key(&step), attempt };
        let error = match run.attempt(|| tiebeam_world::timeout(retry.attempt_timeout, work(call))).await {
            Ok(Ok(value)) => return complete(run, step, attempt, value).await,
            Ok(Err(error)) => recordable(error, run.cluster_version()),
            Err(_) => StepError::Transient(format!("no outcome within {:?}", retry.attempt_timeout)),
        };

        let is_last = matches!(error, StepError::Permanent(_)) || attempt >= retry.attempts;
        if is_last {
            run.wait_for_turn(&step, Origin::ThisRun).await;
            run.record_failure(&step, attempt, &error, is_last);
            return Err(WorkflowError::Step { step: step.to_string(), attempts: attempt, error });
        }

        let ticket = run.record_failure(&step, attempt, &error, is_last);
        failed = attempt;
        tiebeam_world::sleep(retry.pause(&run.key(&step), failed)).await;
        // The next attempt must not begin before the failure is durable. Otherwise another node could use the same
        // attempt number again.
        run.wait_until_durable(ticket).await;
    }
}

/// Shortens an error to what the journal takes, because the code must see the same text now and in each replay.
fn recordable(error: StepError, version: ClusterVersion) -> StepError {
    let bytes_max = if version >= ClusterVersion::V4 { CAUSE_BYTES_MAX } else { ERROR_BYTES_MAX };
    match error {
        StepError::Transient(text) => StepError::Transient(truncate_to(text, bytes_max)),
        StepError::Permanent(text) => StepError::Permanent(truncate_to(text, bytes_max)),
    }
}

/// Records the result of a step and returns it. A result that the journal can't take makes the instance stuck.
///
/// This doesn't wait for the commit: the next step does, before it begins.
async fn complete<T: Serialize + DeserializeOwned>(
    run: &Run,
    step: StepId,
    attempt: u32,
    value: T,
) -> Result<T, WorkflowError> {
    let result = match result::encode(&value, run.cluster_version()) {
        Ok(result) => result,
        Err(error) => return run.halt(format!("result of {step} can't be recorded: {error}")).await,
    };
    if result.len() > STEP_BYTES_MAX {
        let size = result.len();
        return run.halt(format!("result of {step} has {size} bytes, more than the limit of {STEP_BYTES_MAX}")).await;
    }

    run.wait_for_turn(&step, Origin::ThisRun).await;
    run.record_completion(step, attempt, result.into());
    Ok(value)
}
