//! What clients may do with the [cluster's own topics and groups](tiebeam_topics::internal).

use kafka_protocol::ResponseError;
use tiebeam_topics::internal::{InternalGroup, InternalTopic};

/// Returns whether lists show `topic`. A consumer with a pattern would get delayed records early, and some ignore that
/// a topic is internal.
pub(crate) fn is_listed(topic: &str) -> bool {
    !matches!(InternalTopic::of(topic), Some(InternalTopic::Delayed(_) | InternalTopic::Events | InternalTopic::Files))
}

/// Returns whether lists show `group`. Monitors of lag need the groups of routes and bridges.
pub(crate) fn is_group_listed(group: &str) -> bool {
    InternalGroup::of(group) != Some(InternalGroup::Redrive)
}

/// Refuses a change to an internal topic, as Kafka does for its own.
pub(crate) fn check_not_internal(topic: &str) -> Result<(), ResponseError> {
    match InternalTopic::of(topic) {
        Some(_) => Err(ResponseError::InvalidTopicException),
        None => Ok(()),
    }
}

/// Refuses to join an internal group, and to change or delete its offsets. No client retries after this code.
pub(crate) fn check_group_not_internal(group: &str) -> Result<(), ResponseError> {
    match InternalGroup::of(group) {
        Some(_) => Err(ResponseError::GroupAuthorizationFailed),
        None => Ok(()),
    }
}
