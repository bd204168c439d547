//! Posts to webhooks under the rules for tasks: the same hosts, no redirects, and the header `Via`.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::{HeaderMap, Method, Request, Response, Uri};
use tiebeam_world::error_chain;

use super::endpoint::Endpoint;
use super::hosts::AllowedHosts;
use super::request::identify_node;
use super::transport::Transport;

/// The size of a response that is read so that its connection can be used again, in bytes.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;

/// How long the body of a response may take after its status.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

/// Describes why a webhook gave no response. The message has only the scheme, host and port of its URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct WebhookError {
    message: String,
    is_unsent: bool,
}

impl WebhookError {
    /// Returns whether the webhook surely didn't get the request, so that its content can't be the cause.
    #[must_use]
    pub const fn is_unsent(&self) -> bool {
        self.is_unsent
    }
}

pub(super) fn check(hosts: &AllowedHosts, url: &Uri) -> Result<(), WebhookError> {
    hosts.check(url).map_err(|reason| WebhookError {
        message: format!("{} may not be called: {reason}", Endpoint(url.clone())),
        is_unsent: true,
    })
}

/// The body of the response is dropped, since it may quote the credentials of the request.
pub(super) async fn post(
    client: &Transport,
    url: Uri,
    mut headers: HeaderMap,
    body: Bytes,
    timeout: Duration,
) -> Result<Response<()>, WebhookError> {
    identify_node(&mut headers);
    let (endpoint, mut request) = (Endpoint(url.clone()), Request::new(Full::new(body)));
    (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (Method::POST, url, headers);
    let response = tiebeam_world::timeout(timeout, client.request(request)).await;
    let response = response.map_err(|_| WebhookError {
        message: format!("{endpoint} gave no response within {timeout:?}"),
        is_unsent: false,
    })?;
    let response = response.map_err(|error| WebhookError {
        message: format!("{endpoint} gave no response: {}", error_chain(&error)),
        is_unsent: error.is_connect(),
    })?;
    let (head, body) = response.into_parts();
    // The status is the answer. After an error or a timeout here, the connection is closed.
    let body = Limited::new(body, DISCARDED_BYTES_MAX);
    let _ = tiebeam_world::timeout(DISCARD_TIMEOUT, body.collect()).await;
    Ok(Response::from_parts(head, ()))
}
