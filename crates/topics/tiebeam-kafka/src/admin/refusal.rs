//! Reads the parts of an administrator's request, and says why one is refused.

use std::collections::HashMap;
use std::error::Error;
use std::hash::Hash;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use tiebeam_topics::catalog::{Mode, PartitionMeta, TopicError, TopicMeta};
use tiebeam_wire::NodeId;
use tiebeam_world::error_chain;

use crate::error_code::code_of;

/// An error code and a message.
pub(super) type Refusal = (ResponseError, String);

/// Returns the refusal for a topic that can't be found or changed.
pub(super) fn refusal_of(error: &TopicError) -> Refusal {
    (code_of(error), error_chain(error))
}

/// Returns the refusal for replicas or leaders that can't be placed, as before the cluster's version allows it.
pub(super) fn refusal_to_place(error: &TopicError) -> Refusal {
    match error {
        TopicError::Invalid(reason) => (ResponseError::InvalidRequest, reason.clone()),
        error => refusal_of(error),
    }
}

/// Returns the refusal for a request that needs the key store, and may succeed later.
pub(super) fn unavailable(error: &dyn Error) -> Refusal {
    (ResponseError::RequestTimedOut, error_chain(error))
}

/// Reads the field `validate_only` of a request.
pub(super) const fn mode(validate_only: bool) -> Mode {
    if validate_only { Mode::Validate } else { Mode::Apply }
}

/// Reads the brokers that are to hold a partition.
pub(super) fn nodes_of(brokers: &[BrokerId]) -> Result<Vec<NodeId>, Refusal> {
    let unknown = |id| (ResponseError::InvalidReplicaAssignment, format!("there is no broker {id}"));
    brokers.iter().map(|BrokerId(id)| u64::try_from(*id).map(NodeId).map_err(|_| unknown(id))).collect()
}

/// Finds the partition `index` of `topic`.
pub(super) fn partition_of(topic: &TopicMeta, index: i32) -> Result<&PartitionMeta, Refusal> {
    let found = usize::try_from(index).ok().and_then(|number| topic.partitions.get(number));
    found.ok_or_else(|| {
        (ResponseError::UnknownTopicOrPartition, format!("topic {} has no partition {index}", topic.name))
    })
}

/// Returns the error code and the message of an answer.
pub(super) fn outcome<T>(result: &Result<T, Refusal>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (0, None),
        Err((code, reason)) => (code.code(), Some(StrBytes::from_string(reason.clone()))),
    }
}

/// Returns the first of the `entries` with each `key`. As in Kafka, one that the request repeats comes with a refusal.
pub(super) fn distinct<T, K: Eq + Hash>(entries: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, Result<(), Refusal>)> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    for entry in &entries {
        *counts.entry(key(entry)).or_default() += 1;
    }
    let judge = |entry: T| match counts.remove(&key(&entry))? {
        1 => Some((entry, Ok(()))),
        count => Some((entry, Err((ResponseError::InvalidRequest, format!("the request names it {count} times"))))),
    };
    entries.into_iter().filter_map(judge).collect()
}
