//! The topics of the cluster, for groups whose coordinator assigns the partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::consumer::{Catalog, Partition, Partitions, Topic, TopicId};
use tiebeam_rights::{Action, Permissions, ResourceType};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_wire::Instant;
use tiebeam_world::now;
use tokio::sync::Mutex;

use crate::internal::is_listed;
use crate::topic_ids::topic_id;

/// How old the list may be for a member that subscribes to nothing new.
pub(super) const LIST_AGE_MAX: Duration = Duration::from_secs(2);

/// How long heartbeats wait for a new list. They go on with the old one then.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// All topics at one moment.
#[derive(Debug, Default)]
pub(super) struct TopicList {
    version: u64,
    topics: BTreeMap<String, Topic>,
    offline: Partitions,
}

/// The topics for one heartbeat. As in Kafka, the patterns of a group match what the member may describe whose
/// heartbeat looks them up.
pub(super) struct VisibleTopics<'a> {
    pub(super) list: &'a TopicList,
    pub(super) permissions: &'a Permissions,
}

impl Catalog for VisibleTopics<'_> {
    fn version(&self) -> u64 {
        self.list.version + self.permissions.revision()
    }

    fn find(&self, name: &str) -> Option<Topic> {
        self.list.topics.get(name).copied()
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.list.topics.keys().map(String::as_str).filter(|name| is_listed(name));
        names.filter(|name| self.permissions.allows(Action::Describe, ResourceType::Topic, name))
    }

    fn is_offline(&self, partition: Partition) -> bool {
        self.list.offline.contains(&partition)
    }
}

/// The last list of topics, with the time of the last attempt to read one.
#[derive(Debug, Default)]
pub(crate) struct TopicLists(Mutex<Option<(Arc<TopicList>, Instant)>>);

impl TopicLists {
    /// Returns a list that is at most `age_max` old, or an older one while the keys are unavailable.
    pub(super) async fn get(&self, topics: &Topics, age_max: Duration) -> Result<Arc<TopicList>, ResponseError> {
        let asked_at = now();
        let mut last = self.0.lock().await;
        if let Some((list, _)) = last.as_ref().filter(|(_, read_at)| *read_at + age_max >= asked_at) {
            return Ok(Arc::clone(list));
        }
        let before = last.as_ref().map(|(list, _)| Arc::clone(list));
        let began_at = now();
        let read = match tiebeam_world::timeout(LIST_TIMEOUT, topics.admin().list()).await {
            Ok(Ok(all)) => (Arc::new(TopicList::after(before.as_deref(), all, topics).await), began_at),
            _ => (before.ok_or(ResponseError::CoordinatorLoadInProgress)?, now()),
        };
        let (list, _) = last.insert(read);
        Ok(Arc::clone(list))
    }
}

impl TopicList {
    async fn after(before: Option<&Self>, all: Vec<TopicMeta>, topics: &Topics) -> Self {
        let health = topics.replica_sets().await;
        let mut list = Self::default();
        for topic in all {
            let id = TopicId(topic_id(&topic).as_u128());
            let numbered = (0..).zip(&topic.partitions);
            let offline =
                numbered.filter(|(_, partition)| health.get(&partition.group).is_some_and(|set| set.is_offline));
            list.offline.extend(offline.map(|(number, _)| (id, number)));
            list.topics.insert(topic.name, Topic { id, partitions: topic.partitions.len() as i32 });
        }
        list.version = before.map_or(0, |before| before.version + u64::from(before.topics != list.topics));
        list
    }
}
