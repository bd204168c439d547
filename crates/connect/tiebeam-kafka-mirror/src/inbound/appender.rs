//! Appends copies to a local partition as a named producer, and finds the position that its records hold.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_topics::batch::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, BatchBuilder, EncodedBatch, ProducerStamp, PushError, Record, RecordBatch,
    SEQUENCE_MODULUS,
};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::{AppendReply, Isolation, OpenReply, Opened};
use tiebeam_topics::settings::TopicSettings;
use tiebeam_topics::{Offset, TimestampLimits, Topics};
use tiebeam_wire::checksum;

use super::checkpoint::Checkpoint;
use super::reader::SourcePartition;
use crate::client::blocking;
use crate::provenance::{Provenance, REDRIVEN_HEADER};

/// How long the local partition may take to answer. Longer than a failover takes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The only writer of one bridge to one local partition.
pub(super) struct Appender {
    topics: Topics,
    pub(super) topic: String,
    pub(super) number: u32,
    pub(super) partition: PartitionMeta,
    producer: Opened,
}

/// Records as the local topic takes them.
#[derive(Default)]
pub(super) struct Packed {
    /// Each with the offset at the source after its last record.
    pub(super) batches: Vec<(EncodedBatch, Offset)>,
    /// The records that the topic refuses, with the reasons.
    pub(super) refused: Vec<(Record, String)>,
}

impl Appender {
    /// Opens the producer. From then on the partition refuses the appends of earlier runs.
    pub(super) async fn open(
        context: &BridgeContext,
        source: &SourcePartition,
        topic: String,
        partition: PartitionMeta,
    ) -> Result<Self, BridgeError> {
        // A changed declaration may copy another topic here, whose records must not count for this one.
        let name = format!("bridge/{:x}/{:x}", context.id, checksum::crc32c(source.topic.as_bytes()));
        let topics = context.topics.clone();
        let number = source.number;
        match topics.open_producer(&partition, name, tiebeam_world::random(), TIMEOUT).await {
            Ok(OpenReply::Opened(producer)) => Ok(Self { topics, topic, number, partition, producer }),
            Ok(OpenReply::Refused { reason }) | Err(reason) => {
                Err(BridgeError(format!("partition {number} of {topic} takes no records: {reason}")))
            }
        }
    }

    pub(super) fn failure(&self, what: &str, reason: impl std::fmt::Display) -> BridgeError {
        BridgeError(format!("partition {} of {} {what}: {reason}", self.number, self.topic))
    }

    /// Returns a checkpoint that begins a generation at the present end.
    pub(super) async fn begin(&self) -> Result<Checkpoint, BridgeError> {
        let marks = self.topics.watermarks(&self.partition).await;
        Ok(Checkpoint::begin(
            self.producer.appended,
            marks.map_err(|reason| self.failure("doesn't answer", reason))?.end,
        ))
    }

    /// Moves `checkpoint` past the records that were appended after it was stored.
    pub(super) async fn recover(&self, mut checkpoint: Checkpoint) -> Result<Checkpoint, BridgeError> {
        let marks = self.topics.watermarks(&self.partition).await;
        let marks = marks.map_err(|reason| self.failure("doesn't answer", reason))?;

        let appended = self.producer.appended;
        if appended < checkpoint.appended || marks.end < checkpoint.end {
            tracing::warn!(
                topic = self.topic,
                partition = self.number,
                "copies of Kafka records are gone, copying again"
            );
            // The topic was created again, or restored from a backup. Only its records tell what it has.
            let generation = checkpoint.generation;
            checkpoint = Checkpoint { generation, ..Checkpoint::begin(appended, marks.start) };
        } else if appended == checkpoint.appended {
            return Ok(checkpoint);
        }

        let count = appended - checkpoint.appended;
        // Each copy took at least one offset at the source. That is all that is known of copies that were deleted.
        let counted = checkpoint.next.map(|next| next.advance(count));
        let last = self.last_copy(checkpoint.end.max(marks.start), marks.end, checkpoint.generation).await?;
        checkpoint.next = counted.max(last.map(|offset| offset.advance(1)));
        if checkpoint.copies_end.advance(count) == marks.end {
            checkpoint.copies_end = marks.end;
        }
        tracing::debug!(
            topic = self.topic,
            partition = self.number,
            count,
            next = ?checkpoint.next,
            "moved the checkpoint past the copies that were appended after it"
        );
        Ok(Checkpoint { appended, end: marks.end, ..checkpoint })
    }

