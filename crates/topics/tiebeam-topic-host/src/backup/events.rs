//! The topics of events in backups, in the same pieces as other topics.
//!
//! A new cluster has events before anything is restored into it, and must keep them. So a restore appends the saved
//! events to the existing topics. They get other offsets, which is why their consumers aren't saved.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_topics::batch::{BatchBuilder, ProducerStamp, Record, RecordBatch, SEQUENCE_MODULUS};
use tiebeam_topics::catalog::{Mode, PartitionMeta, RESTORED_EVENT_HEADER, TopicEntry, TopicError, is_event_topic};
use tiebeam_topics::partition::{AppendReply, OpenReply, Opened};
use tiebeam_topics::settings::SettingChanges;

use super::format::{self, SavedPartition, SavedTopic, TOPICS};
use super::records::{RecordCopy, pieces_from};
use crate::node_topics::NodeTopics;

/// How long a restore waits for a new cluster to create a topic of events, and for each answer of its partition.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two looks for a topic that doesn't exist yet.
const CREATION_PAUSE: Duration = Duration::from_millis(100);

/// The size at which a batch gets no further events. A query reads a whole batch for one event.
const BATCH_BYTES: usize = 32 * 1024;

/// The size at which an append gets no further batches.
const APPEND_BYTES: usize = 512 * 1024;

/// Exports the events of a cluster to backups, and restores them.
#[derive(Debug)]
pub struct EventBackup(NodeTopics);

impl EventBackup {
    /// Makes the source for any node.
    #[must_use]
    pub const fn new(node: NodeTopics) -> Self {
        Self(node)
    }

    async fn export_topic(&self, topic: &TopicEntry, to: &dyn BackupWriter) -> Result<(), BackupError> {
        let name = topic.meta.name.clone();
        let mut partitions = Vec::new();
        to.report(format!("topic {name}"));
        for partition in &topic.meta.partitions {
            let contents = self.0.topics().contents(partition).await.map_err(BackupError::Failed)?;
            let mut copy = RecordCopy::begin(self.0.topics(), partition, &contents, to).await;
            copy.copy_to(&contents).await?;
            let group = partition.group;
            let start = copy.start;
            let end = contents.end;
            partitions.push(SavedPartition { group, start, end, flows: Vec::new() });
            to.count("events", copy.finish().await?);
        }
        let saved = SavedTopic { name, config: topic.config.clone(), replicas: None, partitions };
        to.put(format!("{TOPICS}{}", saved.name), format::encode(&saved)).await
    }

    async fn restore_topic(&self, saved: &SavedTopic, from: &dyn BackupReader, id: u64) -> Result<(), BackupError> {
        let partition = self.partition(&saved.name).await?;
        // The retention comes first, since the default one may have no room for the saved events.
        let settings = SettingChanges::new().replace_all(saved.config.clone());
        let altered = self.0.topics().admin().alter_settings(&saved.name, settings, Mode::Apply).await;
        altered.map_err(|error| BackupError::failed("retention can't be set", &error))?;

        // The partition counts the records of this producer, so a repeated restore knows where to continue.
        let opened =
            self.0.topics().open_producer(&partition, format!("restore/{id:016x}"), tiebeam_world::random(), TIMEOUT);
        let mut producer = match opened.await.map_err(BackupError::Failed)? {
            OpenReply::Opened(producer) => producer,
            OpenReply::Refused { reason } => return Err(BackupError::Failed(reason)),
        };
        for old in &saved.partitions {
            let next = old.start.advance(producer.appended);
            for piece in pieces_from(from, old, next)? {
                from.report(format!("topic {}", saved.name));
                let mut bytes = from.get(&piece).await?;
                let mut events = Vec::new();
                let mut decoded_bytes = 0;
                let damaged = |error| BackupError::Damaged(format!("events of {} are damaged: {error}", saved.name));
                while let Some(batch) = RecordBatch::take_first(&mut bytes).map_err(damaged)? {
                    for event in batch.records().filter(|event| event.offset >= next) {
                        decoded_bytes += event.value.as_ref().map_or(0, |value| value.len());
                        events.push(event);
                    }
                    // A piece of compressed batches holds many times its size.
                    if decoded_bytes >= APPEND_BYTES {
                        decoded_bytes = 0;
                        let events = std::mem::take(&mut events);
                        self.append(&partition, &mut producer, events).await?;
                    }
                }
                self.append(&partition, &mut producer, events).await?;
            }
        }
        Ok(())
    }

