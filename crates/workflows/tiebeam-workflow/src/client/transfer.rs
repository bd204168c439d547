//! Reads all partitions for a backup, and fills them in a restore.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all, try_join_all};
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::checksum::crc32c;

use super::{Workflows, WorkflowsError};
use crate::limits::DUMP_BYTES_MAX;
use crate::operation::Operation;
use crate::partition::{
    Contents, ExportAnswer, ExportQuery, RestoreCommand, RestoreReply, RestoreStep, first_value_bytes,
};
use crate::seed_secret::SeedSecret;

/// How long a step of a restore may take. Installing a large snapshot is one step.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a leader is asked to drop its copy. It does that by itself later.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The average number of instances in a piece.
const PIECE_INSTANCES: u32 = 128;
/// The size at which a piece ends in any case.
const PIECE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The size of the parts in which a snapshot enters the log.
const PART_BYTES: usize = 1024 * 1024;

/// Why workflows can't be exported or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(hidden)]
pub enum TransferError {
    /// A partition gave no answer, or one that doesn't fit.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
    /// The partition no longer has the copy that was being read. A new export can succeed.
    #[error("workflow partition {0} has changed its leader, or waited too long for the others")]
    Lost(u32),
    /// The partition is too large for a restore.
    #[error("workflow partition {0} has more than {DUMP_BYTES_MAX} bytes; hint: delete finished workflows")]
    TooLarge(u32),
    /// The partition has data of its own.
    #[error("workflow partition {0} has instances, definitions or durable actors of its own")]
    NotEmpty(u32),
}

/// Reads the copy that the leader of a partition has made, in pieces.
#[derive(Debug)]
#[doc(hidden)]
pub struct PartitionExport<'a> {
    /// The number of the partition.
    pub partition: u32,
    /// What the copy has.
    pub contents: Contents,
    workflows: &'a Workflows,
    token: u64,
    /// How many bytes were read, and those of them that are in no piece yet.
    read: u64,
    buffer: BytesMut,
    /// The bytes of a value that the previous piece had no room for.
    value_left: usize,
}

/// Writes the pieces of a [`PartitionExport`] to an empty partition.
#[derive(Debug)]
#[doc(hidden)]
pub struct PartitionRestore<'a> {
    workflows: &'a Workflows,
    partition: u32,
    id: u64,
    /// How many bytes were sent, and those that wait.
    sent: u64,
    buffer: BytesMut,
}

#[doc(hidden)]
impl Workflows {
    /// Counts the instances and definitions of all partitions.
    ///
    /// # Errors
    /// [`TransferError`] of the first partition that failed.
    pub fn contents(&self) -> BoxFuture<'_, Result<Contents, TransferError>> {
        Box::pin(async move {
            let each =
                try_join_all((0..self.partition_count()).map(|partition| self.count(partition, ExportQuery::Contents)))
                    .await?;
            let instances = each.iter().map(|contents| contents.instances).sum();
            let definitions = each.iter().map(|contents| contents.definitions).sum();
            let has_actors = each.iter().any(|contents| contents.has_actors);
            Ok(Contents { instances, definitions, has_actors })
        })
    }

    /// Makes the leaders copy their partitions as one consistent cut. Workflows pause meanwhile. Call
    /// [`Workflows::release`] with the same random `token` afterwards, also after an error.
    ///
    /// # Errors
    /// [`TransferError`] of the first partition that failed.
    pub fn freeze(&self, token: u64) -> BoxFuture<'_, Result<Vec<PartitionExport<'_>>, TransferError>> {
        Box::pin(async move {
            // No partition pauses for one that has no leader.
            self.contents().await?;
            if self.cluster_version(0).await? >= ClusterVersion::V5 {
                let set_secret = |partition| self.operate(partition, Operation::SetSeedSecret(SeedSecret::random()));
                try_join_all((0..self.partition_count()).map(set_secret)).await?;
            }

            try_join_all(
                (0..self.partition_count()).map(|partition| self.export(partition, ExportQuery::Hold { token })),
            )
            .await?;
            let freeze = |partition| async move {
                let contents = self.count(partition, ExportQuery::Freeze { token }).await?;
                let buffer = BytesMut::new();
                Ok(PartitionExport { partition, contents, workflows: self, token, read: 0, buffer, value_left: 0 })
            };
            try_join_all((0..self.partition_count()).map(freeze)).await
        })
    }

    /// Makes the leaders drop their copies.
    pub fn release(&self, token: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let query = ExportQuery::Release { token }.encode();
            join_all(self.routes.iter().map(|route| self.client.query(route, &query, RELEASE_TIMEOUT))).await;
        })
    }

    /// Begins or continues the restore `id` of a partition.
    #[must_use]
    pub fn restore_partition(&self, partition: u32, id: u64) -> PartitionRestore<'_> {
        PartitionRestore { workflows: self, partition, id, sent: 0, buffer: BytesMut::new() }
    }

    /// Lets the instances of the restore `id` run, and offers the tasks again that workers held. All partitions must be
    /// restored.
    ///
    /// # Errors
    /// [`TransferError`] of the first partition that failed.
    pub fn start_restored(&self, id: u64) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(async move {
            let releases = self.cluster_version(0).await? >= ClusterVersion::V5;
            let step = if releases { RestoreStep::ReleaseAndStart } else { RestoreStep::Start };
            try_join_all((0..self.partition_count()).map(|partition| self.restore(partition, id, step.clone())))
                .await
                .map(drop)
        })
    }

    async fn count(&self, partition: u32, query: ExportQuery) -> Result<Contents, TransferError> {
        match self.export(partition, query).await? {
            ExportAnswer::Contents(contents) => Ok(contents),
            other => Err(WorkflowsError::Unexpected { partition, answer: format!("{other:?}") }.into()),
        }
    }

    async fn export(&self, partition: u32, query: ExportQuery) -> Result<ExportAnswer, TransferError> {
        let answer = self.client.query(&self.routes[partition as usize], &query.encode(), self.timeout).await;
        let answer = answer.map_err(|source| WorkflowsError::from_client(partition, source))?;
        match ExportAnswer::decode(&answer).map_err(|source| WorkflowsError::Decode { partition, source })? {
            ExportAnswer::Lost => Err(TransferError::Lost(partition)),
            answer => Ok(answer),
        }
    }

    fn restore(&self, partition: u32, id: u64, step: RestoreStep) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(async move {
            let command = RestoreCommand { id, step }.encode();
            let reply = self.client.propose(&self.routes[partition as usize], command, RESTORE_TIMEOUT).await;
            let reply = reply.map_err(|source| WorkflowsError::from_client(partition, source))?;
            match RestoreReply::decode(&reply).map_err(|source| WorkflowsError::Decode { partition, source })? {
                RestoreReply::Received | RestoreReply::Installed => Ok(()),
                RestoreReply::NotEmpty => Err(TransferError::NotEmpty(partition)),
                RestoreReply::Invalid(answer) => Err(WorkflowsError::Unexpected { partition, answer }.into()),
            }
        })
    }
}

