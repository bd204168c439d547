use std::io;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Router, middleware};
use futures::future::BoxFuture;
use tiebeam_net::{AdminConnector, Peer};
use tiebeam_world::error_chain;
use tokio::net::TcpListener;

use super::{AdminClient, ProxyError};
use crate::access::{self, HostNames};
use crate::availability::Availability;
use crate::connections::{CONNECTIONS_MAX, Connections};
use crate::drain::Drain;
use crate::problem::refused;

/// The maximum number of bytes of a request.
const REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Serves a node's HTTP on an administrator's machine, as if the node were there.
///
/// A request is sent at most once.
#[derive(Debug)]
pub struct Proxy {
    client: AdminClient,
    connections: Connections,
}

impl Proxy {
    /// Makes a proxy to the node behind `connector`. The credentials are an administrator's.
    #[must_use]
    pub fn new(connector: AdminConnector) -> Self {
        Self { client: AdminClient::new(connector), connections: Connections::new(CONNECTIONS_MAX, None) }
    }

    /// Returns the handle that finishes the answers of this proxy.
    #[must_use]
    pub fn drain(&self) -> Drain {
        self.connections.drain().clone()
    }

    /// Connects to the node unless there is a connection.
    ///
    /// # Errors
    /// [`ProxyError::Refused`].
    pub async fn connect(&self) -> Result<Peer, ProxyError> {
        self.client.connect().await
    }

    /// Forwards requests of programs on this machine to the node, until the future is dropped. Refuses other machines,
    /// since the node would treat their requests as the administrator's.
    ///
    /// # Errors
    /// Currently none: after a failure to accept a connection, it tries again.
    pub fn serve(self, listener: TcpListener) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let check = middleware::from_fn_with_state(HostNames::new(Vec::new()), access::check_trusted);
            let drain = self.drain();
            let router = Router::new().fallback(answer).layer(check).with_state((self.client, drain));
            self.connections.serve(listener.into(), router).await;
            Ok(())
        })
    }
}

async fn answer(State((client, drain)): State<(AdminClient, Drain)>, request: Request) -> Response {
    // The node behind the proxy reports its own outages.
    drain.limit(&Availability::default(), request, |request| forward(client, request)).await
}

/// Reads the body of a request, which travels between nodes in one piece.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Response> {
    axum::body::to_bytes(body, REQUEST_BYTES_MAX).await.map_err(|_| {
        let reason = format!("request has more than {REQUEST_BYTES_MAX} bytes, or is incomplete");
        refused(StatusCode::PAYLOAD_TOO_LARGE, &reason)
    })
}

async fn forward(client: AdminClient, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = match read_body(body).await {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    match client.request(Request::from_parts(head, body)).await {
        Ok(answer) => answer.map(|body| Body::from_stream(body.into_stream())),
        Err(error) => refused(StatusCode::BAD_GATEWAY, &error_chain(&error)),
    }
}
