//! Connects programs that aren't nodes to groups. Any node forwards their requests, so these programs need to know
//! neither the leader nor the replicas of a group.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::probe::{Probe, ProbeAnswer};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_net::{AdminConnector, Features, Peer, RequestError};
use tiebeam_wire::{ClusterVersion, Instant, NodeId};
use tiebeam_world::lock;

use super::{Channel, Handler, LossHandler, Transport, TransportError};
use crate::Client;

/// How often a program asks whether the cluster's version was raised, until it is the newest.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A transport for the [`Client`] of a program that isn't a node of the cluster.
#[derive(Clone, Debug)]
pub struct ExternalTransport {
    connector: Arc<AdminConnector>,
    /// Created at its first use, because [`ExternalTransport::sharing`] is `const`.
    version: OnceLock<Arc<KnownVersion>>,
}

/// The cluster's version and when it was requested; none before the first request.
type KnownVersion = Mutex<Option<(ClusterVersion, Instant)>>;

impl ExternalTransport {
    /// Makes a transport that sends requests over `connector`.
    #[must_use]
    pub fn new(connector: AdminConnector) -> Self {
        Self::sharing(Arc::new(connector))
    }

    /// As [`ExternalTransport::new`], but shares the connector with other users.
    #[must_use]
    pub const fn sharing(connector: Arc<AdminConnector>) -> Self {
        Self { connector, version: OnceLock::new() }
    }

    fn version(&self) -> &KnownVersion {
        self.version.get_or_init(Arc::default)
    }

    /// Asks `peer` for the cluster's version, unless that is the newest or was asked for just now.
    async fn refresh_version(&self, peer: &Peer) {
        let (known, now) = (*lock(self.version()), tiebeam_world::now());
        let is_fresh =
            known.is_some_and(|(version, at)| version == ClusterVersion::NEWEST || now.since(at) < PROBE_INTERVAL);
        if is_fresh || !peer.agreed().features.contains(Features::CLUSTER_VERSION_3) {
            return;
        }
        let version = self.cluster_version();
        *lock(self.version()) = Some((version, now));
        let answer =
            tiebeam_world::timeout(PROBE_INTERVAL, peer.request(Service::ADMIN, Probe { version }.encode())).await;
        if let Some(answer) = answer.ok().and_then(Result::ok).and_then(|answer| ProbeAnswer::decode(&answer)) {
            *lock(self.version()) = Some((answer.version.clamp(version, ClusterVersion::NEWEST), now));
        }
    }

    async fn send(&self, addressed: NodeId, body: Bytes, timeout: Duration) -> Result<Bytes, TransportError> {
        let begun = tiebeam_world::now();
        let refused = |reason| TransportError::Refused { node: addressed, reason };
        let peer = tiebeam_world::timeout(timeout, self.connector.peer()).await;
        let peer =
            peer.map_err(|_| TransportError::Timeout(addressed))?.map_err(|refusal| refused(refusal.to_string()))?;
        self.refresh_version(&peer).await;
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
        // Created before the clone, so that both share it.
        self.version();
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

    fn cluster_version(&self) -> ClusterVersion {
        lock(self.version()).map_or(ClusterVersion::V2, |(version, _)| version)
    }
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
