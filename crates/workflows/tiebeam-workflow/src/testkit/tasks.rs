//! Does the tasks of definitions with the mocks of a test.

use std::collections::BTreeMap;
use std::future::ready;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_views::binding::Bindings;
use tiebeam_world::{lock, panic_message};

use crate::binding::BindingSource;
use crate::task::{TaskCall, TaskError, TaskRunner, durable_method};
use crate::typed::json;

type Mock = Box<dyn FnMut(&Value) -> Result<Value, TaskError> + Send>;

/// Tells the two calls of a state apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Task,
    Compensation,
}

#[derive(Default)]
pub(super) struct MockedTasks {
    /// The mocks, by the name of their state.
    mocks: Mutex<BTreeMap<(String, Purpose), Mock>>,
    actor_runner: Mutex<Option<Arc<dyn TaskRunner>>>,
}

/// Lets a definition be deployed without bindings and connections.
#[derive(Debug)]
pub(super) struct MockedBindings;

impl BindingSource for MockedBindings {
    fn bindings(&self) -> BoxFuture<'_, Result<Arc<Bindings>, String>> {
        Box::pin(ready(Ok(Arc::default())))
    }

    fn is_mocked(&self) -> bool {
        true
    }
}

impl MockedTasks {
    pub(super) fn set_actor_runner(&self, runner: Arc<dyn TaskRunner>) {
        *lock(&self.actor_runner) = Some(runner);
    }

    pub(super) fn set<I: DeserializeOwned, O: Serialize>(
        &self,
        state: &str,
        purpose: Purpose,
        mut mock: impl FnMut(I) -> Result<O, TaskError> + Send + 'static,
    ) {
        let name = state.to_owned();
        let untyped = move |input: &Value| {
            let broken =
                |what: &str, why: String| TaskError::new(names::RUNTIME, format!("mock of {name} {what}: {why}"));
            let input = json::decode(input.to_string().as_bytes())
                .map_err(|why| broken("can't read its input", why.to_string()))?;
            // Otherwise a failed assertion in a mock would look like a task that timed out.
            let output = catch_unwind(AssertUnwindSafe(|| mock(input)));
            let output = output.map_err(|panic| broken("panicked", panic_message(&*panic)))??;
            let text = json::encode(&output).map_err(|why| broken("returned no JSON", why))?;
            json::decode(&text).map_err(|why| broken("returned no JSON", why.to_string()))
        };
        lock(&self.mocks).insert((state.to_owned(), purpose), Box::new(untyped));
    }
}

impl TaskRunner for MockedTasks {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let (purpose, method) = if task.key.ends_with("/undo") {
            (Purpose::Compensation, "mock_compensation")
        } else {
            (Purpose::Task, "mock_task")
        };
        let outcome = match lock(&self.mocks).get_mut(&(task.state.to_string(), purpose)) {
            Some(mock) => mock(&task.input),
            None => {
                if durable_method(&task.resource).is_some()
                    && let Some(actors) = &*lock(&self.actor_runner)
                {
                    return actors.run(task);
                }
                Err(TaskError::new(names::RUNTIME, format!("state {} has no mock; hint: call {method}", task.state)))
            }
        };
        Box::pin(ready(outcome))
    }
}
