//! Keeps the settings of this node's partitions as its replica of the key store has them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_kv::KvState;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::settings::{SharedSettings, TopicSettings};
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

/// The settings of all topics. Cheap to clone.
///
/// A topic is known by the group of its first partition, because its name may be used again.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalSettings(Arc<Mutex<BTreeMap<Option<GroupId>, SharedSettings>>>);

impl LocalSettings {
    /// Reads the settings of `topics`, which are all topics in `state`.
    pub(crate) fn update(&self, _state: &KvState, topics: &[TopicMeta]) {
        let mut all = lock(&self.0);
        let mut before = std::mem::take(&mut *all);
        for topic in topics {
            let mut settings = TopicSettings::default();
            settings.retention = topic.retention;
            all.entry(id(topic)).or_insert_with(|| before.remove(&id(topic)).unwrap_or_default()).set(settings);
        }
    }

    /// Returns the settings that the partitions of `topic` share.
    pub(crate) fn of(&self, topic: &TopicMeta) -> SharedSettings {
        lock(&self.0).entry(id(topic)).or_default().clone()
    }
}

fn id(topic: &TopicMeta) -> Option<GroupId> {
    topic.partitions.first().map(|partition| partition.group)
}
