//! Inspects, suspends, traces and ends actors of any node, as `System` does for those of its own node.
//!
//! A node may always inspect itself. Other nodes accept this from cores and administrators only, see
//! [`Service::INSPECT`].
//!
//! ```
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::inspect::InspectError;
//! # use tiebeam_actor::Pid;
//! # async fn example(cluster: &Cluster, stuck: Pid) -> Result<(), InspectError> {
//! let actor = cluster.inspect().info(stuck).await?;
//! println!("{} handles {:?}, {} wait", actor.kind, actor.handling, actor.queue_len);
//! # Ok(())
//! # }
//! ```
//!
//! **Limits.** A list contains up to 1,000 actors; the next page starts after the last one. A node holds up to 64
//! traces for others, and ends a trace whose events nobody fetched for 10 s.
//!
//! Further reading: `sys`, `observer` and `etop` of OTP.

mod handler;
mod message;
mod secrets;
pub(crate) mod traces;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{ExitReason, Pid, Rank, TraceLimits};
use tiebeam_net::Service;
use tiebeam_registry::request::{PeerIdentity, RequestError};
pub use tiebeam_views::{ActorEvent, ActorTies, ActorView, ChildView, CrashView, SupervisedView};
use tiebeam_wire::{NodeId, codec};

pub use self::message::{ACTORS_MAX, SUPERVISED_MAX, WATCHED_MAX};
use self::message::{InspectRequest, InspectResponse, VERSION};
use crate::node::{Node, SharedNode};
use crate::request;

/// How long a response may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Inspects the actors of any connected node.
#[derive(Clone)]
pub struct Inspect {
    node: SharedNode,
}

/// Describes why an actor can't be inspected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// The actor has ended or never existed.
    #[error("there is no actor {0}")]
    NoProc(Pid),
    /// The node already holds its maximum number of traces for others.
    #[error("node {0} holds its maximum number of traces")]
    TooManyTraces(NodeId),
    /// The node didn't respond, or doesn't permit this node to inspect it.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl InspectError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Request(error) => error.is_retryable(),
            Self::TooManyTraces(_) => true,
            _ => false,
        }
    }
}

/// Yields the messages and signals that an actor of any node handles.
pub struct RemoteTrace {
    inspect: Inspect,
    pid: Pid,
    id: u64,
    events: VecDeque<ActorEvent>,
    lost: u64,
    is_over: bool,
}

impl Inspect {
    pub(crate) const fn new(node: SharedNode) -> Self {
        Self { node }
    }

    /// Returns up to [`ACTORS_MAX`] actors of a node in the order in which they started, beginning with the first one
    /// or after `after`.
    ///
    /// # Errors
    /// [`InspectError::Request`].
    pub async fn list(&self, node: NodeId, after: Option<Pid>) -> Result<Vec<ActorView>, InspectError> {
        let request = InspectRequest::List { after: after.map_or(0, |pid| pid.serial), count: ACTORS_MAX };
        self.fetch_actors(node, &request, RESPONSE_TIMEOUT).await
    }

    /// Observes the actors of a node for `watched`, at most [`WATCHED_MAX`], and returns the first `count` of them by
    /// `rank`, at most [`ACTORS_MAX`].
    ///
    /// # Errors
    /// [`InspectError::Request`].
    pub async fn busiest(
        &self,
        node: NodeId,
        watched: Duration,
        rank: Rank,
        count: u32,
    ) -> Result<Vec<ActorView>, InspectError> {
        let watched_ms = u32::try_from(watched.min(WATCHED_MAX).as_millis()).unwrap_or(u32::MAX);
        let request = InspectRequest::Busiest { watched_ms, by_queue: rank == Rank::QueueLen, count };
        self.fetch_actors(node, &request, watched.min(WATCHED_MAX) + RESPONSE_TIMEOUT).await
    }

