use tiebeam_kv::KvError;
use tiebeam_log::{GROUPS_MAX, TransportError};
use tiebeam_topics::catalog::{TOPIC_NAME_BYTES_MAX as NAME_BYTES_MAX, TopicError};
use tiebeam_topics::settings::{Setting, SettingError};
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::{NodeId, UpgradeNeeded};

use super::PARTITIONS_MAX;

/// Why a topic was not created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CreateTopicError {
    /// The name is too long or has characters that Kafka doesn't allow.
    #[error("topic name {0:?} is not valid: 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens or underscores")]
    Name(String),
    /// The number of partitions is 0 or too large.
    #[error("topic {topic} can't have {partitions} partitions: the allowed range is 1 to {PARTITIONS_MAX}")]
    Partitions {
        /// The topic that was to be created or changed.
        topic: String,
        /// The requested number of partitions.
        partitions: u32,
    },
    /// The topic has more partitions than requested, and partitions can't be removed.
    #[error("topic {topic} has {partitions} partitions and can't have {asked}: partitions can only be added")]
    Fewer {
        /// The topic that was to be changed.
        topic: String,
        /// The number of partitions that it has.
        partitions: u32,
        /// The requested number of partitions.
        asked: u32,
    },
    /// The number of replicas is 0 or exceeds the number of core nodes.
    #[error("topic {topic} can't have {replication} replicas: the cluster has {cores} core nodes")]
    Replication {
        /// The topic that was to be created or changed.
        topic: String,
        /// The requested number of replicas.
        replication: usize,
        /// The number of core nodes.
        cores: usize,
    },
    /// A core node would hold more groups than it can open.
    #[error(
        "topic {topic} can't be created: node {} would hold {groups} partitions and other groups, \
         the limit is {GROUPS_MAX}; hint: delete unused topics, or ask for fewer partitions or replicas",
        .node.0
    )]
    Full {
        /// The topic whose new partitions exceed the limit.
        topic: String,
        /// The core node that would exceed the limit.
        node: NodeId,
        /// The number of groups that it would hold.
        groups: usize,
    },
    /// Too few of the cores that could hold the topic are up.
    #[error(
        "topic {topic} can't get a majority of its {replicas} replicas, since {up} cores that can hold it are up; \
         hint: start the other cores, or ask for fewer replicas"
    )]
    CoresDown {
        /// The topic whose new partitions can't be placed.
        topic: String,
        /// The number of its replicas.
        replicas: usize,
        /// The number of cores that could get one.
        up: usize,
    },
    /// The core nodes have not founded the cluster yet.
    #[error("cluster is still being founded; hint: try again when its core nodes are up")]
    Young,
    /// The cluster's layout, which lists the core nodes, can't be decoded.
    #[error("layout of the cluster can't be read")]
    Layout(#[source] serde_json::Error),
    /// The topic doesn't exist.
    #[error("there is no topic {0:?}")]
    NotFound(String),
    /// The topic exists with another number of partitions or replicas.
    #[error("topic {topic} exists with {partitions} partitions of {replication} replicas")]
    Exists {
        /// The name that is already taken.
        topic: String,
        /// The number of its partitions.
        partitions: usize,
        /// The number of replicas of each partition.
        replication: usize,
    },
    /// The topic is the one in which the cluster keeps open transactions, so it can't be changed or deleted.
    #[error("topic {0} is internal and can't be changed or deleted: Kafka's transactions would lose their records")]
    Internal(String),
    /// The topic holds events, and the request would create or delete it, or change more than its retention.
    #[error(
        "topic {0} is internal: the cluster creates it for events, and only retention.ms, retention.bytes and the \
         number of its replicas can be changed"
    )]
    Events(String),
    /// The topic holds the files of a deployment, and the request would create it or change its settings.
    #[error("topic {0} is internal: it holds the files of a deployment, and only its replicas can be changed")]
    Files(String),
    /// The name is that of a topic in which delayed records wait, whose partitions and settings are fixed.
    #[error("topic {0} is reserved for delayed records: it is created with the first one, and can only be deleted")]
    Reserved(String),
    /// The topic is deleted, but a node still runs one of its partitions, or most replicas of one can't be reached.
    #[error(
        "topic {topic} is deleted, but node {} hasn't confirmed that it has stopped its partitions, and may \
         acknowledge records that it then drops; hint: check that node, or stop the topic's producers",
        .node.0
    )]
    NotStopped {
        /// The topic that the catalog no longer has.
        topic: String,
        /// A node that may still run one of its partitions.
        node: NodeId,
    },
    /// The key store can't be reached. The topic may have been created or not.
    #[error("request to the key store failed")]
    Kv(#[from] KvError),
    /// A topic's entry in the key store can't be decoded.
    #[error("entry of topic {topic} can't be decoded")]
    Entry {
        /// The topic whose stored data was read.
        topic: String,
        /// Why it can't be decoded.
        #[source]
        source: DecodeError,
    },
    /// A setting is unknown, or can't take effect.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The topic exists with another value of a setting.
    #[error("topic {topic} exists with another value of {setting}; hint: {}", how_to_change(.topic, .setting))]
    OtherSettings {
        /// The name that is already taken.
        topic: String,
        /// The name of a setting whose value differs from the requested one.
        setting: &'static str,
    },
    /// No node says which version the cluster has.
    #[error("version of the cluster can't be read")]
    Version(#[source] TransportError),
    /// The cluster's version doesn't allow so many partitions on a core, or another number of replicas.
    #[error(transparent)]
    Upgrade(UpgradeNeeded),
    /// The topic can't be used before its restore has ended.
    #[error("topic {0} is being restored; hint: wait for that, run an interrupted restore again, or delete the topic")]
    Restoring(String),
    /// The nodes that were chosen for new partitions can't hold them, for this reason.
    #[error("{0}")]
    Assignment(String),
}

fn how_to_change(topic: &str, setting: &str) -> String {
    if Setting::named(setting).is_ok_and(Setting::is_fixed) {
        "it can't be changed, so choose another name or delete the topic".to_owned()
    } else {
        format!("tiebeam topic alter {topic} --set {setting}=VALUE")
    }
}

impl From<CreateTopicError> for TopicError {
    fn from(error: CreateTopicError) -> Self {
        match error {
            CreateTopicError::NotFound(topic) => Self::NotFound(topic),
            CreateTopicError::Exists { .. } | CreateTopicError::OtherSettings { .. } => Self::Exists(error.to_string()),
            CreateTopicError::Setting(error) => Self::Setting(error),
            CreateTopicError::Kv(error) if !error.is_retryable() && !error.may_have_been_done() => {
                Self::Invalid(tiebeam_world::error_chain(&error))
            }
            CreateTopicError::Kv(_)
            | CreateTopicError::NotStopped { .. }
            | CreateTopicError::Entry { .. }
            | CreateTopicError::Version(_)
            | CreateTopicError::CoresDown { .. }
            | CreateTopicError::Young
            | CreateTopicError::Restoring(_)
            | CreateTopicError::Layout(_) => Self::Unavailable(Box::new(error)),
            _ => Self::Invalid(error.to_string()),
        }
    }
}
