//! Creates topics that a restore fills, and releases them when it has ended.

use std::sync::Arc;

use tiebeam_kv::{Keys, Op, Txn, TxnReply};
use tiebeam_topics::catalog::{Mode, NewTopic, Retention, TopicEntry};
use tiebeam_topics::delay::target_of;
use tiebeam_topics::settings::{SettingChanges, TopicConfig};

use super::creation::Creation;
use super::replication::REPLICAS_DEFAULT;
use super::{Catalog, CreateTopicError, PREFIX, entry, key};

impl Catalog {
    /// Returns all topics in the order of their names, as they are stored.
    pub(crate) async fn entries(&self) -> Result<Vec<TopicEntry>, CreateTopicError> {
        let mut entries = Vec::new();
        let mut after = String::new();
        loop {
            let page = self.kv.range(&Keys::Prefix(PREFIX.to_owned()), &after, u32::MAX).await?;
            let Some(last) = page.pairs.last() else { return Ok(entries) };
            after.clone_from(&last.key);
            for pair in page.pairs {
                entries.push(entry(&pair.key[PREFIX.len()..], &pair.value)?);
            }
        }
    }

    /// Reads a topic from the key store, also one that is being restored.
    pub(crate) async fn stored(&self, topic: &str) -> Result<Option<Arc<TopicEntry>>, CreateTopicError> {
        Ok(self.read(topic).await?.map(|found| found.entry))
    }

    /// Creates a topic with as many of its replicas as this cluster has cores for. Returns an existing one as it is.
    pub(crate) async fn create_for_restore(
        &self,
        name: &str,
        partitions: u32,
        replicas: Option<usize>,
        config: TopicConfig,
        mode: Mode,
    ) -> Result<Arc<TopicEntry>, CreateTopicError> {
        if let Some(found) = self.stored(name).await? {
            return Ok(found);
        }
        let cores = self.layout().await?.cores.len();
        let majority = replicas.unwrap_or(REPLICAS_DEFAULT).min(cores) / 2 + 1;
        let exceeds_majority = config.settings().in_sync_replicas_min > majority;
        let mut settings = SettingChanges::new().replace_all(config);
        if exceeds_majority {
            settings = settings.set("min.insync.replicas", majority);
            if mode == Mode::Apply {
                tracing::warn!(topic = name, majority, "min.insync.replicas is lowered, since there are fewer cores");
            }
        }
        // With the default, the topic gets more replicas when the cluster grows.
        let replicas = replicas.map(|count| count.min(cores.max(REPLICAS_DEFAULT))).filter(|count| *count <= cores);
        let topic = NewTopic { name: name.to_owned(), partitions, replicas, retention: Retention::default() };
        self.create_entry(topic, settings, Creation::Idempotent, mode).await
    }

    /// Returns the id of the restore that has created `topic`, also after its release.
    pub(crate) async fn restore_of(&self, topic: &TopicEntry) -> Result<Option<u64>, CreateTopicError> {
        if topic.settings.restore.is_some() {
            return Ok(topic.settings.restore);
        }
        let pair = self.kv.get(&restored_key(&topic.meta.name)).await?;
        Ok(pair.and_then(|pair| std::str::from_utf8(&pair.value).ok()?.parse().ok()))
    }

    /// Lets the topics of the restore `id` be used. Queues of delayed records come last, since they write to others.
    pub(crate) async fn release_restored(&self, id: u64) -> Result<(), CreateTopicError> {
        let mut topics = self.entries().await?;
        topics.retain(|topic| topic.settings.restore == Some(id));
        topics.sort_by_key(|topic| target_of(&topic.meta.name).is_some());
        for topic in topics {
            let name = topic.meta.name;
            while let Some(found) = self.read(&name).await?.filter(|found| found.entry.settings.restore == Some(id)) {
                let partitions = found.entry.meta.partitions.clone();
                let config = found.entry.config.clone();
                let released = TopicEntry::new(name.clone(), partitions, config.with_restore(None)).encode();
                let mut txn = Txn::put_if(key(&name), found.revision, released);
                txn.then.push(Op::put(restored_key(&name), id.to_string()));
                if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                    tracing::info!(topic = name, "topic restored");
                }
            }
        }
        Ok(())
    }
}

/// Returns the key by which a repeated restore tells a topic that it has released from another one of that name.
pub(super) fn restored_key(topic: &str) -> String {
    format!("groups/restored/{topic}")
}

/// Refuses a topic that is being restored. Producers and consumers look their topic up first, so this keeps them away.
pub(super) fn check_restored(entry: Arc<TopicEntry>) -> Result<Arc<TopicEntry>, CreateTopicError> {
    match entry.settings.restore {
        Some(_) => Err(CreateTopicError::Restoring(entry.meta.name.clone())),
        None => Ok(entry),
    }
}