    /// Returns details of an actor.
    ///
    /// # Errors
    /// [`InspectError::NoProc`], [`InspectError::Request`].
    pub async fn info(&self, pid: Pid) -> Result<ActorView, InspectError> {
        self.fetch_actors(pid.node, &InspectRequest::Info(pid), RESPONSE_TIMEOUT)
            .await?
            .pop()
            .ok_or(InspectError::NoProc(pid))
    }

    /// Returns the actor's description of its state, like [`System::status_text`](tiebeam_actor::System::status_text).
    ///
    /// # Errors
    /// As [`Inspect::info`]. An actor that computes, or whose handler awaits something, doesn't respond in time.
    pub async fn state(&self, pid: Pid) -> Result<Option<String>, InspectError> {
        match self.send_for_actor(pid, &InspectRequest::State(pid)).await? {
            InspectResponse::State(state) => Ok(state),
            _ => Err(unexpected_response(pid.node)),
        }
    }

    /// Suspends an actor, like [`System::suspend`](tiebeam_actor::System::suspend).
    ///
    /// # Errors
    /// As [`Inspect::state`]. An actor that doesn't respond in time is suspended as soon as its handler is done.
    pub async fn suspend(&self, pid: Pid) -> Result<(), InspectError> {
        self.send_for_actor(pid, &InspectRequest::Suspend(pid)).await.map(drop)
    }

    /// Resumes a suspended actor.
    ///
    /// # Errors
    /// As [`Inspect::info`].
    pub async fn resume(&self, pid: Pid) -> Result<(), InspectError> {
        self.send_for_actor(pid, &InspectRequest::Resume(pid)).await.map(drop)
    }

    /// Sends an actor an exit signal, like [`System::exit`](tiebeam_actor::System::exit).
    ///
    /// # Errors
    /// As [`Inspect::info`].
    pub async fn exit(&self, pid: Pid, reason: ExitReason) -> Result<(), InspectError> {
        self.send_for_actor(pid, &InspectRequest::Exit(pid, reason)).await.map(drop)
    }

    /// Traces an actor. An actor has one trace at a time: a new one ends the former.
    ///
    /// # Errors
    /// As [`Inspect::info`], and [`InspectError::TooManyTraces`].
    pub async fn trace(&self, pid: Pid, limits: TraceLimits) -> Result<RemoteTrace, InspectError> {
        let TraceLimits { events_max, events_per_second_max } = limits;
        let request = InspectRequest::Trace { pid, events_max, events_per_second_max };
        let InspectResponse::Trace(id) = self.send_for_actor(pid, &request).await? else {
            return Err(unexpected_response(pid.node));
        };
        Ok(RemoteTrace { inspect: self.clone(), pid, id, events: VecDeque::new(), lost: 0, is_over: false })
    }

    /// Returns the last actors of a node that ended with a panic or an error, like
    /// [`System::crashes`](tiebeam_actor::System::crashes).
    ///
    /// # Errors
    /// [`InspectError::Request`].
    pub async fn crashes(&self, node: NodeId) -> Result<Vec<CrashView>, InspectError> {
        match self.send(node, &InspectRequest::Crashes, RESPONSE_TIMEOUT).await? {
            InspectResponse::Crashes(crashes) => Ok(crashes),
            _ => Err(unexpected_response(node)),
        }
    }

    /// Observes the actors of a node for a quarter of a second, and returns the first [`SUPERVISED_MAX`] children of
    /// its supervisors, like [`System::supervised`](tiebeam_actor::System::supervised).
    ///
    /// # Errors
    /// [`InspectError::Request`], also if the node's program is too old to know this request.
    pub async fn supervised(&self, node: NodeId) -> Result<Vec<SupervisedView>, InspectError> {
        match self.send(node, &InspectRequest::Supervised, RESPONSE_TIMEOUT).await? {
            InspectResponse::Supervised(children) => Ok(children),
            _ => Err(unexpected_response(node)),
        }
    }

