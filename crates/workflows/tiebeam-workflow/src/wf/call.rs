//! Steps whose work returns ordinary errors, and whose compensations get their results.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::step::{Step, StepCall};
use super::{Wf, result};
use crate::retry::{AttemptError, Retry, StepError, WorkflowError};

type Running<'a, T> = BoxFuture<'a, Result<T, WorkflowError>>;
type Start<'a, T> = Box<dyn FnOnce(Step) -> Running<'a, T> + Send + 'a>;

/// A step with its work: the future that [`Wf::call_with`] returns. Its methods panic once it has been polled.
#[must_use = "a step does nothing until it is awaited"]
pub struct TypedStep<'a, T> {
    planned: Option<(Step, Start<'a, T>)>,
    running: Option<Running<'a, T>>,
}

/// The argument of a compensation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Undo<T> {
    /// The idempotency key of the step, which identifies the effect to undo.
    pub key: String,
    /// The idempotency key for the compensation's own request: `key` followed by `/undo`. A receiver would take a
    /// request with the step's key for a repetition of the step.
    pub own_key: String,
    /// The result of the step. It is `None` if the step may have had an effect without returning one, or if the
    /// recorded result no longer fits its type. Then only `key` identifies the effect.
    pub result: Option<T>,
}

impl Wf {
    /// Describes a step without a fingerprint.
    pub(crate) fn typed_step<'a, T, W, F>(&self, name: &str, work: W) -> TypedStep<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'a,
        W: FnOnce(StepCall) -> F + Clone + Send + 'a,
        F: Future<Output = Result<T, AttemptError>> + Send + 'a,
    {
        let start = |step: Step| step.run(move |call| work.clone()(call).map_err(AttemptError::into_inner)).boxed();
        TypedStep { planned: Some((self.new_step(name), Box::new(start))), running: None }
    }

    /// Runs `work` with `input` as the step `name`, and records its result. A replay returns that result without
    /// running `work`. Each attempt calls a clone of `work`.
    ///
    /// The step also records a fingerprint of `input`. If a replay comes to the step with another input, the instance is
    /// stuck instead of getting a result that belongs to the first input. A replay can't see what `work` captures, so
    /// put every value that decides the step's effect into `input`, and pass `()` if there is none. The fingerprint
    /// ignores the order of maps and hash sets, and fields that are `None`.
    ///
    /// The result is at most 256 KiB encoded; a larger one makes the
    /// instance stuck. So does a panic. Its type may change as far as serde can still read the recorded result.
    ///
    /// Dropping the future stops the attempt in progress; the step then counts as one whose outcome is unknown.
    ///
    /// # Errors
    /// Within `work`, `?` takes any error, and the step is then retried; see [`AttemptError`] for errors that are final.
    /// If `work` only calls a function with another error type, write `Ok(charge(order).await?)`.
    /// A step that has failed permanently or too often returns [`WorkflowError::Step`], the same on every replay.
    ///
    /// # Examples
    /// ```
    /// # use tiebeam_workflow::{Retry, Wf, WorkflowError};
    /// # async fn hold(key: &str, flight: &str) -> std::io::Result<u32> { Ok(7) }
    /// # async fn release(key: &str, seat: Option<u32>) -> std::io::Result<()> { Ok(()) }
    /// # async fn order(wf: Wf, flight: String) -> Result<(), WorkflowError> {
    /// let seat = wf
    ///     .call_with("hold", &flight, async |call, flight| Ok(hold(&call.key, flight).await?))
    ///     .retry(Retry::attempts(3))
    ///     .compensate(async |undo| Ok(release(&undo.own_key, undo.result).await?))
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A step in a loop gets the loop's entry as its input:
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// # use tiebeam_workflow::{Wf, WorkflowError};
    /// # async fn pay(key: &str, name: &str, cents: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn payroll(wf: Wf, wages: BTreeMap<String, u64>) -> Result<(), WorkflowError> {
    /// for wage in &wages {
    ///     wf.call_with("pay", wage, async |call, (name, cents)| Ok(pay(&call.key, name, *cents).await?)).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn call_with<'a, I, T, W, F>(&self, name: &str, input: I, work: W) -> TypedStep<'a, T>
    where
        I: Serialize + Clone + Send + 'a,
        T: Serialize + DeserializeOwned + Send + 'a,
        W: FnOnce(StepCall, I) -> F + Clone + Send + 'a,
        F: Future<Output = Result<T, AttemptError>> + Send + 'a,
    {
        let args = self.fingerprint(name, &input);
        self.typed_step(name, move |call| work(call, input)).change(|step| step.args(args))
    }
}

impl<T: DeserializeOwned> TypedStep<'_, T> {
    /// Sets when the step is retried.
    pub fn retry(self, retry: Retry) -> Self {
        self.change(|step| step.retry(retry))
    }

    /// Declares a compensation, which undoes the step. It runs after the workflow function has ended, so it must own
    /// what it uses.
    ///
    /// The compensation runs if the workflow fails after the step completed **or may have had an effect**, because an
    /// attempt failed transiently or a node died during one. So it must be harmless if the step had no effect.
    /// Compensations run one after the other, in reverse order of their steps. Each is repeated until it succeeds,
    /// whatever its error, so their effects happen at least once, too.
    ///
    /// ```
    /// # use tiebeam_workflow::{Wf, WorkflowError};
    /// # async fn hold(flight: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn release(flight: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn order(wf: Wf, flight: String) -> Result<(), WorkflowError> {
    /// let held = flight.clone();
    /// wf.call_with("hold", &flight, async |_, flight| Ok(hold(flight).await?))
    ///     .compensate(async move |_| Ok(release(&held).await?))
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn compensate<C, F>(self, undo: C) -> Self
    where
        C: FnOnce(Undo<T>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), AttemptError>> + Send + 'static,
    {
        self.compensated_by(None, undo)
    }

    /// As [`TypedStep::compensate`], but limits the attempts by `retry`.
    ///
    /// A compensation that fails permanently, or too often, makes the instance stuck: it is a dead letter. A retry of
    /// the instance continues with this compensation.
    pub fn compensate_with<C, F>(self, retry: Retry, undo: C) -> Self
    where
        C: FnOnce(Undo<T>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), AttemptError>> + Send + 'static,
    {
        self.compensated_by(Some(retry), undo)
    }

    fn compensated_by<C, F>(self, retry: Option<Retry>, undo: C) -> Self
    where
        C: FnOnce(Undo<T>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), AttemptError>> + Send + 'static,
    {
        let undo = move |key: String, recorded: Option<&[u8]>| -> BoxFuture<'static, Result<(), StepError>> {
            let result = recorded.and_then(|recorded| result::decode(recorded).ok());
            let own_key = format!("{key}/undo");
            undo.clone()(Undo { key, own_key, result }).map_err(AttemptError::into_inner).boxed()
        };
        self.change(|step| step.compensated_by(retry, undo))
    }

    fn change(self, change: impl FnOnce(Step) -> Step) -> Self {
        let (step, start) = self.planned.expect("a step is configured before it is polled");
        Self { planned: Some((change(step), start)), running: None }
    }
}

impl<T> Future for TypedStep<'_, T> {
    type Output = Result<T, WorkflowError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some((step, start)) = self.planned.take() {
            self.running = Some(start(step));
        }
        self.running.as_mut().expect("the first poll starts the step").poll_unpin(cx)
    }
}

impl<T> fmt::Debug for TypedStep<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = self.planned.as_ref().map(|(step, _)| step);
        f.debug_struct("TypedStep").field("step", &step).finish_non_exhaustive()
    }
}
