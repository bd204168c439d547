//! Runs other workflows as steps of workflow code.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_world::CLOCK_SKEW_MAX;

use super::Wf;
use crate::child::{self, ChildWorkflow, Parent};
use crate::client::Started;
use crate::query::Status;
use crate::retry::{Retry, StepError, WorkflowError};
use crate::timer::time_between;
use crate::typed::{Workflow, json};

/// The maximum duration of a child: 136 years, which means no limit.
const CHILD_TIMEOUT: Duration = Duration::from_secs(u32::MAX as u64);

impl Wf {
    /// Runs `workflow` as a child and returns its result.
    ///
    /// This is a step with the workflow's name, and records a fingerprint of `input` as [`Wf::call_with`] does. The
    /// child's id is the step's key, `<instance>/<name>/<occurrence>`, so that the code finds the same child when it runs
    /// again. To run several children concurrently, use `futures::join!`.
    ///
    /// The child waits until some node has its code, so add it with `.app(CHILD)` too. If this workflow is cancelled,
    /// the child continues.
    ///
    /// # Errors
    /// [`WorkflowError::Step`] if the child can't be started, failed, or was cancelled; the same on every replay. If
    /// this workflow is retried, a child that didn't complete is retried with it. A result that isn't an `O` makes this
    /// instance stuck.
    #[track_caller]
    pub fn call_child<'a, I, O>(
        &'a self,
        workflow: &'a Workflow<I, O>,
        input: &'a I,
    ) -> impl Future<Output = Result<O, WorkflowError>>
    where
        I: Serialize,
        O: DeserializeOwned,
    {
        self.typed_child(workflow, input, self.fingerprint(workflow.name(), input))
    }

    pub(crate) async fn typed_child<I, O>(
        &self,
        workflow: &Workflow<I, O>,
        input: &I,
        args: Bytes,
    ) -> Result<O, WorkflowError>
    where
        I: Serialize,
        O: DeserializeOwned,
    {
        let name = workflow.name();
        let input = self.encode_for_step(name, input);
        let input = input.map_err(|why| format!("input of child {name} can't be written as JSON: {why}"));
        let child = if workflow.is_deployed() { ChildWorkflow::deployed } else { ChildWorkflow::registered };
        let result = self.child_step(name, child(name, self.or_halt(input).await), args).await?;
        let decoded =
            json::decode(&result).map_err(|why| format!("recorded result of child {name} doesn't fit the code: {why}"));
        Ok(self.or_halt(decoded).await)
    }

    /// As [`Wf::call_child`], for a child whose input and result aren't JSON, or whose name is known only at run time.
    /// The step is called `name`. Each replay must give it the same bytes.
    ///
    /// # Errors
    /// As [`Wf::call_child`].
    #[track_caller]
    pub fn call_child_bytes<'a>(
        &'a self,
        name: &'a str,
        child: ChildWorkflow,
    ) -> impl Future<Output = Result<Bytes, WorkflowError>> {
        let args = self.fingerprint(name, &(child.name(), child.input()));
        self.child_step(name, child, args)
    }

    pub(crate) async fn child_step(
        &self,
        name: &str,
        child: ChildWorkflow,
        args: Bytes,
    ) -> Result<Bytes, WorkflowError> {
        let retry = Retry::attempts(1).attempt_timeout(CHILD_TIMEOUT);
        let run = &self.run;
        let child = &child;
        let work = |call: super::StepCall| async move {
            let failed = |why: String| StepError::Permanent(why);
            let none = || failed("this node has nothing that starts workflows".to_owned());
            let workflows = run.workflows().ok_or_else(none)?;

            let _waits = run.begin_waiting_for_child(child.name());
            let parent =
                Parent { workflows, id: run.id(), earliest_ms: run.instance_started_ms, attempt_ms: run.retried_ms };
            let own_id = run.child_id(&call.key);
            let started = if own_id != call.key && child::details(workflows, &call.key).await.is_some() {
                child.start(&parent, &own_id, Some(&call.key)).await
            } else {
                // If an earlier child was removed, its id gives the new one the same idempotency keys.
                child.start(&parent, &call.key, None).await
            };
            let (id, started) = started.map_err(|error| failed(error.to_string()))?;

            // An instance with this id may have existed before, and have been removed earlier than its child. The two
            // times come from two clocks, each of which may be off.
            if id == own_id
                && matches!(started, Started::Before(_))
                && let Some(existing) = child::details(workflows, &id).await
                && time_between(existing.started_ms, run.instance_started_ms) > 2 * CLOCK_SKEW_MAX
            {
                return Err(failed(format!("workflow {id} exists already, and is older than its parent")));
            }

            let ended = child.wait_for_end(&parent, &id, started).await;
            let view = ended.ok_or_else(|| failed(format!("workflow {id} was forgotten")))?.view;
            match view.status {
                Status::Completed => Ok(view.result),
                status => Err(failed(format!("workflow {} is {}: {}", view.id, status.as_str(), view.error))),
            }
        };

        self.new_step(name).args(args).retry(retry).run(work).await
    }
}
