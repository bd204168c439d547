//! Passes a request to an instance on this node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderMap;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::{Addr, CallError, Dispatch, Pid};
use tiebeam_world::shards::on_workers;

use crate::exchange::{Answer, Content, ProxyRequest};
use crate::message::{BODY_BYTES_MAX, Failure, Reply, Request, Response, end_to_end, header_map};
use crate::pool::Pool;
use crate::upload::Upload;

/// How long a health check reads a body that it doesn't need.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

type CallFunction = dyn Fn(Bytes, Duration) -> BoxFuture<'static, Result<Bytes, Failure>> + Send + Sync;

/// The way in which an instance takes calls. Cheap to clone.
#[derive(Clone)]
pub struct Backend {
    protocol: Protocol,
    tcp_address: Option<SocketAddr>,
    /// The actor that is registered as the instance, so that actors can send it their own messages.
    pub(crate) actor: Option<Pid>,
}

#[derive(Clone)]
enum Protocol {
    /// Holds the reason why the instance takes no calls.
    None(Arc<str>),
    Calls(Arc<CallFunction>),
    Http(Arc<Pool>),
}

impl Backend {
    /// An instance that takes no calls, such as the consumer of a topic.
    #[must_use]
    pub fn none() -> Self {
        Self::refusing("it takes no calls; hint: set the protocol of its program, or the port of its container")
    }

    /// An instance whose calls `call` makes. It gets the body of the request and the time that is left.
    pub fn calls<F>(call: impl Fn(Bytes, Duration) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Bytes, Failure>> + Send + 'static,
    {
        Self::new(Protocol::Calls(Arc::new(move |body, left| call(body, left).boxed())))
    }

    /// An instance that serves HTTP/1 at `address`.
    #[must_use]
    pub fn http(address: SocketAddr) -> Self {
        Self::new(Protocol::Http(Arc::new(Pool::http1(address))))
    }

    /// An instance that serves HTTP/2 without TLS at `address`, as servers of gRPC do.
    #[must_use]
    pub fn http2(address: SocketAddr) -> Self {
        Self::new(Protocol::Http(Arc::new(Pool::http2(address))))
    }

    /// An instance that takes TCP connections at `address`, and no calls.
    #[must_use]
    pub fn tcp(address: SocketAddr) -> Self {
        Self::refusing("it takes only TCP connections; hint: tiebeam deploy status shows its port").with_tcp(address)
    }

    const fn new(protocol: Protocol) -> Self {
        Self { protocol, tcp_address: None, actor: None }
    }

    /// An actor that gets the JSON of each call as a message `M`.
    pub(crate) fn json<A, M, Mode>(actor: Addr<A>) -> Self
    where
        A: Dispatch<M, Mode, Answer: Serialize>,
        M: DeserializeOwned + Send + 'static,
        Mode: 'static,
    {
        Self::calls(move |body, left| {
            let actor = actor.clone();
            async move {
                let invalid = |error| Failure::Invalid(format!("the request isn't a message of its actor: {error}"));
                let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
                let message: M = serde_json::from_slice(json).map_err(invalid)?;
                let answer = actor.call(message).timeout(left).await?;
                let answer = serde_json::to_vec(&answer);
                answer.map(Bytes::from).map_err(|error| Failure::Worker(format!("its answer isn't JSON: {error}")))
            }
        })
    }

    pub(crate) fn refusing(reason: &str) -> Self {
        Self::new(Protocol::None(reason.into()))
    }

    /// Registers the instance as this actor, so that actors can send it their own messages.
    #[must_use]
    pub fn with_actor(self, actor: Pid) -> Self {
        Self { actor: Some(actor), ..self }
    }

    /// Lets the instance also take TCP connections, at `address`.
    #[must_use]
    pub fn with_tcp(self, address: SocketAddr) -> Self {
        Self { tcp_address: Some(address), ..self }
    }

    /// Returns the address at which the instance takes TCP connections, if it does.
    #[must_use]
    pub const fn tcp_address(&self) -> Option<SocketAddr> {
        self.tcp_address
    }

    /// Sends a plain call to this instance alone, as a health check does.
    ///
    /// # Errors
    /// [`Failure`]. An HTTP status other than 2xx is [`Failure::Worker`].
    pub async fn call(&self, body: Bytes, timeout: Duration) -> Result<Bytes, Failure> {
        match self.send(Request::call(body), timeout).await? {
            Response { status: 200..300, body, .. } => Ok(body),
            Response { status, .. } => Err(Failure::Worker(format!("it answers with status {status}"))),
        }
    }

    /// Sends `GET path` to this instance alone, as a health check does, and returns the status.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn get(&self, path: &str, timeout: Duration) -> Result<u16, Failure> {
        self.get_with(path, &[], timeout).await
    }