impl PartitionExport<'_> {
    /// Returns the next piece of at most 4 MiB; `None` after the last. A piece ends after an instance whose checksum
    /// says so. So an instance that changes leaves the other pieces as they are.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn next_piece(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransferError>> {
        Box::pin(async move {
            let mut size = std::mem::take(&mut self.value_left);
            while size < PIECE_BYTES_MAX {
                self.fill(size + size_of::<u32>()).await?;
                let Some(value) = self.buffer.get(size..).and_then(first_value_bytes) else { break };
                size += value;
                self.fill(size.min(PIECE_BYTES_MAX)).await?;

                let encoded = self.buffer.get(size - value..size);
                if encoded.is_some_and(|value| crc32c(value).is_multiple_of(PIECE_INSTANCES)) {
                    break;
                }
            }

            self.value_left = size.saturating_sub(PIECE_BYTES_MAX);
            size -= self.value_left;
            self.fill(size).await?;
            let piece = self.buffer.split_to(size.min(self.buffer.len())).freeze();
            Ok(Some(piece).filter(|piece| !piece.is_empty()))
        })
    }

    /// Reads until the buffer has `bytes`, or the copy ends.
    async fn fill(&mut self, bytes: usize) -> Result<(), TransferError> {
        let partition = self.partition;
        let token = self.token;
        while self.buffer.len() < bytes {
            let read = match self.workflows.export(partition, ExportQuery::Read { token, at: self.read }).await? {
                ExportAnswer::Bytes(read) if read.is_empty() => break,
                ExportAnswer::Bytes(read) => read,
                other => return Err(WorkflowsError::Unexpected { partition, answer: format!("{other:?}") }.into()),
            };
            self.read += read.len() as u64;
            if self.read > DUMP_BYTES_MAX {
                return Err(TransferError::TooLarge(partition));
            }
            self.buffer.extend_from_slice(&read);
        }
        Ok(())
    }
}

impl PartitionRestore<'_> {
    /// Adds the next piece.
    ///
    /// # Errors
    /// [`TransferError`].
    pub async fn push(&mut self, piece: &[u8]) -> Result<(), TransferError> {
        self.buffer.extend_from_slice(piece);
        while self.buffer.len() >= PART_BYTES {
            self.send(PART_BYTES).await?;
        }
        Ok(())
    }

    /// Replaces the state of the partition by the pieces. Its instances wait for [`Workflows::start_restored`].
    ///
    /// # Errors
    /// [`TransferError`].
    pub async fn finish(mut self) -> Result<(), TransferError> {
        self.send(self.buffer.len()).await?;
        self.workflows.restore(self.partition, self.id, RestoreStep::Install { bytes: self.sent }).await
    }

    async fn send(&mut self, bytes: usize) -> Result<(), TransferError> {
        let part = RestoreStep::Part { at: self.sent, bytes: self.buffer.split_to(bytes).freeze() };
        self.sent += bytes as u64;
        self.workflows.restore(self.partition, self.id, part).await
    }
}
