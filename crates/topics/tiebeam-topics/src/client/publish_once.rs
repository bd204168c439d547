//! Publishes the records of a request so that a repetition stores nothing, on whichever node it arrives.
//!
//! Each batch has a producer of its own, whose id follows from the request. Partitions remember their last
//! [`PRODUCERS_MAX`](crate::partition::PRODUCERS_MAX) producers, and answer a repeated batch with its first offset.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, try_join_all};

use super::Topics;
use super::publish::{PUBLISH_TIMEOUT, PublishError};
use crate::batch::{BATCH_RECORDS_MAX, BatchBuilder, EncodedBatch, ProducerStamp, PushError, Record, RecordBatch};
use crate::catalog::TopicEntry;
use crate::item::ItemId;
use crate::partition::{AppendReply, Full, Produce, ProduceReply};
use crate::producer::ProducerError;
use crate::settings::TimestampType;
use crate::{Offset, Position, partition_of};

/// The records that one request has for one partition.
struct Share<'a> {
    topic: &'a TopicEntry,
    request: ItemId,
    partition: u32,
    /// Each record with its number in the request.
    records: Vec<(usize, Record)>,
}

impl Topics {
    /// As [`Topics::publish_all`], but a repetition with the same `request` returns the first positions. `request` must
    /// cover the records, since they aren't compared. Needs [`Topics::has_item_ids`].
    ///
    /// A partition that has forgotten the request stores its records again, so give them [ids](ItemId::attach).
    ///
    /// # Errors
    /// [`PublishError`] says whether some records may be kept nevertheless.
    #[doc(hidden)]
    pub fn publish_all_once<'a>(
        &'a self,
        topic: &'a str,
        mut records: Vec<(Option<u32>, Record)>,
        request: ItemId,
    ) -> BoxFuture<'a, Result<Vec<Position>, PublishError>> {
        Box::pin(async move {
            let entry = self.prepare_records(topic, &mut records).await?;
            let shares = split_by_partition(&entry, request, records);

            let stored = try_join_all(shares.into_iter().map(|share| self.store_share(share)));
            let stored = tokio::select! {
                biased;
                stored = stored => stored?,
                error = self.wait_until_deleted(topic, entry.meta.partitions[0].group) => return Err(error),
            };

            let by_number: BTreeMap<usize, Position> = stored.into_iter().flatten().collect();
            Ok(by_number.into_values().collect())
        })
    }

    /// Stores records in order, and returns the position for the number of each.
    async fn store_share(&self, share: Share<'_>) -> Result<Vec<(usize, Position)>, PublishError> {
        let mut positions = Vec::with_capacity(share.records.len());
        while positions.len() < share.records.len() {
            let rest = &share.records[positions.len()..];
            let batch = share.first_batch(rest)?;
            let stored = &rest[..batch.records_count() as usize];

            let batch = self.apply_settings(share.topic, batch).await;
            let first = self.append_once(&share, batch).await?;
            for (index, (number, _)) in (0..).zip(stored) {
                positions.push((*number, Position { partition: share.partition, offset: first.advance(index) }));
            }
        }
        Ok(positions)
    }

    /// Gives a batch the compression and the timestamps that its topic asks for.
    async fn apply_settings(&self, topic: &TopicEntry, mut batch: RecordBatch) -> EncodedBatch {
        if let Some(compression) = topic.settings.compression {
            let plain = batch.clone();
            let bytes_max = topic.settings.batch_bytes_max;
            // A codec enlarges records that don't compress. If the batch then exceeds the limit, it stays plain.
            if let Ok(Some(compressed)) =
                tiebeam_world::blocking(move || plain.with_compression(compression, bytes_max)).await
            {
                batch = compressed;
            }
        }

        let batch = EncodedBatch::from(batch);
        match topic.settings.timestamp_type {
            TimestampType::Broker => batch.with_append_time(self.now_ms()),
            TimestampType::Producer => batch,
        }
    }

    /// Returns the offset of the batch's first record.
    async fn append_once(&self, share: &Share<'_>, batch: EncodedBatch) -> Result<Offset, PublishError> {
        let topic = &share.topic.meta.name;
        let partition = share.partition;
        let count = batch.records_count() as usize;

        let meta = &share.topic.meta.partitions[partition as usize];
        let answer = self.produce(meta, Produce::default(), &[batch], PUBLISH_TIMEOUT).await;
        let answer = answer.map_err(|error| {
            tracing::debug!(topic, partition, error, "records weren't acknowledged in time, but may still be stored");
            PublishError::Timeout { topic: topic.clone(), waited: PUBLISH_TIMEOUT }
        })?;

        let reason = match answer {
            ProduceReply::Append { reply: AppendReply::Appended { base_offset }, .. } => {
                self.inner.counters.add_published(topic, count);
                return Ok(base_offset);
            }
            ProduceReply::Append { reply: AppendReply::Duplicate { base_offset: Some(base_offset) }, .. } => {
                tracing::debug!(topic, partition, %base_offset, "request is a repetition, so nothing is stored");
                return Ok(base_offset);
            }
            ProduceReply::Append { reply: AppendReply::Invalid { reason }, .. } => reason,
            other => format!("partition answered {other:?}"),
        };
        if Full::of(&reason).is_some() {
            return Err(PublishError::Full { topic: topic.clone(), partition, reason });
        }
        let source = ProducerError::Refused { producer: share.request.to_string(), partition, reason };
        Err(PublishError::Refused { topic: topic.clone(), source })
    }
}

impl Share<'_> {
    /// Makes a batch of as many of the first `records` as fit, at least one.
    fn first_batch(&self, records: &[(usize, Record)]) -> Result<RecordBatch, PublishError> {
        let mut builder = BatchBuilder::large(self.topic.settings.batch_bytes_max, BATCH_RECORDS_MAX);
        for (number, record) in records {
            match builder.push(record) {
                Ok(()) => {}
                Err(PushError::Full) if !builder.is_empty() => break,
                Err(source) => {
                    return Err(PublishError::Record { topic: self.topic.meta.name.clone(), number: *number, source });
                }
            }
        }

        // After a change of the topic, a repetition may be split differently. Its batches must not pass for known ones.
        let numbers = records.iter().take(builder.records_count() as usize).map(|(number, _)| *number as u64);
        let numbers: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
        let id = ItemId::derive("batch", &[&self.request.to_bytes(), &numbers]).to_u64();
        let stamp = ProducerStamp { id: (id >> 1).cast_signed(), epoch: 0, base_sequence: 0 };
        Ok(builder.build(Some(stamp)).expect("the first record was added, or refused"))
    }
}

/// Chooses the same partitions for each repetition. So records without a key can't take turns, or avoid a partition
/// that is offline.
fn split_by_partition(topic: &TopicEntry, request: ItemId, records: Vec<(Option<u32>, Record)>) -> Vec<Share<'_>> {
    let partitions = topic.meta.partitions.len() as u32;
    let request_bytes = request.to_bytes();

    let mut shares: BTreeMap<u32, Vec<(usize, Record)>> = BTreeMap::new();
    for (number, (named, record)) in records.into_iter().enumerate() {
        let key = record.key.as_deref().unwrap_or(&request_bytes);
        let partition = named.unwrap_or_else(|| partition_of(key, partitions));
        shares.entry(partition).or_default().push((number, record));
    }
    shares.into_iter().map(|(partition, records)| Share { topic, request, partition, records }).collect()
}
