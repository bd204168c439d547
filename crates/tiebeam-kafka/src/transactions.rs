//! Transactions: records in many partitions and offsets of groups that become visible together or not at all.
//!
//! ```text
//! Produce, TxnOffsetCommit ─▶ topic kafka.transactions ──EndTxn (commit)──▶ their partitions
//! ```
//!
//! A partition gets the records of a transaction when it is committed, and none of one that is aborted. So consumers
//! see only committed records, whatever their `isolation.level`, and never wait for an open transaction.
//!
//! # Contract
//!
//! - A record or offset that the commit could not keep is refused when it arrives.
//! - Staged records stay until their transaction has ended, whatever the retention of their topic.
//! - The decision to commit or abort is stored first, with the offsets of the staged records. A node that finds it
//!   unfinished executes all of it again, since partitions recognise repeated batches.
//! - The coordinator of an id finishes decided transactions, and aborts those that take too long.
//! - A producer that restarts with its transactional id fences its predecessor.

mod commits;
mod entry;
mod finish;
mod locks;
mod retention;
mod sequences;
pub(crate) mod staged;

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use tiebeam_kafka_groups::Caller;
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::NAME_BYTES_MAX;
use tiebeam_world::now;

pub use self::commits::wait_for_commits;
use self::entry::{Entry, State};
pub(crate) use self::finish::end_abandoned;
pub(crate) use self::locks::TransactionLocks;
pub use self::retention::deletable_before;
pub(crate) use self::sequences::Sequences;
use self::staged::{Staged, StagedContent};
use crate::broker::Broker;
use crate::error_code::code;

/// The longest timeout of a transaction; Kafka's default of `transaction.max.timeout.ms`.
const TIMEOUT_MS_MAX: u32 = 15 * 60 * 1_000;

/// How long a partition may take to store a part of a transaction.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);

impl Broker {
    fn check_transaction(&self, id: &str) -> Result<(), ResponseError> {
        match (1..=NAME_BYTES_MAX).contains(&id.len()) {
            true => self.check_coordinator(id),
            false => Err(ResponseError::InvalidRequest),
        }
    }

    /// Assigns an id and a new epoch to the producer of a transactional id, after its predecessor's transaction has
    /// ended.
    pub(crate) async fn init_transactions(&self, id: &str, request: &InitProducerIdRequest) -> InitProducerIdResponse {
        let answer = InitProducerIdResponse::default();
        match self.begin_epoch(id, request).await {
            Ok(Entry { producer, epoch, .. }) => {
                answer.with_producer_id(ProducerId(producer)).with_producer_epoch(epoch)
            }
            Err(code) => answer.with_error_code(code.code()).with_producer_id(ProducerId(-1)).with_producer_epoch(-1),
        }
    }

    async fn begin_epoch(&self, id: &str, request: &InitProducerIdRequest) -> Result<Entry, ResponseError> {
        self.check_transaction(id)?;
        let timeout_ms =
            u32::try_from(request.transaction_timeout_ms).ok().filter(|ms| (1..=TIMEOUT_MS_MAX).contains(ms));
        let timeout_ms = timeout_ms.ok_or(ResponseError::InvalidTransactionTimeout)?;
        let (producer, epoch) = (request.producer_id.0, request.producer_epoch);
        if let Some(before) = entry::load(&self.kv, id).await?
            && matches!(before.state, State::Committing { .. })
        {
            match self.finish(id, before).await {
                // The predecessor's epoch has ended in both cases.
                Ok(()) | Err(ResponseError::ProducerFenced) => {}
                Err(code) => return Err(code),
            }
        }
        let new_id = (tiebeam_world::random() >> 1).cast_signed();
        entry::change(&self.kv, id, |before| {
            let Some(before) = before else { return Ok(Entry::new(new_id, 0, timeout_ms)) };
            if producer >= 0 {
                // A producer that continues after an error must not have a successor.
                before.check(producer, epoch)?;
            }
            match (&before.state, before.epoch.checked_add(1)) {
                (State::Committing { .. }, _) => Err(ResponseError::ConcurrentTransactions),
                (_, Some(epoch)) => Ok(Entry::new(before.producer, epoch, timeout_ms)),
                (_, None) => Ok(Entry::new(new_id, 0, timeout_ms)),
            }
        })
        .await
    }

