//! The connections from this node to one of its HTTP instances.

mod http1;
mod http2;
mod location;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{CONTENT_LENGTH, HOST, LOCATION, VIA};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tiebeam_world::shards::PerShard;

use self::http1::Http1Pool;
use self::http2::Http2Pool;
pub(crate) use self::socket::connect;
use crate::exchange::{Answer, OnConnected, ProxyRequest};
use crate::headers::{FORWARDED_FOR, remove_hop_by_hop, remove_upgrade};
use crate::message::Failure;
use crate::upload::Upload;

/// Sends requests to an instance over connections that it keeps open.
pub(crate) struct Pool {
    pub(crate) address: SocketAddr,
    /// The `Host` of requests that have none.
    host: HeaderValue,
    connections: Connections,
}

/// Each thread has its own, so a request takes no lock of another thread, and wakes none.
enum Connections {
    Http1(PerShard<Arc<Http1Pool>>),
    Http2(PerShard<Http2Pool>),
}

impl Pool {
    pub(crate) fn http1(address: SocketAddr) -> Self {
        Self::new(address, Connections::Http1(PerShard::default()))
    }

    pub(crate) fn http2(address: SocketAddr) -> Self {
        Self::new(address, Connections::Http2(PerShard::default()))
    }

    fn new(address: SocketAddr, connections: Connections) -> Self {
        let host = HeaderValue::try_from(address.to_string()).expect("an address is printable ASCII");
        Self { address, host, connections }
    }

    /// Sends a request, and waits for the head of its answer.
    pub(crate) async fn send(&self, request: &ProxyRequest, on_connected: OnConnected<'_>) -> Result<Answer, Failure> {
        let mut answer = match &self.connections {
            Connections::Http1(pools) => self.send_http1(pools, request, on_connected).await?,
            Connections::Http2(pools) => {
                Box::pin(pools.here().send(self.address, self.build(request), on_connected)).await?
            }
        };
        remove_hop_by_hop(&mut answer.headers);
        if answer.status != StatusCode::SWITCHING_PROTOCOLS {
            remove_upgrade(&mut answer.headers);
        }
        if answer.headers.contains_key(LOCATION) {
            location::remove_origin(&mut answer.headers, &self.own_authorities(request));
        }
        Ok(answer)
    }

    /// Returns the hosts with ports by which the instance may name itself in its answer to `request`.
    fn own_authorities(&self, request: &ProxyRequest) -> Vec<String> {
        // nginx joins the name in `Host` with the port at which it listens, and in a container that is often 80.
        let Some(host) = request.headers.get(HOST) else {
            return vec![self.address.to_string(), self.address.ip().to_string()];
        };
        let host =
            Authority::try_from(host.as_bytes()).ok().filter(|host| host.port_u16() != Some(self.address.port()));
        Vec::from_iter(host.map(|host| format!("{}:{}", host.host(), self.address.port())))
    }

    /// A server may close an idle connection at any time. A request that can be repeated then takes a new one. For
    /// other requests the connection is checked first.
    async fn send_http1(
        &self,
        pools: &PerShard<Arc<Http1Pool>>,
        request: &ProxyRequest,
        on_connected: OnConnected<'_>,
    ) -> Result<Answer, Failure> {
        let is_whole = request.body.whole().is_some();
        let can_repeat = is_whole && request.method.is_idempotent();

        let pool = pools.here();
        let idle = if can_repeat { pool.take() } else { pool.take_checked() };
        if let Some(connection) = idle.or_else(|| pool.take_over(pools.iter())) {
            on_connected();
            match pool.send(connection, self.build(request)).await {
                Err(Failure::Busy(_)) if is_whole => {}
                Err(failure) if can_repeat && failure.may_be_transient_loss() => {}
                result => return result,
            }
            tracing::debug!(
                address = %self.address,
                "instance has closed an idle connection, repeating the request on a new one"
            );
        }

        let connection = pool.open(Box::pin(connect(self.address)).await?);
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
        // The request comes from loopback, which servers often trust. One of these headers shows that it was
        // forwarded. `Via` is the second choice, since nginx compresses no answer to a request that has it.
        if !headers.contains_key(FORWARDED_FOR) {
            headers.append(VIA, HeaderValue::from_static("1.1 tiebeam"));
        }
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
