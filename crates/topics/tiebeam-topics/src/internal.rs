//! The cluster's own topics and groups.
//!
//! Each belongs to one part of the cluster, its [`Owner`]. Anyone may read it. [`crate::Topics`] enforces the rules
//! for changes, so they hold for every interface:
//!
//! | Change | Who may make it |
//! |---|---|
//! | write to the topic | its owner |
//! | create `kafka.transactions` | its owner |
//! | change the queue of a model, or take its jobs | its owner |
//! | delete a topic of models | its owner; anyone if it is a topic of jobs, and all are finished |
//! | create or delete a topic of files | its owner |
//! | join the group, or commit for it | its owner |
//! | reset the group | anyone, unless its owner is running |
//! | delete the group | its owner; anyone once the owner has left it behind |

mod group;
mod topic;

pub use self::group::{GroupUse, InternalGroup};
pub use self::topic::InternalTopic;

/// A part of the cluster that has topics or groups of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// The store of the cluster's events.
    Events,
    /// Kafka's listener.
    Kafka,
    /// The queues of delayed records.
    Delays,
    /// The jobs of models.
    Models,
    /// The router, which reads the sources of routes.
    Routes,
    /// The host of bridges.
    Bridges,
    /// The redrive of dead letters.
    Redrives,
    /// The store of the files of deployments.
    Deployments,
}

/// A refused change of an internal topic or group. Nothing was done. The text says what to do instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InternalError(String);

/// Checks that programs, routes and bridges may write to `topic`.
///
/// # Errors
/// [`InternalError`] if the topic is one of the cluster's own.
pub fn check_writable(topic: &str) -> Result<(), InternalError> {
    match InternalTopic::of(topic) {
        Some(_) => Err(InternalError::not_writable(topic)),
        None => Ok(()),
    }
}

impl InternalError {
    pub(crate) fn not_writable(topic: &str) -> Self {
        let hint = InternalTopic::of(topic).map_or("choose another topic", InternalTopic::hint);
        Self(format!("topic {topic} is internal: only the cluster writes to it; hint: {hint}"))
    }

    pub(crate) fn topic_in_use(topic: &str, reason: &str) -> Self {
        Self(format!("topic {topic} is internal: {reason}"))
    }

    pub(crate) fn queue_in_use(topic: &str, queue: &str) -> Self {
        Self(format!("queue {queue} of {topic} is internal: the model uses it; hint: choose another name"))
    }

    pub(crate) fn group_in_use(group: &str, internal: InternalGroup<'_>, hint: &str) -> Self {
        Self(format!("group {group} is internal: {internal} uses this group; hint: {hint}"))
    }
}
