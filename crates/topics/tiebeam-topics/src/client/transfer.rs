//! Reads single partitions for a backup, and fills them in a restore.

use std::ops::Range;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use tiebeam_wire::ClusterVersion;

use super::Topics;
use crate::Offset;
use crate::batch::{BATCH_RECORDS_MAX, EncodedBatch, StoredBatch};
use crate::catalog::PartitionMeta;
use crate::partition::{
    AppendReply, Change, CommitReply, ConsumerState, Contents, ExportQuery, Full, QueueCommand, QueueQuery, QueueReply,
    QueueState, RESTORE_BATCHES, RestoreProgress, decode_reply,
};

/// How long a partition may be without a leader or without room. New ones must be opened and founded first.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The size of a command that restores batches, unless it has a single larger one.
const COMMAND_BYTES: usize = 1024 * 1024;

/// The pause before batches are offered again to a node that had no room.
const FULL_PAUSE: Duration = Duration::from_millis(250);

/// Fills a new partition with batches at their original offsets. Errors are human-readable messages.
#[derive(Debug)]
pub struct PartitionRestore<'a> {
    topics: &'a Topics,
    partition: &'a PartitionMeta,
    /// The offsets that the partition keeps in the end.
    offsets: Range<Offset>,
    /// The end of the partition with `command`.
    next: Offset,
    command: BytesMut,
}

#[doc(hidden)]
impl Topics {
    /// Returns the next consumers of a partition whose names follow `after`; none after the last.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn export_consumers(
        &self,
        partition: &PartitionMeta,
        after: String,
    ) -> Result<Vec<(String, ConsumerState)>, String> {
        self.export(partition, ExportQuery::Consumers { after }.encode()).await
    }

    /// Returns the next queue of a partition whose name follows `after`; `None` after the last.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn export_queue(
        &self,
        partition: &PartitionMeta,
        after: String,
    ) -> Result<Option<(String, QueueState)>, String> {
        // Leaders of an earlier release don't know the query.
        if self.cluster_version(TIMEOUT).await? < ClusterVersion::V3 {
            return Ok(None);
        }
        self.export(partition, QueueQuery::Export { after }.encode()).await
    }

    /// Adds a queue with its leases, unless the partition has one of that name.
    ///
    /// # Errors
    /// A human-readable message, if the partition refuses it or gave no answer in time.
    pub async fn restore_queue(
        &self,
        partition: &PartitionMeta,
        queue: String,
        state: QueueState,
    ) -> Result<(), String> {
        let command = QueueCommand { queue, now_ms: 0, change: Change::Restore(state) }.encode();
        match self.propose(partition, command, TIMEOUT).await? {
            QueueReply::Done => Ok(()),
            QueueReply::Refused(reason) => Err(reason),
            other => Err(format!("partition answered {other:?}")),
        }
    }

    /// Returns the range of a partition's records, with the producers that have written them.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn contents(&self, partition: &PartitionMeta) -> Result<Contents, String> {
        self.export(partition, ExportQuery::Contents.encode()).await
    }

    /// Begins or continues to fill a partition, which is to keep `offsets`.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    pub async fn restore_partition<'a>(
        &'a self,
        partition: &'a PartitionMeta,
        offsets: Range<Offset>,
    ) -> Result<PartitionRestore<'a>, String> {
        let next = self.contents(partition).await?.end;
        Ok(PartitionRestore { topics: self, partition, offsets, next, command: BytesMut::new() })
    }

    /// Adds consumers, and producers with the numbers of their records, unless the partition knows them.
    ///
    /// # Errors
    /// A human-readable message, if the partition refuses one or gave no answer in time.
    pub async fn restore_progress(
        &self,
        partition: &PartitionMeta,
        consumers: Vec<(String, ConsumerState)>,
        producers: Vec<(String, u64)>,
    ) -> Result<(), String> {
        match self.propose(partition, RestoreProgress { consumers, producers }.encode(), TIMEOUT).await? {
            CommitReply::Committed => Ok(()),
            CommitReply::Invalid { reason } => Err(reason),
            other @ CommitReply::Conflict { .. } => Err(format!("partition answered {other:?}")),
        }
    }

    async fn export<T: DeserializeOwned>(&self, partition: &PartitionMeta, query: Vec<u8>) -> Result<T, String> {
        let answer = self.inner.client.query(&partition.route(), &query, TIMEOUT).await;
        decode_reply(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }
}

impl PartitionRestore<'_> {
    /// Returns the offset before which no batch is needed: it is deleted, or an earlier attempt has restored it.
    #[must_use]
    pub fn needed_from(&self) -> Offset {
        self.next.max(self.offsets.start)
    }

    /// Adds the next batch. Offsets that it skips were compacted.
    ///
    /// # Errors
    /// If it overlaps the batch before it, or the partition doesn't take it.
    pub async fn push(&mut self, batch: &EncodedBatch) -> Result<(), String> {
        if batch.end_offset() <= self.needed_from() {
            return Ok(());
        }
        if self.next == Offset::ZERO {
            self.next = self.offsets.start.min(batch.base_offset());
        }
        self.skip_to(batch.base_offset()).await?;
        self.add(batch.bytes(), batch.end_offset()).await
    }

    /// Writes the last batches, and deletes the records before the start.
    ///
    /// # Errors
    /// If the partition doesn't take them, or has more records than it should.
    pub async fn finish(mut self) -> Result<(), String> {
        let Range { start, end } = self.offsets;
        if self.next == Offset::ZERO {
            // A partition without records gets its end from an empty batch before it.
            self.next = start.min(Offset::ZERO.advance(end.get().saturating_sub(1)));
        }
        self.skip_to(end).await?;
        self.flush().await?;
        if start > Offset::ZERO {
            self.topics.delete_at_once(self.partition, start, TIMEOUT).await?;
        }
        Ok(())
    }

    /// Adds batches without records up to `offset`, as compaction leaves them.
    async fn skip_to(&mut self, offset: Offset) -> Result<(), String> {
        if offset < self.next {
            return Err(format!("partition has records up to offset {}, expected only {offset}", self.next));
        }
        while let Some(empty) = StoredBatch::empty(self.next..offset.min(self.next.advance(BATCH_RECORDS_MAX.into()))) {
            self.add(&empty.bytes, empty.end()).await?;
        }
        Ok(())
    }

    async fn add(&mut self, batch: &Bytes, end: Offset) -> Result<(), String> {
        if self.command.len() + batch.len() > COMMAND_BYTES {
            self.flush().await?;
        }
        if self.command.is_empty() {
            self.command.put_u8(RESTORE_BATCHES);
        }
        self.command.put_slice(batch);
        self.next = end;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), String> {
        let command = self.command.split().freeze();
        let began = tiebeam_world::now();
        if command.is_empty() {
            return Ok(());
        }

        loop {
            match self.topics.propose(self.partition, command.clone(), TIMEOUT).await? {
                AppendReply::Appended { .. } | AppendReply::Duplicate { .. } => return Ok(()),
                // The log frees space when its batches have moved to segments.
                AppendReply::Invalid { reason }
                    if Full::of(&reason).is_some() && tiebeam_world::now().since(began) < TIMEOUT =>
                {
                    tiebeam_world::sleep(FULL_PAUSE).await;
                }
                AppendReply::Invalid { reason } => return Err(reason),
                other => return Err(format!("partition answered {other:?}")),
            }
        }
    }
}
