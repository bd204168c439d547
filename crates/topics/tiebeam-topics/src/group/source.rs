//! The records that a worker handles: those of a partition of the topic, or dead letters that are sent again.

use super::context::Context;
use super::dead_letter;
use super::delivery::Delivery;
use super::options::GroupStart;
use crate::batch::{Record, RecordBatch};
use crate::catalog::PartitionMeta;
use crate::consumer::ProcessError;
use crate::fetch::{FETCH_WAIT_MAX, FetchClient};
use crate::{Offset, ReadError};

/// A partition that a worker reads.
pub(super) struct Source {
    /// The topic of the partition.
    pub(super) topic: String,
    pub(super) meta: PartitionMeta,
    /// The name under which the worker commits its offset there.
    pub(super) consumer: String,
    /// Where it begins if it has no offset.
    pub(super) start: GroupStart,
    /// The offset at which it is finished.
    pub(super) end: Offset,
    /// The number of the partition in the group's topic; `None` for dead letters.
    partition: Option<u32>,
}

/// The records that a worker is to handle next.
pub(super) struct Fetched {
    pub(super) records: Vec<Record>,
    /// The worker has nothing else to handle before this offset.
    pub(super) next: Offset,
}

impl Source {
    /// Looks up a partition of the group's topic.
    pub(super) async fn partition(context: &Context, partition: u32) -> Result<Self, ReadError> {
        let topic = context.topics.find(&context.topic).await?;
        let partitions = topic.partitions.len();
        let has_begun_again = topic.partitions.first().map(|first| first.group) != context.first_group;
        let meta = topic.partitions.into_iter().nth(partition as usize);
        let meta = meta.ok_or(ReadError::Partition { topic: topic.name, partition, partitions })?;
        let is_new = has_begun_again || partition >= context.partitions;
        let start = if is_new { GroupStart::Beginning } else { context.options.start };
        let topic = context.topic.clone();
        let consumer = context.group.clone();
        Ok(Self { topic, meta, consumer, start, end: Offset::MAX, partition: Some(partition) })
    }

    /// Returns dead letters that the group is to handle again, from one partition of their topic.
    pub(super) async fn dead_letters(context: &Context) -> Option<Self> {
        // After an error, the next poll tries again.
        let (partition, offsets) = context.letters.pending().await.ok()??;
        Some(Self {
            meta: partition.topic.partitions[partition.number as usize].clone(),
            topic: partition.topic.name,
            consumer: context.letters.done_consumer(),
            start: GroupStart::Beginning,
            end: offsets.end,
            partition: None,
        })
    }

    /// Waits for the records from `offset` on.
    pub(super) async fn fetch(
        &self,
        context: &Context,
        reader: &mut FetchClient,
        offset: Offset,
    ) -> Result<Fetched, ProcessError> {
        let batches = reader.fetch_next(offset, FETCH_WAIT_MAX).await?;
        // The first batch may begin with records that were deleted.
        let offset = reader.trimmed().map_or(offset, |start| start.max(offset));
        let records = batches.iter().flat_map(RecordBatch::records).skip_while(|record| record.offset < offset);
        let next = batches.last().map_or(offset, RecordBatch::end_offset).min(self.end);
        if self.partition.is_some() {
            return Ok(Fetched { records: records.collect(), next: next.max(offset) });
        }
        let (records, next) = context.letters.select(&self.meta, records.collect(), next).await?;
        Ok(Fetched { records, next })
    }

    /// Returns the topic in which a fetched record was published.
    pub(super) fn origin<'a>(&'a self, record: &'a Record) -> &'a str {
        if self.is_topic() { &self.topic } else { dead_letter::origin_topic(record).unwrap_or_default() }
    }

    /// Returns a fetched record as the handler gets it.
    pub(super) fn delivery(&self, record: Record, attempt: u32) -> Delivery {
        let (partition, record) = match self.partition {
            Some(partition) => (partition, record),
            None => dead_letter::original(record),
        };
        Delivery { record, partition, attempt }
    }

    /// Returns whether these are records that the group gets for the first time.
    pub(super) const fn is_topic(&self) -> bool {
        self.partition.is_some()
    }
}
