//! Starts an instance, with types or with bytes.

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_world::error_chain;

use super::handle::{ResultError, WorkflowHandle};
use super::json;
use super::names::{Signal, Workflow};
use crate::client::{NewInstance, StartDeployedError, StartError, StartSignal, Started, WorkflowKind, Workflows};

impl Workflows {
    /// Starts an instance and waits until that is durable. There are two forms:
    ///
    /// | Call | Returns |
    /// |---|---|
    /// | `start(&ORDER, id, &order)`, with a [`Workflow`] and its input | a [`WorkflowHandle`] |
    /// | `start(id, "order", bytes)`, with the name of registered code | [`Started`] |
    ///
    /// This is idempotent: an instance with this id is started at most once, however often this is called.
    /// An id that an instance of another workflow has is refused.
    ///
    /// # Errors
    /// [`StartError`]; [`StartError::is_retryable`] says whether another try can help.
    pub fn start<'a, T, I, P>(
        &'a self,
        workflow_or_id: &T,
        id_or_name: &str,
        input: I,
    ) -> BoxFuture<'a, Result<T::Output, StartError>>
    where
        T: StartTarget<I, P> + ?Sized,
    {
        workflow_or_id.start_with(self, id_or_name, input)
    }

    /// As [`Workflows::start`] and then [`WorkflowHandle::result`]. From cluster version 5 on, that takes one round
    /// trip to the cores if the instance ends within a second.
    ///
    /// # Errors
    /// The outer error is that of the start, and the inner one that of the result.
    pub async fn start_and_wait<I: Serialize, O: DeserializeOwned>(
        &self,
        workflow: &Workflow<I, O>,
        id: &str,
        input: &I,
    ) -> Result<Result<O, ResultError>, StartError> {
        tiebeam_world::consume_budget().await;
        let invalid =
            |why| StartError::Invalid { id: id.to_owned(), reason: format!("input can't be written as JSON: {why}") };
        let input = json::encode(input).map_err(invalid)?;

        let outcome = if workflow.is_deployed() {
            let outcome = self.start_deployed_at_leader(id, workflow.name(), None, input, Duration::MAX).await;
            outcome.map_err(|error| start_error(id.to_owned(), error))?
        } else {
            self.start_code_at_leader(id, workflow.name(), input, Duration::MAX).await?
        };

        let handle = self.handle(workflow, id);
        Ok(match outcome.finished {
            Some(details) => handle.result_of(details),
            None => handle.result().await,
        })
    }

    /// Sends `signal` to the instance `id`, and waits until that is durable. If there is no such instance, the same
    /// commit starts it with `input`. Signals of one name with the same `idempotency_key` count once.
    ///
    /// # Errors
    /// [`StartError`]; a finished instance refuses the signal. This needs cluster version 4.
    pub async fn signal_with_start<I: Serialize, O, T: Serialize>(
        &self,
        workflow: &Workflow<I, O>,
        id: &str,
        input: &I,
        signal: &Signal<T>,
        payload: &T,
        idempotency_key: Option<&str>,
    ) -> Result<WorkflowHandle<O>, StartError> {
        tiebeam_world::consume_budget().await;
        let invalid = |what: &str, why: String| StartError::Invalid {
            id: id.to_owned(),
            reason: format!("{what} can't be written as JSON: {why}"),
        };
        let input = json::encode(input).map_err(|why| invalid("input", why))?;
        let payload = json::encode(payload).map_err(|why| invalid("payload", why))?;
        let kind = if workflow.is_deployed() { WorkflowKind::Deployed } else { WorkflowKind::Code };
        let new = NewInstance { id: id.to_owned(), definition: workflow.name().to_owned(), input };
        let sent = self.signal_with_start_untyped(kind, new, StartSignal::new(signal.name(), payload, idempotency_key));
        let (started, _) = sent.await.map_err(|error| start_error(id.to_owned(), error))?;
        let mut handle = self.handle(workflow, id);
        handle.started = Some(started);
        Ok(handle)
    }

    async fn start_one(&self, new: NewInstance) -> Result<Started, StartError> {
        let results = self.start_in_partition(self.partition_of(&new.id), vec![(0, new)], i64::MIN).await;
        let (_, result) = results.into_iter().next().expect("one result for each");
        result
    }
}

/// The first argument of [`Workflows::start`]: a [`Workflow`], the id as text, or a type that dereferences to either.
///
/// The compiler infers `Path`, which only keeps the implementations from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't start a workflow with the input `{Input}`",
    note = "call `start(&WORKFLOW, id, &input)` with the input type of the workflow, or `start(id, name, bytes)`"
)]
pub trait StartTarget<Input, Path> {
    /// The value that a successful start returns.
    type Output;

    #[doc(hidden)]
    fn start_with<'a>(
        &self,
        workflows: &'a Workflows,
        id_or_name: &str,
        input: Input,
    ) -> BoxFuture<'a, Result<Self::Output, StartError>>;
}

#[doc(hidden)]
#[derive(Debug)]
pub enum Direct {}

#[doc(hidden)]
#[derive(Debug)]
pub struct ThroughDeref<Path>(PhantomData<Path>);

impl<I: Into<Bytes>> StartTarget<I, Direct> for str {
    type Output = Started;

    fn start_with<'a>(
        &self,
        workflows: &'a Workflows,
        name: &str,
        input: I,
    ) -> BoxFuture<'a, Result<Started, StartError>> {
        Box::pin(workflows.start_one(NewInstance {
            id: self.to_owned(),
            definition: name.to_owned(),
            input: input.into(),
        }))
    }
}

impl<I: Serialize, O: 'static> StartTarget<&I, Direct> for Workflow<I, O> {
    type Output = WorkflowHandle<O>;

    fn start_with<'a>(
        &self,
        workflows: &'a Workflows,
        id: &str,
        input: &I,
    ) -> BoxFuture<'a, Result<WorkflowHandle<O>, StartError>> {
        let mut handle = workflows.handle(self, id);
        let input = json::encode(input);
        let id = id.to_owned();
        let name = self.name();
        let is_deployed = self.is_deployed();
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let invalid =
                |why| StartError::Invalid { id: id.clone(), reason: format!("input can't be written as JSON: {why}") };
            let input = input.map_err(invalid)?;
            handle.started = Some(if is_deployed {
                workflows.start_deployed(&id, name, None, input).await.map_err(|error| start_error(id, error))?.0
            } else {
                workflows.start_one(NewInstance { id, definition: name.to_owned(), input }).await?
            });
            Ok(handle)
        })
    }
}

// A generic parameter gets no deref coercion, which turns a `&String` into a `&str`.
impl<T: Deref<Target: StartTarget<I, P>> + ?Sized, I, P> StartTarget<I, ThroughDeref<P>> for T {
    type Output = <T::Target as StartTarget<I, P>>::Output;

    fn start_with<'a>(
        &self,
        workflows: &'a Workflows,
        id_or_name: &str,
        input: I,
    ) -> BoxFuture<'a, Result<Self::Output, StartError>> {
        <T::Target as StartTarget<I, P>>::start_with(self, workflows, id_or_name, input)
    }
}

fn start_error(id: String, error: StartDeployedError) -> StartError {
    match error {
        StartDeployedError::Refused { id, refusal } => StartError::Refused { id, refusal },
        error if error.may_have_been_done() => StartError::Unknown { id, reason: error_chain(&error) },
        error => StartError::Invalid { id, reason: error.to_string() },
    }
}