    async fn fetch_actors(
        &self,
        node: NodeId,
        request: &InspectRequest,
        timeout: Duration,
    ) -> Result<Vec<ActorView>, InspectError> {
        match self.send(node, request, timeout).await? {
            InspectResponse::Actors(actors) => Ok(actors),
            InspectResponse::NoProc => Ok(Vec::new()),
            _ => Err(unexpected_response(node)),
        }
    }

    async fn send_for_actor(&self, pid: Pid, request: &InspectRequest) -> Result<InspectResponse, InspectError> {
        match self.send(pid.node, request, RESPONSE_TIMEOUT).await? {
            InspectResponse::NoProc => Err(InspectError::NoProc(pid)),
            InspectResponse::TooManyTraces => Err(InspectError::TooManyTraces(pid.node)),
            response => Ok(response),
        }
    }

    fn send<'a>(
        &'a self,
        node: NodeId,
        request: &'a InspectRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<InspectResponse, RequestError>> {
        Box::pin(async move {
            let body = codec::encode(VERSION, request).into();
            let response = if node == self.node.me.node {
                // A node may inspect itself whatever its role.
                let response = handler::handle_request(Arc::clone(&self.node), node, body);
                let response =
                    tiebeam_world::timeout(timeout, response).await.map_err(|_| RequestError::Timeout(node))?;
                response.map_err(RequestError::Failed)?
            } else {
                request::send(&self.node, node, Service::INSPECT, body, timeout).await?
            };
            codec::decode(VERSION, &response).map_err(|error| RequestError::Failed(error.to_string()))
        })
    }
}

impl RemoteTrace {
    /// Waits for the next event. Returns `None` once the trace is over: it reached its limit, the actor ended, or a
    /// new trace replaced it.
    ///
    /// # Errors
    /// [`InspectError::Request`]; then the trace is over as well.
    pub async fn next(&mut self) -> Result<Option<ActorEvent>, InspectError> {
        while self.events.is_empty() && !self.is_over {
            match self.inspect.send(self.pid.node, &InspectRequest::Events { trace: self.id }, RESPONSE_TIMEOUT).await {
                Ok(InspectResponse::Events { events, lost, is_over }) => {
                    self.events = events.into();
                    self.lost = lost;
                    self.is_over = is_over;
                }
                Ok(_) => self.is_over = true,
                Err(error) => {
                    self.is_over = true;
                    return Err(error.into());
                }
            }
        }
        Ok(self.events.pop_front())
    }

    /// Returns how many events were lost so far, like [`Trace::lost`](tiebeam_actor::Trace::lost).
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.lost
    }
}

/// Serves requests of other nodes from now on.
pub(crate) fn start(node: &Arc<Node>) {
    let weak = Arc::downgrade(node);
    let serve = move |from: PeerIdentity, body| {
        let node = weak.upgrade();
        async move {
            let node = node.ok_or_else(|| "node has stopped".to_owned())?;
            handler::handle_request(node, from.node, body).await
        }
        .boxed()
    };
    node.serve(Service::INSPECT, Arc::new(serve));
}

fn unexpected_response(node: NodeId) -> InspectError {
    RequestError::Failed(format!("node {node} sent an unexpected response")).into()
}

/// Decodes a request as if it came from a peer, for fuzzing.
#[cfg(feature = "testkit")]
pub(crate) fn decode(bytes: &[u8]) {
    if let Ok(request) = codec::decode::<InspectRequest>(VERSION, bytes) {
        let again = codec::encode(VERSION, &request);
        assert_eq!(codec::decode(VERSION, &again).ok(), Some(request), "request differs after encoding and decoding");
    }
}

impl fmt::Debug for Inspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspect").field("node", &self.node.me.node).finish_non_exhaustive()
    }
}

impl fmt::Debug for RemoteTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteTrace").field("pid", &self.pid).field("lost", &self.lost).finish_non_exhaustive()
    }
}