    /// As [`Backend::get`], with these headers.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn get_with(
        &self,
        path: &str,
        headers: &[(&'static str, String)],
        timeout: Duration,
    ) -> Result<u16, Failure> {
        let mut header_map = HeaderMap::new();
        for (name, value) in headers {
            let value =
                value.parse().map_err(|_| Failure::Invalid(format!("header {name} has a control character")))?;
            header_map.insert(*name, value);
        }

        let pool = self.pool().ok_or_else(|| Failure::Invalid("it doesn't speak HTTP".to_owned()))?;
        let request = ProxyRequest::parse("GET", path.to_owned(), header_map, Upload::Whole(Bytes::new()))?;
        let answer = tiebeam_world::timeout(timeout, pool.send(&request, &|| ()).boxed()).await;
        let Answer { status, content, .. } = answer.unwrap_or(Err(Failure::Timeout))?;
        if let Content::Body(mut body) = content {
            // Many servers log an error if the client leaves before the end.
            let discard = async move {
                while let Some(Ok(_)) = body.frame().await {
                    tiebeam_world::consume_budget().await;
                }
            };
            let _ = tiebeam_world::timeout(DISCARD_TIMEOUT, discard.boxed()).await;
        }
        Ok(status.as_u16())
    }

    pub(crate) fn pool(&self) -> Option<&Pool> {
        match &self.protocol {
            Protocol::Http(pool) => Some(pool),
            Protocol::None(_) | Protocol::Calls(_) => None,
        }
    }

    pub(crate) fn send(&self, request: Request, timeout: Duration) -> BoxFuture<'_, Reply> {
        let reply = async move {
            match &self.protocol {
                Protocol::None(reason) => Err(Failure::Invalid(reason.to_string())),
                Protocol::Http(pool) => Box::pin(send_http(pool, request)).await,
                Protocol::Calls(call) if request.method == "POST" && request.target == "/" => {
                    // The call may decode and encode a user's types.
                    let answer = on_workers("gateway.call", call(request.body, timeout)).await?;
                    if answer.len() > BODY_BYTES_MAX { Err(too_large()) } else { Ok(Response::answer(answer)) }
                }
                Protocol::Calls(_) => Err(Failure::Invalid(format!(
                    "it doesn't speak HTTP, so it takes POST without a path or query, not {} {}",
                    request.method, request.target
                ))),
            }
        };
        Box::pin(async move { tiebeam_world::timeout(timeout, reply).await.unwrap_or(Err(Failure::Timeout)) })
    }
}

async fn send_http(pool: &Pool, request: Request) -> Reply {
    let Request { method, target, headers, body } = request;
    let request = ProxyRequest::parse(&method, target, header_map(headers), Upload::Whole(body))?;
    let Answer { status, headers, content, .. } = pool.send(&request, &|| ()).await?;
    let Content::Body(body) = content else {
        return Err(Failure::Lost("it switched protocols without being asked".to_owned()));
    };
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() { too_large() } else { Failure::Lost(format!("its response ended: {error}")) }
    })?;
    Ok(Response { status: status.as_u16(), headers: end_to_end(&headers), body: body.to_bytes() })
}

fn too_large() -> Failure {
    Failure::Worker(format!("its response is larger than the limit of {BODY_BYTES_MAX} bytes"))
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Timeout => Self::Timeout,
            CallError::Overloaded => Self::Busy(error.to_string()),
            CallError::NoProc => Self::Unreachable("it has ended".to_owned()),
            error if error.is_unhandled() => Self::Invalid(error.to_string()),
            error => Self::Lost(error.to_string()),
        }
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.protocol {
            Protocol::None(_) => f.write_str("Backend::None"),
            Protocol::Calls(_) => f.write_str("Backend::Calls"),
            Protocol::Http(pool) => write!(f, "Backend::Http({})", pool.address),
        }
    }
}
