//! Transactions before cluster version 3, whose partitions can't store records that aren't committed yet.
//!
//! ```text
//! Produce, TxnOffsetCommit ─▶ topic kafka.transactions ──EndTxn (commit)──▶ their partitions
//! ```
//!
//! A transaction that is open at the upgrade ends in the same way. Then its id is converted, and keeps its producer.
//!
//! # Contract
//!
//! - A record or offset that the commit could not keep is refused when it arrives.
//! - Staged records stay until their transaction has ended, whatever the retention of their topic.
//! - The decision to commit or abort is stored first, with the offsets of the staged records. A node that finds it
//!   unfinished executes all of it again, since partitions recognise repeated batches.
//! - The coordinator of an id finishes decided transactions, and aborts those that take too long.

pub(crate) mod entry;
mod finish;
mod locks;
mod sequences;
pub(crate) mod staged;

use std::sync::atomic::Ordering;

use kafka_protocol::ResponseError;
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::kafka::staged::{Entry, State};
use tiebeam_topics::partition::NAME_BYTES_MAX;

use self::entry::CheckProducer as _;
pub(crate) use self::finish::end_abandoned;
pub(crate) use self::locks::TransactionLocks;
pub(crate) use self::sequences::Sequences;
use crate::broker::Broker;

impl Broker {
    /// Assigns an id and a new epoch to the producer of a transactional id, after its predecessor's transaction has
    /// ended.
    pub(crate) async fn begin_staged_epoch(
        &self,
        id: &str,
        timeout_ms: u32,
        (producer, epoch): (i64, i16),
    ) -> Result<Entry, ResponseError> {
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

    /// Begins a transaction unless one is open, and adds the group whose offsets belong to it.
    pub(crate) async fn open_staged(
        &self,
        id: &str,
        (producer, epoch): (i64, i16),
        group: Option<&str>,
    ) -> Result<(), ResponseError> {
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
        let now_ms = self.topics.timestamp_ms().await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;

        let changed = entry::change(&self.kv, id, |found| {
            let mut entry = found.ok_or(ResponseError::InvalidProducerIdMapping)?;
            entry.check(producer, epoch)?;
            match entry.state {
                State::Open { .. } => {}
                State::Idle => {
                    let until_ms = now_ms.saturating_add(i64::from(entry.timeout_ms));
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
    pub(crate) async fn staging_for_offsets(
        &self,
        id: &str,
        producer: (i64, i16),
        group: &str,
    ) -> Result<PartitionMeta, ResponseError> {
        let (entry, _) = self.open_transaction(id, producer).await?;
        if !entry.groups.contains(group) {
            // Consumers would not learn that the group's offsets are about to change.
            return Err(ResponseError::InvalidTxnState);
        }
        self.staging_partition(id).await
    }

    pub(crate) async fn end_staged(
        &self,
        id: &str,
        (producer, epoch): (i64, i16),
        is_commit: bool,
    ) -> Result<(), ResponseError> {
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

    /// Returns whether offsets of a group belong to a staged transaction that has not ended.
    pub(crate) async fn has_pending_offsets(&self, group: &str) -> Result<bool, ResponseError> {
        if !self.has_staged.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let entries = entry::list(&self.kv).await?;
        Ok(entries.iter().any(|(_, entry)| entry.groups.contains(group)))
    }
}
