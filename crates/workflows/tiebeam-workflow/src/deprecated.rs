//! Former names of public items, so that programs written against them still compile.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::typed::Workflow;
use crate::{
    AttemptError, ChildWorkflow, Event, InstanceDetails, RecordedEvent, Retry, Step, StepCall, StepError, TypedStep,
    Wf, WorkflowError, Workflows, WorkflowsError,
};

/// Former names in the root of the crate.
pub(crate) mod root {
    /// Former name of `AWS_ARN_PREFIX`.
    #[deprecated(note = "renamed to `AWS_ARN_PREFIX`")]
    pub const AWS_ARN: &str = crate::AWS_ARN_PREFIX;
}

/// Former names in [`crate::limits`].
pub(crate) mod limits {
    /// Former name of `HISTORIES_BYTES_MAX`.
    #[deprecated(note = "renamed to `HISTORIES_BYTES_MAX`")]
    pub const HISTORY_BYTES_MAX: usize = crate::limits::HISTORIES_BYTES_MAX;
    /// Former name of `WAITING_PARENTS_MAX`.
    #[deprecated(note = "renamed to `WAITING_PARENTS_MAX`")]
    pub const WAITING_FOR_OTHERS_MAX: usize = crate::limits::WAITING_PARENTS_MAX;
}

#[doc(hidden)]
impl ChildWorkflow {
    /// Former name of `registered`.
    #[deprecated(note = "renamed to `registered`")]
    pub fn code(name: impl Into<String>, input: impl Into<Bytes>) -> Self {
        Self::registered(name, input)
    }
}

#[doc(hidden)]
impl Wf {
    /// Former name of `set_query_result`.
    #[deprecated(note = "renamed to `set_query_result`")]
    pub async fn set_answer(&self, name: &str, value: impl Into<Bytes>) {
        self.set_query_result(name, value).await;
    }

    /// A former way to [`Wf::call_with`], without a fingerprint. `work` gets the number of the attempt, from 1.
    #[deprecated(
        since = "0.1.5",
        note = "use `call_with(name, input, work).retry(retry)`; running instances replay unchanged"
    )]
    pub async fn run<T, W, F>(&self, name: &str, retry: Retry, mut work: W) -> Result<T, WorkflowError>
    where
        T: Serialize + DeserializeOwned,
        W: FnMut(u32) -> F,
        F: Future<Output = Result<T, StepError>>,
    {
        self.new_step(name).retry(retry).run(|call: StepCall| work(call.attempt)).await
    }

    /// A former way to [`Wf::call_with`], without a fingerprint.
    #[deprecated(
        since = "0.1.5",
        note = "use `call_with(name, input, work)`; if the step has `.args(..)`, keep it for running instances with `patched`"
    )]
    pub fn step(&self, name: &str) -> Step {
        self.new_step(name)
    }

    /// A former way to [`Wf::call_with`], without a fingerprint.
    #[deprecated(since = "0.1.5", note = "use `call_with(name, input, work)`; running instances replay unchanged")]
    pub fn call<'a, T, W, F>(&self, name: &str, work: W) -> TypedStep<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'a,
        W: FnOnce(StepCall) -> F + Clone + Send + 'a,
        F: Future<Output = Result<T, AttemptError>> + Send + 'a,
    {
        self.typed_step(name, work)
    }

    /// A former way to [`Wf::call_child`], without a fingerprint.
    #[deprecated(since = "0.1.5", note = "use `call_child`; running instances replay unchanged")]
    pub async fn run_child<I, O>(&self, workflow: &Workflow<I, O>, input: &I) -> Result<O, WorkflowError>
    where
        I: Serialize,
        O: DeserializeOwned,
    {
        self.typed_child(workflow, input, Bytes::new()).await
    }

    /// A former way to [`Wf::call_child_bytes`], without a fingerprint.
    #[deprecated(
        since = "0.1.5",
        note = "use `call_child`, which names the step after the workflow, or `call_child_bytes`, with which running \
                instances replay unchanged"
    )]
    pub async fn child(&self, name: &str, child: ChildWorkflow) -> Result<Bytes, WorkflowError> {
        self.child_step(name, child, Bytes::new()).await
    }

    /// Former name of `receive_bytes`.
    #[deprecated(
        since = "0.1.5",
        note = "use `receive` for JSON, or `receive_bytes`; running instances replay unchanged"
    )]
    pub async fn signal(&self, name: &str) -> Bytes {
        self.receive_bytes(name).await
    }
}

#[doc(hidden)]
impl Workflows {
    /// Former name of `unfinished_journal`.
    ///
    /// # Errors
    /// As [`Workflows::unfinished_journal`].
    #[deprecated(note = "renamed to `unfinished_journal`")]
    pub async fn journal(&self, id: &str, from: u32, limit: u32) -> Result<Vec<Event>, WorkflowsError> {
        self.unfinished_journal(id, from, limit).await
    }

    /// Former name of `recorded_events`.
    ///
    /// # Errors
    /// As [`Workflows::recorded_events`].
    #[deprecated(note = "renamed to `recorded_events`")]
    pub async fn recorded(&self, id: &str) -> Result<Vec<RecordedEvent>, WorkflowsError> {
        self.recorded_events(id).await
    }

    /// Former name of `wait_existing`.
    ///
    /// # Errors
    /// As [`Workflows::wait_existing`].
    #[deprecated(note = "renamed to `wait_existing`")]
    pub async fn wait_started(&self, id: &str, timeout: Duration) -> Result<Option<InstanceDetails>, WorkflowsError> {
        self.wait_existing(id, timeout).await
    }
}
