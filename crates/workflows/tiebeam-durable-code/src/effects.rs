//! The effects of a method. The order of fields is part of the formats on the wire and on disk.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_wire::checksum;

use crate::limits::{
    KEY_BYTES_MAX, NAME_BYTES_MAX, PARTITIONS, TOPIC_NAME_BYTES_MAX, WORKFLOW_ID_BYTES_MAX, check_length,
};

/// The kind and the key of a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActorId {
    /// The kind, which names its code.
    pub kind: String,
    /// The key, which tells it from the others of its kind.
    pub key: String,
}

/// Everything that a method has done through its [`Tx`](crate::tx::Tx). Values are JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Effects {
    /// The messages to durable actors, in order.
    pub messages: Vec<Message>,
    /// The records for topics, in order.
    pub records: Vec<Publication>,
    /// The workflows to start.
    pub workflows: Vec<WorkflowStart>,
    /// The timers by name; `None` cancels one.
    pub timers: BTreeMap<String, Option<Timer>>,
    /// The rows by key; `None` deletes one.
    pub rows: BTreeMap<String, Option<String>>,
    /// The events, in order.
    pub events: Vec<String>,
    /// Whether the actor is deleted.
    pub deletes: bool,
    /// The signals for workflow instances, in order. They follow the starts.
    // Older nodes and modules don't know this field, so a step carries it beside the others.
    #[serde(skip)]
    pub signals: Vec<WorkflowSignal>,
    /// The notices for followers, in order. They follow the events.
    #[serde(skip)]
    pub notices: Vec<String>,
}

/// A message to a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Message {
    /// The actor in whose mailbox the message waits.
    pub to: ActorId,
    /// The method that handles it.
    pub method: String,
    /// An object with the arguments by name.
    pub arguments: String,
}

/// A record for a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Publication {
    /// The name of the topic to which the record is appended after the commit.
    pub topic: String,
    /// The key of the record.
    pub key: String,
    /// The value of the record.
    pub value: String,
    /// The number of the event, if the record is one.
    pub event: Option<u64>,
}

/// The start of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkflowStart {
    /// The name of the workflow.
    pub name: String,
    /// Whether that is a deployed definition, and not code.
    pub is_deployed: bool,
    /// The id of the instance.
    pub id: String,
    /// The input of the workflow, as JSON.
    pub input: String,
}

/// A signal for a workflow instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkflowSignal {
    /// The name of the workflow that the instance must run.
    pub workflow: String,
    /// The id of the instance.
    pub id: String,
    /// The name of the signal.
    pub name: String,
    /// The payload, as JSON.
    pub payload: String,
}

/// A timer of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timer {
    /// When it is due next, in milliseconds since 1970.
    pub due_ms: i64,
    /// The time between two ticks, if it repeats.
    pub period_ms: Option<i64>,
    /// The method that it calls.
    pub method: String,
    /// An object with the arguments by name.
    pub arguments: String,
}

/// The receiver of an outbox. Each has its own, so that one which is down holds up no other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Destination {
    Partition(u32),
    Topic(String),
    Workflow(String),
}

/// Returns the partition of `actor` in a cluster with `count` of them. This must never change.
#[doc(hidden)]
#[must_use]
pub fn partition_among(actor: &ActorId, count: u32) -> u32 {
    checksum::extend(checksum::crc32c(actor.kind.as_bytes()), actor.key.as_bytes()) % count
}

impl ActorId {
    #[doc(hidden)]
    pub fn new(kind: impl Into<String>, key: impl Into<String>) -> Self {
        Self { kind: kind.into(), key: key.into() }
    }

    /// Returns the partition of the actor among 16. Jobs name partitions so, however many the cluster has.
    #[doc(hidden)]
    pub fn partition(&self) -> u32 {
        partition_among(self, PARTITIONS)
    }

    #[doc(hidden)]
    pub fn check(&self) -> Result<(), String> {
        check_length("the kind of an actor", &self.kind, NAME_BYTES_MAX)?;
        check_length("the key of an actor", &self.key, KEY_BYTES_MAX)
    }

    /// Returns how much an effect of this actor counts. A name may be part of three keys, and each row has a key that
    /// names the actor.
    pub(crate) fn effect_bytes(&self, names: &[&str], value_bytes: usize) -> usize {
        128 + self.kind.len() + self.key.len() + value_bytes + 3 * names.iter().map(|name| name.len()).sum::<usize>()
    }
}

impl Message {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(to: ActorId, method: String, arguments: String) -> Self {
        Self { to, method, arguments }
    }
}

impl Publication {
    pub(crate) fn check(&self) -> Result<(), String> {
        check_length("the name of a topic", &self.topic, TOPIC_NAME_BYTES_MAX)?;
        if !self.topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
            return Err(format!("no topic can have the name {:?}", self.topic));
        }
        check_length("the key of a record", &self.key, KEY_BYTES_MAX)
    }
}

impl WorkflowSignal {
    pub(crate) fn check(&self) -> Result<(), String> {
        check_length("the name of a workflow", &self.workflow, NAME_BYTES_MAX)?;
        check_length("the id of a workflow", &self.id, WORKFLOW_ID_BYTES_MAX)?;
        check_length("the name of a signal", &self.name, NAME_BYTES_MAX)
    }
}

impl Effects {
    pub(crate) fn destinations(&self) -> impl Iterator<Item = Destination> {
        let partitions = self.messages.iter().map(|message| Destination::Partition(message.to.partition()));
        let topics = self.records.iter().map(|record| Destination::Topic(record.topic.clone()));
        let starts = self.workflows.iter().map(|start| Destination::Workflow(start.name.clone()));
        let signals = self.signals.iter().map(|signal| Destination::Workflow(signal.workflow.clone()));
        partitions.chain(topics).chain(starts).chain(signals)
    }
}

impl fmt::Display for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind, self.key)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(_) => f.write_str("actors"),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Workflow(name) => write!(f, "workflow {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_of_an_actor_never_changes() {
        // The check value of CRC-32C is 0xe3069283.
        assert_eq!(ActorId::new("1234", "56789").partition(), 3);
    }
}
