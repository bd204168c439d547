//! Sends requests to services of other nodes, or of this one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_net::{FRAME_BYTES_MAX, Patience, Service};
use tiebeam_registry::request::RequestError;
use tiebeam_wire::NodeId;

use crate::mesh::on_demand;
use crate::node::Node;
use crate::traced;

/// Sends a request, and connects to the node before if necessary.
pub(crate) fn send(
    node: &Arc<Node>,
    to: NodeId,
    service: Service,
    body: Bytes,
    timeout: Duration,
) -> BoxFuture<'_, Result<Bytes, RequestError>> {
    Box::pin(async move {
        tiebeam_world::consume_budget().await;
        let answer = exchange(node, to, service, body, None);
        tiebeam_world::timeout(timeout, answer).await.unwrap_or(Err(RequestError::Timeout(to)))
    })
}

/// As [`send`], but `timeout` ends only the wait for the beginning of the response.
pub(crate) fn send_patiently(
    node: &Arc<Node>,
    to: NodeId,
    service: Service,
    body: Bytes,
    timeout: Duration,
) -> BoxFuture<'_, Result<Bytes, RequestError>> {
    Box::pin(async move {
        tiebeam_world::consume_budget().await;
        let patience = Patience::default();
        let answer = exchange(node, to, service, body, Some(patience.clone()));
        patience.wait(timeout, answer).await.unwrap_or(Err(RequestError::Timeout(to)))
    })
}

async fn exchange(
    node: &Arc<Node>,
    to: NodeId,
    service: Service,
    body: Bytes,
    patience: Option<Patience>,
) -> Result<Bytes, RequestError> {
    if to == node.me.node {
        return handle_here(node, service, body).await;
    }

    let peer = on_demand::connect(node, to).await?;
    if !peer.trust().may_receive(service) {
        return Err(RequestError::Forbidden { node: to, service });
    }

    let (sent_as, body) = traced::request(&peer, service, body);
    peer.request_with(sent_as, body, patience).await.map_err(|error| RequestError::from_net(error, to, service))
}

/// Connects to another node if necessary.
pub(crate) fn connect(node: &Arc<Node>, to: NodeId) -> BoxFuture<'_, Result<(), RequestError>> {
    Box::pin(async move { if to == node.me.node { Ok(()) } else { on_demand::connect(node, to).await.map(drop) } })
}

async fn handle_here(node: &Node, service: Service, body: Bytes) -> Result<Bytes, RequestError> {
    let me = &node.me;
    if body.len() > FRAME_BYTES_MAX {
        return Err(RequestError::TooLarge { size: body.len(), limit: FRAME_BYTES_MAX });
    }
    // Apply the same rules as for remote requests, so that a program that works on one node also works on many.
    if !service.admits(me.role) {
        return Err(RequestError::Forbidden { node: me.node, service });
    }
    let handler = node.handler(service).ok_or(RequestError::NoService { node: me.node, service })?;
    handler(node.identity.clone(), body).await.map_err(RequestError::Failed)
}
