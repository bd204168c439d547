//! Single partitions, for adapters that speak another protocol to producers and consumers.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tiebeam_log::ClientError;
use tiebeam_wire::{ClusterVersion, NodeId};

use super::Topics;
use crate::Offset;
use crate::batch::{BATCH_BYTES_MAX, EncodedBatch, RecordBatch};
use crate::catalog::PartitionMeta;
use crate::fetch::{FetchClient, View};
use crate::partition::{
    AppendReply, Command, CommitReply, Isolation, OpenReply, ProducerQuery, Query, QueryReply, TrimReply, append,
    append_all, append_checked, append_committed, count_appendable, decode_reply,
};

/// How long a partition may take to find the offset of a time.
const SEEK_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of attempts to move a group that others move at the same time.
const ATTEMPTS: u32 = 5;

/// Why an offset was not committed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The partition refused it permanently. Contains the reason.
    #[error("{0}")]
    Refused(String),
    /// There was no answer in time. Trying again can help.
    #[error("partition doesn't answer: {0}")]
    Unavailable(String),
}

impl From<ClientError> for CommitError {
    fn from(error: ClientError) -> Self {
        if error.is_retryable() { Self::Unavailable(error.to_string()) } else { Self::Refused(error.to_string()) }
    }
}

impl CommitError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

#[doc(hidden)]
impl Topics {
    /// Makes a reader of a partition that asks for about `bytes_max` bytes at a time.
    #[must_use]
    pub fn reader(&self, partition: &PartitionMeta, bytes_max: u32) -> FetchClient {
        FetchClient::new(self.inner.transport.clone(), self.inner.client.clone(), partition, bytes_max)
    }

    /// Returns the nodes with a replica of a partition, and its leader, as far as this client knows.
    #[must_use]
    pub fn replicas(&self, partition: &PartitionMeta) -> (Vec<NodeId>, Option<NodeId>) {
        let route = partition.route();
        (self.inner.client.replicas(&route), self.inner.client.leader_hint(route.group))
    }

    /// Appends a batch as it is. A batch with a producer is kept once; one without may be kept twice if an answer is
    /// lost.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time: the batch may be kept.
    pub async fn append(
        &self,
        partition: &PartitionMeta,
        batch: &RecordBatch,
        timeout: Duration,
    ) -> Result<AppendReply, String> {
        self.propose(partition, append(batch), timeout).await
    }

    /// Returns how many of the first `batches` [`Topics::append_all`] takes at once: those that continue the sequence
    /// of one producer or have none, up to [`APPEND_BYTES_MAX`](crate::partition::APPEND_BYTES_MAX). Before cluster
    /// version 3 it takes only one.
    ///
    /// # Errors
    /// A human-readable message, if the cluster's version isn't known in time.
    pub async fn count_appendable(&self, batches: &[EncodedBatch], timeout: Duration) -> Result<usize, String> {
        let count = count_appendable(batches);
        if count <= 1 {
            return Ok(count);
        }
        Ok(if self.cluster_version(timeout).await? >= ClusterVersion::V3 { count } else { 1 })
    }

    /// Returns the cluster's version. Before version 3, batches have no compression and at most [`BATCH_BYTES_MAX`].
    ///
    /// # Errors
    /// A human-readable message, if it isn't known in time.
    pub async fn cluster_version(&self, timeout: Duration) -> Result<ClusterVersion, String> {
        self.inner.client.cluster_version(timeout).await.map_err(|error| error.to_string())
    }

    /// Appends batches as if they were one: all or none, and with consecutive offsets. The reply is
    /// [`AppendReply::Invalid`] if they are more than [`Topics::count_appendable`] allows.
    ///
    /// The caller has checked their sizes and timestamps against the topic's settings; the partition doesn't.
    ///
    /// # Errors
    /// As [`Topics::append`].
    pub async fn append_all(
        &self,
        partition: &PartitionMeta,
        batches: &[EncodedBatch],
        timeout: Duration,
    ) -> Result<AppendReply, String> {
        self.append_as(append_checked, partition, batches, timeout).await
    }

    /// As [`Topics::append_all`], for batches of a transaction whose commit is decided. A partition that has halted at
    /// its size limit takes them.
    ///
    /// # Errors
    /// As [`Topics::append`].
    pub async fn append_committed(
        &self,
        partition: &PartitionMeta,
        batches: &[EncodedBatch],
        timeout: Duration,
    ) -> Result<AppendReply, String> {
        self.append_as(append_committed, partition, batches, timeout).await
    }

