//! Topics with the Raft groups of their partitions. The node that embeds this crate stores them.

use std::error::Error;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_log::Route;
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_wire::{GroupId, NodeId};

pub use crate::partition::Retention;

/// Version of the encoding of a [`TopicMeta`] with the default retention.
const VERSION: u8 = 1;

/// Version of the encoding of a [`TopicMeta`] with another retention.
const VERSION_WITH_RETENTION: u8 = 2;

/// Version of the encoding of a compacted topic.
const VERSION_COMPACTED: u8 = 3;

/// The longest name of a topic, in bytes; Kafka's limit.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The most partitions of a topic; more are refused when it is read back.
pub const PARTITIONS_MAX: usize = 1_024;

/// A topic and the location of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMeta {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Its partitions in order of number; at least one, at most [`PARTITIONS_MAX`]. Never fewer or in another order
    /// than before, since keys are spread by number.
    pub partitions: Vec<PartitionMeta>,
    /// How many records each partition keeps.
    pub retention: Retention,
}

/// The location of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMeta {
    /// The replicated log that is the partition.
    pub group: GroupId,
    /// The nodes that had its first replicas. Replicas move when cores leave, so the layout has the current ones.
    pub replicas: Vec<NodeId>,
}

impl TopicMeta {
    /// The topic as bytes for a catalog.
    #[must_use]
    #[doc(hidden)]
    pub fn encode(&self) -> Bytes {
        // Earlier versions can read the oldest encoding, so it is used where possible.
        match self.retention {
            Retention { compact: true, .. } => codec::encode(VERSION_COMPACTED, self).into(),
            Retention { max_bytes: None, max_age_ms: None, .. } => {
                codec::encode(VERSION, &(&self.name, &self.partitions)).into()
            }
            _ => codec::encode(VERSION_WITH_RETENTION, self).into(),
        }
    }

    /// Reads what [`TopicMeta::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a topic of this version.
    #[doc(hidden)]
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match bytes.first() {
            Some(&VERSION_WITH_RETENTION) => return codec::decode(VERSION_WITH_RETENTION, bytes),
            Some(&VERSION_COMPACTED) => {
                let topic: Self = codec::decode(VERSION_COMPACTED, bytes)?;
                return Ok(Self { retention: Retention { compact: true, ..topic.retention }, ..topic });
            }
            _ => {}
        }
        let (name, partitions) = codec::decode(VERSION, bytes)?;
        Ok(Self { name, partitions, retention: Retention::default() })
    }
}

impl PartitionMeta {
    /// Returns the route to the partition for a client of Raft groups.
    #[must_use]
    #[doc(hidden)]
    pub fn route(&self) -> Route {
        Route { group: self.group, replicas: self.replicas.clone() }
    }
}

/// Looks up the topics of a cluster.
pub trait Catalog: Send + Sync + 'static {
    /// Looks up the topic `name`; `None` if there is none.
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>>;

    /// As [`Catalog::topic`], but reflects every change that was acknowledged before. A catalog with a cache must
    /// implement this.
    fn latest_topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        self.topic(name)
    }
}

/// A topic to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name: 1 to 249 letters, digits, dots, hyphens or underscores.
    pub name: String,
    /// How many partitions it gets.
    pub partitions: u32,
    /// How many core nodes keep each partition; `None`: three, or all if the cluster has fewer.
    pub replicas: Option<usize>,
    /// How many records each partition keeps.
    pub retention: Retention,
}

/// Creates, lists, alters and deletes the topics of a cluster.
pub trait TopicAdmin: Catalog {
    /// Returns all topics in the order of their names.
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>>;

    /// Creates a topic. A topic that exists with the same settings is returned as it is.
    fn create(&self, topic: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>>;

    /// Sets the retention of each partition of a topic.
    fn alter<'a>(&'a self, topic: &'a str, retention: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>>;

    /// Adds partitions to a topic until it has `partitions`.
    fn add_partitions<'a>(&'a self, topic: &'a str, partitions: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>>;

    /// Deletes a topic with all its records and the offsets of its consumers.
    fn delete<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<(), TopicError>>;
}

/// Why a topic could not be created, found or deleted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The request exceeds a limit, which the text names. Nothing was done.
    #[error("{0}")]
    Invalid(String),
    /// The topic exists with other settings. Nothing was done.
    #[error("{0}")]
    Exists(String),
    /// There is no such topic.
    #[error("there is no topic {0:?}; hint: tiebeam topic create {0}")]
    NotFound(String),
    /// The catalog could not be reached. A change may have been made; trying again can help.
    #[error("catalog of topics can't be reached")]
    Unavailable(#[source] Box<dyn Error + Send + Sync>),
}

impl TopicError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

/// A catalog that could not be read. Trying again can help.
#[derive(Debug, thiserror::Error)]
#[error("catalog of topics can't be read")]
pub struct CatalogError(#[source] pub Box<dyn Error + Send + Sync>);

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in keys: a change of the format needs a new version.
    #[test]
    fn topic_bytes_are_golden() {
        let partition = PartitionMeta { group: GroupId(7), replicas: vec![NodeId(1), NodeId(2)] };
        let retention = Retention::default();
        let topic = TopicMeta { name: "tie".to_owned(), partitions: vec![partition], retention };
        assert_eq!(topic.encode()[..], [1, 3, b't', b'i', b'e', 1, 7, 2, 1, 2]);
        assert_eq!(TopicMeta::decode(&topic.encode()).unwrap(), topic);
        let topic = TopicMeta { retention: Retention { max_bytes: Some(9), ..retention }, ..topic };
        assert_eq!(topic.encode()[..], [2, 3, b't', b'i', b'e', 1, 7, 2, 1, 2, 1, 9, 0]);
        assert_eq!(TopicMeta::decode(&topic.encode()).unwrap(), topic);
        let topic = TopicMeta { retention: Retention { compact: true, ..retention }, ..topic };
        assert_eq!(topic.encode()[..], [3, 3, b't', b'i', b'e', 1, 7, 2, 1, 2, 0, 0]);
        assert_eq!(TopicMeta::decode(&topic.encode()).unwrap(), topic);
    }
}
