//! Tells the world outside a partition of each instance that fails or gets stuck.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::query::Status;
use crate::search::Attributes;

/// Marks the children that the definition of a handler starts, since their ids needn't contain that of their parent.
pub(crate) const HANDLER_ATTRIBUTE: &str = "tiebeam.on-failure";

/// One failure of an instance. The order of the fields is part of the format of rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailureNotice {
    /// The id of the instance.
    pub id: String,
    /// The name of its code or its deployed definition.
    pub definition: String,
    /// Whether it has failed, was compensated after a failure, or is stuck.
    pub status: Status,
    /// The beginning of the error.
    pub error: String,
    /// When the failure was recorded, in milliseconds since 1970.
    pub at_ms: i64,
    /// Whether a route has started the instance, or one of its ancestors, for another failure.
    pub is_handler: bool,
}

impl FailureNotice {
    /// An instance has failed or timed out, with or without compensations.
    ///
    /// This is the kind of the cluster event that reports it.
    ///
    /// Data: `instance`, `workflow`, `status`, `error`; `handler`: whether a route has started the instance for another
    /// failure.
    pub const FAILED_KIND: &str = "cluster.workflow-failed";

    /// An instance is stuck.
    ///
    /// This is the kind of the cluster event that reports it.
    ///
    /// Data: as for `cluster.workflow-failed`.
    pub const STUCK_KIND: &str = "cluster.workflow-stuck";

    /// Occurs in the id of an instance that a route has started for such an event, and of the children of its code.
    /// Routes start no workflow for the failures of these, which could go on for ever.
    pub const HANDLER_MARK: &str = "-tiebeam-on-failure";
}

/// Takes the failures of the partitions that this node leads.
pub trait FailureSink: Send + Sync {
    /// Returns once the notice is durable elsewhere. After a change of leader, a notice may come again.
    fn store(&self, notice: FailureNotice) -> BoxFuture<'_, ()>;
}

/// Computes [`FailureNotice::is_handler`].
pub(crate) fn is_handler(id: &str, attributes: &Attributes) -> bool {
    id.contains(FailureNotice::HANDLER_MARK) || attributes.contains_key(HANDLER_ATTRIBUTE)
}
