//! Topics with the Raft groups of their partitions. The node that embeds this crate stores them.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_log::Route;
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_wire::{GroupId, NodeId};

use crate::Offset;
use crate::batch::Record;
use crate::internal::InternalTopic;
use crate::item::{ItemId, incarnation};
pub use crate::partition::Retention;
use crate::schema::Schemas;
use crate::settings::{SettingChanges, SettingError, TopicConfig, TopicSettings};

/// Version of the encoding of a [`TopicMeta`] with the default retention.
const VERSION: u8 = 1;

/// Version of the encoding of a [`TopicMeta`] with another retention.
const VERSION_WITH_RETENTION: u8 = 2;

/// Version of the encoding of a compacted topic.
const VERSION_COMPACTED: u8 = 3;

/// Version of the encoding of a topic with settings that a [`Retention`] can't express; from cluster version 3 on.
const VERSION_WITH_SETTINGS: u8 = 4;

/// The longest name of a topic, in bytes; Kafka's limit.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The most partitions of a topic; more are refused when it is read back.
pub const PARTITIONS_MAX: usize = 1_024;

/// The header of a record that a restore has copied from a backup into a [topic of events](is_event_topic).
pub const RESTORED_EVENT_HEADER: &str = "tiebeam-restored";

/// Returns whether `topic` is one of the two in which the cluster stores events. Anyone may read them, but only the
/// event store writes to them, and lists leave them out.
#[must_use]
pub fn is_event_topic(topic: &str) -> bool {
    InternalTopic::of(topic) == Some(InternalTopic::Events)
}

/// Returns whether `topic` holds events or the files of deployments. Lists and the backup of topics leave those out.
#[must_use]
#[doc(hidden)]
pub fn is_hidden_topic(topic: &str) -> bool {
    matches!(InternalTopic::of(topic), Some(InternalTopic::Events | InternalTopic::Files))
}

/// A topic and the location of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMeta {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Its partitions in order of number; at least one, at most 1,024. Never fewer or in another order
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
    /// The nodes that had its first replicas. Replicas move, so the layout has the current ones.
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

    /// Reads what [`TopicMeta::encode`] or [`TopicEntry::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a topic of this version.
    #[doc(hidden)]
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match bytes.first() {
            Some(&VERSION_WITH_RETENTION) => return codec::decode(VERSION_WITH_RETENTION, bytes),
            Some(&VERSION_WITH_SETTINGS) => return TopicEntry::decode(bytes).map(|entry| entry.meta),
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

/// A topic with its settings, as a catalog stores it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TopicEntry {
    /// The topic and its partitions.
    pub meta: TopicMeta,
    /// Its settings as they were set.
    pub config: TopicConfig,
    /// The values that are in force.
    pub settings: Arc<TopicSettings>,
}

impl TopicEntry {
    /// Makes the entry of the topic `name`.
    #[must_use]
    #[doc(hidden)]
    pub fn new(name: String, partitions: Vec<PartitionMeta>, config: TopicConfig) -> Self {
        let settings = Arc::new(config.settings());
        Self { meta: TopicMeta { name, partitions, retention: settings.retention }, config, settings }
    }

    /// Returns a number for the incarnation of the topic that first stored the record at `offset`. A restore keeps it,
    /// and a topic that is created again has another one.
    #[must_use]
    #[doc(hidden)]
    pub fn incarnation_at(&self, partition: u32, offset: Offset) -> u64 {
        let present = self.meta.partitions.first().map_or(0, |first| first.group.0);
        self.settings.lineage.incarnation_at(partition, offset).unwrap_or(present)
    }

    /// Returns the id of a record that was read from `partition`.
    #[must_use]
    #[doc(hidden)]
    pub fn item_id(&self, partition: u32, record: &Record) -> ItemId {
        ItemId::of(self.incarnation_of(partition, record), partition, record)
    }

    /// Lets a record that was read from `partition` keep its id after this topic is deleted.
    pub(crate) fn note_incarnation(&self, partition: u32, record: &mut Record) {
        incarnation::note(self.incarnation_of(partition, record), &self.meta.name, partition, record);
    }

    fn incarnation_of(&self, partition: u32, record: &Record) -> u64 {
        let noted = incarnation::noted(&self.meta.name, partition, record);
        noted.unwrap_or_else(|| self.incarnation_at(partition, record.offset))
    }

    /// Returns whether a [`Retention`] of cluster version 2 says all about its settings.
    #[must_use]
    #[doc(hidden)]
    pub fn fits_version_2(&self) -> bool {
        let Retention { max_bytes, max_age_ms, compact } = self.meta.retention;
        self.config == self.meta.retention.into() && !(compact && max_bytes.or(max_age_ms).is_some())
    }

    /// Returns the entry as bytes for a catalog, in the oldest encoding that fits.
    #[must_use]
    #[doc(hidden)]
    pub fn encode(&self) -> Bytes {
        if self.fits_version_2() {
            return self.meta.encode();
        }
        codec::encode(VERSION_WITH_SETTINGS, &(&self.meta.name, &self.meta.partitions, &self.config)).into()
    }

    /// Reads what [`TopicEntry::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a topic of this version.
    #[doc(hidden)]
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.first() != Some(&VERSION_WITH_SETTINGS) {
            return TopicMeta::decode(bytes).map(Self::from);
        }
        let (name, partitions, config) = codec::decode(VERSION_WITH_SETTINGS, bytes)?;
        Ok(Self::new(name, partitions, config))
    }
}

