//! Creates the topics of a backup, and fills them. They stay closed to everything else until the restore has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tiebeam_kv::{Op, Txn};
use tiebeam_subsystem::backup::{BackupError, BackupReader, Restore, RestoreScope};
use tiebeam_topics::batch::EncodedBatch;
use tiebeam_topics::catalog::{Mode, PartitionMeta, TopicEntry, TopicError};
use tiebeam_topics::delay::{delay_topic, target_of};
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::item::Lineage;
use tiebeam_topics::kafka::rename_in_offset_metadata;
use tiebeam_topics::partition::ConsumerState;
use tiebeam_topics::settings::{SettingChanges, Storage};
use tiebeam_wire::{ClusterVersion, GroupId};

use super::export::run_all;
use super::format::{
    self, FLOW_CHECKPOINTS, KAFKA_OFFSETS, SavedCheckpoint, SavedPartition, SavedProducer, SavedTopic, TOPICS,
};
use super::positions::Positions;
use super::records::pieces_from;
use crate::catalog::CreateTopicError;
use crate::node_topics::NodeTopics;
use crate::pipelines::{flow_producer, with_groups_replaced};

/// How many partitions are filled at a time, and how many pieces each reads ahead.
const PARTITIONS_MAX: usize = 8;
const PIECES_AHEAD: usize = 2;

/// How many small pieces are read at a time.
const READS_MAX: usize = 16;

pub(super) struct Import<'a> {
    node: &'a NodeTopics,
    from: &'a dyn BackupReader,
    restore: &'a Restore,
    /// By the names that they get.
    topics: BTreeMap<String, SavedTopic>,
}

/// The new group of each partition that gets records, by its group in the backup.
type Groups = BTreeMap<GroupId, GroupId>;

impl<'a> Import<'a> {
    /// Reads which topics are restored.
    pub(super) async fn new(
        node: &'a NodeTopics,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> Result<Self, BackupError> {
        let saved: Vec<String> =
            from.list(TOPICS).into_iter().map(|piece| piece.name[TOPICS.len()..].to_owned()).collect();
        let names = match &restore.scope {
            RestoreScope::Everything => saved.into_iter().map(|name| (name.clone(), name)).collect(),
            RestoreScope::Topic { name, target } => names_for_one(&saved, name, target)?,
            other => return Err(BackupError::Refused(format!("topics can't be restored as {other:?}"))),
        };
        let read = |(name, target): (String, String)| {
            async move { Ok((target, format::read(from, &format!("{TOPICS}{name}")).await?)) }.boxed()
        };
        let reads: Vec<BoxFuture<'_, Result<(String, SavedTopic), BackupError>>> =
            names.into_iter().map(read).collect();
        let topics = stream::iter(reads).buffered(READS_MAX).try_collect().await?;
        Ok(Self { node, from, restore, topics })
    }

    /// Refuses to overwrite a topic, and topics that this cluster can't have.
    pub(super) async fn check(&self) -> Result<(), BackupError> {
        let existing = self.node.catalog().entries().await;
        let mut existing = existing.map_err(|error| BackupError::failed("topics can't be listed", &error))?;
        existing.retain(|topic| topic.meta.name != InternalTopic::TRANSACTIONS);
        existing.retain(|topic| !tiebeam_topics::catalog::is_hidden_topic(&topic.meta.name));

        if let Some(first) = existing.first().filter(|_| self.restore.scope == RestoreScope::Everything) {
            return Err(BackupError::Refused(format!(
                "cluster isn't empty: it has topics, such as {}; hint: restore into a new cluster before applications \
                 start, or restore single topics",
                first.meta.name
            )));
        }
        if let Some(taken) = existing.iter().find(|topic| self.topics.contains_key(&topic.meta.name)) {
            return Err(exists(&taken.meta.name));
        }

        for (name, saved) in &self.topics {
            self.create(name, saved, Mode::Validate).await?;
        }
        Ok(())
    }

