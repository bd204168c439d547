//! Runs one attempt of a task: for an instance, or for the test of a state.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tiebeam_states::execution::TaskRequest;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;

use crate::binding::{Dispatched, is_bound};
use crate::registry::Registry;
use crate::task::{
    START_EXECUTION_PREFIX, TaskCall, TaskError, activity_name, durable_method, graph_database, model_name, signal_name,
};

impl Registry {
    /// Makes one attempt of a task with the idempotency key `key`, and records nothing. Returns `None` if only an
    /// instance can run the task, because it waits for more than the answer to a request.
    #[doc(hidden)]
    pub async fn run_once(&self, key: &str, task: &TaskRequest) -> Option<Result<Value, TaskError>> {
        let TaskRequest { state, attempt, resource, input, timeout_seconds, credentials, .. } = task.clone();
        let waits = resource.waits_for_token() || resource.waits_for_job() || activity_name(&resource).is_some();
        if waits || signal_name(resource.name()).is_some() || resource.name().starts_with(START_EXECUTION_PREFIX) {
            return None;
        }
        let call = TaskCall { key: key.to_owned(), state, attempt, resource, input, timeout_seconds };
        match self.dispatch(call, credentials.as_ref()).await {
            Ok(Dispatched::Done(result)) => Some(Ok(result)),
            Ok(Dispatched::Offered { .. }) => None,
            Err(error) => Some(Err(error)),
        }
    }

    /// Passes an attempt of a task with its `Credentials` to the runner that does it.
    pub(crate) fn dispatch(
        &self,
        call: TaskCall,
        credentials: Option<&Value>,
    ) -> BoxFuture<'static, Result<Dispatched, TaskError>> {
        let role = credentials.and_then(|credentials| credentials.get("RoleArn")?.as_str()).map(str::to_owned);
        let graphs = self.graph_runner().filter(|_| graph_database(&call.resource).is_some());
        let models = self.model_runner().filter(|_| model_name(&call.resource).is_some());
        match (graphs.or(models).or_else(|| self.task_runner()), self.bound_runner()) {
            // A test kit has no bound runner, and mocks these tasks too.
            (_, Some(_)) if graphs.is_none() && graph_database(&call.resource).is_some() => {
                ready(Err(TaskError::new(names::TASK_FAILED, "this node was built without the feature graph"))).boxed()
            }
            (Some(http), Some(bound)) if is_bound(&call) || durable_method(&call.resource).is_some() => {
                bound.run(call, role, Arc::clone(http))
            }
            (Some(runner), _) => runner.run(call).map_ok(Dispatched::Done).boxed(),
            (None, _) => {
                ready(Err(TaskError::new(names::TASK_FAILED, "this node has nothing that runs tasks"))).boxed()
            }
        }
    }
}
