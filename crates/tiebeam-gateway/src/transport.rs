//! Carries a call to the node of an instance.
//!
//! Calls are requests between nodes, not messages between actors: each large one has its own stream with flow control,
//! so it doesn't delay the signals of actors or overflow their lane.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use tiebeam_cluster::services::Instance;
use tiebeam_cluster::{Cluster, RequestError};
use tiebeam_net::Service;
use tiebeam_wire::{Instant, NodeId, codec};
use tiebeam_world::lock;
use tokio::sync::Semaphore;

use crate::endpoint::Endpoints;
use crate::message::{Call, Failure, Reply, Request, VERSION};

/// The maximum number of calls from this node to another; further calls wait. It is two thirds of what a connection
/// carries, so that slow instances leave room for the requests of keys and topics.
const NODE_CALLS_MAX: usize = 640;

/// The size above which a connection counts a request as long, of which it carries a fifth as many.
const SHORT_BYTES_MAX: usize = 32 * 1024;
const LONG_CALL_WEIGHT: u32 = 5;

#[derive(Debug)]
pub(crate) struct Transport {
    pub(crate) cluster: Cluster,
    pub(crate) endpoints: Endpoints,
    /// The permits of the nodes to which calls are running.
    permits: Mutex<BTreeMap<NodeId, Weak<Semaphore>>>,
}

impl Transport {
    /// Begins to answer the calls of other nodes.
    pub(crate) fn new(cluster: Cluster) -> Self {
        let endpoints = Endpoints::default();
        let served = endpoints.clone();
        let handler = move |_, body: Bytes| {
            let endpoints = served.clone();
            async move {
                let call = codec::decode(VERSION, &body).map_err(|error| format!("call can't be read: {error}"))?;
                drop(body);
                Ok(codec::encode(VERSION, &endpoints.handle(call).await).into())
            }
            .boxed()
        };
        cluster.serve(Service::GATEWAY, Arc::new(handler));
        Self { cluster, endpoints, permits: Mutex::default() }
    }

    /// Sends a request to an instance once.
    pub(crate) async fn send(&self, to: &Instance, request: Request, deadline: Instant) -> Reply {
        let (node, left) = (to.node, || deadline.since(tiebeam_world::now()));
        let call = |request| Call {
            service: to.service.to_string(),
            instance: to.id.clone(),
            timeout_ms: u64::try_from(left().as_millis()).unwrap_or(u64::MAX),
            request,
        };
        if node == self.cluster.node() {
            return self.endpoints.handle(call(request)).await;
        }
        let is_long = request.head_bytes() + request.body.len() + 1024 > SHORT_BYTES_MAX;
        let permit = self.permits(node).acquire_many_owned(if is_long { LONG_CALL_WEIGHT } else { 1 });
        let full = |_| Failure::Busy("this node has too many calls in flight to its node".to_owned());
        let _permit = tiebeam_world::timeout(left(), permit).await.map_err(full)?;
        // A request doesn't tell whether it failed before or after it was sent, so the connection is made first.
        let connected = tiebeam_world::timeout(left(), self.cluster.connect(node)).await;
        let connected = connected.unwrap_or(Err(RequestError::Unreachable(node)));
        connected.map_err(|error| Failure::Unreachable(error.to_string()))?;
        let body = codec::encode(VERSION, &call(request)).into();
        match self.cluster.request(node, Service::GATEWAY, body, left()).await {
            Ok(reply) => codec::decode(VERSION, &reply)
                .unwrap_or_else(|error| Err(Failure::Lost(format!("its reply can't be read: {error}")))),
            Err(RequestError::Timeout(_)) => Err(Failure::Timeout),
            Err(error) if error.may_have_been_done() => Err(Failure::Lost(error.to_string())),
            Err(error) => Err(Failure::Unreachable(error.to_string())),
        }
    }

    fn permits(&self, node: NodeId) -> Arc<Semaphore> {
        let mut all = lock(&self.permits);
        all.get(&node).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(NODE_CALLS_MAX));
            all.retain(|_, permits| permits.strong_count() > 0);
            all.insert(node, Arc::downgrade(&permits));
            permits
        })
    }
}
