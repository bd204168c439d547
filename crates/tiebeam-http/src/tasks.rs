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
mod endpoint;
mod form;
mod hosts;
mod request;
mod resolver;
mod response;
#[cfg(test)]
mod tests;
mod transport;
mod webhook;

use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Bytes;
use hyper::{HeaderMap, Response, Uri};
use tiebeam_admin_client::proxy::ProxyVariables;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};

use self::endpoint::Endpoint;
pub use self::form::encoded as percent_encoded;
pub use self::hosts::{AllowedHosts, InvalidHost};
#[cfg(feature = "object-store")]
pub(crate) use self::request::identify_node;
pub use self::response::task_result;
pub(crate) use self::transport::Transport;
pub use self::webhook::WebhookError;

/// How long a request may take if its task has no `TimeoutSeconds`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs tasks as HTTP requests. Connections are reused.
#[derive(Debug, Default)]
pub struct HttpTasks {
    /// Created for the first task, since it reads the machine's certificate authorities.
    client: OnceLock<Transport>,
    hosts: AllowedHosts,
}

impl HttpTasks {
    /// Creates a runner whose tasks may call only `hosts`. Other tasks fail with `States.Permissions`.
    #[must_use]
    pub const fn new(hosts: AllowedHosts) -> Self {
        Self { client: OnceLock::new(), hosts }
    }

    /// Checks that tasks may call `url`, without sending anything.
    ///
    /// # Errors
    /// Returns [`WebhookError`] if they may not.
    pub fn check_webhook(&self, url: &Uri) -> Result<(), WebhookError> {
        webhook::check(&self.hosts, url)
    }

    /// Posts `body` to a URL that tasks may call, and returns the response without its body.
    ///
    /// # Errors
    /// Returns [`WebhookError`] if the host isn't allowed, or gives no status within `timeout`.
    pub fn post_webhook(
        &self,
        url: Uri,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response<()>, WebhookError>> {
        async move {
            self.check_webhook(&url)?;
            webhook::post(self.client(), url, headers, body, timeout).await
        }
        .boxed()
    }

    pub(crate) fn client(&self) -> &Transport {
        self.client.get_or_init(|| Transport::new(ProxyVariables::from_environment()))
    }
}

impl TaskRunner for HttpTasks {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let client = self.client().clone();
        let hosts = self.hosts.clone();
        let timeout = task.timeout_seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
        // If the task waits for a token, its timeout is for the whole task, which may continue for days after the
        // request.
        let timeout = if task.resource.waits_for_token() { timeout.min(DEFAULT_TIMEOUT) } else { timeout };
        async move {
            match tiebeam_world::timeout(timeout, send(client, &hosts, task)).await {
                Ok(result) => result,
                Err(_) => Err(TaskError::new(names::TIMEOUT, format!("no response within {} s", timeout.as_secs()))),
            }
        }
        .boxed()
    }
}

async fn send(client: Transport, hosts: &AllowedHosts, task: TaskCall) -> Result<Value, TaskError> {
    let request = request::build(&task)?;
    let endpoint = Endpoint(request.uri().clone());
    let refused = |reason| TaskError::new(names::PERMISSIONS, format!("tasks may not call {endpoint}: {reason}"));
    hosts.check(request.uri()).map_err(refused)?;
    let response = client.request(request).await;
    let response =
        response.map_err(|error| response::no_response_error(&format!("{endpoint} gave no response"), &error))?;
    response::read(response, &endpoint, &task.resource).await
}
