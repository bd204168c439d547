//! Requests between groups over the cluster's connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Exclusions, MemberEvent, RequestError, RequestPlacer, Service, place_requests};
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId};
use tiebeam_world::ClusterClock;

use super::{Asker, Channel, Handler, LossHandler, Transport, TransportError};

impl Channel {
    const fn service(self) -> Service {
        match self {
            Self::Raft => Service::RAFT,
            Self::Group => Service::GROUP,
        }
    }
}

impl Transport for Cluster {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let cluster = self.clone();
        async move {
            cluster.request(to, channel.service(), body, timeout).await.map_err(|error| match error {
                RequestError::Unreachable(node) => TransportError::Unreachable(node),
                RequestError::Timeout(node) => TransportError::Timeout(node),
                refused => TransportError::Refused { node: to, reason: refused.to_string() },
            })
        }
        .boxed()
    }

    fn serve(&self, channel: Channel, handler: Handler) {
        let serve = move |peer: tiebeam_cluster::PeerIdentity, body: Bytes| {
            handler(Asker { node: peer.node, role: peer.role }, body)
        };
        Self::serve(self, channel.service(), Arc::new(serve));
    }

    fn place(&self, channel: Channel, placer: RequestPlacer) {
        place_requests(self, channel.service(), placer);
    }

    fn on_loss(&self, lost: LossHandler) {
        let mut events = self.subscribe();
        let follow = async move {
            while let Some(event) = events.next().await {
                if let MemberEvent::Down(node, _) = event {
                    lost(node);
                }
            }
        };
        drop(tiebeam_world::spawn("log.losses", follow));
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.version()
    }

    fn fetch_cluster_version(&self, timeout: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>> {
        let first_voter = || self.voters().nodes.iter().next().copied().unwrap_or_else(|| self.node());
        let known = tiebeam_world::timeout(timeout, self.known_version());
        known.map(move |version| version.map_err(|_| TransportError::Unreachable(first_voter()))).boxed()
    }

    fn exclusions(&self) -> Exclusions {
        Self::exclusions(self).clone()
    }

    fn is_foreign(&self, node: NodeId) -> bool {
        Self::is_foreign(self, node)
    }

    fn refuse_starts_before(&self, node: NodeId, start: Incarnation) {
        self.refuse_incarnations_before(node, start);
    }

    fn clock(&self) -> ClusterClock {
        Self::clock(self)
    }
}
