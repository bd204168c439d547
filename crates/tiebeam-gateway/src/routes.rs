//! The routes below `/services/`, by which HTTP clients call deployments.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Request};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use tiebeam_admin::{Operations, Problem};
use tiebeam_api::Role;

use crate::client::CALL_TIMEOUT;
use crate::error::DeploymentCallError as Error;
use crate::gateway::Gateway;
use crate::message::BODY_BYTES_MAX;

const PREFIX: &str = "/services/";

/// The header of a request that sets its timeout.
const TIMEOUT_HEADER: &str = "tiebeam-timeout-ms";

/// The longest timeout that a request may set, in milliseconds.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The header by which clients tell an error of the gateway from a response of the instance.
const ERROR_HEADER: &str = "tiebeam-error";

/// The headers of a response that would act on the node's whole origin, or pass for the gateway's.
const ORIGIN_HEADERS: [&str; 6] =
    ["set-cookie", "clear-site-data", "strict-transport-security", "alt-svc", "service-worker-allowed", ERROR_HEADER];

/// Returns the routes below `/services/`. They need the operator's role.
#[must_use]
pub fn operations(gateway: &Gateway) -> Operations {
    Operations::default().with_foreign(Role::Operator, router(gateway.clone()))
}

/// Returns the same routes without a check of the caller's role.
pub fn router<S: Clone + Send + Sync + 'static>(gateway: Gateway) -> Router<S> {
    let handler = any(async move |request: Request| forward(&gateway, request).await.unwrap_or_else(|e| problem(&e)));
    Router::new().route("/services/{*path}", handler).layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn forward(gateway: &Gateway, request: Request) -> Result<Response, Error> {
    let (service, target) = split(request.uri());
    let invalid = |reason: String| Error::Invalid { service: service.clone(), reason };
    let timeout = timeout(request.headers()).map_err(invalid)?;
    let mut forwarded = http::Request::new(Bytes::new());
    *forwarded.method_mut() = request.method().clone();
    *forwarded.uri_mut() = target.parse().map_err(|error| invalid(format!("its path is invalid: {error}")))?;
    *forwarded.headers_mut() = request.headers().clone();
    // These prove who the caller is to the node. With them an instance could act as the caller.
    for credential in [header::AUTHORIZATION, header::PROXY_AUTHORIZATION, header::COOKIE] {
        forwarded.headers_mut().remove(credential);
    }
    if let Ok(prefix) = HeaderValue::try_from(format!("{PREFIX}{service}")) {
        forwarded.headers_mut().insert("x-forwarded-prefix", prefix);
    }
    *forwarded.body_mut() = Bytes::from_request(request, &()).await.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            Error::TooLarge { service: service.clone(), part: "body", limit: BODY_BYTES_MAX }
        }
        _ => invalid(error.body_text()),
    })?;
    let mut response = gateway.client(&service).timeout(timeout).request(forwarded).await?.map(Body::from);
    isolate(response.headers_mut());
    prefix_location(response.headers_mut(), &service);
    Ok(response)
}

/// Returns the name of the service, and the path and query that its instance gets, as the client has encoded them.
fn split(uri: &Uri) -> (String, String) {
    let rest = uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let (service, path) = rest.split_once('/').unwrap_or((rest, ""));
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (service.to_owned(), format!("/{path}{query}"))
}

fn timeout(headers: &HeaderMap) -> Result<Duration, String> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else { return Ok(CALL_TIMEOUT) };
    match value.to_str().ok().and_then(|text| text.parse().ok()) {
        Some(ms @ 1..=TIMEOUT_MS_MAX) => Ok(Duration::from_millis(ms)),
        _ => Err(format!("header {TIMEOUT_HEADER} is {value:?}, expected 1 to {TIMEOUT_MS_MAX}")),
    }
}

/// Keeps an instance's page out of the origin of the dashboard, where its scripts would have the rights of its viewer.
fn isolate(headers: &mut HeaderMap) {
    for name in ORIGIN_HEADERS {
        headers.remove(name);
    }
    headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Keeps a redirect to a path of the instance below its prefix, as nginx's `proxy_redirect` does. Otherwise the client
/// would follow it to a page of the node. An instance that heeds `X-Forwarded-Prefix` has added the prefix itself.
fn prefix_location(headers: &mut HeaderMap, service: &str) {
    let prefix = format!("{PREFIX}{service}");
    let Some(path) = headers.get(header::LOCATION).and_then(|location| location.to_str().ok()) else { return };
    let has_prefix =
        path.strip_prefix(&prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
    let is_own_path = path.starts_with('/') && !path.starts_with("//") && !has_prefix;
    if is_own_path && let Ok(location) = HeaderValue::try_from(format!("{prefix}{path}")) {
        headers.insert(header::LOCATION, location);
    }
}

fn problem(error: &Error) -> Response {
    let (status, kind) = match error {
        Error::Unknown { .. } => (StatusCode::NOT_FOUND, "unknown-service"),
        Error::NoInstance { .. } => (StatusCode::SERVICE_UNAVAILABLE, "no-instance"),
        Error::Timeout { .. } => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
        Error::Lost { .. } => (StatusCode::BAD_GATEWAY, "lost"),
        Error::Worker { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "worker"),
        Error::Invalid { .. } => (StatusCode::BAD_REQUEST, "invalid"),
        Error::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
    };
    ([(ERROR_HEADER, kind)], Problem::new(status, error)).into_response()
}