    /// Fails if a topic that this restore has created was deleted, even if another one has its name now.
    pub(super) async fn check_complete(&self) -> Result<(), BackupError> {
        for name in self.topics.keys() {
            let found = self.node.catalog().stored(name).await.map_err(|error| unreadable(name, &error))?;
            match found {
                Some(found) if self.is_own(&found).await? => {}
                _ => {
                    return Err(BackupError::Failed(format!(
                        "topic {name} was deleted during the restore; hint: run it again"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns whether this restore has created `topic`.
    async fn is_own(&self, topic: &TopicEntry) -> Result<bool, BackupError> {
        let restore = self.node.catalog().restore_of(topic).await;
        Ok(restore.map_err(|error| unreadable(&topic.meta.name, &error))? == Some(self.restore.id))
    }

    pub(super) async fn run(&self) -> Result<(), BackupError> {
        let mut partitions = Vec::new();
        let mut groups = Groups::new();
        let mut closed = BTreeSet::new();
        let mut filled_topics = Vec::new();
        for (name, saved) in &self.topics {
            self.from.report(format!("creating topic {name}"));
            let created = self.create(name, saved, Mode::Apply).await?;
            let is_durable = saved.config.settings().storage != Storage::Memory;
            let both = saved.partitions.iter().zip(created.meta.partitions.clone()).filter(|_| is_durable);
            groups.extend(both.clone().map(|(saved, new)| (saved.group, new.group)));
            // An earlier attempt may have released it, and then it is in use.
            if created.settings.restore.is_some() {
                closed.insert(name);
                filled_topics.extend(is_durable.then(|| (saved, Arc::clone(&created))));
                partitions.extend(both.enumerate().map(|(number, pair)| (name, number, pair)));
            }
        }

        let mut jobs = Vec::new();
        for (name, number, (saved, new)) in &partitions {
            let groups = &groups;
            let fill = async move {
                self.records(name, saved, new).await?;
                self.progress(saved, new, groups).await
            };
            let explain = move |error: BackupError| match error {
                BackupError::Failed(why) => BackupError::Failed(format!("partition {number} of topic {name}: {why}")),
                error => error,
            };
            jobs.push(fill.map(move |result| result.map_err(explain)).boxed());
        }
        run_all(jobs, PARTITIONS_MAX).await?;

        if let Some(positions) = Positions::read(self.node, self.restore).await? {
            for (saved, topic) in &filled_topics {
                positions.set(self.node, self.from, saved, &topic.meta).await?;
            }
        }

        if self.restore.scope == RestoreScope::Everything {
            let filled: Groups = partitions.iter().map(|(_, _, (saved, new))| (saved.group, new.group)).collect();
            self.flow_checkpoints(&groups, &filled).await?;
        }
        self.offset_metadata(&closed).await
    }

    /// Creates a topic unless an earlier attempt has, and returns it.
    async fn create(&self, name: &str, saved: &SavedTopic, mode: Mode) -> Result<Arc<TopicEntry>, BackupError> {
        let mut config = saved.config.clone();
        // A copy is made for reading old records, which their age would delete as soon as the restore has ended.
        if name != saved.name {
            let unlimited = SettingChanges::new().reset("retention.ms").apply(config);
            config =
                unlimited.map_err(|error| BackupError::failed(format!("topic {name} can't be created"), &error))?;
        }
        // Cores of earlier versions would ignore the lineage, and send other idempotency keys than the newer ones.
        if self.node.cluster.version() >= ClusterVersion::V5
            && let Some(lineage) = lineage_after_restore(saved)
        {
            config = config.with_lineage(&lineage);
        }

        let config = config.with_restore(Some(self.restore.id));
        let partitions = saved.partitions.len();
        match self.node.catalog().create_for_restore(name, partitions as u32, saved.replicas, config, mode).await {
            Ok(entry) if self.is_own(&entry).await? => Ok(entry),
            Ok(_) | Err(CreateTopicError::Exists { .. } | CreateTopicError::OtherSettings { .. }) => Err(exists(name)),
            Err(error) => Err(match TopicError::from(error) {
                error if error.is_retryable() => BackupError::failed(format!("topic {name} can't be created"), &error),
                error => BackupError::Refused(format!("topic {name} can't be restored: {error}")),
            }),
        }
    }

    async fn records(&self, topic: &str, saved: &SavedPartition, new: &PartitionMeta) -> Result<(), BackupError> {
        let restore = self.node.topics().restore_partition(new, saved.start..saved.end).await;
        let mut restore = restore.map_err(BackupError::Failed)?;
        let names = pieces_from(self.from, saved, restore.needed_from())?;
        let reads: Vec<_> = names.iter().map(|name| self.from.get(name)).collect();
        let mut pieces = stream::iter(reads).buffered(PIECES_AHEAD);
        while let Some(mut bytes) = pieces.try_next().await? {
            self.from.report(format!("topic {topic}"));
            let damaged =
                |error| BackupError::Damaged(format!("records of group {} are damaged: {error}", saved.group));
            while let Some(batch) = EncodedBatch::take_first(&mut bytes).map_err(damaged)? {
                restore.push(&batch).await.map_err(BackupError::Failed)?;
            }
        }
        restore.finish().await.map_err(BackupError::Failed)
    }

    /// Restores consumers, queues and producers. A flow knows its partitions by their groups, which are other ones now.
    async fn progress(&self, saved: &SavedPartition, new: &PartitionMeta, groups: &Groups) -> Result<(), BackupError> {
        let topics = self.node.topics();
        for piece in self.from.list(&format::consumers_prefix(saved.group)) {
            let mut consumers: Vec<(String, ConsumerState)> = format::read(self.from, &piece.name).await?;
            for (_, flow) in consumers.iter_mut().filter(|(name, _)| saved.flows.contains(name)) {
                flow.state = with_groups_replaced(&flow.state, groups);
            }
            topics.restore_progress(new, consumers, Vec::new()).await.map_err(BackupError::Failed)?;
        }

        for piece in self.from.list(&format::queues_prefix(saved.group)) {
            let (queue, state) = format::read(self.from, &piece.name).await?;
            topics.restore_queue(new, queue, state).await.map_err(BackupError::Failed)?;
        }

        for piece in self.from.list(&format::producers_name(saved.group)) {
            let producers: Vec<(SavedProducer, u64)> = format::read(self.from, &piece.name).await?;
            let renamed = producers.into_iter().filter_map(|(producer, appended)| match producer {
                SavedProducer::Named(name) => Some((name, appended)),
                SavedProducer::Flow { flow, source } => Some((flow_producer(&flow, *groups.get(&source)?), appended)),
            });
            let renamed = renamed.collect();
            topics.restore_progress(new, Vec::new(), renamed).await.map_err(BackupError::Failed)?;
        }
        Ok(())
    }

    /// Restores the checkpoints of the flows from `sources` to `targets`.
    async fn flow_checkpoints(&self, sources: &Groups, targets: &Groups) -> Result<(), BackupError> {
        for piece in self.from.list(FLOW_CHECKPOINTS) {
            let saved: Vec<SavedCheckpoint> = format::read(self.from, &piece.name).await?;
            let mut puts = Vec::new();
            for SavedCheckpoint { key, flow, source, checkpoint } in saved {
                if let Some(source) = sources.get(&source)
                    && let Some(target) = targets.get(&checkpoint.group)
                {
                    puts.push(Op::put(key, checkpoint.encode_restored(flow_producer(&flow, *source), *target)));
                }
            }
            if !puts.is_empty() {
                let stored = self.node.kv.txn(&Txn::of(puts)).await;
                stored.map_err(|error| BackupError::failed("checkpoints of flows can't be stored", &error))?;
            }
        }
        Ok(())
    }

    async fn offset_metadata(&self, topics: &BTreeSet<&String>) -> Result<(), BackupError> {
        let names: BTreeMap<&str, &String> =
            topics.iter().map(|name| (self.topics[*name].name.as_str(), *name)).collect();
        for piece in self.from.list(KAFKA_OFFSETS) {
            let mut puts = Vec::new();
            for (key, value) in format::read::<Vec<(String, Bytes)>>(self.from, &piece.name).await? {
                let key = rename_in_offset_metadata(&key, |topic| names.get(topic).map(ToString::to_string));
                puts.extend(key.map(|key| Op::put(key, value)));
            }
            if puts.is_empty() {
                continue;
            }
            let stored = self.node.catalog().kv().txn(&Txn::of(puts)).await;
            stored.map_err(|error| BackupError::failed("metadata of offsets can't be stored", &error))?;
        }
        Ok(())
    }
}

/// Returns `None` for a topic that needs no lineage: one in memory gets no records, and delayed records carry their ids.
fn lineage_after_restore(saved: &SavedTopic) -> Option<Lineage> {
    let settings = saved.config.settings();
    if settings.storage == Storage::Memory || target_of(&saved.name).is_some() {
        return None;
    }
    let incarnation = saved.partitions.first()?.group.0;
    let ends = saved.partitions.iter().map(|partition| partition.end).collect();
    Some(settings.lineage.followed_by(incarnation, ends))
}

/// Returns the names in the backup and the new ones, for one topic and its delayed records.
fn names_for_one(saved: &[String], name: &str, target: &str) -> Result<Vec<(String, String)>, BackupError> {
    if let Some(internal) =
        [name, target].into_iter().find(|topic| *topic == InternalTopic::TRANSACTIONS || target_of(topic).is_some())
    {
        return Err(BackupError::Refused(format!(
            "topic {internal} is internal and can't be restored alone; hint: delayed records come with their topic"
        )));
    }
    if !saved.iter().any(|saved| saved == name) {
        return Err(BackupError::Refused(format!("backup has no topic {name:?}")));
    }
    let both = [(name.to_owned(), target.to_owned()), (delay_topic(name), delay_topic(target))];
    Ok(both.into_iter().filter(|(name, _)| saved.contains(name)).collect())
}

fn exists(topic: &str) -> BackupError {
    BackupError::Refused(format!("topic {topic} exists; hint: restore it under another name, or delete it first"))
}

fn unreadable(topic: &str, error: &CreateTopicError) -> BackupError {
    BackupError::failed(format!("topic {topic} can't be read"), error)
}