    /// Appends with the command that `encode` makes, if the cluster's version has it.
    async fn append_as(
        &self,
        encode: fn(&[EncodedBatch]) -> Bytes,
        partition: &PartitionMeta,
        batches: &[EncodedBatch],
        timeout: Duration,
    ) -> Result<AppendReply, String> {
        let count = self.count_appendable(batches, timeout).await?;
        if count == 0 || count < batches.len() {
            let reason = format!("{} batches can't be appended at once, only {count}", batches.len());
            return Ok(AppendReply::Invalid { reason });
        }
        let command = if self.cluster_version(timeout).await? >= ClusterVersion::V3 {
            encode(batches)
        } else {
            match batches.iter().try_for_each(EncodedBatch::check_plain_headers) {
                Ok(()) => append_all(batches),
                Err(reason) => return Ok(AppendReply::Invalid { reason }),
            }
        };
        self.propose(partition, command, timeout).await
    }

    /// Opens a producer of a partition. The same nonce again grants the same epoch.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn open_producer(
        &self,
        partition: &PartitionMeta,
        producer: String,
        nonce: u64,
        timeout: Duration,
    ) -> Result<OpenReply, String> {
        self.propose(partition, Command::OpenProducer { producer, nonce }.encode(), timeout).await
    }

    /// Finds the first record at or after a time, among those that are not deleted; returns its offset and timestamp,
    /// or `None` if there is none.
    ///
    /// # Errors
    /// A human-readable message, if the partition can't be read.
    pub async fn offset_at(
        &self,
        partition: &PartitionMeta,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, String> {
        self.offset_since(partition, timestamp_ms, View::Records).await
    }

    /// As [`Topics::offset_at`], among the batches as they are stored. Needs cluster version 3.
    ///
    /// # Errors
    /// As [`Topics::offset_at`].
    pub async fn log_offset_at(
        &self,
        partition: &PartitionMeta,
        timestamp_ms: i64,
        isolation: Isolation,
    ) -> Result<Option<(Offset, i64)>, String> {
        self.offset_since(partition, timestamp_ms, View::Log(isolation)).await
    }

    async fn offset_since(
        &self,
        partition: &PartitionMeta,
        timestamp_ms: i64,
        view: View,
    ) -> Result<Option<(Offset, i64)>, String> {
        let query = Query::Since { timestamp_ms }.encode();
        let answer = self.inner.client.query(&partition.route(), &query, SEEK_TIMEOUT).await;
        let from = match QueryReply::decode(&answer.map_err(|error| error.to_string())?) {
            Ok(QueryReply::Since(Some(from))) => from,
            Ok(QueryReply::Since(None)) => return Ok(None),
            Ok(other) => return Err(format!("partition answered {other:?}, not an offset")),
            Err(error) => return Err(format!("answer can't be decoded, perhaps of another version: {error}")),
        };
        let mut found = None;
        let visit = |batch: &RecordBatch, first| {
            if batch.max_timestamp_ms() >= timestamp_ms {
                found = batch.records().find(|record| record.offset >= first && record.timestamp_ms >= timestamp_ms);
            }
            found.is_none()
        };
        self.scan(partition, from, view, visit).await?;
        Ok(found.map(|record| (record.offset, record.timestamp_ms)))
    }

    /// Finds the first of the records with the largest timestamp; returns its offset and timestamp, or `None` if there
    /// is no record.
    ///
    /// # Errors
    /// As [`Topics::offset_at`].
    pub async fn offset_of_max_timestamp(&self, partition: &PartitionMeta) -> Result<Option<(Offset, i64)>, String> {
        let is_current = self.cluster_version(SEEK_TIMEOUT).await? >= ClusterVersion::V3;
        let view = if is_current { View::Log(Isolation::ReadUncommitted) } else { View::Records };
        if is_current
            && let Some(indexed_ms) = self.ask::<Option<i64>>(partition, &ProducerQuery::MaxTimestamp).await?
            && let Some(found) = self.offset_since(partition, indexed_ms, view).await?
        {
            return Ok(Some(found));
        }

        // The record that the index knows was deleted or compacted.
        let mut found: Option<(Offset, i64)> = None;
        let visit = |batch: &RecordBatch, first| {
            for record in batch.records().filter(|record| record.offset >= first) {
                if found.is_none_or(|(_, max_ms)| record.timestamp_ms > max_ms) {
                    found = Some((record.offset, record.timestamp_ms));
                }
            }
            true
        };
        self.scan(partition, Offset::ZERO, view, visit).await?;
        Ok(found)
    }

    /// Passes the batches from `from` on to `visit` while that returns true. It also gets the first offset that counts,
    /// since a batch may begin with records that were deleted.
    async fn scan(
        &self,
        partition: &PartitionMeta,
        from: Offset,
        view: View,
        mut visit: impl FnMut(&RecordBatch, Offset) -> bool,
    ) -> Result<(), String> {
        let mut reader = self.reader(partition, BATCH_BYTES_MAX as u32);
        if let View::Log(isolation) = view {
            reader.read_log(isolation);
        }
        // A leader of an earlier release may name a deleted record. The end saves waiting for records that don't exist.
        let watermarks = self.watermarks(partition).await?;
        let mut next = from.max(watermarks.start);
        while next < watermarks.limit(view.isolation()) {
            let batches = reader.fetch_next(next, SEEK_TIMEOUT).await.map_err(|error| error.to_string())?;
            let last = batches.last().ok_or_else(|| format!("record {next} didn't come within {SEEK_TIMEOUT:?}"))?;
            let first = reader.trimmed().map_or(next, |start| start.max(next));
            if !batches.iter().all(|batch| visit(batch, first)) {
                break;
            }
            next = last.end_offset();
        }
        Ok(())
    }

    /// Moves a group to an offset of a partition. This takes one proposal if `expected` is its present offset, else
    /// two.
    ///
    /// # Errors
    /// [`CommitError`]; the offset may be committed if there was no answer.
    pub async fn commit_offset(
        &self,
        partition: &PartitionMeta,
        group: &str,
        expected: Option<Offset>,
        to: Offset,
        timeout: Duration,
    ) -> Result<(), CommitError> {
        let command = |expected| Command::MoveConsumer { consumer: group.to_owned(), expected, to }.encode();
        self.move_group(partition, group, expected, command, timeout).await
    }

    /// Proposes `command` with the group's present offset, until nobody else has moved the group meanwhile.
    pub(super) async fn move_group(
        &self,
        partition: &PartitionMeta,
        group: &str,
        mut expected: Option<Offset>,
        command: impl Fn(Option<Offset>) -> Bytes,
        timeout: Duration,
    ) -> Result<(), CommitError> {
        for _ in 0..ATTEMPTS {
            let command = command(expected);
            let answer = self.inner.client.propose(&partition.route(), command, timeout).await?;
            match decode_reply(&answer).map_err(|error| CommitError::Unavailable(error.to_string()))? {
                CommitReply::Committed => return Ok(()),
                // A group that never committed has no offset, though the conflict reports 0.
                CommitReply::Conflict { offset } if expected == Some(offset) => expected = None,
                CommitReply::Conflict { offset } => expected = Some(offset),
                CommitReply::Invalid { reason } => return Err(CommitError::Refused(reason)),
            }
        }
        Err(CommitError::Unavailable(format!("group {group} was moved by others {ATTEMPTS} times")))
    }

    /// Deletes the records of a partition before an offset, in whole chunks of about 1 MiB. Returns the offset of the
    /// first record that is left. Waits while a backup needs the records.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time, or if a backup still needs the records.
    pub async fn trim(&self, partition: &PartitionMeta, before: Offset, timeout: Duration) -> Result<Offset, String> {
        self.wait_for_backup(partition, timeout).await?;
        let reply: TrimReply = self.propose(partition, Command::Trim { before }.encode(), timeout).await?;
        Ok(reply.start)
    }

    /// Deletes the records of a partition before an offset; returns the offset of the first record that is left.
    /// Waits while a backup needs the records.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time, or if a backup still needs the records.
    pub async fn delete_records(
        &self,
        partition: &PartitionMeta,
        before: Offset,
        timeout: Duration,
    ) -> Result<Offset, String> {
        self.wait_for_backup(partition, timeout).await?;
        self.delete_at_once(partition, before, timeout).await
    }

    async fn wait_for_backup(&self, partition: &PartitionMeta, timeout: Duration) -> Result<(), String> {
        if self.admin().is_held_for_backup(partition, timeout).await {
            return Err("records can't be deleted while a backup copies topics; hint: try again later".to_owned());
        }
        Ok(())
    }

    /// As [`Topics::delete_records`], without regard to backups.
    pub(crate) async fn delete_at_once(
        &self,
        partition: &PartitionMeta,
        before: Offset,
        timeout: Duration,
    ) -> Result<Offset, String> {
        let reply: TrimReply = self.propose(partition, Command::DeleteRecords { before }.encode(), timeout).await?;
        Ok(reply.start)
    }

    /// Returns the offset of a group in a partition; `None` if it has committed no offset. Reflects every commit that
    /// was acknowledged before.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn committed_offset(&self, partition: &PartitionMeta, group: &str) -> Result<Option<Offset>, String> {
        let query = Query::Consumer { consumer: group.to_owned() }.encode();
        let answer = self.inner.client.query(&partition.route(), &query, SEEK_TIMEOUT).await;
        match QueryReply::decode(&answer.map_err(|error| error.to_string())?) {
            Ok(QueryReply::Consumer(found)) => Ok(found.map(|found| found.offset)),
            Ok(other) => Err(format!("partition answered {other:?}, not an offset")),
            Err(error) => Err(format!("answer can't be decoded, perhaps of another version: {error}")),
        }
    }

    pub(crate) async fn propose<T: DeserializeOwned>(
        &self,
        partition: &PartitionMeta,
        command: Bytes,
        timeout: Duration,
    ) -> Result<T, String> {
        let answer = self.inner.client.propose(&partition.route(), command, timeout).await;
        decode_reply(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }
}
