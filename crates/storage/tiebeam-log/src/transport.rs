//! The interface between groups and the network.

mod cluster;
mod external;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_cluster::{Exclusions, RequestPlacer};
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId, Role};
use tiebeam_world::ClusterClock;

pub use self::external::{ExternalTransport, forward_requests};

/// The two kinds of requests between nodes that concern groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Raft's own requests: append entries, votes, snapshots. Only core nodes may send them.
    Raft,
    /// A proposal or a query for the leader of the group. Every member of the cluster may send it.
    Group,
}

/// Describes why a request got no answer. The peer may have acted on it unless the variant says otherwise.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    /// There is no connection to the node, or it was lost.
    #[error("node {} can't be reached", .0.0)]
    Unreachable(NodeId),
    /// No answer came in time.
    #[error("node {} didn't answer in time", .0.0)]
    Timeout(NodeId),
    /// The peer refused the request without acting on it.
    #[error("node {} refused: {reason}", .node.0)]
    Refused {
        /// The node that refused.
        node: NodeId,
        /// The text of the peer's error, which may differ between releases.
        reason: String,
    },
}

/// The sender of a request, as its certificate says.
#[derive(Clone, Copy, Debug)]
pub struct Asker {
    /// The node that has sent the request. Unlike the request's contents, this can't be forged.
    pub node: NodeId,
    /// Its role, which limits what it may request.
    pub role: Role,
}

/// Answers requests. The sender receives an error as text.
pub type Handler = Arc<dyn Fn(Asker, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// Called when a node can no longer be reached. It must not block.
pub type LossHandler = Arc<dyn Fn(NodeId) + Send + Sync>;

/// Carries requests to other nodes and requests of other nodes to handlers.
///
/// A request is delivered at most once. Requests may overtake each other.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to `to` and waits for the answer, at most for `timeout`. This node answers requests to itself.
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Installs the handler of a channel, in place of an earlier one.
    fn serve(&self, channel: Channel, handler: Handler);

    /// Lets `placer` choose the thread that calls the handler of a channel. Default: the handler finds its thread itself,
    /// which takes another task.
    fn place(&self, _channel: Channel, _placer: RequestPlacer) {}

    /// Calls `lost` whenever the connection to a node is lost.
    fn on_loss(&self, lost: LossHandler);

    /// Returns the version of the cluster behind this transport, as far as it is known. Default: the newest.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::NEWEST
    }

    /// Returns the cluster's version after asking for it, if this transport doesn't learn it by itself.
    fn fetch_cluster_version(&self, _timeout: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>> {
        Box::pin(std::future::ready(Ok(self.cluster_version())))
    }

    /// Returns the reasons for which this node doesn't serve. Default: a new, empty set.
    #[doc(hidden)]
    fn exclusions(&self) -> Exclusions {
        Exclusions::default()
    }

    /// Returns whether a node is known to have the data of another cluster. Default: none is.
    #[doc(hidden)]
    fn is_foreign(&self, _node: NodeId) -> bool {
        false
    }

    /// Refuses all starts of a node before `start`, whose copy has taken its place. Default: a node has one process.
    #[doc(hidden)]
    fn refuse_starts_before(&self, _node: NodeId, _start: Incarnation) {}

    /// Returns the clock of the cluster behind this transport. Default: this machine's own.
    fn clock(&self) -> ClusterClock {
        ClusterClock::default()
    }
}
