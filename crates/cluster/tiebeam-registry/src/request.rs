//! Requests between nodes: who sends them, how they are handled, and how they fail.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_net::Service;
use tiebeam_wire::{Incarnation, NodeId, Role};

/// Identifies the node that sent a request, as its certificate and handshake prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The node's id.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The node's role.
    pub role: Role,
    /// The node's name, for people.
    pub name: String,
}

/// Handles the requests of one service. The text of an error is sent back to the requesting node.
///
/// Requests are handled concurrently. The future is dropped if the requesting node stops waiting.
pub type RequestHandler = Arc<dyn Fn(PeerIdentity, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// Describes why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// There is no connection to the node, or it was lost. In the latter case the node may have handled the request.
    #[error("node {0} can't be reached")]
    Unreachable(NodeId),
    /// No response came in time. The node may have handled the request.
    #[error("node {0} didn't answer in time")]
    Timeout(NodeId),
    /// The role of the requesting node isn't admitted to the service. Nothing was done.
    #[error("node {node} forbids {service} to a node of this role")]
    Forbidden {
        /// The node that refused.
        node: NodeId,
        /// The service that the request was for.
        service: Service,
    },
    /// The node doesn't serve this service. Nothing was done.
    #[error("node {node} doesn't serve {service}")]
    NoService {
        /// The node that refused.
        node: NodeId,
        /// The service that has no handler there.
        service: Service,
    },
    /// The handler failed with this message.
    #[error("{0}")]
    Failed(String),
    /// The request or its response exceeds the maximum frame size. Such a request was not sent.
    #[error("body has {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// Size of the body in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Too many requests to the node are waiting. Nothing was sent.
    #[error("too many requests to node {0} are waiting")]
    Overloaded(NodeId),
}

impl RequestError {
    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Timeout(_) | Self::Failed(_) | Self::TooLarge { .. })
    }

    /// Converts the error of a connection.
    #[must_use]
    #[doc(hidden)]
    pub fn from_net(error: tiebeam_net::RequestError, node: NodeId, service: Service) -> Self {
        use tiebeam_net::RequestError as Net;
        match error {
            Net::Forbidden => Self::Forbidden { node, service },
            Net::NoService => Self::NoService { node, service },
            Net::Failed(text) => Self::Failed(text),
            Net::TooLarge { size } => Self::TooLarge { size, limit: tiebeam_net::FRAME_BYTES_MAX },
            Net::Overloaded { .. } => Self::Overloaded(node),
            // The connection was lost, or a later version of the protocol added an error.
            _ => Self::Unreachable(node),
        }
    }

    /// Returns whether the same request can succeed later. Unless it is idempotent, a retry may repeat work that was
    /// done already.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Timeout(_) | Self::Overloaded(_) | Self::NoService { .. })
    }
}