    /// Returns the largest offset at the source among the copies between two local offsets.
    async fn last_copy(&self, mut from: Offset, end: Offset, generation: u64) -> Result<Option<Offset>, BridgeError> {
        let mut reader = self.topics.reader(&self.partition, BATCH_BYTES_MAX as u32);
        let mut last = None;
        // The open transaction of a local application must not hide the copies behind it.
        reader.read_log(Isolation::ReadUncommitted);

        while from < end {
            let batches =
                reader.fetch_next(from, TIMEOUT).await.map_err(|error| self.failure("can't be read", error))?;
            for record in batches.iter().flat_map(RecordBatch::records) {
                if record.headers.last().is_some_and(|header| header.key == REDRIVEN_HEADER) {
                    continue;
                }
                let source = Provenance::of(&record).next().filter(|source| source.generation == generation);
                last = last.max(source.map(|source| source.offset));
            }

            let next = batches.last().map(RecordBatch::end_offset).or_else(|| reader.trimmed());
            from = next.ok_or_else(|| self.failure("can't be read", format!("record {from} didn't come")))?;
        }
        Ok(last)
    }

    /// Puts records into the next batches of the producer.
    pub(super) async fn pack(&self, records: Vec<Record>) -> Result<Packed, BridgeError> {
        let entry = self.topics.entry(&self.topic).await;
        let entry = entry.map_err(|error| BridgeError::new("topic can't be looked up", &error))?;
        let settings = Arc::clone(&entry.settings);
        let producer = self.producer;

        let schemas = self.topics.schemas();
        let mut matching = Vec::with_capacity(records.len());
        let mut refused = Vec::new();
        for record in records {
            match schemas.check(&self.topic, &settings, &record).await {
                Ok(()) => matching.push(record),
                Err(error) if error.is_retryable() => return Err(self.failure("takes no records", error)),
                Err(error) => refused.push((record, error.to_string())),
            }
        }

        let mut packed = blocking(move || pack(matching, &settings, producer)).await?;
        packed.refused.extend(refused);
        Ok(packed)
    }

    /// Appends the next batch, once. Returns the offset of its first record.
    pub(super) async fn append(&mut self, batch: EncodedBatch) -> Result<Offset, BridgeError> {
        let count = u64::from(batch.records_count());
        match self.topics.append_all(&self.partition, &[batch], TIMEOUT).await {
            Ok(AppendReply::Appended { base_offset } | AppendReply::Duplicate { base_offset: Some(base_offset) }) => {
                self.producer.appended += count;
                Ok(base_offset)
            }
            Ok(AppendReply::Fenced { .. }) => Err(self.failure("takes no records", "a later run has taken over")),
            Ok(AppendReply::Invalid { reason }) | Err(reason) => Err(self.failure("takes no records", reason)),
            Ok(other) => Err(self.failure("takes no records", format!("it answered {other:?}"))),
        }
    }
}

fn pack(records: Vec<Record>, settings: &TopicSettings, mut producer: Opened) -> Packed {
    let timestamps = TimestampLimits::of(settings, tiebeam_world::wall_clock_ms);
    let new_builder = || BatchBuilder::large(settings.batch_bytes_max, BATCH_RECORDS_MAX);
    let mut close = |builder: BatchBuilder, next: Offset| {
        let base_sequence = (producer.appended % SEQUENCE_MODULUS) as i32;
        producer.appended += u64::from(builder.records_count());
        let batch =
            builder.build(Some(ProducerStamp { id: producer.producer_id, epoch: producer.epoch, base_sequence }))?;
        let batch = match settings.compression {
            Some(codec) => batch.with_compression(codec, settings.batch_bytes_max).unwrap_or(batch).into(),
            None => batch.compress_if_large(),
        };
        Some((batch, next))
    };

    let mut packed = Packed::default();
    let mut builder = new_builder();
    let mut next = Offset::ZERO;
    for record in records {
        if settings.retention.compact && record.key.is_none() {
            packed.refused.push((record, "records of a compacted topic need a key".to_owned()));
            continue;
        }

        let mut pushed =
            timestamps.map_or(Ok(()), |limits| limits.check(record.timestamp_ms)).and_then(|()| builder.push(&record));
        if pushed == Err(PushError::Full) {
            packed.batches.extend(close(std::mem::replace(&mut builder, new_builder()), next));
            pushed = builder.push(&record);
        }
        match pushed {
            Ok(()) => next = record.offset.advance(1),
            Err(error) => packed.refused.push((record, error.to_string())),
        }
    }

    packed.batches.extend(close(builder, next));
    packed
}
