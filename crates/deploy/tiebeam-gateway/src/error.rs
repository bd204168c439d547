use std::time::Duration;

use tiebeam_wire::NodeId;

/// Describes why a call to a deployment failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DeploymentCallError {
    /// No deployment has this name. Nothing was done.
    #[error("there is no deployment {service:?}; hint: tiebeam deploy list shows all")]
    Unknown {
        /// The name that the caller gave.
        service: String,
    },
    /// No instance took the call. Nothing was done.
    #[error("service {service:?} has no healthy instance that takes the call: {reason}")]
    NoInstance {
        /// The name of the deployment that was called.
        service: String,
        /// Why none did.
        reason: String,
    },
    /// The instance didn't answer in time. The call may have been handled.
    #[error("instance {instance} of service {service:?} on node {} didn't answer within {timeout:?}", .node.0)]
    Timeout {
        /// The name of the deployment that was called.
        service: String,
        /// The instance's id.
        instance: String,
        /// The instance's node.
        node: NodeId,
        /// The timeout of the call.
        timeout: Duration,
    },
    /// The instance or its node was lost during the call, which may have been handled.
    #[error(
        "instance {instance} of service {service:?} on node {} was lost, and may have handled the call: {reason}",
        .node.0
    )]
    Lost {
        /// The name of the deployment that was called.
        service: String,
        /// The instance's id.
        instance: String,
        /// The instance's node.
        node: NodeId,
        /// What showed the loss, such as the end of the connection.
        reason: String,
    },
    /// The instance handled the call, and answered with an error or with something that can't be decoded.
    #[error("instance {instance} of service {service:?} on node {} failed: {reason}", .node.0)]
    Worker {
        /// The name of the deployment that was called.
        service: String,
        /// The instance's id.
        instance: String,
        /// The instance's node.
        node: NodeId,
        /// The instance's error.
        reason: String,
    },
    /// The service doesn't take such a request. Nothing was done.
    #[error("service {service:?} refuses the request: {reason}")]
    Invalid {
        /// The name of the deployment that was called.
        service: String,
        /// The problem with the request.
        reason: String,
    },
    /// A part of the request exceeds its limit. Nothing was done.
    #[error("the request to service {service:?} has a {part} of more than {limit} bytes, the limit")]
    TooLarge {
        /// The name of the deployment that was called.
        service: String,
        /// `body` or `head`.
        part: &'static str,
        /// The limit in bytes.
        limit: usize,
    },
}

impl DeploymentCallError {
    /// Returns whether the same call can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::NoInstance { .. } | Self::Timeout { .. } | Self::Lost { .. })
    }

    /// Returns whether the call may have been handled, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Timeout { .. } | Self::Lost { .. } | Self::Worker { .. })
    }
}
