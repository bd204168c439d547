//! The HTTP server of a node, and its routes.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use axum::{Router, middleware};
use futures::future::BoxFuture;
use tiebeam_cluster::Cluster;
use tiebeam_world::TaskGuard;
use tokio::net::TcpListener;

use crate::connections::{CONNECTIONS_MAX, Connections};
use crate::drain::Drain;
use crate::operation_set::{BODY_BYTES_MAX, Operations};
use crate::remote::forwarder;
use crate::routes::Routes;
use crate::server_state::ServerState;
use crate::source::Source;
use crate::tls::Tls;
use crate::{Remote, access, operations, problem, response_counts, spans};

/// An HTTP address can't be used.
#[derive(Debug, thiserror::Error)]
#[error("http address {address} can't be used")]
pub struct ServeError {
    address: SocketAddr,
    #[source]
    source: std::io::Error,
}

/// The HTTP server of a node. Dropping it stops the server.
pub struct Server {
    address: SocketAddr,
    listener: Arc<TcpListener>,
    connections: Connections,
    router: Router,
    remote: Remote,
    state: ServerState,
    task: Option<TaskGuard>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A bound address that isn't served yet. Clients that connect have to wait.
#[derive(Debug)]
pub struct Bound {
    listener: TcpListener,
    address: SocketAddr,
    /// The operations beside the node's own.
    operations: Operations,
    connections_max: usize,
    tls: Option<Tls>,
    /// Set on a confined edge, which passes requests on to the cores of this cluster.
    forwards_to: Option<Cluster>,
}

impl Bound {
    /// Binds `address`; port 0 selects a free port.
    ///
    /// # Errors
    /// Returns [`ServeError`] if the address is in use or doesn't belong to this machine.
    pub async fn bind(address: SocketAddr) -> Result<Self, ServeError> {
        let error = |source| ServeError { address, source };
        let listener = TcpListener::bind(address).await.map_err(error)?;
        let address = listener.local_addr().map_err(error)?;
        Ok(Self {
            listener,
            address,
            operations: operations::data(),
            connections_max: CONNECTIONS_MAX,
            tls: None,
            forwards_to: None,
        })
    }

    /// Sets the operations that are served beside the node's [own](operations::own) ones. Default: [`operations::data`].
    #[must_use]
    pub fn operations(self, operations: Operations) -> Self {
        Self { operations, ..self }
    }

    /// Limits the number of connections. At the limit, a new one replaces the one that has been idle for longest. If
    /// all are busy with requests, the new one gets 503. Default [`CONNECTIONS_MAX`].
    #[must_use]
    pub const fn connections_max(mut self, max: usize) -> Self {
        self.connections_max = max;
        self
    }

    /// Serves HTTPS with this certificate, if there is one. Plain HTTP then gets 400, except for `/api/health` and
    /// `/api/live`. Default none.
    #[must_use]
    pub fn tls(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }

    /// Passes all requests but those for health and metrics on to the cores of `cluster`, as a confined edge must.
    #[must_use]
    #[doc(hidden)]
    pub fn forwarding_to(self, cluster: Cluster) -> Self {
        Self { forwards_to: Some(cluster), ..self }
    }

    /// Starts to serve the admin API of `source` in a task of its own.
    #[must_use]
    pub fn serve(self, source: Arc<dyn Source>) -> Server {
        self.into_server(source, Routes::default()).spawn()
    }

    /// Makes a server for the admin API of `source` and for `routes`. It accepts connections while [`Server::run`] runs.
    ///
    /// # Panics
    /// Panics if two operations or routes have the same method and path.
    #[must_use]
    pub fn into_server(self, source: Arc<dyn Source>, routes: Routes) -> Server {
        let Self { listener, address, operations, connections_max, tls, forwards_to } = self;
        let connections = Connections::new(connections_max, tls);
        let operations = operations::own().merge(operations);
        let state = operations.server_state(source, connections.clone());

        let mut router = router(state.clone(), operations, routes);
        if let Some(cluster) = forwards_to {
            router = router.layer(middleware::from_fn_with_state((cluster, state.clone()), forwarder::forward));
        }

        let remote = Remote::new(router.clone(), connections.drain().clone());
        Server { address, listener: Arc::new(listener), connections, router, remote, state, task: None }
    }
}

pub(crate) fn router(shared: ServerState, operations: Operations, routes: Routes) -> Router {
    operations
        .into_router(&shared)
        .merge(routes.into_router(Arc::clone(&shared.0.gate)))
        .layer(middleware::from_fn_with_state(shared.clone(), around_all))
        .with_state(shared)
}

/// The middleware of all requests, from the innermost to the outermost.
async fn around_all(State(ServerState(server)): State<ServerState>, mut request: Request, next: Next) -> Response {
    DefaultBodyLimit::max(BODY_BYTES_MAX).apply(&mut request);
    let next = |request| spans::record(request, next);
    let drain = server.connections.drain();
    let next = |request| drain.limit(&server.availability, request, next);
    let next = |request| server.client_gate.guard(request, next);
    let next = |request| access::adapt_to_sdks(&server.gate, request, next);
    let next = |request| access::adapter::adapt(&server.adapters, request, next);
    let next = |request| problem::describe(request, next);
    response_counts::count(server.connections.responses(), request, next).await
}

impl Server {
    /// Accepts connections. The future never ends, and may be dropped and made again: open connections stay, and new
    /// clients wait meanwhile. The port stays bound until the server and these futures are dropped.
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.connections.clone().serve(Arc::clone(&self.listener), self.router.clone()))
    }

    /// Runs [`Server::run`] in a task that ends with the server.
    #[must_use]
    pub fn spawn(mut self) -> Self {
        self.task = Some(tiebeam_world::spawn("admin.http", self.run()).into_guard());
        self
    }

    /// Returns the handle that finishes the answers of this server and of its [`Remote`].
    #[must_use]
    pub fn drain(&self) -> Drain {
        self.connections.drain().clone()
    }

    /// Finishes the begun answers, stops, and waits until the task of [`Server::spawn`] has freed the port.
    pub async fn stop(self) {
        self.drain().finish_answers().await;
        if let Some(task) = self.task {
            task.stop().await;
        }
    }

    /// Returns the address on which the server listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address with its scheme, such as `https://127.0.0.1:4000/`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}/", self.connections.scheme(), self.address)
    }

    /// Returns the state that the handlers share.
    #[must_use]
    pub const fn state(&self) -> &ServerState {
        &self.state
    }

    /// Returns the handler for administrators on other machines. It gives the same answers as the server.
    #[must_use]
    pub fn remote(&self) -> Remote {
        self.remote.clone()
    }
}
