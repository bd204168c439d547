//! Passes a request to an instance on this node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HeaderValue, VIA};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::{Addr, CallError, Dispatch, Pid};
use tiebeam_world::error_chain;

use crate::message::{BODY_BYTES_MAX, Failure, Reply, Request, Response, end_to_end, header_map};

/// How long a connection to an instance stays open without a request. Servers such as gunicorn close theirs after two
/// seconds, and a request that crosses the close is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

type CallFunction = dyn Fn(Bytes, Duration) -> BoxFuture<'static, Result<Bytes, Failure>> + Send + Sync;

/// The way in which an instance takes calls. Cheap to clone.
#[derive(Clone)]
pub struct Backend {
    protocol: Protocol,
    /// The actor that is registered as the instance, so that actors can send it their own messages.
    pub(crate) actor: Option<Pid>,
}

#[derive(Clone)]
enum Protocol {
    /// Holds the reason why the instance takes no calls.
    None(Arc<str>),
    Calls(Arc<CallFunction>),
    Http(SocketAddr, Arc<Client<HttpConnector, Full<Bytes>>>),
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
        Self { protocol: Protocol::Calls(Arc::new(move |body, left| call(body, left).boxed())), actor: None }
    }

    /// An instance that serves HTTP/1 at `address`.
    #[must_use]
    pub fn http(address: SocketAddr) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector);
        Self { protocol: Protocol::Http(address, Arc::new(client)), actor: None }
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
        Self { protocol: Protocol::None(reason.into()), actor: None }
    }

    /// Registers the instance as this actor, so that actors can send it their own messages.
    #[must_use]
    pub fn with_actor(self, actor: Pid) -> Self {
        Self { actor: Some(actor), ..self }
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
        let request = Request { method: "GET".into(), target: path.into(), headers: Vec::new(), body: Bytes::new() };
        Ok(self.send(request, timeout).await?.status)
    }

    pub(crate) fn send(&self, request: Request, timeout: Duration) -> BoxFuture<'_, Reply> {
        let reply = async move {
            match &self.protocol {
                Protocol::None(reason) => Err(Failure::Invalid(reason.to_string())),
                Protocol::Http(address, client) => send_http(client, *address, request).await,
                Protocol::Calls(call) if request.method == "POST" && request.target == "/" => {
                    let answer = call(request.body, timeout).await?;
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

async fn send_http(client: &Client<HttpConnector, Full<Bytes>>, address: SocketAddr, request: Request) -> Reply {
    let Request { method, target, headers, body } = request;
    // Hyper omits the length of an empty body, which servers expect with these methods (RFC 9110, section 8.6).
    let length = ["POST", "PUT", "PATCH"].contains(&&*method).then(|| HeaderValue::from(body.len()));
    // The path is set apart from the address, so that it can't name another host.
    let uri = http::Uri::builder().scheme("http").authority(address.to_string()).path_and_query(target).build();
    let request = uri.and_then(|uri| http::Request::builder().method(&*method).uri(uri).body(Full::new(body)));
    let mut request = request.map_err(|error| Failure::Invalid(format!("the request isn't valid HTTP: {error}")))?;
    *request.headers_mut() = header_map(headers);
    request.headers_mut().remove(CONTENT_LENGTH);
    request.headers_mut().extend(length.map(|length| (CONTENT_LENGTH, length)));
    // The request comes from loopback, which servers often trust. This header shows that it was forwarded.
    request.headers_mut().append(VIA, HeaderValue::from_static("1.1 tiebeam"));
    let response = client.request(request).await.map_err(|error| match error.is_connect() {
        true => Failure::Unreachable(format!("{address} can't be connected: {}", error_chain(&error))),
        false => Failure::Lost(format!("its connection ended: {}", error_chain(&error))),
    })?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() { too_large() } else { Failure::Lost(format!("its response ended: {error}")) }
    })?;
    Ok(Response { status: head.status.as_u16(), headers: end_to_end(&head.headers), body: body.to_bytes() })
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
            Protocol::Http(address, _) => write!(f, "Backend::Http({address})"),
        }
    }
}
