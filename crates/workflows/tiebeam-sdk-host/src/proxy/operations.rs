//! Does the operations of a program's workflow with the engine's steps and waits.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, select};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tiebeam_durable::DurableActors;
use tiebeam_workflow::{ChildWorkflow, ForeignWf, Retry, StepCall, StepError, WorkflowError};

use super::actors;
use super::remote_run::RemoteRun;
use crate::connection::NoticeSink;
use crate::limits::STEP_LOSSES_MAX;
use crate::protocol::turns::{Action, AttemptReply, Outcome, Step, Undo};
use crate::protocol::{Request, checked_json};
use crate::suspects::Work;

/// What the operations of one run share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) wf: ForeignWf,
    pub(super) run: Arc<RemoteRun>,
    pub(super) actors: DurableActors,
}

/// A step whose attempts the program makes.
struct Attempted<'a> {
    work: Work,
    operation: u64,
    name: String,
    place: &'a str,
    time_limit: Duration,
}

impl Context {
    /// Returns the future of the operation `id`, which the code has asked for at `place`.
    pub(super) fn perform(self, id: u64, place: String, action: Action) -> BoxFuture<'static, Outcome> {
        match action {
            Action::Step(step) => async move { self.step(id, &place, step).await }.boxed(),
            Action::Call { call, undo, fingerprint } => async move {
                actors::call(&self.wf, &self.actors, &place, &fingerprint, call, undo).await.unwrap_or_else(failure)
            }
            .boxed(),
            Action::Child { workflow, is_definition, input, fingerprint } => {
                let child = if is_definition { ChildWorkflow::deployed } else { ChildWorkflow::registered };
                let child = child(workflow, input.to_string());
                async move { self.read_result(self.wf.child(child, fingerprint.get(), &place).await, &place).await }
                    .boxed()
            }
            Action::Receive { signal, within_ms } => {
                async move { self.receive(id, &place, &signal, within_ms).await }.boxed()
            }

            Action::Sleep { ms } => {
                async move { self.wf.wf().sleep(Duration::from_millis(ms)).await }.map(value).boxed()
            }
            Action::SleepUntil { at_ms } => async move { self.wf.sleep_until(at_ms, &place).await }.map(value).boxed(),
            Action::Now {} => async move {
                value(self.wf.wf().now().await.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
            }
            .boxed(),

            Action::Emit { event } => {
                async move { self.wf.wf().emit(&event).await.map_or_else(failure, value) }.boxed()
            }
            Action::Answer { name, value: answer } => {
                async move { self.wf.wf().set_query_result(&name, answer.to_string()).await }.map(value).boxed()
            }
            Action::Attribute { name, value: text } => {
                async move { self.wf.wf().set_attribute(&name, text).await.map_or_else(failure, value) }.boxed()
            }
            Action::Notify { .. } | Action::Patch { .. } => unreachable!("the proxy does these within their turn"),
        }
    }

    async fn step(&self, operation: u64, place: &str, Step { name, input, retry, undo }: Step) -> Outcome {
        let work = Work::Step(self.wf.wf().id().to_owned(), operation);
        let pause = self.run.admission().pause_before(&work);
        let retry = retry.map(Retry::from).unwrap_or_default();
        let mut step =
            self.wf.step(&name, input.get(), place).retry(retry.attempt_timeout(retry.attempt_timeout + pause));
        drop(input);
        if let Some(undo) = undo {
            step = self.with_compensation(step, &work, operation, undo);
        }

        let attempted = Attempted { work, operation, name, place, time_limit: retry.attempt_timeout };
        let mut pause = Some(pause).filter(|pause| !pause.is_zero());
        let result = step.run(|call| self.attempt(&attempted, call, pause.take())).await;
        self.read_result(result, place).await
    }