impl From<TopicMeta> for TopicEntry {
    fn from(topic: TopicMeta) -> Self {
        Self::new(topic.name, topic.partitions, topic.retention.into())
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

    /// As [`Catalog::topic`], with the topic's settings. A catalog that stores more than a [`Retention`] must implement
    /// this and [`Catalog::latest_entry`].
    fn entry<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicEntry>>, CatalogError>> {
        Box::pin(async move { Ok(self.topic(name).await?.map(|topic| Arc::new(topic.into()))) })
    }

    /// As [`Catalog::latest_topic`], with the topic's settings.
    fn latest_entry<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicEntry>>, CatalogError>> {
        Box::pin(async move { Ok(self.latest_topic(name).await?.map(|topic| Arc::new(topic.into()))) })
    }

    /// Returns the values that are in force for the topic `name`, as recent as [`Catalog::topic`]; `None` if there is
    /// no such topic.
    fn settings<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicSettings>>, CatalogError>> {
        Box::pin(async move { Ok(self.entry(name).await?.map(|entry| Arc::clone(&entry.settings))) })
    }

    /// Returns the schemas against which records are checked. Default: none can be read.
    #[doc(hidden)]
    fn schemas(&self) -> Schemas {
        Schemas::default()
    }
}

/// A topic to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name: 1 to 249 letters, digits, dots, hyphens or underscores.
    pub name: String,
    /// How many partitions it gets.
    pub partitions: u32,
    /// How many core nodes keep each partition; `None`: three, or all while the cluster has fewer. Two become three
    /// too, since two replicas survive no failure.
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

    /// Returns whether a backup is known to need the records of `partition`, after waiting up to `wait` for that to
    /// end.
    #[doc(hidden)]
    fn is_held_for_backup<'a>(&'a self, partition: &'a PartitionMeta, wait: Duration) -> BoxFuture<'a, bool> {
        let _ = (partition, wait);
        Box::pin(async { false })
    }

    /// Returns the [`NewTopic::replicas`] with which a new topic gets as many replicas as `topic` is to have.
    fn replication<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Option<usize>, TopicError>> {
        Box::pin(async move {
            let found = self.latest_topic(topic).await.map_err(|error| TopicError::Unavailable(Box::new(error)))?;
            let found = found.ok_or_else(|| TopicError::NotFound(topic.to_owned()))?;
            Ok(found.partitions.first().map(|partition| partition.replicas.len()))
        })
    }

    /// Sets the number of replicas of each partition of a topic, and returns it: two become three if the cluster has
    /// three cores. Replicas are added or removed afterwards. The default refuses.
    fn set_replicas<'a>(&'a self, _topic: &'a str, _count: usize) -> BoxFuture<'a, Result<usize, TopicError>> {
        Box::pin(async { Err(TopicError::Invalid("this catalog can't change the number of replicas".to_owned())) })
    }

    /// Changes the numbers of partitions and replicas of a topic and its settings at once: if one is refused, none is
    /// changed. Returns the topic and its number of replicas. The default refuses.
    fn update<'a>(
        &'a self,
        _topic: &'a str,
        _partitions: Option<u32>,
        _replicas: Option<usize>,
        _changes: SettingChanges,
    ) -> BoxFuture<'a, Result<(TopicMeta, usize), TopicError>> {
        Box::pin(async { Err(TopicError::Invalid("this catalog can't make several changes at once".to_owned())) })
    }

    /// As [`TopicAdmin::create`], with settings that override the topic's retention. The default refuses.
    fn create_with_settings(
        &self,
        _topic: NewTopic,
        _settings: SettingChanges,
        _mode: Mode,
    ) -> BoxFuture<'_, Result<Arc<TopicEntry>, TopicError>> {
        Box::pin(async { Err(no_settings()) })
    }

    /// Creates a topic of events or files, which [`TopicAdmin::create`] refuses. The default refuses too.
    #[doc(hidden)]
    fn create_internal(&self, _topic: NewTopic, _settings: SettingChanges) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async { Err(no_settings()) })
    }

    /// Changes settings of a topic, and leaves the others as they are. The default refuses.
    fn alter_settings<'a>(
        &'a self,
        _topic: &'a str,
        _changes: SettingChanges,
        _mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, TopicError>> {
        Box::pin(async { Err(no_settings()) })
    }
}

fn no_settings() -> TopicError {
    SettingError::Conflict("this catalog stores no settings but a retention".to_owned()).into()
}

/// Whether a catalog makes a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It makes the change.
    Apply,
    /// It answers as if it had made the change.
    Validate,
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
    /// A setting is unknown, or can't take effect. Nothing was done.
    #[error(transparent)]
    Setting(#[from] SettingError),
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

impl CatalogError {
    /// Returns [`TopicError::Unavailable`], unless the catalog has named another error, as it does for a refusal.
    pub(crate) fn into_topic_error(self) -> TopicError {
        match self.0.downcast::<TopicError>() {
            Ok(error) => *error,
            Err(cause) => TopicError::Unavailable(cause),
        }
    }
}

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
        assert_eq!(TopicEntry::from(topic.clone()).encode(), topic.encode());

        let config = SettingChanges::new().set("storage", "memory").apply(TopicConfig::default()).unwrap();
        let entry = TopicEntry::new(topic.name, topic.partitions, config);
        assert_eq!(entry.encode()[..], *b"\x04\x03tie\x01\x07\x02\x01\x02\x01\x07storage\x06memory");
        assert_eq!(TopicEntry::decode(&entry.encode()).unwrap(), entry);
        assert_eq!(TopicMeta::decode(&entry.encode()).unwrap(), entry.meta);
    }
}
