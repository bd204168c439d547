//! Sends requests over HTTP or HTTPS, directly or through a proxy.

use std::error::Error as StdError;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper_rustls::builderstates::WantsProtocols2;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt as _};

use crate::address::NodeAddress;
use crate::error::{Cause, Error, ErrorKind};
use crate::proxy::ForwardProxy;
use crate::transport::{Body, Transport};

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an unused connection is kept. Nodes close theirs later, so no request is sent into one that is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct HttpTransport {
    node: NodeAddress,
    /// The host and port of the proxy.
    proxy: Option<String>,
    authorization: Option<HeaderValue>,
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
}

impl HttpTransport {
    pub(crate) fn new(
        node: NodeAddress,
        tls: HttpsConnectorBuilder<WantsProtocols2>,
        proxy: Option<ForwardProxy>,
        authorization: Option<HeaderValue>,
    ) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = Connector { tcp, node: node.clone(), proxy: proxy.clone() };
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(tls.wrap_connector(connector));
        Self { node, proxy: proxy.map(|proxy| proxy.name), authorization, client }
    }

    fn explain(&self, error: legacy::Error) -> Error {
        let node = &self.node;
        let (kind, message) = match &self.proxy {
            _ if causes(&error).any(<dyn StdError>::is::<rustls::Error>) => {
                (ErrorKind::Tls, format!("node {node} can't be reached with TLS"))
            }
            Some(proxy) if error.is_connect() => {
                (ErrorKind::Unreachable, format!("node {node} can't be reached through the proxy {proxy}"))
            }
            None if error.is_connect() => (ErrorKind::Unreachable, format!("node {node} can't be reached")),
            _ if causes(&error).any(|cause| cause.downcast_ref().is_some_and(hyper::Error::is_parse)) => {
                (ErrorKind::NotHttp, format!("the server at {node} doesn't speak HTTP"))
            }
            _ => (ErrorKind::NoAnswer, format!("node {node} closed the connection, so a change may have been made")),
        };
        Error::new(kind, message).caused_by(error)
    }
}

impl Transport for HttpTransport {
    fn send(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let url = self.node.url(request.uri().path_and_query().map_or("/", |path| path.as_str()));
            let invalid = |error| Error::new(ErrorKind::Invalid, "request has no valid address").caused_by(error);
            *request.uri_mut() = url.parse::<Uri>().map_err(invalid)?;
            if let Some(authorization) = &self.authorization {
                request.headers_mut().insert(AUTHORIZATION, authorization.clone());
            }
            let answer = self.client.request(request.map(Full::new)).await.map_err(|error| self.explain(error))?;
            let message = format!("node {} closed the connection during its answer", self.node);
            let lost = move |error| Error::new(ErrorKind::NoAnswer, &*message).caused_by(error);
            Ok(answer.map(|body| body.into_data_stream().map_err(lost).boxed()))
        })
    }
}

/// Returns an error and its causes, also those that an [`io::Error`] wraps without naming them as its source.
fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |error| match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => (*error).source(),
    })
}

/// Opens TCP connections to the node.
#[derive(Clone)]
struct Connector {
    tcp: HttpConnector,
    node: NodeAddress,
    proxy: Option<ForwardProxy>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = Cause;
    type Future = BoxFuture<'static, Result<Self::Response, Cause>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self { tcp, node, proxy } = self.clone();
        Box::pin(async move {
            let Some(proxy) = proxy else { return Ok(tcp.oneshot(url).await?) };
            let mut tunnel = Tunnel::new(proxy.url, tcp);
            if let Some(authorization) = proxy.authorization {
                tunnel = tunnel.with_auth(authorization);
            }
            // Without a port, the tunnel would lead to 443 for plain HTTP too.
            let target = format!("http://{}:{}", url.host().unwrap_or_default(), node.port()).parse()?;
            Ok(tunnel.oneshot(target).await?)
        })
    }
}
