//! Stages the records and offsets of open transactions in a topic of their own until they are committed.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_topics::batch::{
    BATCH_BYTES_MAX, BatchBuilder, EncodedBatch, LARGE_BATCH_BYTES_MAX, Record, RecordBatch, STORED_BATCH_BYTES_MAX,
};
use tiebeam_topics::catalog::{PartitionMeta, Retention, TopicError};
use tiebeam_topics::fetch::FetchClient;
use tiebeam_topics::internal::{InternalTopic, Owner};
use tiebeam_topics::partition::{AppendReply, Full};
use tiebeam_topics::{Offset, Topics, partition_of};

use crate::broker::Broker;
use crate::error_code::code_of;

/// The topic in which the records and offsets of transactions wait for their commit.
pub const TOPIC: &str = InternalTopic::TRANSACTIONS;

/// The most bytes that the batch in which a batch is staged has beyond that one.
pub(crate) const STAGING_BYTES: usize = STORED_BATCH_BYTES_MAX - LARGE_BATCH_BYTES_MAX;

/// How long a partition may take to store a part of a transaction.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of partitions of the topic. All transactions of an id use the same one.
const PARTITIONS: u32 = 4;

/// The retention of staged records. Those of a transaction that has not ended stay longer.
const RETENTION_MS: u64 = 60 * 60 * 1_000;

/// About how many bytes are read at a time.
const READ_BYTES: u32 = 1024 * 1024;

const PRODUCER: &str = "producer";
const TARGET_TOPIC: &str = "topic";
const TARGET_PARTITION: &str = "partition";
const GROUP: &str = "group";

/// A part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Staged {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) content: StagedContent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StagedContent {
    Records(EncodedBatch),
    /// The offset of a group, with its metadata text.
    Offset {
        group: String,
        offset: i64,
        text: String,
    },
}

/// Why the parts of a transaction can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadError {
    /// Trying again can help.
    Unavailable,
    /// Some were deleted, or can't be decoded.
    Lost,
}

impl ReadError {
    /// Returns the error code for a producer whose transaction is still open.
    pub(super) const fn before_decision(self) -> ResponseError {
        match self {
            Self::Unavailable => ResponseError::CoordinatorNotAvailable,
            // After this code, clients abort and begin a new epoch.
            Self::Lost => ResponseError::UnknownProducerId,
        }
    }
}

/// Reads the parts of one producer's transaction.
pub(super) struct StagedReader {
    topics: Topics,
    staging: PartitionMeta,
    reader: FetchClient,
    next: Offset,
    to: Offset,
    producer: String,
}

fn producer_name(producer: i64, epoch: i16) -> String {
    format!("{producer:x}/{epoch}")
}

impl Staged {
    fn into_record(self, producer: i64, epoch: i16, timestamp_ms: i64) -> Record {
        let (value, group) = match self.content {
            StagedContent::Records(batch) => (batch.bytes().clone(), None),
            StagedContent::Offset { group, offset, text } => (Bytes::from(format!("{offset} {text}")), Some(group)),
        };
        let record = Record::new(value)
            .with_header(PRODUCER, producer_name(producer, epoch))
            .with_header(TARGET_TOPIC, self.topic)
            .with_header(TARGET_PARTITION, self.partition.to_string());
        let record = Record { timestamp_ms, ..record };
        match group {
            Some(group) => record.with_header(GROUP, group),
            None => record,
        }
    }

    /// Decodes a record of [`Staged::into_record`]. Returns nothing for other records.
    fn from_record(record: &Record) -> Option<Self> {
        let text = |name| String::from_utf8(record.header(name)?.to_vec()).ok();
        let value = record.value.clone()?;
        let content = match text(GROUP) {
            None => StagedContent::Records(EncodedBatch::new(value).ok()?),
            Some(group) => {
                let (offset, text) = std::str::from_utf8(&value).ok()?.split_once(' ')?;
                StagedContent::Offset { group, offset: offset.parse().ok()?, text: text.to_owned() }
            }
        };
        Some(Self { topic: text(TARGET_TOPIC)?, partition: text(TARGET_PARTITION)?.parse().ok()?, content })
    }
}

impl StagedReader {
    /// Returns the next part; nothing after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Staged>>, ReadError> {
        match self.next.cmp(&self.to) {
            Ordering::Less => {}
            Ordering::Equal => return Ok(None),
            // The transaction would end before it began, so the topic was deleted and created again.
            Ordering::Greater => return Err(ReadError::Lost),
        }

