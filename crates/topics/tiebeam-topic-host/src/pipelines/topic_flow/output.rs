//! Writes the records of a flow to a topic, and skips those that an earlier attempt has written.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};
use tiebeam_topics::batch::{LARGE_BATCH_BYTES_MAX, Record};
use tiebeam_topics::consumer::{ProcessError, TopicPartition};
use tiebeam_topics::producer::{Producer, ProducerConfig, SendError};
use tiebeam_topics::{Offset, partition_of};
use tiebeam_wire::{ClusterVersion, GroupId};
use tiebeam_world::error_chain;

use super::checkpoint::{Checkpoint, CheckpointKey, EarlierWork, KEY_PREFIX, ResultId, last_recovery};
use super::letters::FlowLetters;
use crate::node_topics::NodeTopics;

/// How many records the flow has written for this partition of its source. After a crash it skips as many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Written {
    /// The number of the target's partitions that decides where a key goes; 0 before the first record.
    pub(super) partitions: u32,
    /// By Raft group and not by partition number, because a topic that was deleted and created again is empty.
    ///
    /// A topic for late events has an entry for each partition that keys may go to, also if that has no records.
    pub(super) records: BTreeMap<GroupId, u64>,
}

/// The output of a flow for one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contents {
    Results,
    LateEvents,
}

/// The producer of one topic that belongs to one partition of the source.
pub(super) struct Output {
    producer: Producer,
    producer_name: String,
    node: NodeTopics,
    contents: Contents,
    source_partition: u32,
    letters: FlowLetters,
    /// The keys of the checkpoints, without the number of the topic's partition.
    key_prefix: String,
    /// The epoch of the last recovery, or 0.
    recovery: u64,
    opened: BTreeMap<u32, OpenPartition>,
}

struct OpenPartition {
    earlier: EarlierWork,
    key: CheckpointKey,
}

impl Output {
    pub(super) async fn open(
        node: &NodeTopics,
        flow: &str,
        producer_name: String,
        from: &TopicPartition,
        topic: &str,
        contents: Contents,
    ) -> Result<Self, ProcessError> {
        // The topic's limit is the only one.
        let config = ProducerConfig { batch_bytes_max: LARGE_BATCH_BYTES_MAX, ..ProducerConfig::default() };
        let producer = node.producer(topic, &producer_name, config).await?;
        let recovery = last_recovery(&node.kv).await?;
        Ok(Self {
            producer,
            producer_name,
            node: node.clone(),
            contents,
            source_partition: from.partition,
            letters: FlowLetters::new(node, &from.topic, flow),
            key_prefix: format!("{KEY_PREFIX}{flow}/{from}/{topic}"),
            recovery,
            opened: BTreeMap::new(),
        })
    }

    /// Writes those of `records` that the topic doesn't have yet, and waits until it has them. `given_up` are the
    /// records of the source that have become dead letters, in ascending order.
    pub(super) async fn write(
        &mut self,
        records: Vec<(ResultId, Record)>,
        given_up: &[Offset],
        written: &mut Written,
    ) -> Result<(), ProcessError> {
        if self.partitions_in_use(written) == 0 {
            self.use_all_partitions(written);
        }

        let partitions = self.partitions_in_use(written);
        for (id, record) in records {
            let to = match &record.key {
                Some(key) => partition_of(key, partitions),
                None => self.source_partition % partitions,
            };

            let before = written.records.entry(self.group(to)).or_default();
            let recovery = self.recovery;
            let earlier = &self.open_partition(to).await?.earlier;
            if earlier.predates(recovery) {
                // A result may be repeated now, which is better than to skip a new one.
                *before = earlier.appended;
                self.store_checkpoint(to, id, *before).await?;
            } else if earlier.skip(id, before) {
                continue;
            } else if earlier.needs_checkpoint(id, given_up) {
                self.producer.flush().await?;
                self.store_checkpoint(to, id, *before).await?;
            }

            match self.producer.send_or_restamp(to, record.clone()).await {
                Ok(()) => *before += 1,
                Err(error) if error.is_refusal() => self.give_up(to, id, record, *before, &error).await?,
                Err(error) => return Err(error.into()),
            }
        }

        Ok(self.producer.flush().await?)
    }

    /// Lets keys go to partitions that were added to the topic. Records that are read again must go to the same
    /// partitions as before. So call it right before a commit; it does nothing while an earlier attempt is ahead.
    pub(super) async fn use_new_partitions(&mut self, written: &mut Written) -> Result<(), ProcessError> {
        let in_use = self.partitions_in_use(written);
        if in_use == self.producer.partitions() {
            return Ok(());
        }
        for partition in 0..in_use {
            if self.open_partition(partition).await?.earlier.appended
                > written.records.get(&self.group(partition)).copied().unwrap_or(0)
            {
                return Ok(());
            }
        }
        self.use_all_partitions(written);
        Ok(())
    }

    /// Makes a dead letter of a result that `partition` refuses after `written` records.
    async fn give_up(
        &mut self,
        partition: u32,
        result: ResultId,
        record: Record,
        written: u64,
        error: &SendError,
    ) -> Result<(), ProcessError> {
        let error = error_chain(error);
        let allowed = self.node.cluster.version().require(ClusterVersion::V4, "a dead letter of a flow");
        allowed.map_err(|needed| format!("{error}; {needed}"))?;
        self.producer.flush().await?;
        let record = Record { offset: result.offset, ..record };
        self.letters.publish(self.source_partition, &self.producer.topic().name, record, &error).await;
        self.store_checkpoint(partition, result.successor(), written).await
    }

    async fn store_checkpoint(&mut self, partition: u32, next: ResultId, written: u64) -> Result<(), ProcessError> {
        let producer = self.producer_name.clone();
        let checkpoint = Checkpoint { producer, group: self.group(partition), recovery: self.recovery, next, written };
        let kv = self.node.kv.clone();
        let open = self.open_partition(partition).await?;
        open.key.write(&kv, &checkpoint).await?;
        open.earlier.checkpoint = Some(checkpoint);
        Ok(())
    }

    async fn open_partition(&mut self, partition: u32) -> Result<&mut OpenPartition, ProcessError> {
        let group = self.group(partition);
        let vacant = match self.opened.entry(partition) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        // In this order, no record that is counted follows a checkpoint that is unknown.
        let appended = self.producer.appended(partition).await?;
        let (key, checkpoint) = CheckpointKey::read(&self.node.kv, format!("{}-{partition}", self.key_prefix)).await?;
        let checkpoint = checkpoint.filter(|checkpoint| {
            checkpoint.producer == self.producer_name && checkpoint.group == group && checkpoint.written <= appended
        });
        Ok(vacant.insert(OpenPartition { earlier: EarlierWork { appended, checkpoint }, key }))
    }

    fn group(&self, partition: u32) -> GroupId {
        self.producer.topic().partitions[partition as usize].group
    }

    fn use_all_partitions(&self, written: &mut Written) {
        match self.contents {
            Contents::Results => written.partitions = self.producer.partitions(),
            Contents::LateEvents => {
                for partition in &self.producer.topic().partitions {
                    written.records.entry(partition.group).or_default();
                }
            }
        }
    }

    fn partitions_in_use(&self, written: &Written) -> u32 {
        match self.contents {
            Contents::Results => written.partitions.min(self.producer.partitions()),
            Contents::LateEvents => {
                let partitions = self.producer.topic().partitions.iter();
                partitions.take_while(|partition| written.records.contains_key(&partition.group)).count() as u32
            }
        }
    }
}
