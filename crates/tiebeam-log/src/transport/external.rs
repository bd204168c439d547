//! Connects programs that aren't nodes to groups. Any node forwards their requests, so these programs need to know
//! neither the leader nor the replicas of a group.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_net::{AdminConnector, RequestError};
use tiebeam_wire::NodeId;

use super::{Channel, Handler, LossHandler, Transport, TransportError};
use crate::Client;

/// A transport for the [`Client`] of a program that isn't a node of the cluster.
#[derive(Clone, Debug)]
pub struct ExternalTransport {
    connector: Arc<AdminConnector>,
}

impl ExternalTransport {
    /// Makes a transport that sends requests over `connector`.
    #[must_use]
    pub fn new(connector: AdminConnector) -> Self {
        Self::sharing(Arc::new(connector))
    }

    /// As [`ExternalTransport::new`], but shares the connector with other users.
    #[must_use]
    pub const fn sharing(connector: Arc<AdminConnector>) -> Self {
        Self { connector }
    }

    async fn send(&self, addressed: NodeId, body: Bytes, timeout: Duration) -> Result<Bytes, TransportError> {
        let begun = tiebeam_world::now();
        let refused = |reason| TransportError::Refused { node: addressed, reason };
        let peer = tiebeam_world::timeout(timeout, self.connector.peer()).await;
        let peer =
            peer.map_err(|_| TransportError::Timeout(addressed))?.map_err(|refusal| refused(refusal.to_string()))?;
        let node = peer.node();
        let mut request = BytesMut::with_capacity(8 + body.len());
        request.put_u64_le(addressed.0);
        request.put_slice(&body);
        let left = timeout.saturating_sub(tiebeam_world::now().since(begun));
        let error = match tiebeam_world::timeout(left, peer.request(Service::PASS, request.freeze())).await {
            Ok(Ok(answer)) => return Ok(answer),
            // Another node would return the same error, so the connection is kept.
            Ok(Err(error @ (RequestError::TooLarge { .. } | RequestError::Overloaded { .. }))) => {
                return Err(refused(error.to_string()));
            }
            Ok(Err(RequestError::Lost)) => TransportError::Unreachable(node),
            Ok(Err(error)) => TransportError::Refused { node, reason: error.to_string() },
            Err(_) => TransportError::Timeout(node),
        };
        // This node may be disconnected from the rest of the cluster, so the next request uses another one.
        self.connector.leave(&peer).await;
        Err(error)
    }
}

impl Transport for ExternalTransport {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let transport = self.clone();
        async move {
            match channel {
                Channel::Group => transport.send(to, body, timeout).await,
                Channel::Raft => Err(TransportError::Unreachable(to)),
            }
        }
        .boxed()
    }

    /// Does nothing, because nodes send no requests to a program that isn't a node.
    fn serve(&self, _: Channel, _: Handler) {}

    /// Does nothing, because a program that isn't a node doesn't learn of lost nodes.
    fn on_loss(&self, _: LossHandler) {}
}

/// Makes this node forward the requests of programs that aren't nodes, through `client`.
pub fn forward_requests(cluster: &Cluster, client: Client) {
    let forward = move |_, mut request: Bytes| {
        let client = client.clone();
        async move {
            let addressed = request.try_get_u64_le().map_err(|_| "request is too short".to_owned())?;
            client.forward(NodeId(addressed), &request).await
        }
        .boxed()
    };
    cluster.serve(Service::PASS, Arc::new(forward));
}