        let batches = self.reader.fetch(self.next, Duration::from_secs(5)).await.map_err(|error| {
            tracing::warn!(%error, "records of a transaction can't be read yet");
            ReadError::Unavailable
        })?;
        if self.reader.trimmed().is_some_and(|start| start > self.next) {
            return Err(ReadError::Lost);
        }
        let Some(end) = batches.last().map(RecordBatch::end_offset) else {
            // Either the replica lags, or the topic was deleted and created again.
            let extent = self.topics.extent(&self.staging).await.map_err(|_| ReadError::Unavailable)?;
            return Err(if extent.end < self.to { ReadError::Lost } else { ReadError::Unavailable });
        };

        let mut found = Vec::new();
        for record in batches.iter().flat_map(RecordBatch::records) {
            let is_wanted = self.next <= record.offset && record.offset < self.to;
            if is_wanted && record.header(PRODUCER).is_some_and(|name| name == self.producer.as_bytes()) {
                found.push(Staged::from_record(&record).ok_or(ReadError::Lost)?);
            }
        }
        self.next = end.min(self.to);
        Ok(Some(found))
    }
}

impl Broker {
    /// Returns the partition for staged parts of the transactions of `id`. Creates the topic if it doesn't exist.
    pub(super) async fn staging_partition(&self, id: &str) -> Result<PartitionMeta, ResponseError> {
        let topic = match self.topics.find(TOPIC).await {
            Err(TopicError::NotFound(_)) => {
                let retention = Retention { max_age_ms: Some(RETENTION_MS), ..Retention::default() };
                let topics = self.topics.acting_for(Owner::Kafka);
                let created =
                    topics.create(TOPIC, PARTITIONS).retention(retention).await.map_err(|error| code_of(&error))?;
                self.wait_until_open(&created).await;
                Ok(created)
            }
            found => found,
        };
        let mut topic = topic.map_err(|error| code_of(&error))?;
        let at = partition_of(id.as_bytes(), topic.partitions.len() as u32);
        let staging = topic.partitions.swap_remove(at as usize);
        if self.topics.is_offline(&staging).await { Err(ResponseError::CoordinatorNotAvailable) } else { Ok(staging) }
    }

    /// Stages a part of a transaction.
    pub(crate) async fn stage(
        &self,
        staging: &PartitionMeta,
        (producer, epoch): (i64, i16),
        staged: Staged,
        timeout: Duration,
    ) -> Result<(), ResponseError> {
        let bytes_max = match &staged.content {
            // Its own topic has limited its size.
            StagedContent::Records(batch) => batch.bytes().len() + STAGING_BYTES,
            StagedContent::Offset { .. } => BATCH_BYTES_MAX,
        };
        let mut batch = BatchBuilder::large(bytes_max, 1);
        batch
            .push(&staged.into_record(producer, epoch, self.clock.now_ms()))
            .map_err(|_| ResponseError::MessageTooLarge)?;
        let batch = batch.build(None).ok_or(ResponseError::UnknownServerError)?;

        match self.topics.append_all(staging, &[batch.into()], timeout).await {
            Ok(AppendReply::Appended { .. }) => Ok(()),
            Ok(AppendReply::Invalid { reason }) if Full::of(&reason).is_some() => Err(ResponseError::KafkaStorageError),
            Ok(refused) => {
                tracing::warn!(?refused, "part of a transaction is not kept");
                Err(ResponseError::UnknownServerError)
            }
            // The part may be stored or not. Storing it again does no harm.
            Err(_) => Err(ResponseError::RequestTimedOut),
        }
    }

    pub(super) fn staged(
        &self,
        staging: &PartitionMeta,
        (producer, epoch): (i64, i16),
        from: Offset,
        to: Offset,
    ) -> StagedReader {
        let reader = self.topics.reader(staging, READ_BYTES);
        let topics = self.topics.clone();
        let staging = staging.clone();
        StagedReader { topics, staging, reader, next: from, to, producer: producer_name(producer, epoch) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in a topic: later versions must read this format.
    #[test]
    fn staged_parts_round_trip() {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::new("value")).unwrap();
        let offset = StagedContent::Offset { group: "g".to_owned(), offset: 300, text: "a text".to_owned() };
        for content in [StagedContent::Records(batch.build(None).unwrap().into()), offset] {
            let staged = Staged { topic: "orders".to_owned(), partition: 7, content };
            let record = staged.clone().into_record(255, 3, 0);
            assert_eq!(record.header("producer").unwrap(), "ff/3");
            assert_eq!(Staged::from_record(&record), Some(staged));
        }
    }
}
