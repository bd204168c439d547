//! Executes the decision to commit or abort a transaction, and ends abandoned ones.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_topics::batch::{EncodedBatch, ProducerStamp, SEQUENCE_MODULUS};
use tiebeam_topics::kafka::staged::{Entry, Progress, SequenceOrder, State};

use super::entry::{self, CheckProducer as _};
use super::staged::{APPEND_TIMEOUT, ReadError, Staged, StagedContent};
use crate::broker::Broker;
use crate::produce::Command;
use crate::topic_partition::TopicPartition;

/// How often a broker looks for abandoned transactions.
const SCAN_INTERVAL: Duration = Duration::from_secs(3);

/// The same once there are none. Only a broker that learned of the upgrade late may have added one.
const UPGRADED_SCAN_INTERVAL: Duration = Duration::from_mins(1);

/// By topic and partition.
type Partitions<T> = BTreeMap<(String, i32), T>;

impl Broker {
    /// Executes the decision. All of it may have been done before. Fails with `ProducerFenced` if the producer's epoch
    /// has ended, since the outcome is unknown then.
    pub(super) async fn finish(&self, id: &str, decided: Entry) -> Result<(), ResponseError> {
        let (from, to, is_commit) = match decided.state {
            State::Committing { from, to } => (from, to, true),
            State::Aborting { from, to } => (from, to, false),
            State::Idle | State::Open { .. } => return Ok(()),
        };

        let _lock = self.transaction_locks.of(id).await;
        let current = entry::load(&self.kv, id).await?.ok_or(ResponseError::InvalidProducerIdMapping)?;
        if current != decided {
            // Another task or broker has finished it meanwhile.
            return check_epoch(&current, &decided);
        }

        let producer = (decided.producer, decided.epoch);
        let mut staged = self.staged(&self.staging_partition(id).await?, producer, from, to);
        let mut progress = decided.progress.clone();
        let mut out_of_order: Partitions<Vec<EncodedBatch>> = BTreeMap::new();
        // Partitions that don't take their records now. They must not hold up the others.
        let mut postponed = BTreeSet::new();
        loop {
            let parts = match staged.next().await {
                Ok(Some(parts)) => parts,
                Err(ReadError::Unavailable) => return Err(ResponseError::CoordinatorNotAvailable),
                Err(ReadError::Lost) if is_commit => return self.give_up(id, &decided).await,
                // An abort needs only the sequences. Without them, the producer's next batch is refused.
                Ok(None) | Err(ReadError::Lost) => break,
            };

            for Staged { topic, partition, content } in parts {
                match content {
                    StagedContent::Records(batch) => {
                        let key = (topic, partition);
                        let waiting = out_of_order.entry(key.clone()).or_default();
                        waiting.push(batch);

                        let target = TopicPartition::new(&key.0, partition);
                        let progress = progress.entry(key.clone()).or_default();
                        while let Some(batch) = take_next(progress, waiting) {
                            if is_commit && !postponed.contains(&key) {
                                let appended = self.append_committed(target, producer, progress, batch.clone()).await;
                                if appended.is_err() {
                                    postponed.insert(key.clone());
                                }
                            }
                            progress.advance(batch.records_count());
                        }
                    }
                    StagedContent::Offset { group, offset, text } if is_commit && postponed.is_empty() => {
                        let target = TopicPartition::new(&topic, partition);
                        if self.commit_staged_offset(&group, target, offset, &text).await.is_err() {
                            postponed.insert((topic, partition));
                        }
                    }
                    StagedContent::Offset { .. } => {}
                }
            }
        }

        if !postponed.is_empty() {
            tracing::debug!(id, ?postponed, "commit of a transaction is postponed: partitions don't take its parts");
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if is_commit && out_of_order.values().any(|waiting| !waiting.is_empty()) {
            tracing::error!(id, "records of a transaction are missing before others, which are left out");
        }
        self.mark_finished(id, &decided, &progress).await
    }

    async fn mark_finished(
        &self,
        id: &str,
        decided: &Entry,
        progress: &Partitions<Progress>,
    ) -> Result<(), ResponseError> {
        let done = entry::change(&self.kv, id, |found| {
            let mut entry = found.ok_or(ResponseError::InvalidProducerIdMapping)?;
            // Another broker may have finished it too, and the producer may have begun the next transaction.
            if entry.state == decided.state && entry.epoch == decided.epoch {
                entry.state = State::Idle;
                entry.progress = progress.clone();
                entry.groups.clear();
            }
            Ok(entry)
        });
        done.await.map(drop)
    }

    /// Ends a commit whose staged records are lost, so that its transactional id can be used again.
    async fn give_up(&self, id: &str, decided: &Entry) -> Result<(), ResponseError> {
        let fenced = decided.fenced();
        let current = replace(self, id, decided, &fenced).await?;
        if current == fenced {
            tracing::error!(
                id,
                "committed transaction may be stored only in part, since its records in kafka.transactions were \
                 deleted; its producer is fenced; hint: compare the topics that it wrote to"
            );
        }
        check_epoch(&current, decided)
    }

    async fn commit_staged_offset(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        offset: i64,
        text: &str,
    ) -> Result<(), ResponseError> {
        let TopicPartition { topic, index: partition } = target;
        match self.commit(group, target, offset, text).await {
            Ok(()) => Ok(()),
            Err(ResponseError::UnknownTopicOrPartition) => self.confirm_deleted(topic, partition).await,
            // The partition would have accepted the offset when it was staged, but a retry can't help now.
            Err(code @ (ResponseError::OffsetOutOfRange | ResponseError::OffsetMetadataTooLarge)) => {
                tracing::error!(
                    group,
                    topic,
                    partition,
                    offset,
                    ?code,
                    "offset of a committed transaction is left out"
                );
                Ok(())
            }
            Err(_) => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Succeeds if a partition is really gone. The cached topic may only lack a partition that was just added.
    async fn confirm_deleted(&self, topic: &str, partition: i32) -> Result<(), ResponseError> {
        let topics = self.topics.list().await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        let count = topics.iter().find(|found| found.name == topic).map_or(0, |found| found.partitions.len());
        if usize::try_from(partition).is_ok_and(|partition| partition < count) {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        tracing::warn!(topic, partition, "part of a transaction is left out: its topic was deleted");
        Ok(())
    }

    /// Appends a batch of a committed transaction, unless its partition has it.
    async fn append_committed(
        &self,
        TopicPartition { topic, index: partition }: TopicPartition<'_>,
        (id, epoch): (i64, i16),
        progress: &mut Progress,
        batch: EncodedBatch,
    ) -> Result<(), ResponseError> {
        let meta = match self.partition(topic, partition).await {
            Ok(meta) => meta,
            Err(ResponseError::UnknownTopicOrPartition) => return self.confirm_deleted(topic, partition).await,
            Err(_) => return Err(ResponseError::CoordinatorNotAvailable),
        };

        let records = u64::from(batch.records_count());
        loop {
            let base_sequence = (progress.committed % SEQUENCE_MODULUS) as i32;
            let stamped = batch.clone().with_producer(Some(ProducerStamp { id, epoch, base_sequence }));
            let append = pin!(self.append_batches(&meta, vec![stamped], Command::AppendCommitted, APPEND_TIMEOUT));
            match self.topics.unless_offline(&meta, append).await.ok_or(ResponseError::CoordinatorNotAvailable)? {
                Ok(_) => {
                    progress.committed += records;
                    return Ok(());
                }
                // The partition has forgotten an idle producer when it reached its limit.
                Err(failure) if failure.code() == ResponseError::UnknownProducerId && base_sequence > 0 => {
                    tracing::debug!(
                        topic,
                        partition,
                        "partition has forgotten the producer, beginning its sequence again"
                    );
                    progress.committed = 0;
                }
                Err(failure) => {
                    tracing::warn!(topic, partition, code = ?failure.code(), "transaction can't be finished yet");
                    return Err(ResponseError::CoordinatorNotAvailable);
                }
            }
        }
    }
}

/// Refuses if the epoch in which a transaction was decided has ended.
fn check_epoch(current: &Entry, decided: &Entry) -> Result<(), ResponseError> {
    current.check(decided.producer, decided.epoch).map_err(|_| ResponseError::ProducerFenced)
}

/// Takes the next batch in order, and drops repeated ones.
fn take_next(progress: &Progress, waiting: &mut Vec<EncodedBatch>) -> Option<EncodedBatch> {
    let order = |batch: &EncodedBatch| {
        batch.producer().map_or(SequenceOrder::Duplicate, |stamp| progress.order_of(stamp.base_sequence))
    };
    waiting.retain(|batch| order(batch) != SequenceOrder::Duplicate);
    let at = waiting.iter().position(|batch| order(batch) == SequenceOrder::Next)?;
    Some(waiting.swap_remove(at))
}

/// Ends the abandoned transactions that this broker coordinates. Never returns.
pub(crate) async fn end_abandoned(broker: Arc<Broker>) {
    loop {
        let has_staged = broker.has_staged.load(Ordering::Relaxed);
        tiebeam_world::tick(if has_staged { SCAN_INTERVAL } else { UPGRADED_SCAN_INTERVAL }).await;

        let is_upgraded = broker.is_upgraded(APPEND_TIMEOUT).await == Ok(true);
        let Ok(entries) = entry::list(&broker.kv).await else {
            tracing::debug!("staged transactions can't be listed, trying again later");
            continue;
        };
        broker.has_staged.store(!is_upgraded || !entries.is_empty(), Ordering::Relaxed);

        for (id, entry) in entries.into_iter().filter(|(id, _)| broker.check_coordinator(id).is_ok()) {
            let ended = match entry.state {
                State::Idle if is_upgraded => entry::convert(&broker.kv, &id, broker.clock.now_ms()).await.map(drop),
                State::Idle => continue,
                State::Open { until_ms, .. } if broker.clock.verified_now_ms().is_none_or(|now| now < until_ms) => {
                    continue;
                }
                State::Open { .. } => abort_expired(&broker, &id, &entry).await,
                State::Committing { .. } | State::Aborting { .. } => broker.finish(&id, entry).await,
            };
            if let Err(code) = ended {
                tracing::debug!(id, ?code, "transaction can't be ended yet, trying again");
            }
        }
    }
}

/// Aborts a transaction that exceeded its timeout, and fences its producer.
async fn abort_expired(broker: &Broker, id: &str, expired: &Entry) -> Result<(), ResponseError> {
    tracing::warn!(id, timeout_ms = expired.timeout_ms, "transaction aborted, since it took too long");
    replace(broker, id, expired, &expired.fenced()).await.map(drop)
}

/// Replaces the state of a transactional id unless it has changed. Returns the state afterwards.
async fn replace(broker: &Broker, id: &str, expected: &Entry, new: &Entry) -> Result<Entry, ResponseError> {
    let replaced = entry::change(&broker.kv, id, |found| match found {
        Some(entry) if entry == *expected => Ok(new.clone()),
        Some(entry) => Ok(entry),
        None => Err(ResponseError::InvalidProducerIdMapping),
    });
    replaced.await
}