    async fn attempt(&self, step: &Attempted<'_>, call: StepCall, pause: Option<Duration>) -> Result<Bytes, StepError> {
        let Attempted { work, operation, name, place, time_limit } = step;
        if self.run.admission().take_failure(work) {
            let details =
                format!("{STEP_LOSSES_MAX} times during the step {name} at {place}; hint: see the program's log");
            return self.wf.refuse_deadly_code(&details).await;
        }
        if let Some(pause) = pause {
            tracing::warn!(
                instance = self.wf.wf().id(),
                step = name,
                ?pause,
                "programs keep ending during a step, so it waits"
            );
            tiebeam_world::sleep(pause).await;
        }

        let wf = self.wf.wf().clone();
        let notices: NoticeSink = Arc::new(move |notice| wf.notify(notice));
        let request =
            Request::Attempt { run: self.run.number(), operation: *operation, key: &call.key, attempt: call.attempt };
        match self.run.attempt(work, &request, notices, *time_limit).await {
            AttemptReply::Value(result) => Ok(result.to_string().into()),
            AttemptReply::Transient(error) => Err(StepError::Transient(error)),
            AttemptReply::Permanent(error) => Err(StepError::Permanent(error)),
            AttemptReply::Unrecordable(why) => {
                self.wf.halt(format!("result of {name} at {place} can't be recorded: {why}")).await
            }
        }
    }

    fn with_compensation(
        &self,
        step: tiebeam_workflow::Step,
        work: &Work,
        operation: u64,
        undo: Undo,
    ) -> tiebeam_workflow::Step {
        let retry = undo.retry.map(Retry::from);
        let time_limit = retry.unwrap_or_default().attempt_timeout;
        // The engine's run keeps this closure, so it must not keep that run, as `self.wf` does.
        let run = Arc::clone(&self.run);
        let work = work.clone();

        ForeignWf::compensate(step, retry, move |key, result| {
            let run = Arc::clone(&run);
            let work = work.clone();
            Box::pin(async move {
                if run.admission().take_failure(&work) {
                    return Err(StepError::Transient(format!("programs have ended {STEP_LOSSES_MAX} times during it")));
                }
                let pause = run.admission().pause_before(&work).min(time_limit / 2);
                if !pause.is_zero() {
                    tiebeam_world::sleep(pause).await;
                }

                let result = result.as_deref().and_then(|result| checked_json(result).ok());
                let request = Request::Undo { run: run.number(), operation, key: &key, result };
                match run.attempt(&work, &request, Arc::new(|_| {}), time_limit).await {
                    AttemptReply::Value(_) | AttemptReply::Unrecordable(_) => Ok(()),
                    AttemptReply::Transient(error) => Err(StepError::Transient(error)),
                    AttemptReply::Permanent(error) => Err(StepError::Permanent(error)),
                }
            })
        })
    }

    async fn receive(&self, operation: u64, place: &str, signal: &str, within_ms: Option<u64>) -> Outcome {
        let check = |payload: Bytes| self.check_payload(operation, payload).boxed();
        let received = pin!(self.wf.receive(signal, &check));
        let Some(within_ms) = within_ms else { return self.read_result(Ok(received.await), place).await };

        match select(received, pin!(self.wf.wf().sleep(Duration::from_millis(within_ms)))).await {
            Either::Left((payload, _)) => self.read_result(Ok(payload), place).await,
            Either::Right(_) => Outcome::TimedOut {},
        }
    }

    async fn check_payload(&self, operation: u64, payload: Bytes) -> Option<String> {
        match checked_json(&payload) {
            Ok(payload) => self.run.check(&self.wf, operation, payload).await,
            Err(error) => Some(error.to_string()),
        }
    }

    async fn read_result(&self, result: Result<Bytes, WorkflowError>, place: &str) -> Outcome {
        let error = match result.as_deref().map(checked_json) {
            Ok(Ok(json)) => return Outcome::Value(json.to_owned()),
            Ok(Err(error)) => error,
            Err(error) => return failure(error.clone()),
        };
        self.wf.refuse_result(&format!("the operation at {place} isn't JSON: {error}")).await
    }
}

fn value(value: impl Serialize) -> Outcome {
    Outcome::Value(to_raw_value(&value).unwrap_or_else(|_| RawValue::NULL.to_owned()))
}

fn failure(error: WorkflowError) -> Outcome {
    match error {
        WorkflowError::Step { step, attempts, error } => Outcome::Failed { step, attempts, error: error.to_string() },
        other => Outcome::Failed { step: String::new(), attempts: 0, error: other.to_string() },
    }
}
