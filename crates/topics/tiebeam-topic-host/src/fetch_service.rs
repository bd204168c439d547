//! Carries fetch requests to the nodes that hold replicas.
//!
//! Nodes send them to each other directly. A client is connected to only one node, which forwards its requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_layout::LayoutManager;
use tiebeam_subsystem::{Availability, Context};
use tiebeam_topics::fetch::{FetchRequest, FetchServer};
use tiebeam_wire::{NodeId, Role};

use crate::checks::{LAGS_REQUEST, READERS_REQUEST, Reporter};
use crate::offline_partitions::{OFFLINE_REQUEST, OfflineServer};
use crate::rooms::{REPORT_REQUEST, Rooms};

/// How long a node waits for the replica to which it forwards a request. Clients have shorter timeouts.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a request waits for news on a node that can't serve.
const OUTAGE_GRACE: Duration = Duration::from_millis(250);

/// Answers the fetch requests of other nodes from this node's `replicas`, and forwards those of clients. Also
/// answers requests for this node's reports on its `rooms` and its readers, and for the `offline` partitions.
pub(crate) fn serve(
    context: &Context,
    replicas: FetchServer,
    rooms: Rooms,
    offline: OfflineServer,
    reporter: Reporter,
) {
    let Context { cluster, layout, availability, .. } = context.clone();
    let forwarding = cluster.clone();
    let answer = move |from: PeerIdentity, mut body: Bytes| {
        if from.role == Role::Core && body == REPORT_REQUEST {
            return std::future::ready(Ok(rooms.answer(forwarding.node()).into())).boxed();
        }
        if from.role != Role::Admin && body == READERS_REQUEST {
            return reporter.clone().answer().map(Ok).boxed();
        }
        if from.role != Role::Admin && body == LAGS_REQUEST {
            return std::future::ready(Ok(reporter.lags())).boxed();
        }
        if body == OFFLINE_REQUEST {
            return offline.clone().answer().boxed();
        }
        if from.role != Role::Admin {
            return answer_while_able(replicas.clone(), availability.clone(), body).boxed();
        }

        let cluster = forwarding.clone();
        let layout = layout.clone();
        async move {
            let to = NodeId(body.try_get_u64_le().map_err(|_| "request is too short".to_owned())?);
            let to = successor(&layout, to, &body).unwrap_or(to);
            cluster
                .request_patiently(to, Service::TOPICS, body, FORWARD_TIMEOUT)
                .await
                .map_err(|error| error.to_string())
        }
        .boxed()
    };

    cluster.serve(Service::TOPICS, Arc::new(answer));
}

/// Fails a request that waits while the node can't serve. The replica may never get the next record, and its reader
/// would take that for an idle topic. The records that it has can still be read.
async fn answer_while_able(replicas: FetchServer, availability: Availability, body: Bytes) -> Result<Bytes, String> {
    let mut answer = replicas.clone().answer(body.clone());
    let outage = tokio::select! {
        biased;
        answer = &mut answer => return answer,
        outage = availability.until_unable_for(OUTAGE_GRACE) => outage,
    };

    if !replicas.is_waiting(&body) {
        return answer.await;
    }
    tracing::debug!(%outage, "node can't serve, failing a fetch that waits for records");
    Err(outage.to_string())
}

/// Returns the node to ask in place of `addressed`, if the partition has moved and that one is down or has lost its
/// replica. A client knows only the nodes on which the partition was created.
fn successor(manager: &LayoutManager, addressed: NodeId, request: &[u8]) -> Option<NodeId> {
    let layout = manager.layout();
    let group =
        FetchRequest::decode(request).ok().map(|request| request.group).filter(|group| layout.is_assigned(*group))?;
    let (holders, before) = layout.locate(group, &[]);
    let up = manager.cores_up();
    // The nodes that a partition is leaving have all records.
    let mut nodes = [before, holders].concat();
    nodes.retain(|node| up.contains(node));
    nodes.first().copied().filter(|_| !nodes.contains(&addressed))
}
