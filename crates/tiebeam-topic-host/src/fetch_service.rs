//! Carries fetch requests to the nodes that hold replicas.
//!
//! Nodes send them to each other directly. A client is connected to only one node, which forwards its requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, PeerIdentity, Service};
use tiebeam_layout::LayoutManager;
use tiebeam_net::AdminConnector;
use tiebeam_topics::fetch::{FetchRequest, FetchServer, FetchTransport};
use tiebeam_wire::{NodeId, Role};

use crate::offline_partitions::{OFFLINE_REQUEST, OfflineServer};
use crate::rooms::{REPORT_REQUEST, Rooms};

/// How long a node waits for the replica to which it forwards a request. Clients have shorter timeouts.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the fetch requests of a client, each as `[replica's node id, u64 little-endian][request]`.
pub(crate) struct ClientTransport {
    pub(crate) connector: Arc<AdminConnector>,
}

impl FetchTransport for ClientTransport {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        let connector = Arc::clone(&self.connector);
        async move {
            let answer = async {
                let peer = connector.peer().await.map_err(|refusal| refusal.to_string())?;
                let mut request = BytesMut::with_capacity(8 + body.len());
                request.put_u64_le(to.0);
                request.put_slice(&body);
                let answer = peer.request(Service::TOPICS, request.freeze()).await;
                if answer.is_err() {
                    // Another node may be able to reach the replica.
                    connector.leave(&peer).await;
                }
                answer.map_err(|error| error.to_string())
            };
            tiebeam_world::timeout(timeout, answer).await.map_err(|elapsed| elapsed.to_string())?
        }
        .boxed()
    }
}

/// Answers the fetch requests of other nodes from this node's `replicas`, and forwards those of clients. Also
/// answers requests for this node's report in `rooms`, and for the `offline` partitions.
pub(crate) fn serve(
    cluster: &Cluster,
    replicas: FetchServer,
    rooms: Rooms,
    offline: OfflineServer,
    layout: LayoutManager,
) {
    let forwarding = cluster.clone();
    let answer = move |from: PeerIdentity, mut body: Bytes| {
        if from.role == Role::Core && body == REPORT_REQUEST {
            return std::future::ready(Ok(rooms.answer(forwarding.node()).into())).boxed();
        }
        if body == OFFLINE_REQUEST {
            return offline.clone().answer().boxed();
        }
        let (cluster, replicas, layout) = (forwarding.clone(), replicas.clone(), layout.clone());
        async move {
            if from.role != Role::Admin {
                return replicas.answer(body).await;
            }
            let to = NodeId(body.try_get_u64_le().map_err(|_| "request is too short".to_owned())?);
            let to = successor(&layout, to, &body).unwrap_or(to);
            cluster.request(to, Service::TOPICS, body, FORWARD_TIMEOUT).await.map_err(|error| error.to_string())
        }
        .boxed()
    };
    cluster.serve(Service::TOPICS, Arc::new(answer));
}

/// Returns the node to ask in place of `addressed`, if the partition has moved and that one is down or has lost its
/// replica. A client knows only the nodes on which the partition was created.
fn successor(manager: &LayoutManager, addressed: NodeId, request: &[u8]) -> Option<NodeId> {
    let layout = manager.layout();
    let group = FetchRequest::decode(request).ok().map(|request| request.group).filter(|of| layout.is_assigned(*of))?;
    let ((holders, before), up) = (layout.locate(group, &[]), manager.cores_up());
    // The nodes that a partition is leaving have all records.
    let mut nodes = [before, holders].concat();
    nodes.retain(|node| up.contains(node));
    nodes.first().copied().filter(|_| !nodes.contains(&addressed))
}
