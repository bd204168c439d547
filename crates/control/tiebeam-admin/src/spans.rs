//! Records requests to the HTTP API as spans of traces.

use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use tiebeam_world::spans::{self, Span, TraceContext};

use crate::chain::Chain;

/// Routes that aren't recorded: monitoring polls them constantly, or they stream for as long as the client listens.
const UNRECORDED: [&str; 4] = ["/api/health", "/api/live", "/api/watch", "/metrics"];

/// The method and the route. Becomes text only if the request is recorded.
struct SpanName<'a>(&'a Method, &'a str);

impl From<SpanName<'_>> for String {
    fn from(SpanName(method, route): SpanName<'_>) -> Self {
        format!("{method} {route}")
    }
}

/// Records a request that has a route. If it comes with the header `traceparent`, it continues that trace.
pub(crate) async fn record(request: Request, next: impl Chain) -> Response {
    let route = request.extensions().get::<MatchedPath>().filter(|route| !UNRECORDED.contains(&route.as_str()));
    let Some(route) = route.map(MatchedPath::as_str) else { return next.run(request).await };

    let name = SpanName(request.method(), route);
    let span = match parent(request.headers()) {
        // Also without a collector, because log lines and events name the trace.
        Some(parent) => Some(Span::of(parent, name)),
        None => Span::entry(None, name),
    };
    let Some(mut span) = span else { return next.run(request).await };

    span.set("http.request.method", request.method());
    span.set("http.route", route);
    span.set("url.path", request.uri().path());

    let response = spans::within(span.context(), next.run(request)).await;
    span.set("http.response.status_code", response.status().as_u16());
    if response.status().is_server_error() {
        span.fail(response.status());
    }
    response
}

fn parent(headers: &HeaderMap) -> Option<TraceContext> {
    TraceContext::parse(headers.get("traceparent")?.to_str().ok()?)
}
