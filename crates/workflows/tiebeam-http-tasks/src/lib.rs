//! Runs the tasks of deployed workflows as HTTP requests.
//!
//! | Resource | Request | Result |
//! |---|---|---|
//! | `http://..`, `https://..` | POST with the task's input as JSON | the body of the response |
//! | `arn:aws:states:::http:invoke`, also with `.waitForTaskToken` | defined by the input's fields `ApiEndpoint`, `Method`, `Headers`, `QueryParameters`, `RequestBody` and `Transform` | an object with `ResponseBody`, `Headers`, `StatusCode` and `StatusText` |
//!
//! If the status isn't 2xx, the task fails with the `Error` and `Cause` in the response's body, or else with an error
//! such as `States.Http.StatusCode.404`. Redirects aren't followed. Requests go through the proxy that `http_proxy`,
//! `https_proxy` or `all_proxy` names, unless their host is in `no_proxy` or is this machine.
//!
//! Every request has the header `Via`. Nodes and `tiebeam proxy` never give such a request the rights of their machine.

mod content;
mod error;
mod form;
mod request;
mod response;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_http::{AllowedHosts, Endpoint, RestrictedClient};
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};

pub use self::form::encoded as percent_encoded;
pub use self::response::task_result;

/// How long a request may take if its task has no `TimeoutSeconds`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs tasks as HTTP requests. Connections are reused.
#[derive(Debug, Default)]
pub struct HttpTasks {
    client: RestrictedClient,
}

impl HttpTasks {
    /// Creates a runner whose tasks may call only `hosts`. Other tasks fail with `States.Permissions`.
    #[must_use]
    pub fn new(hosts: AllowedHosts) -> Self {
        Self { client: RestrictedClient::new(hosts) }
    }

    /// Returns the client of the tasks, for other requests under the same rules.
    #[must_use]
    pub const fn client(&self) -> &RestrictedClient {
        &self.client
    }
}

impl TaskRunner for HttpTasks {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let client = self.client.clone();
        let timeout = task.timeout_seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
        // If the task waits for a token, its timeout is for the whole task, which may continue for days after the
        // request.
        let timeout = if task.resource.waits_for_token() { timeout.min(DEFAULT_TIMEOUT) } else { timeout };
        async move {
            match tiebeam_world::timeout(timeout, send(client, task)).await {
                Ok(result) => result,
                Err(_) => Err(TaskError::new(names::TIMEOUT, format!("no response within {} s", timeout.as_secs()))),
            }
        }
        .boxed()
    }
}

async fn send(client: RestrictedClient, task: TaskCall) -> Result<Value, TaskError> {
    let request = request::build(&task)?;
    let endpoint = Endpoint::new(request.uri().clone());
    let refused = |reason| TaskError::new(names::PERMISSIONS, format!("tasks may not call {endpoint}: {reason}"));
    let response = client.request(request).map_err(refused)?.await;
    let response =
        response.map_err(|error| response::no_response_error(&format!("{endpoint} gave no response"), &error))?;
    response::read(response, &endpoint, &task.resource).await
}
