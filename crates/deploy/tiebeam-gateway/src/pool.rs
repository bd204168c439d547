//! The connections from this node to one of its HTTP instances.

mod http1;
mod http2;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{CONTENT_LENGTH, HOST, LOCATION, VIA};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use self::http1::Http1Pool;
use self::http2::Http2Pool;
pub(crate) use self::socket::connect;
use crate::exchange::{Answer, OnConnected, ProxyRequest};
use crate::headers::{remove_hop_by_hop, remove_upgrade};
use crate::message::Failure;
use crate::upload::Upload;

/// Sends requests to an instance over connections that it keeps open.
pub(crate) struct Pool {
    pub(crate) address: SocketAddr,
    /// The `Host` of requests that have none.
    host: HeaderValue,
    connections: Connections,
}

enum Connections {
    Http1(Arc<Http1Pool>),
    Http2(Http2Pool),
}

impl Pool {
    pub(crate) fn http1(address: SocketAddr) -> Self {
        Self::new(address, Connections::Http1(Arc::default()))
    }

    pub(crate) fn http2(address: SocketAddr) -> Self {
        Self::new(address, Connections::Http2(Http2Pool::default()))
    }

    fn new(address: SocketAddr, connections: Connections) -> Self {
        let host = HeaderValue::try_from(address.to_string()).expect("an address is printable ASCII");
        Self { address, host, connections }
    }

    /// Sends a request, and waits for the head of its answer.
    pub(crate) async fn send(&self, request: &ProxyRequest, on_connected: OnConnected<'_>) -> Result<Answer, Failure> {
        let mut answer = match &self.connections {
            Connections::Http1(pool) => self.send_http1(pool, request, on_connected).await?,
            Connections::Http2(pool) => Box::pin(pool.send(self.address, self.build(request), on_connected)).await?,
        };
        remove_hop_by_hop(&mut answer.headers);
        if answer.status != StatusCode::SWITCHING_PROTOCOLS {
            remove_upgrade(&mut answer.headers);
        }
        if !request.headers.contains_key(HOST) {
            self.remove_own_origin(&mut answer.headers);
        }
        Ok(answer)
    }

    /// Turns a redirect to the instance's own address, which no client can reach, into one to a path.
    fn remove_own_origin(&self, headers: &mut HeaderMap) {
        let location = headers.get(LOCATION).map(HeaderValue::as_bytes);
        let path = location.and_then(|url| url.strip_prefix(b"http://")?.strip_prefix(self.host.as_bytes()));
        // Clients would take what follows two slashes for a host.
        if let Some(path) = path.filter(|path| path.starts_with(b"/") && !matches!(path.get(1), Some(b'/' | b'\\')))
            && let Ok(path) = HeaderValue::from_bytes(path)
        {
            headers.insert(LOCATION, path);
        }
    }

    /// A server may close an idle connection at any time. A request that can be repeated then takes a new one. For
    /// other requests the connection is checked first.
    async fn send_http1(
        &self,
        pool: &Arc<Http1Pool>,
        request: &ProxyRequest,
        on_connected: OnConnected<'_>,
    ) -> Result<Answer, Failure> {
        let is_whole = request.body.whole().is_some();
        let can_repeat = is_whole && request.method.is_idempotent();
        let idle = if can_repeat { pool.take() } else { pool.take_checked() };
        if let Some(connection) = idle {
            on_connected();
            match pool.send(connection, self.build(request)).await {
                Err(Failure::Busy(_)) if is_whole => {}
                Err(Failure::Lost(_)) if can_repeat => {}
                result => return result,
            }
            tracing::debug!(
                address = %self.address,
                "instance has closed an idle connection, repeating the request on a new one"
            );
        }

        let connection = http1::Connection::new(Box::pin(connect(self.address)).await?);
        on_connected();
        pool.send(connection, self.build(request)).await
    }

    fn build(&self, request: &ProxyRequest) -> http::Request<Upload> {
        let mut built = http::Request::new(request.body.clone());
        *built.method_mut() = request.method.clone();
        *built.uri_mut() = request.target.clone().into();
        *built.headers_mut() = self.headers(request);
        built
    }

    fn headers(&self, request: &ProxyRequest) -> HeaderMap {
        let mut headers = request.headers.clone();
        headers.entry(HOST).or_insert_with(|| self.host.clone());
        // The request comes from loopback, which servers often trust. This header shows that it was forwarded.
        headers.append(VIA, HeaderValue::from_static("1.1 tiebeam"));
        if let Some(body) = request.body.whole() {
            // Servers expect the length of an empty body with these methods (RFC 9110, section 8.6).
            if !body.is_empty() || matches!(request.method, Method::POST | Method::PUT | Method::PATCH) {
                headers.insert(CONTENT_LENGTH, body.len().into());
            } else {
                headers.remove(CONTENT_LENGTH);
            }
        }
        headers
    }
}
