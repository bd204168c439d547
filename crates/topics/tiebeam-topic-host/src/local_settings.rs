//! Keeps the settings of this node's partitions as its replica of the key store has them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_kv::{KvState, Revision};
use tiebeam_log::Group;
use tiebeam_subsystem::Replicas;
use tiebeam_topics::catalog::{TopicEntry, TopicMeta};
use tiebeam_topics::settings::SharedSettings;
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use crate::catalog::{self, Catalog};

/// The settings of all topics. Cheap to clone.
///
/// A topic is known by the group of its first partition, because its name may be used again.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalSettings(Arc<Mutex<BTreeMap<Option<GroupId>, Known>>>);

#[derive(Debug, Default)]
struct Known {
    /// The revision of the entry from which the settings are.
    revision: Revision,
    settings: SharedSettings,
}

impl LocalSettings {
    /// Passes each change on to the partitions and to the cache of `catalog`, also while many partitions are being
    /// opened. Never returns.
    pub(crate) async fn follow(self, replicas: Replicas, catalog: Catalog) {
        let meta: Group<KvState> = replicas.wait_for(GroupId::META).await;
        loop {
            let seen = meta.read(|state| {
                self.update(state, &catalog::topics(state).topics);
                catalog.evict_changed(state);
                state.revision()
            });
            catalog::until_changed(&meta, seen).await;
        }
    }

    /// Reads the settings of `topics`, which are all topics in `state`.
    pub(crate) fn update(&self, state: &KvState, topics: &[TopicMeta]) {
        let mut all = lock(&self.0);
        let mut before = std::mem::take(&mut *all);
        for topic in topics {
            let known = all.entry(id(topic)).or_insert_with(|| before.remove(&id(topic)).unwrap_or_default());
            if let Some(pair) = state.get(&catalog::key(&topic.name)).filter(|pair| pair.revision != known.revision)
                && let Ok(entry) = TopicEntry::decode(&pair.value)
            {
                known.revision = pair.revision;
                known.settings.set(Arc::unwrap_or_clone(entry.settings));
            }
        }
    }

    /// Returns the settings that the partitions of `topic` share.
    pub(crate) fn of(&self, topic: &TopicMeta) -> SharedSettings {
        lock(&self.0).entry(id(topic)).or_default().settings.clone()
    }
}

fn id(topic: &TopicMeta) -> Option<GroupId> {
    topic.partitions.first().map(|partition| partition.group)
}
