//! Lets a subsystem fit the access check to the clients of a protocol that others have defined.

use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;

use crate::chain::Chain;

/// Translates between the clients of a foreign protocol and the server.
#[derive(Clone, Copy, Debug)]
pub struct Adapter {
    /// The adapter gets each request whose path begins with this, also one that has no route.
    pub path_prefix: &'static str,
    /// Changes a request before the access check. It may mark the request as [`ReadOnly`].
    pub prepare: fn(&mut Request),
    /// Rewrites each answer, also a refusal of the access check or of a node that drains.
    pub reword: fn(Response) -> BoxFuture<'static, Response>,
}

/// Marks a request that only reads, although its method is POST. A viewer may send it, whatever role its route needs.
#[derive(Clone, Copy, Debug)]
pub struct ReadOnly;

/// Passes a request through the first adapter for its path, if there is one.
pub(crate) async fn adapt(adapters: &[Adapter], mut request: Request, next: impl Chain) -> Response {
    let path = request.uri().path();
    let adapter = adapters.iter().find(|adapter| path.starts_with(adapter.path_prefix));
    let Some(adapter) = adapter else { return next.run(request).await };

    (adapter.prepare)(&mut request);
    let answer = next.run(request).await;
    (adapter.reword)(answer).await
}
