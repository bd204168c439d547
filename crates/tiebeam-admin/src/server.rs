//! The HTTP server of a node, and its routes.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router, middleware};
use futures::future::BoxFuture;
use tiebeam_api::{ClusterView, PipelineView};
use tiebeam_world::TaskGuard;
use tokio::net::TcpListener;

use crate::access::{self, Change};
use crate::connections::{CONNECTIONS_MAX, Connections};
use crate::routes::Routes;
use crate::server_state::ServerState;
use crate::source::Source;
use crate::{
    Remote, actors, analytics, chaos, cores, explain, keys, metrics, openapi, problem, services, settings, spans,
    topics, workflows,
};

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
    connections_max: usize,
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
        Ok(Self { listener, address, connections_max: CONNECTIONS_MAX })
    }

    /// Limits the number of connections. At the limit, a new one replaces the one that has been idle for longest. If
    /// all are busy with requests, the new one gets 503. Default [`CONNECTIONS_MAX`].
    #[must_use]
    pub const fn connections_max(mut self, max: usize) -> Self {
        self.connections_max = max;
        self
    }

    /// Starts to serve the admin API of `source` in a task of its own.
    #[must_use]
    pub fn serve(self, source: Arc<dyn Source>) -> Server {
        self.into_server(source, Routes::default()).spawn()
    }

    /// Makes a server for the admin API of `source` and for `routes`. It accepts connections while [`Server::run`] runs.
    #[must_use]
    pub fn into_server(self, source: Arc<dyn Source>, routes: Routes) -> Server {
        let Self { listener, address, connections_max } = self;
        let connections = Connections::new(connections_max);
        let router = router(ServerState::new(source, connections.clone()), routes);
        let remote = Remote::new(router.clone());
        Server { address, listener: Arc::new(listener), connections, router, remote, task: None }
    }
}

fn router(shared: ServerState, routes: Routes) -> Router {
    Router::new()
        .route("/api/kv", get(keys::list))
        .route("/api/kv/{*key}", get(keys::get).put(keys::put).delete(keys::delete))
        .route("/api/watch", get(keys::watch))
        .route("/api/copy", get(keys::snapshot))
        .route("/api/txn", post(keys::txn::txn))
        .route("/api/leases", post(keys::lease::grant))
        .route("/api/leases/{lease}", put(keys::lease::renew).delete(keys::lease::revoke))
        .route(
            "/api/config/{*path}",
            get(settings::versions).put(settings::set).delete(settings::remove).post(settings::roll_back),
        )
        .route("/api/schemas/{*path}", put(settings::set_schema).delete(settings::remove_schema))
        .route("/api/services", get(services::names))
        .route("/api/services/{service}", get(services::list))
        .route(
            "/api/services/{service}/{id}",
            put(services::register).post(services::renew).delete(services::deregister),
        )
        .route("/api/pipelines", get(pipelines))
        .route("/api/actors", get(actors::list))
        .route("/api/actors/{pid}", get(actors::info))
        .route("/api/crashes", get(actors::crashes))
        .route("/api/actors/{pid}/{what}", get(actors::inspect).post(actors::control))
        .merge(topics::routes())
        .merge(workflows::routes())
        .route("/api/cores/{node}", put(cores::add).delete(cores::remove))
        .route("/api/hand-over", post(transfer_leadership))
        .merge(crate::upgrade::routes())
        .merge(analytics::routes())
        .merge(chaos::routes())
        .route("/api/audit", get(changes))
        .route("/api/health", get(health))
        .route("/api/live", get(live))
        .route("/api/cluster", get(cluster))
        .route("/api/openapi.json", get(openapi::describe))
        .route("/api/apps/{name}", get(app))
        .route("/metrics", get(prometheus))
        .route_layer(middleware::from_fn_with_state(shared.clone(), explain::explain))
        .route_layer(middleware::from_fn_with_state(shared.gate.clone(), access::check))
        .merge(routes.into_router(shared.gate.clone()))
        .layer(DefaultBodyLimit::max(keys::BODY_BYTES_MAX))
        .route_layer(middleware::from_fn(spans::record))
        .layer(middleware::from_fn(problem::describe))
        .with_state(shared)
}

impl Server {
    /// Accepts connections. The future never ends, and may be dropped and made again: open connections stay, and new
    /// clients wait meanwhile. The port stays bound until the server and these futures are dropped.
    #[must_use]
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.connections.clone().serve(Arc::clone(&self.listener), self.router.clone()))
    }

    /// Runs [`Server::run`] in a task that ends with the server.
    #[must_use]
    pub fn spawn(mut self) -> Self {
        self.task = Some(tiebeam_world::spawn("admin.http", self.run()).into_guard());
        self
    }

    /// Stops like dropping the server, and waits until the task of [`Server::spawn`] has freed the port.
    pub async fn stop(self) {
        if let Some(task) = self.task {
            task.stop().await;
        }
    }

    /// Returns the address on which the server listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the handler for administrators on other machines. It gives the same answers as the server.
    #[must_use]
    pub fn remote(&self) -> Remote {
        self.remote.clone()
    }
}

async fn pipelines(State(shared): State<ServerState>) -> Json<Vec<PipelineView>> {
    Json(shared.source.pipelines())
}

/// Returns the newest changes that were made through this node.
async fn changes(State(shared): State<ServerState>) -> Json<Vec<Change>> {
    Json(shared.changes())
}

async fn health(State(shared): State<ServerState>) -> Response {
    let health = shared.source.health();
    let code = if health.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(health)).into_response()
}

/// Returns whether the node can continue without a restart.
async fn live(State(shared): State<ServerState>) -> Response {
    let health = shared.source.health();
    let code = if health.live { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(health)).into_response()
}

async fn cluster(State(shared): State<ServerState>) -> Json<ClusterView> {
    Json(shared.source.cluster().await)
}

/// Transfers the leadership of this node's groups to other nodes.
async fn transfer_leadership(State(shared): State<ServerState>) -> StatusCode {
    shared.source.transfer_leadership().await;
    StatusCode::NO_CONTENT
}

async fn app(State(shared): State<ServerState>, Path(name): Path<String>) -> Response {
    match shared.source.app(&name) {
        Some(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        None => (StatusCode::NOT_FOUND, format!("no application {name:?} on this node\n")).into_response(),
    }
}

async fn prometheus(State(shared): State<ServerState>) -> Response {
    // Rendering visits every actor, so it must not block an async worker.
    let text = tiebeam_world::blocking(move || metrics::render(&*shared.source, &shared.connections)).await;
    let Ok(text) = text else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
