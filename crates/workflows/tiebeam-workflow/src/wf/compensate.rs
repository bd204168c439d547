//! Runs the compensations of code that has failed or was cancelled.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use tiebeam_wire::ClusterVersion;

use super::run::Run;
use super::state::{Compensate, Failures, Outcome};
use crate::compensation::{self, Action};
use crate::event::{Event, StepId};
use crate::retry::StepError;

/// The number of failed attempts that are all recorded. Of later ones only the powers of two are, because a
/// compensation may fail for weeks.
const FIRST_FAILURES: u32 = 8;

/// A compensation has failed permanently or too often, which makes its instance stuck.
#[derive(Debug, thiserror::Error)]
#[error("compensation of {step} failed at attempt {attempt}: {error}")]
struct CompensationFailed {
    step: StepId,
    attempt: u32,
    error: StepError,
}

impl Run {
    /// Runs the remaining compensations. Returns whether there were any, now or in an earlier run.
    pub(super) async fn compensate(&self) -> bool {
        let due = {
            let mut state = self.state();
            state.end_code(true);
            state.to_compensate()
        };

        for (step, undo) in &due {
            let Some(undo) = undo else { continue };
            tracing::debug!(instance = self.id(), %step, "compensating a step");
            let ticket = self.state().push(Event::CompensationStarted { step: step.clone(), term: self.term });
            self.wait_until_durable(ticket).await;

            let skipped = pin!(self.take_request(step, Action::Skip));
            let undone = pin!(self.undo(step, undo));
            let Either::Right((outcome, _)) = select(skipped, undone).await else {
                tracing::debug!(instance = self.id(), %step, "an operator has skipped the compensation");
                continue;
            };
            if let Err(failed) = outcome {
                return self.halt(failed.to_string()).await;
            }
            self.state().push(Event::CompensationCompleted { step: step.clone() });
        }
        !due.is_empty()
    }

    /// Repeats a compensation until it succeeds. Returns the reason if it never will.
    async fn undo(&self, step: &StepId, Compensate { undo, retry }: &Compensate) -> Result<(), CompensationFailed> {
        let is_endless = retry.is_none();
        let retry = retry.unwrap_or_default();
        let key = self.key(step);

        let (result, failures) = self.recorded_for_undo(step);
        let mut failed = failures.count;
        if failed > 0 {
            self.pause_undo(step, self.remaining_pause(&retry, &key, failures)).await;
        }

        loop {
            let attempt = || tiebeam_world::timeout(retry.attempt_timeout, undo(key.clone(), result.as_deref()));
            let error = match self.attempt(attempt).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => StepError::Transient(format!("no outcome within {:?}", retry.attempt_timeout)),
            };

            failed = failed.saturating_add(1);
            let last = !is_endless && (matches!(error, StepError::Permanent(_)) || failed >= retry.attempts);
            let is_recorded = last || failed <= FIRST_FAILURES || failed.is_power_of_two();
            if is_recorded && self.cluster_version() >= ClusterVersion::V4 {
                self.state().push(compensation::failure(step, failed, &error, last));
            }

            if last {
                return Err(CompensationFailed { step: step.clone(), attempt: failed, error });
            }
            tracing::warn!(instance = self.id(), %step, failed, %error, "compensation failed, trying again");
            self.pause_undo(step, retry.pause(&key, failed)).await;
        }
    }

    /// Returns the result of `step`, and the failures of its compensation in earlier runs.
    fn recorded_for_undo(&self, step: &StepId) -> (Option<Bytes>, Failures) {
        let state = self.state();
        let result = match state.steps.get(step).and_then(|step_state| step_state.outcome.as_ref()) {
            Some(Outcome::Completed(result)) => Some(result.clone()),
            _ => None,
        };
        (result, state.undo_failures.get(step).copied().unwrap_or_default())
    }

    async fn pause_undo(&self, step: &StepId, pause: Duration) {
        // The pause ends either way.
        let _ = tiebeam_world::timeout(pause, self.take_request(step, Action::Retry)).await;
    }

    /// Waits until an operator asks for `action` on the compensation of `step`, and records that.
    async fn take_request(&self, step: &StepId, action: Action) {
        poll_fn(|cx| {
            let mut state = self.state();
            let Some((number, request)) = state.find_request(step, action) else {
                state.register_waker(cx.waker());
                return Poll::Pending;
            };
            state.push(request.to_event());
            state.take_message(number);
            Poll::Ready(())
        })
        .await;
    }
}