    /// Waits until the event store has created `topic`, and returns its only partition.
    async fn partition(&self, topic: &str) -> Result<PartitionMeta, BackupError> {
        let began = tiebeam_world::now();
        loop {
            match self.0.topics().find(topic).await {
                Err(TopicError::NotFound(_)) if tiebeam_world::now().since(began) < TIMEOUT => {}
                Err(error) => return Err(BackupError::failed("it can't be found", &error)),
                Ok(mut found) => {
                    return found.partitions.pop().ok_or_else(|| BackupError::Failed("it has no partition".to_owned()));
                }
            }
            tiebeam_world::sleep(CREATION_PAUSE).await;
        }
    }

    /// Appends `events`, and keeps the count of `producer` current.
    async fn append(
        &self,
        partition: &PartitionMeta,
        producer: &mut Opened,
        events: Vec<Record>,
    ) -> Result<(), BackupError> {
        let mut events = events.into_iter().peekable();
        let mut batches = Vec::new();
        let mut bytes = 0;
        while events.peek().is_some() {
            let mut builder = BatchBuilder::default();
            while let Some(event) = events.next_if(|_| builder.size() < BATCH_BYTES) {
                let marked = Record::new(event.value.unwrap_or_default()).with_header(RESTORED_EVENT_HEADER, "");
                builder.push(&marked).map_err(|error| BackupError::Failed(error.to_string()))?;
            }

            let base_sequence = (producer.appended % SEQUENCE_MODULUS) as i32;
            let stamp = ProducerStamp { id: producer.producer_id, epoch: producer.epoch, base_sequence };
            producer.appended += u64::from(builder.records_count());
            bytes += builder.size();
            // As the event store does, since the restored retention has room only for compressed events.
            batches.extend(builder.build(Some(stamp)).map(RecordBatch::compress_if_large));

            if bytes >= APPEND_BYTES || events.peek().is_none() {
                match self.0.topics().append_all(partition, &batches, TIMEOUT).await.map_err(BackupError::Failed)? {
                    AppendReply::Appended { .. } | AppendReply::Duplicate { .. } => {
                        batches = Vec::new();
                        bytes = 0;
                    }
                    AppendReply::Invalid { reason } => return Err(BackupError::Failed(reason)),
                    refusal => return Err(BackupError::Failed(format!("partition answered {refusal:?}"))),
                }
            }
        }
        Ok(())
    }
}

impl BackupSource for EventBackup {
    fn name(&self) -> &'static str {
        "events"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let topics = self.0.catalog().entries().await;
            let topics = topics.map_err(|error| BackupError::failed("topics can't be listed", &error))?;
            for topic in topics.iter().filter(|topic| is_event_topic(&topic.meta.name)) {
                self.export_topic(topic, to).await.map_err(|error| of_topic(&topic.meta.name, error))?;
            }
            Ok(())
        })
    }

    /// Refuses nothing, since a restore only adds events.
    fn check_restore<'a>(&'a self, _: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        std::future::ready(Ok(())).boxed()
    }

    fn restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        restore: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            for piece in from.list(TOPICS) {
                let saved: SavedTopic = format::read(from, &piece.name).await?;
                self.restore_topic(&saved, from, restore.id).await.map_err(|error| of_topic(&saved.name, error))?;
            }
            Ok(())
        })
    }
}

fn of_topic(topic: &str, error: BackupError) -> BackupError {
    match error {
        BackupError::Failed(why) => BackupError::Failed(format!("topic {topic}: {why}")),
        error => error,
    }
}
