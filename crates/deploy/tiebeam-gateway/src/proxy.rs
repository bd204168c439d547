//! The reverse proxy on the node at which a request enters.

mod body;
mod connection;

use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use http::header::{CONTENT_LENGTH, HOST, TRAILER, UPGRADE};
use http::uri::PathAndQuery;
use http::{Extensions, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use hyper::upgrade::OnUpgrade;
use tiebeam_admin::{Problem, RightsChange};
use tiebeam_cluster::services::Instance;
use tiebeam_wire::Instant;
use tiebeam_world::error_chain;
use tokio::sync::SemaphorePermit;

pub use self::body::ProxyBody;
pub use self::connection::InstanceConnection;
use crate::byte_stream::ByteStream;
use crate::client::{Attempts, DeploymentClient};
use crate::endpoint::streams_http;
use crate::error::DeploymentCallError as Error;
use crate::exchange::{Answer, Content, ProxyRequest};
pub(crate) use crate::headers::remove_hop_by_hop;
use crate::headers::{content_length, join_cookies, remove_upgrade};
use crate::http2_body::Http2Body;
use crate::message::{self, BODY_BYTES_MAX, Failure, end_to_end};
use crate::meter::RunningCall;
use crate::upload::Upload;

/// The header by which clients tell an error of the gateway from a response of the instance.
pub(crate) const ERROR_HEADER: &str = "tiebeam-error";

/// The largest body that is read before an instance is selected, so that the request can be repeated. A larger one
/// streams, and isn't repeated once an instance has begun to read it.
const REPEATABLE_BYTES_MAX: u64 = 64 * 1024;

impl DeploymentClient {
    /// Passes a request to an instance as a reverse proxy does, and returns when the answer begins.
    ///
    /// Bodies of any size stream to and from instances that speak HTTP; other instances get them whole. The
    /// [timeout](Self::timeout) begins anew whenever a piece of the request is read. If the instance accepts an
    /// upgrade, a task relays the connection, and keeps the request's extensions until it ends.
    ///
    /// # Errors
    /// As for [`DeploymentClient::call`]. If the answer is cut later, its body fails.
    #[doc(hidden)]
    pub fn proxy(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<ProxyBody>, Error>> {
        let began = tiebeam_world::now();
        let answer = async move {
            let (mut request, extensions) = self.prepare(request)?;
            let mut attempts = Attempts::new(self);
            attempts.is_idempotent |= request.method.is_idempotent();
            let mut memory = None;
            if request.body.whole().is_none() && self.reads_first(&request) {
                Box::pin(self.read_whole(&mut request, &mut attempts, &mut memory)).await?;
            }

            loop {
                let attempt = attempts.begin().await?;
                let instance = &attempt.instance;
                let result = if streams_http(instance) {
                    tokio::select! {
                        biased;
                        result = self.route.transport.exchange(instance, &request) => result,
                        () = request.body.stalled(attempts.deadline, self.timeout) => Err(Failure::Timeout),
                    }
                } else if let Some(body) = request.body.whole() {
                    Box::pin(self.send_whole(instance, &request, body.clone(), attempts.deadline)).await
                } else {
                    // The instance may be gone by the time the body is read.
                    drop(attempt);
                    Box::pin(self.read_whole(&mut request, &mut attempts, &mut memory)).await?;
                    if request.body.whole().is_none() {
                        let service = self.route.service.clone();
                        return Err(Error::TooLarge { service, part: "body", limit: BODY_BYTES_MAX });
                    }
                    continue;
                };

                match result {
                    Ok(answer) => {
                        let instance = attempt.succeed();
                        return self.respond(answer, request, extensions).map_err(|why| self.error(&instance, why));
                    }
                    Err(failure) if request.body.can_repeat() => attempts.fail(attempt, failure)?,
                    Err(failure) => return Err(self.error(instance, upload_failure(&request.body, failure))),
                }
            }
        };
        Box::pin(answer.inspect(move |result: &Result<Response<ProxyBody>, Error>| {
            self.route.traffic.record(began, result.as_ref().map(|response| response.status().as_u16()));
        }))
    }

    /// Turns a client's request into one for an instance, without the headers of this hop. Also returns the request's
    /// extensions, which have the client's side of an upgrade.
    fn prepare(&self, request: Request<Body>) -> Result<(ProxyRequest, Extensions), Error> {
        let (head, body) = request.into_parts();
        if head.method == Method::CONNECT {
            return Err(self.invalid("the method CONNECT isn't passed on".to_owned()));
        }

        let mut headers = head.headers;
        remove_hop_by_hop(&mut headers);
        join_cookies(&mut headers);
        if !body.is_end_stream() || head.extensions.get::<OnUpgrade>().is_none() {
            remove_upgrade(&mut headers);
        }
        let uri = head.uri.into_parts();
        if let Some(host) = uri.authority.and_then(|authority| HeaderValue::from_str(authority.as_str()).ok()) {
            headers.insert(HOST, host);
        }

        let body = if body.is_end_stream() {
            Upload::Whole(Bytes::new())
        } else {
            if let Some(length) = body.size_hint().exact() {
                headers.insert(CONTENT_LENGTH, length.into());
            }
            Upload::stream(if head.version == Version::HTTP_2 { Body::new(Http2Body(body)) } else { body })
        };

        let target = uri.path_and_query.unwrap_or_else(|| PathAndQuery::from_static("/"));
        Ok((ProxyRequest { method: head.method, target, headers, body }, head.extensions))
    }

    /// Returns whether the body is read before an instance is selected.
    fn reads_first(&self, request: &ProxyRequest) -> bool {
        match content_length(&request.headers) {
            Some(length) => length <= REPEATABLE_BYTES_MAX && !request.headers.contains_key(TRAILER),
            None => self.buffers_chunked_requests,
        }
    }

    /// Reads the body into memory, and begins the timeout anew. A body above [`BODY_BYTES_MAX`] remains a stream.
    /// `memory` gets the body's share of the node's limit.
    async fn read_whole<'a>(
        &'a self,
        request: &mut ProxyRequest,
        attempts: &mut Attempts<'_>,
        memory: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<(), Error> {
        let mut whole = Vec::new();
        loop {
            let left = attempts.deadline.since(tiebeam_world::now());
            let frame = match tiebeam_world::timeout(left, request.body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(self.invalid(format!("its body was cut: {}", error_chain(&error)))),
                Ok(None) => break,
                Err(_) => {
                    return Err(self.invalid(format!("its body is too slow for the timeout of {:?}", self.timeout)));
                }
            };
            let Ok(data) = frame.into_data() else { continue };

            let size = whole.len() + data.len();
            // Only real progress earns more time, so a client can't hold the request with a byte now and then.
            if size as u64 / REPEATABLE_BYTES_MAX > whole.len() as u64 / REPEATABLE_BYTES_MAX {
                attempts.deadline = tiebeam_world::now() + self.timeout;
            }

            if size > BODY_BYTES_MAX {
                request.body = request.body.after([whole.into(), data]);
                return Ok(());
            }
            if size as u64 > REPEATABLE_BYTES_MAX {
                let more = self.reserve(data.len())?;
                match memory {
                    Some(memory) => memory.merge(more),
                    None => *memory = Some(more),
                }
            }
            whole.extend_from_slice(&data);
        }

        request.body = Upload::Whole(whole.into());
        attempts.deadline = tiebeam_world::now() + self.timeout;
        Ok(())
    }

    /// Doesn't wait, because requests that each hold a part of the memory would wait for each other.
    fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Error> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.route.transport.body_memory.try_acquire_many(bytes).map_err(|_| Error::NoInstance {
            service: self.route.service.clone(),
            reason: "this node holds too many large requests; hint: try again later".to_owned(),
        })
    }

    /// Calls a worker, or an instance on a node of a release without tunnels.
    async fn send_whole(
        &self,
        instance: &Instance,
        request: &ProxyRequest,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let request = message::Request {
            method: request.method.to_string(),
            target: request.target.to_string(),
            headers: end_to_end(&request.headers),
            body,
        };
        let response: Response<Bytes> = self.route.transport.send(instance, request, deadline).await?.into();
        let (head, body) = response.into_parts();
        Ok(Answer::new(head.status, head.headers, Content::Body(body.into())))
    }

    fn respond(
        &self,
        answer: Answer,
        request: ProxyRequest,
        mut extensions: Extensions,
    ) -> Result<Response<ProxyBody>, Failure> {
        let Answer { status, mut headers, content, mut running } = answer;
        let idle_timeout = self.idle_timeout;
        let body = match content {
            Content::Body(body) => body,
            Content::Upgraded(instance) => {
                let client = extensions.remove::<OnUpgrade>().filter(|_| request.headers.contains_key(UPGRADE));
                let client = client.ok_or_else(|| Failure::Lost("it switched protocols without being asked".into()))?;
                let relay = relay_upgraded(client, instance, running.take(), extensions, idle_timeout);
                drop(tiebeam_world::shards::spawn_here("gateway.upgraded", Box::pin(relay)));
                Body::empty()
            }
        };
        headers.remove(ERROR_HEADER);
        let mut response = Response::new(ProxyBody::new(body, request.body, idle_timeout, running));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    fn invalid(&self, reason: String) -> Error {
        Error::Invalid { service: self.route.service.clone(), reason }
    }
}

/// Relays an upgraded connection until it ends, or the rights of its user change.
async fn relay_upgraded(
    client: OnUpgrade,
    instance: ByteStream,
    running: Option<RunningCall>,
    mut extensions: Extensions,
    idle_timeout: Duration,
) {
    let Ok(client) = client.await else { return };
    let client = ByteStream::upgraded(client);
    let rights_change = OptionFuture::from(extensions.remove::<RightsChange>().map(|change| change.0));
    tokio::select! {
        result = client.relay(&instance, running.as_ref(), Some(idle_timeout)) => {
            if let Err(error) = result {
                tracing::debug!(%error, "upgraded connection was cut");
            }
        }
        Some(()) = rights_change => {}
    }
}

/// Returns why a request failed after an instance had begun to read its body.
fn upload_failure(body: &Upload, failure: Failure) -> Failure {
    match body.error() {
        Some(error) => Failure::Invalid(format!("its body was cut: {error}")),
        None => failure,
    }
}

/// Returns the answer to a request that no instance has answered.
pub(crate) fn error_response(error: &Error) -> axum::response::Response {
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
