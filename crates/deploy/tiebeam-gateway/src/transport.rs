//! Carries a call to the node of an instance.
//!
//! Calls are requests between nodes, not messages between actors: each large one has its own stream with flow control,
//! so it doesn't delay the signals of actors or overflow their lane. Proxied requests and TCP connections use tunnels.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::services::Instance;
use tiebeam_cluster::{Cluster, RequestError};
use tiebeam_net::{Peer, Service};
use tiebeam_wire::{Instant, NodeId, codec};
use tiebeam_world::lock;
use tokio::sync::Semaphore;

use crate::byte_stream::ByteStream;
use crate::endpoint::{Endpoints, streams_tcp};
use crate::exchange::{Answer, ProxyRequest};
use crate::message::{Call, Failure, Reply, Request, VERSION};
use crate::meter::RunningCall;
use crate::remote;
use crate::subscription::may_stay_open;
use crate::threads::ProxyThreads;
use crate::tunnel::{Open, RequestHead, Tunnel, Tunnels};

/// The maximum number of calls from this node to another; further calls wait. It is two thirds of what a connection
/// carries, so that slow instances leave room for the requests of keys and topics.
const NODE_CALLS_MAX: usize = 640;

/// The size above which a connection counts a request as long, of which it carries a fifth as many.
const SHORT_BYTES_MAX: usize = 32 * 1024;
const LONG_CALL_WEIGHT: u32 = 5;

/// The most memory that a node holds for large HTTP requests to instances that take only whole bodies. Further requests
/// get the status 503.
const BODY_MEMORY_BYTES_MAX: usize = 1024 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Transport {
    pub(crate) cluster: Cluster,
    pub(crate) endpoints: Endpoints,
    /// In bytes.
    pub(crate) body_memory: Semaphore,
    tunnels: Tunnels,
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
        serve_confined_calls(&cluster, endpoints.clone());
        let tunnels = Tunnels::new();
        serve_tunnels(&cluster, tunnels.clone(), endpoints.clone());
        let body_memory = Semaphore::new(BODY_MEMORY_BYTES_MAX);
        Self { cluster, endpoints, body_memory, tunnels, permits: Mutex::default() }
    }

    /// Sends a proxied request to an instance once, and waits for the head of its answer.
    pub(crate) async fn exchange(&self, to: &Instance, request: &ProxyRequest) -> Result<Answer, Failure> {
        if to.node == self.cluster.node() {
            return self.endpoints.exchange(&(to.service.to_string(), to.id.clone()), request, &|| ()).await;
        }
        let tunnel = self.open_tunnel(to, Some(remote::encode_head(request))).await?;
        if !may_stay_open(&request.headers) {
            tunnel.expect_body();
        }
        remote::receive_answer(tunnel, &request.body).await
    }

    /// Connects to the TCP port of an instance. Also returns what counts the call, if the instance is on this node.
    pub(crate) async fn connect(&self, to: &Instance) -> Result<(ByteStream, Option<RunningCall>), Failure> {
        if !streams_tcp(to) {
            return Err(Failure::Busy("it has no TCP port".to_owned()));
        }
        if to.node == self.cluster.node() {
            let (stream, running) = self.endpoints.connect(&(to.service.to_string(), to.id.clone())).await?;
            return Ok((stream, Some(running)));
        }
        let tunnel = self.open_tunnel(to, None).await?;
        Ok((remote::receive_connection(tunnel).await?, None))
    }

    async fn open_tunnel(&self, to: &Instance, request: Option<RequestHead>) -> Result<Tunnel, Failure> {
        let peer = self.cluster.connect_peer(to.node).await.map_err(|error| Failure::Unreachable(error.to_string()))?;
        let open = Open { service: to.service.to_string(), instance: to.id.clone(), request };
        self.tunnels.open(&peer, open).await.map_err(|error| Failure::Unreachable(error.to_string()))
    }

    /// Sends a request to an instance once.
    pub(crate) async fn send(&self, to: &Instance, request: Request, deadline: Instant) -> Reply {
        let node = to.node;
        let left = || deadline.since(tiebeam_world::now());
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

/// Begins to answer the calls of confined edges, which reach only public deployments.
fn serve_confined_calls(cluster: &Cluster, endpoints: Endpoints) {
    let handler = move |_, body: Bytes| {
        let endpoints = endpoints.clone();
        async move {
            let call: Call = codec::decode(VERSION, &body).map_err(|error| format!("call can't be read: {error}"))?;
            drop(body);

            let name = (call.service.clone(), call.instance.clone());
            let reply = match endpoints.check_exposed(&name, |exposure| exposure.takes_requests) {
                Ok(()) => endpoints.handle(call).await,
                Err(refusal) => Err(refusal),
            };
            Ok(codec::encode(VERSION, &reply).into())
        }
        .boxed()
    };
    cluster.serve_confined(Service::GATEWAY, Arc::new(handler));
}

/// Begins to serve the tunnels that other nodes open, each in a task.
fn serve_tunnels(cluster: &Cluster, tunnels: Tunnels, endpoints: Endpoints) {
    let threads = ProxyThreads::default();
    let handler = move |peer: &Peer, frame: Bytes| {
        if let Some((tunnel, open)) = tunnels.receive(peer, &frame) {
            let serving = remote::serve(endpoints.clone(), tunnel, open, peer.trust());
            threads.spawn("gateway.tunnel", serving.boxed());
        }
    };
    cluster.serve_frames(Service::GATEWAY, handler);
}
