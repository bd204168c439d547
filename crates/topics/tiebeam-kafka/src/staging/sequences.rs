//! Checks the sequences of a transaction's batches. A commit stops at a gap, so no batch behind one is acknowledged.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{EncodedBatch, ProducerStamp};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::kafka::staged::{Entry, Progress, SequenceOrder};
use tiebeam_world::lock;

use super::staged::{ReadError, Staged, StagedContent};
use crate::broker::Broker;
use crate::topic_partition::TopicPartition;

/// The most partitions of producers that a node remembers; beyond that, it forgets all and reads the staged records.
const KNOWN_MAX: usize = 100_000;

/// A producer's id and epoch, with a topic and partition.
type Key = (i64, i16, String, i32);

/// How far this broker has staged each partition, in the transaction that begins at an offset. Other brokers may have
/// staged more.
#[derive(Debug, Default)]
pub(crate) struct Sequences(Mutex<HashMap<Key, (Offset, Progress)>>);

/// The progress in each partition after some staged batches.
struct Replay {
    progress: BTreeMap<(String, i32), Progress>,
    /// The sequences and record counts of batches behind a gap.
    waiting: BTreeMap<(String, i32), BTreeMap<i32, u32>>,
}

impl Replay {
    fn add(&mut self, partition: (String, i32), sequence: i32, records: u32) {
        let progress = self.progress.entry(partition.clone()).or_default();
        let waiting = self.waiting.entry(partition).or_default();
        waiting.entry(sequence).or_insert(records);
        while let Some(records) = waiting.remove(&progress.next_sequence()) {
            progress.advance(records);
        }
        waiting.retain(|sequence, _| progress.order_of(*sequence) == SequenceOrder::Ahead);
    }

    fn has_gap(&self) -> bool {
        self.waiting.values().any(|waiting| !waiting.is_empty())
    }
}

impl Broker {
    /// Stages the batches for a partition, unless records before them are missing.
    pub(crate) async fn stage_batches(
        &self,
        id: &str,
        TopicPartition { topic, index: partition }: TopicPartition<'_>,
        batches: Vec<EncodedBatch>,
        timeout: Duration,
    ) -> Result<(), ResponseError> {
        let stamp = |batch: &EncodedBatch| batch.producer().ok_or(ResponseError::InvalidTxnState);
        let ProducerStamp { id: producer, epoch, .. } = stamp(batches.first().ok_or(ResponseError::InvalidRecord)?)?;
        let (entry, from) = self.open_transaction(id, (producer, epoch)).await?;
        let staging = self.staging_partition(id).await?;

        let partition_key = (topic.to_owned(), partition);
        let key = (producer, epoch, topic.to_owned(), partition);
        let known = lock(&self.sequences.0).get(&key).copied().filter(|(begin, _)| *begin == from);
        let mut progress =
            known.map(|(_, known)| known).or_else(|| entry.progress.get(&partition_key).copied()).unwrap_or_default();

        for batch in batches {
            let stamp = stamp(&batch)?;
            if (stamp.id, stamp.epoch) != (producer, epoch) {
                return Err(ResponseError::InvalidRecord);
            }

            if progress.order_of(stamp.base_sequence) == SequenceOrder::Ahead {
                // The batches in between may have come through another broker.
                let to = self.topics.extent(&staging).await.map_err(|_| ResponseError::RequestTimedOut)?.end;
                let replay = self.replay(&staging, &entry, from, to).await.map_err(ReadError::before_decision)?;
                progress = replay.progress.get(&partition_key).copied().unwrap_or_default();
            }
            match progress.order_of(stamp.base_sequence) {
                SequenceOrder::Ahead => return Err(ResponseError::OutOfOrderSequenceNumber),
                SequenceOrder::Duplicate => continue,
                SequenceOrder::Next => progress.advance(batch.records_count()),
            }

            let staged = Staged { topic: topic.to_owned(), partition, content: StagedContent::Records(batch) };
            self.stage(&staging, (producer, epoch), staged, timeout).await?;
        }

        let mut known = lock(&self.sequences.0);
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(key, (from, progress));
        Ok(())
    }

    /// Refuses to commit a transaction whose staged records are gone or have a gap. Brokers of earlier releases stage
    /// batches behind a gap.
    pub(super) async fn check_complete(
        &self,
        id: &str,
        staging: &PartitionMeta,
        entry: &Entry,
        (from, to): (Offset, Offset),
    ) -> Result<(), ResponseError> {
        match self.replay(staging, entry, from, to).await {
            Ok(replay) if !replay.has_gap() => Ok(()),
            Err(ReadError::Unavailable) => Err(ResponseError::CoordinatorNotAvailable),
            Ok(_) | Err(ReadError::Lost) => {
                tracing::warn!(id, "commit of a transaction refused, since some of its records are missing");
                Err(ReadError::Lost.before_decision())
            }
        }
    }

    async fn replay(
        &self,
        staging: &PartitionMeta,
        entry: &Entry,
        from: Offset,
        to: Offset,
    ) -> Result<Replay, ReadError> {
        let mut replay = Replay { progress: entry.progress.clone(), waiting: BTreeMap::new() };
        let mut staged = self.staged(staging, (entry.producer, entry.epoch), from, to);
        while let Some(parts) = staged.next().await? {
            for Staged { topic, partition, content } in parts {
                if let StagedContent::Records(batch) = content
                    && let Some(stamp) = batch.producer()
                {
                    replay.add((topic, partition), stamp.base_sequence, batch.records_count());
                }
            }
        }
        Ok(replay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_lasts_until_its_batch_arrives() {
        let mut replay = Replay { progress: BTreeMap::new(), waiting: BTreeMap::new() };
        let at = ("orders".to_owned(), 0);
        let gaps = [(0, 2), (0, 2), (5, 1), (2, 3), (2, 3)].map(|(sequence, records)| {
            replay.add(at.clone(), sequence, records);
            replay.has_gap()
        });
        assert_eq!(gaps, [false, false, true, false, false]);
        assert_eq!(replay.progress[&at].next_sequence(), 6);
    }
}
