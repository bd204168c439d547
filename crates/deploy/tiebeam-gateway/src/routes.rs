//! The routes below `/services/`, by which HTTP clients call deployments.
//!
//! `/services/NAME` and every path below it lead to a healthy instance of the deployment `NAME`. The caller needs the
//! role `operator`, or an ACL for that service.
//!
//! An instance that speaks HTTP gets the method, the rest of the path, the query, the headers and the body. Bodies of
//! any size, server-sent events and WebSockets stream in both directions. Other instances take only POST without a
//! path, and the call and its answer have up to 15 MiB each.
//!
//! | Header | Effect |
//! |---|---|
//! | `Tiebeam-Timeout-Ms` | How long the response may take to begin, from 1 to 3,600,000. Default: 30,000. |
//! | `Idempotency-Key` | Allows a retry if the instance is lost. The service must recognise the repetition. |
//! | `X-Forwarded-Prefix` | Tells the instance its prefix, `/services/NAME`. |
//! | `Location` | In a response, a path that begins with `/`, or a URL of the instance itself, gets this prefix. |
//! | `Tiebeam-Error` | In a response, says why the node answers instead of an instance. |
//!
//! These routes share their origin with the dashboard, so the node changes some headers:
//!
//! - It removes `Authorization`, `Proxy-Authorization`, `Cookie` and `Tiebeam-Token` from requests.
//! - It removes `Set-Cookie`, `Clear-Site-Data`, `Strict-Transport-Security`, `Alt-Svc` and `Service-Worker-Allowed`
//!   from responses.
//! - It adds `Content-Security-Policy: sandbox` to responses.

mod lingering_body;

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::any;
use http::{HeaderMap, HeaderValue, Uri, header};
use tiebeam_admin::Operations;
use tiebeam_api::rights::Callee;

use self::lingering_body::LingeringBody;
use crate::client::CALL_TIMEOUT;
use crate::error::DeploymentCallError as Error;
use crate::gateway::Gateway;
use crate::proxy::{error_response, remove_hop_by_hop};

const PREFIX: &str = "/services/";

/// The header of a request that sets its timeout.
const TIMEOUT_HEADER: &str = "tiebeam-timeout-ms";

/// The longest timeout that a request may set, in milliseconds.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The headers that prove who the caller is to the node. With them an instance could act as the caller.
const CREDENTIAL_HEADERS: [&str; 4] = ["authorization", "proxy-authorization", "cookie", "tiebeam-token"];

/// The headers of a response that would act on the node's whole origin.
const ORIGIN_HEADERS: [&str; 5] =
    ["set-cookie", "clear-site-data", "strict-transport-security", "alt-svc", "service-worker-allowed"];

/// Returns the routes below `/services/`. They need the operator's role, or the right to call the service.
#[must_use]
pub fn operations(gateway: &Gateway) -> Operations {
    Operations::default().with_callable(Callee::Service, router(gateway.clone()))
}

/// Returns the same routes without a check of the caller's role.
pub fn router<S: Clone + Send + Sync + 'static>(gateway: Gateway) -> Router<S> {
    let handler = any(async move |request: Request| {
        forward(&gateway, request).await.unwrap_or_else(|error| error_response(&error))
    });
    Router::new().route("/services/{*path}", handler)
}

async fn forward(gateway: &Gateway, request: Request) -> Result<Response, Error> {
    let mut request = request.map(|body| Body::new(LingeringBody(body)));
    let (service, target) = split(request.uri());
    let invalid = |reason: String| Error::Invalid { service: service.clone(), reason };
    let timeout = timeout(request.headers()).map_err(|error| invalid(error.to_string()))?;
    *request.uri_mut() = target.parse().map_err(|error| invalid(format!("its path is invalid: {error}")))?;

    let headers = request.headers_mut();
    remove_hop_by_hop(headers);
    for credential in CREDENTIAL_HEADERS {
        headers.remove(credential);
    }
    // The host is the node's, which the instance doesn't know as its own.
    headers.remove(header::HOST);
    let prefix = format!("{PREFIX}{service}");
    if let Ok(prefix) = HeaderValue::from_str(&prefix) {
        headers.insert("x-forwarded-prefix", prefix);
    }

    let mut client = gateway.client(&service).timeout(timeout);
    // Servers such as Python's take a chunked body for an empty one.
    client.buffers_chunked_requests = true;
    if headers.contains_key("idempotency-key") {
        client = client.idempotent();
    }

    let mut response = client.proxy(request).await?.map(Body::new);
    isolate(response.headers_mut());
    prefix_location(response.headers_mut(), &prefix, None);
    Ok(response)
}

/// Returns the name of the service, and the path and query that its instance gets, as the client has encoded them.
fn split(uri: &Uri) -> (String, String) {
    let rest = uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let (service, path) = rest.split_once('/').unwrap_or((rest, ""));
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (service.to_owned(), format!("/{path}{query}"))
}

/// The value of a header that names no allowed timeout.
#[derive(Debug, thiserror::Error)]
#[error("header {TIMEOUT_HEADER} is {0:?}, expected 1 to {TIMEOUT_MS_MAX}")]
struct InvalidTimeout(HeaderValue);

fn timeout(headers: &HeaderMap) -> Result<Duration, InvalidTimeout> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else { return Ok(CALL_TIMEOUT) };
    match value.to_str().ok().and_then(|text| text.parse().ok()) {
        Some(ms @ 1..=TIMEOUT_MS_MAX) => Ok(Duration::from_millis(ms)),
        _ => Err(InvalidTimeout(value.clone())),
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
/// A whole URL is the instance's own if it names `host`.
pub(crate) fn prefix_location(headers: &mut HeaderMap, prefix: &str, host: Option<&str>) {
    let Some(location) = headers.get(header::LOCATION).and_then(|location| location.to_str().ok()) else { return };
    let without_scheme = ["http://", "https://", "//"].into_iter().find_map(|scheme| location.strip_prefix(scheme));
    let path = match without_scheme {
        Some(rest) => host.and_then(|host| rest.strip_prefix(host)),
        None => Some(location),
    };
    let Some(path) = path.filter(|path| path.starts_with('/')) else { return };
    let origin = &location[..location.len() - path.len()];
    let has_prefix = path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
    if !has_prefix && let Ok(location) = HeaderValue::try_from(format!("{origin}{prefix}{path}")) {
        headers.insert(header::LOCATION, location);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gets_the_prefix_only_at_the_own_host() {
        let kept = ["http://a.org/app/b", "http://a.org.uk/b", "http://a.org:81/b", "//b.org/b"];
        let changed = [("https://a.org/b?c", "https://a.org/app/b?c"), ("//a.org/", "//a.org/app/")];
        for (location, expected) in kept.map(|location| (location, location)).into_iter().chain(changed) {
            let mut headers = HeaderMap::new();
            headers.insert(header::LOCATION, HeaderValue::from_static(location));
            prefix_location(&mut headers, "/app", Some("a.org"));
            assert_eq!(headers["location"], expected);
        }
    }
}