    pub(crate) async fn add_partitions_to_transaction(
        &self,
        request: AddPartitionsToTxnRequest,
    ) -> AddPartitionsToTxnResponse {
        let id = request.v3_and_below_transactional_id.to_string();
        let producer = (request.v3_and_below_producer_id.0, request.v3_and_below_producer_epoch);
        let opened = code(self.open(&id, producer, None).await);
        let topics = request.v3_and_below_topics.into_iter().map(|topic| {
            let result = |partition| {
                let result = AddPartitionsToTxnPartitionResult::default().with_partition_index(partition);
                result.with_partition_error_code(opened)
            };
            let partitions = topic.partitions.into_iter().map(result).collect();
            AddPartitionsToTxnTopicResult::default().with_name(topic.name).with_results_by_partition(partitions)
        });
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
    }

    pub(crate) async fn add_offsets_to_transaction(&self, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
        let producer = (request.producer_id.0, request.producer_epoch);
        let opened = self.open(&request.transactional_id, producer, Some(&request.group_id)).await;
        AddOffsetsToTxnResponse::default().with_error_code(code(opened))
    }

    /// Begins a transaction unless one is open, and adds the group whose offsets belong to it.
    async fn open(&self, id: &str, (producer, epoch): (i64, i16), group: Option<&str>) -> Result<(), ResponseError> {
        self.check_transaction(id)?;
        if group.is_some_and(|group| !(1..=NAME_BYTES_MAX).contains(&group.len())) {
            return Err(ResponseError::InvalidGroupId);
        }
        let before = entry::load(&self.kv, id).await?.ok_or(ResponseError::InvalidProducerIdMapping)?;
        before.check(producer, epoch)?;
        let has_group = group.is_none_or(|group| before.groups.contains(group));
        if matches!(before.state, State::Open { .. }) && has_group {
            return Ok(());
        }
        let staging = self.staging_partition(id).await?;
        let extent = self.topics.extent(&staging).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        let changed = entry::change(&self.kv, id, |found| {
            let mut entry = found.ok_or(ResponseError::InvalidProducerIdMapping)?;
            entry.check(producer, epoch)?;
            match entry.state {
                State::Open { .. } => {}
                State::Idle => {
                    let until_ms = self.clock.now_ms().saturating_add(i64::from(entry.timeout_ms));
                    entry.state = State::Open { from: extent.end, until_ms };
                }
                State::Committing { .. } | State::Aborting { .. } => return Err(ResponseError::ConcurrentTransactions),
            }
            entry.groups.extend(group.map(str::to_owned));
            Ok(entry)
        });
        changed.await.map(drop)
    }

    /// Returns the open transaction of a producer, with the offset at which its staged records begin. No commit would
    /// find what is staged outside of one.
    async fn open_transaction(
        &self,
        id: &str,
        (producer, epoch): (i64, i16),
    ) -> Result<(Entry, Offset), ResponseError> {
        let is_name = (1..=NAME_BYTES_MAX).contains(&id.len());
        let entry = if is_name { entry::load(&self.kv, id).await? } else { None };
        let entry = entry.filter(|entry| entry.producer == producer).ok_or(ResponseError::InvalidProducerIdMapping)?;
        match entry.state {
            // Only the coordinator of the transaction answers with `ProducerFenced` (KIP-588).
            _ if entry.epoch != epoch => Err(ResponseError::InvalidProducerEpoch),
            State::Open { from, .. } => Ok((entry, from)),
            State::Idle | State::Committing { .. } | State::Aborting { .. } => Err(ResponseError::InvalidTxnState),
        }
    }

    /// Returns the partition in which a producer may stage offsets of `group`.
    async fn staging_for_offsets(
        &self,
        id: &str,
        producer: (i64, i16),
        group: &str,
    ) -> Result<PartitionMeta, ResponseError> {
        match self.open_transaction(id, producer).await?.0.groups.contains(group) {
            true => self.staging_partition(id).await,
            // Consumers would not learn that the group's offsets are about to change.
            false => Err(ResponseError::InvalidTxnState),
        }
    }

