//! The HTTP API of a confined edge, which passes requests on to the cores.
//!
//! The edge decides nothing, and adds no right: a core treats such a request as one that has come through a reverse
//! proxy. So a program on the edge gets what its token allows.

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use tiebeam_admin_client::rpc::{request_over, sends_away};
use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::error_chain;

use super::proxy::read_body;
use crate::access::{Admin, CertifiedUser};
use crate::problem::refused;
use crate::server_state::ServerState;

/// The paths that describe the edge itself, and that need no right.
const OWN_PATHS: [&str; 3] = ["/api/health", "/api/live", "/metrics"];

/// Answers a request for one of the [`OWN_PATHS`] with `next`, and any other with the answer of a core.
pub(crate) async fn forward(
    State((cluster, ServerState(server))): State<(Cluster, ServerState)>,
    request: Request,
    next: Next,
) -> Response {
    if OWN_PATHS.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    if let Err(refusal) = server.gate.check_address(&request) {
        return refusal.to_response();
    }

    let extensions = request.extensions();
    if extensions.get::<Admin>().is_some() || extensions.get::<CertifiedUser>().is_some() {
        let reason = "this node is a confined edge, and can't act for the bearer of a certificate; hint: ask a core";
        return refused(StatusCode::FORBIDDEN, reason);
    }
    if request.headers().contains_key(header::UPGRADE) {
        let reason = "this node is a confined edge, and can't pass on an upgraded connection; hint: connect to a core";
        return refused(StatusCode::NOT_IMPLEMENTED, reason);
    }

    let send = |request: Request| async move {
        let (head, body) = request.into_parts();
        match read_body(body).await {
            Ok(body) => ask_cores(&cluster, &head, body).await,
            Err(refusal) => refusal,
        }
    };
    server.connections.drain().limit(&server.availability, request, send).await
}

/// Asks one core after the other, as long as it is harmless to repeat the request.
async fn ask_cores(cluster: &Cluster, head: &Parts, body: Bytes) -> Response {
    let mut failure = refused(StatusCode::SERVICE_UNAVAILABLE, "this edge reaches no core");

    for core in cores(cluster) {
        let Ok(peer) = cluster.connect_peer(core).await else { continue };
        let answer = request_over(&peer, Request::from_parts(head.clone(), body.clone())).await;

        let has_failed = answer.as_ref().map_or(true, sends_away);
        let response = match answer {
            Ok(answer) => answer.map(|body| Body::from_stream(body.into_stream())),
            Err(error) => refused(StatusCode::BAD_GATEWAY, &error_chain(&error)),
        };
        if !has_failed || !head.method.is_safe() {
            return response;
        }

        tracing::debug!(%core, status = %response.status(), "core hasn't served a forwarded request, asking the next");
        failure = response;
    }
    failure
}

/// Returns the cores that are up in a random order, those that are ready first.
fn cores(cluster: &Cluster) -> Vec<NodeId> {
    let mut cores = cluster.members();
    cores.retain(|member| member.live && member.role == Role::Core);
    cores.sort_by_cached_key(|core| (core.info.readiness != Readiness::Ready, tiebeam_world::random()));
    cores.into_iter().map(|core| core.node).collect()
}
