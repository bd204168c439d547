use crate::{CallError, ExitReason};

/// Explains why an operation on a child failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChildError {
    /// A child with this id already exists.
    #[error("child {id:?} already exists")]
    Exists {
        /// The child's id.
        id: String,
    },
    /// No child has this id.
    #[error("child {id:?} does not exist")]
    Missing {
        /// The child's id.
        id: String,
    },
    /// The child runs or is being restarted. Only stopped children can be restarted or deleted explicitly.
    #[error("child {id:?} is not stopped")]
    Running {
        /// The child's id.
        id: String,
    },
    /// The supervisor has reached its limit of children.
    #[error("supervisor has reached its limit of {limit} children")]
    TooMany {
        /// The largest number of children: 1,024, or the `children_max` of a [`DynamicSpec`](crate::DynamicSpec).
        limit: u64,
    },
    /// The child is significant although its restart policy or the supervisor's [`AutoShutdown`](crate::AutoShutdown)
    /// forbids it; see [`ChildSpec::significant`](crate::ChildSpec::significant).
    #[error("child {id:?} can't be significant: it is permanent, or its supervisor has no auto-shutdown")]
    Significant {
        /// The child's id.
        id: String,
    },
    /// The child failed to start, or its `init` returned [`ExitReason::Ignore`].
    #[error("child did not start: {reason}")]
    Start {
        /// The error or the panic of the child's `init`, or [`ExitReason::Ignore`].
        reason: ExitReason,
    },
    /// The supervisor did not reply.
    #[error("supervisor did not reply")]
    Call(#[from] CallError),
}
