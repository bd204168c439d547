//! Holds HTTP requests back until their endpoint's limits allow them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_states::value::Value;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::oneshot;

use super::limit::{Subject, path_segment};
use super::table::Permits;
use crate::task::{HTTP_INVOKE, TaskCall, TaskError, TaskRunner};

tokio::task_local! {
    /// Other runners may stand between the engine and [`LimitedEndpoints`], so this isn't an argument.
    static CONTEXT: Arc<RequestContext>;
}

/// Runs tasks with `http` once they have their permits.
pub(crate) struct LimitedEndpoints {
    pub(crate) permits: Permits,
    pub(crate) http: Arc<dyn TaskRunner>,
}

/// Tells the limits and the bindings which instance a task belongs to, and the engine when its request was sent.
#[derive(Debug)]
pub struct RequestContext {
    definition: Arc<str>,
    instance: Arc<str>,
    instance_started_ms: i64,
    on_final: Mutex<Option<oneshot::Sender<()>>>,
    /// `None` while the request waits for a limit.
    sent: Mutex<Option<Instant>>,
}

impl RequestContext {
    pub(crate) fn new(definition: Arc<str>, instance: Arc<str>, instance_started_ms: i64) -> Arc<Self> {
        Arc::new(Self {
            definition,
            instance,
            instance_started_ms,
            on_final: Mutex::new(None),
            sent: Mutex::new(Some(tiebeam_world::now())),
        })
    }

    /// Returns the context of the task that calls this, if it belongs to an instance.
    #[must_use]
    pub fn current() -> Option<Arc<Self>> {
        CONTEXT.try_with(Arc::clone).ok()
    }

    /// Returns when the instance was started, which tells it from earlier ones with its id.
    #[must_use]
    pub const fn instance_started_ms(&self) -> i64 {
        self.instance_started_ms
    }

    /// Returns a future that is true once the success of this attempt is recorded, and no other attempt can be on its
    /// way. It is false as soon as that can't be known any more. Only the last caller learns it.
    pub fn becomes_final(&self) -> impl Future<Output = bool> + use<> {
        let (sender, receiver) = oneshot::channel();
        *lock(&self.on_final) = Some(sender);
        async move { receiver.await.is_ok() }
    }

    pub(crate) fn mark_final(&self) {
        let sender = lock(&self.on_final).take();
        if let Some(sender) = sender {
            let _ = sender.send(());
        }
    }

    /// Runs the work of a task in this context.
    pub(crate) fn scope<F: Future>(self: &Arc<Self>, work: F) -> impl Future<Output = F::Output> + use<F> {
        CONTEXT.scope(Arc::clone(self), work)
    }

    /// Returns the time since the request was sent; zero while it waits.
    pub(crate) fn elapsed(&self) -> Duration {
        lock(&self.sent).map_or(Duration::ZERO, |sent| tiebeam_world::now().since(sent))
    }
}

impl TaskRunner for LimitedEndpoints {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let is_invoke = task.resource.name().starts_with(HTTP_INVOKE);
        let url = if is_invoke { task.input.get("ApiEndpoint").and_then(Value::as_str) } else { None };
        // Without a valid URL the task fails before it sends anything.
        let Some(endpoint) = endpoint(url.unwrap_or_else(|| task.resource.name())) else { return self.http.run(task) };
        let permits = self.permits.clone();
        let http = Arc::clone(&self.http);
        Box::pin(async move {
            let context = CONTEXT.try_with(Arc::clone).unwrap_or_else(|_| RequestContext::new("".into(), "".into(), 0));
            *lock(&context.sent) = None;
            let own = Subject::Requests { endpoint: endpoint.clone(), definition: context.definition.to_string() };
            let request = |subject| permits.request_to_send(subject, &context.definition, &context.instance);
            let _own = request(own).granted().await;
            let _shared = request(Subject::Endpoint(endpoint)).granted().await;
            *lock(&context.sent) = Some(tiebeam_world::now());
            http.run(task).await
        })
    }
}

/// Returns the endpoint of a URL: `HOST` for the ports 80 and 443, else `HOST/PORT`.
fn endpoint(url: &str) -> Option<String> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, "")) => (host, 80),
        Some((host, port)) if !port.ends_with(']') => (host, port.parse::<u16>().ok()?),
        _ => (authority, 80),
    };
    let host = path_segment(&host.trim_matches(['[', ']', '.']).to_ascii_lowercase());
    Some(if matches!(port, 80 | 443) { host } else { format!("{host}/{port}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_has_the_host_and_the_port_and_no_secret() {
        for (url, expected) in [
            ("https://API.example.com/v1?key=a:b@c", Some("api.example.com")),
            ("https://ada:secret@example.com.:443", Some("example.com")),
            ("http://127.0.0.1:8080/a", Some("127.0.0.1/8080")),
            ("http://[::1]:8080", Some("__1/8080")),
            ("http://[::1]/", Some("__1")),
            ("http://ada:secret/", None),
            ("signal:go", None),
        ] {
            assert_eq!(endpoint(url).as_deref(), expected, "{url}");
        }
    }
}
