//! Connects programs that aren't nodes to groups. Any node forwards their requests, so these programs need to know
//! neither the leader nor the replicas of a group.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::probe::{Probe, ProbeAnswer};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_net::{AdminConnector, Features, PartitionCount, Peer, RequestError, Tier};
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use super::{Channel, Handler, LossHandler, Transport, TransportError};
use crate::Client;
use crate::client::{LACKS_DURABLE, OTHER_PARTITION_COUNT};

/// Stands in errors for whichever node the program is connected to. 0 is no node's id.
const ANY_NODE: NodeId = NodeId(0);

/// A transport for the [`Client`] of a program that isn't a node of the cluster.
#[derive(Clone, Debug)]
pub struct ExternalTransport {
    connector: Arc<AdminConnector>,
    /// Set once the cluster has the newest version, which never falls.
    newest: OnceLock<ClusterVersion>,
    needs_durable: bool,
    /// The number of partitions by which the caller has chosen the group, if it has.
    partitions: Option<PartitionCount>,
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
        Self { connector, newest: OnceLock::new(), needs_durable: false, partitions: None }
    }

    /// Makes all requests to groups fail at once if the cores lack the feature `durable`.
    #[must_use]
    pub fn requiring_durable(self) -> Self {
        Self { needs_durable: true, ..self }
    }

    /// Refuses all requests if the cluster has another number of partitions of workflows.
    #[must_use]
    pub fn expecting_partitions(self, partitions: PartitionCount) -> Self {
        Self { partitions: Some(partitions), ..self }
    }

    fn check_partitions(&self, peer: &Peer) -> Result<(), TransportError> {
        let actual = PartitionCount::of_peer(peer.agreed().features);
        let Some(expected) = self.partitions.filter(|expected| *expected != actual) else { return Ok(()) };
        let reason =
            format!("the cluster has {actual} partitions of workflows, not {expected}; {OTHER_PARTITION_COUNT}");
        Err(TransportError::Refused { node: peer.node(), reason })
    }

    async fn check_tier(&self, peer: &Peer, timeout: Duration) -> Result<(), TransportError> {
        // The cores have at least the tier of any node.
        if !self.needs_durable || peer.tier() >= Tier::Durable {
            return Ok(());
        }
        if peer.identity().role == Role::Edge {
            let feature = self.exchange(peer, ANY_NODE, Service::PASS, Bytes::new(), timeout).await?;
            if feature != Tier::Cluster.feature() {
                return Ok(());
            }
        }
        Err(TransportError::Refused { node: peer.node(), reason: LACKS_DURABLE.to_owned() })
    }

    async fn connect(&self, addressed: NodeId, timeout: Duration) -> Result<Peer, TransportError> {
        let peer = tiebeam_world::timeout(timeout, self.connector.peer()).await;
        let peer = peer.map_err(|_| TransportError::Timeout(addressed))?;
        peer.map_err(|refusal| TransportError::Refused { node: addressed, reason: refusal.to_string() })
    }

    async fn ask_for_version(&self, timeout: Duration) -> Result<ClusterVersion, TransportError> {
        if let Some(newest) = self.newest.get() {
            return Ok(*newest);
        }
        let begun = tiebeam_world::now();
        let peer = self.connect(ANY_NODE, timeout).await?;
        if !peer.agreed().features.contains(Features::CLUSTER_VERSION_3) {
            return Ok(ClusterVersion::V2);
        }
        let left = timeout.saturating_sub(tiebeam_world::now().since(begun));
        let probe = Probe { version: ClusterVersion::V2 }.encode();
        let answer = self.exchange(&peer, ANY_NODE, Service::ADMIN, probe, left).await?;
        let unreadable = || TransportError::Refused { node: peer.node(), reason: "its version can't be read".into() };
        let version = ProbeAnswer::decode(&answer).ok_or_else(unreadable)?.version;
        Ok(if version < ClusterVersion::NEWEST { version } else { *self.newest.get_or_init(|| ClusterVersion::NEWEST) })
    }

    async fn send(&self, addressed: NodeId, body: Bytes, timeout: Duration) -> Result<Bytes, TransportError> {
        let begun = tiebeam_world::now();
        let peer = self.connect(addressed, timeout).await?;
        self.check_partitions(&peer)?;
        self.check_tier(&peer, timeout.saturating_sub(tiebeam_world::now().since(begun))).await?;
        let mut request = BytesMut::with_capacity(8 + body.len());
        request.put_u64_le(addressed.0);
        request.put_slice(&body);
        let left = timeout.saturating_sub(tiebeam_world::now().since(begun));
        self.exchange(&peer, addressed, Service::PASS, request.freeze(), left).await
    }

    async fn exchange(
        &self,
        peer: &Peer,
        addressed: NodeId,
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let node = peer.node();
        let error = match tiebeam_world::timeout(timeout, peer.request(service, request)).await {
            Ok(Ok(answer)) => return Ok(answer),
            // Another node would return the same error, so the connection is kept.
            Ok(Err(error @ (RequestError::TooLarge { .. } | RequestError::Overloaded { .. }))) => {
                return Err(TransportError::Refused { node: addressed, reason: error.to_string() });
            }
            Ok(Err(RequestError::Lost)) => TransportError::Unreachable(node),
            Ok(Err(error)) => TransportError::Refused { node, reason: error.to_string() },
            Err(_) => TransportError::Timeout(node),
        };
        // This node may be disconnected from the rest of the cluster, so the next request uses another one.
        self.connector.leave(peer).await;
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

    fn cluster_version(&self) -> ClusterVersion {
        self.newest.get().copied().unwrap_or(ClusterVersion::V2)
    }

    fn fetch_cluster_version(&self, timeout: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>> {
        self.ask_for_version(timeout).boxed()
    }
}

/// Makes this node forward the requests of programs that aren't nodes, through `client`. An empty request asks an edge
/// for the feature of its cores.
pub fn forward_requests(cluster: &Cluster, client: Client) {
    let served = cluster.clone();
    let forward = move |_, mut request: Bytes| {
        if request.is_empty() {
            let feature = served.tier_of_cores().map(|tier| Bytes::from(tier.feature()));
            return std::future::ready(feature.ok_or_else(|| "it reaches no core".to_owned())).boxed();
        }
        let client = client.clone();
        async move {
            let addressed = request.try_get_u64_le().map_err(|_| "request is too short".to_owned())?;
            client.forward(NodeId(addressed), &request).await.map_err(|error| error.to_string())
        }
        .boxed()
    };
    cluster.serve(Service::PASS, Arc::new(forward));
}