    /// Stages offsets of a group, which are committed with the transaction. Clients send this request to the group's
    /// coordinator.
    pub(crate) async fn commit_offsets_in_transaction(
        &self,
        request: TxnOffsetCommitRequest,
    ) -> TxnOffsetCommitResponse {
        let group = request.group_id.to_string();
        let caller = Caller {
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            generation: request.generation_id,
        };
        let allowed = self.check_group(&group).and_then(|()| {
            // Producers before Kafka 2.5 don't name a group member.
            let is_member = caller.generation >= 0 || !caller.member.is_empty();
            let allowed =
                is_member.then(|| self.coordinator.with_group(&group, |group| group.check_commit(now(), caller)));
            allowed.map_or(Ok(()), |found| found.unwrap_or(Err(ResponseError::UnknownMemberId)))
        });
        let producer = (request.producer_id.0, request.producer_epoch);
        let staging = match allowed {
            Ok(()) => self.staging_for_offsets(&request.transactional_id, producer, &group).await,
            Err(code) => Err(code),
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for at in topic.partitions {
                let text = at.committed_metadata.as_deref().unwrap_or_default().to_owned();
                let (partition, offset) = (at.partition_index, at.committed_offset);
                let kept = async {
                    let staging = staging.as_ref().map_err(|code| *code)?;
                    self.check_offset(&group, (&topic.name, partition), offset, &text).await?;
                    let content = StagedContent::Offset { group: group.clone(), offset, text };
                    let staged = Staged { topic: topic.name.to_string(), partition, content };
                    self.stage(staging, producer, staged, APPEND_TIMEOUT).await
                };
                let kept = kept.await;
                let result = TxnOffsetCommitResponsePartition::default().with_partition_index(at.partition_index);
                partitions.push(result.with_error_code(code(kept)));
            }
            let result = TxnOffsetCommitResponseTopic::default().with_name(topic.name);
            topics.push(result.with_partitions(partitions));
        }
        TxnOffsetCommitResponse::default().with_topics(topics)
    }

    pub(crate) async fn end_transaction(&self, request: EndTxnRequest) -> EndTxnResponse {
        let producer = (request.producer_id.0, request.producer_epoch);
        let ended = self.end(&request.transactional_id, producer, request.committed).await;
        EndTxnResponse::default().with_error_code(code(ended))
    }

    async fn end(&self, id: &str, (producer, epoch): (i64, i16), is_commit: bool) -> Result<(), ResponseError> {
        self.check_transaction(id)?;
        let staging = self.staging_partition(id).await?;
        let to = self.topics.extent(&staging).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?.end;
        if is_commit && let Some(entry) = entry::load(&self.kv, id).await? {
            entry.check(producer, epoch)?;
            if let State::Open { from, .. } = entry.state {
                self.check_complete(id, &staging, &entry, (from, to)).await?;
            }
        }
        let decided = entry::change(&self.kv, id, |found| {
            let mut entry = found.ok_or(ResponseError::InvalidProducerIdMapping)?;
            entry.check(producer, epoch)?;
            match entry.state {
                State::Open { from, .. } if is_commit => entry.state = State::Committing { from, to },
                State::Open { from, .. } => entry.state = State::Aborting { from, to },
                // The transaction has ended before: the client repeats a request whose answer was lost.
                State::Idle => {}
                State::Committing { .. } if is_commit => {}
                State::Aborting { .. } if !is_commit => {}
                State::Committing { .. } | State::Aborting { .. } => return Err(ResponseError::InvalidTxnState),
            }
            Ok(entry)
        });
        self.finish(id, decided.await?).await
    }

    /// Returns whether offsets of a group belong to a transaction that has not ended.
    pub(crate) async fn has_pending_offsets(&self, group: &str) -> Result<bool, ResponseError> {
        let entries = entry::list(&self.kv).await?;
        Ok(entries.iter().any(|(_, entry)| entry.groups.contains(group)))
    }
}
