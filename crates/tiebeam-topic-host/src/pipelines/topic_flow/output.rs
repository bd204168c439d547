//! Writes the records of a flow to a topic, and skips those that an earlier attempt has written.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};
use tiebeam_topics::batch::{LARGE_BATCH_BYTES_MAX, Record};
use tiebeam_topics::consumer::{ProcessError, TopicPartition};
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{Producer, ProducerConfig, SendError};
use tiebeam_wire::{ClusterVersion, GroupId};
use tiebeam_world::error_chain;

use super::letters::FlowLetters;
use super::refusal::{Refusal, RefusalKey, ResultId};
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
    /// The keys of the refusals, without the number of the topic's partition.
    key_prefix: String,
    opened: BTreeMap<u32, OpenPartition>,
}

/// What earlier attempts had done in a partition when the producer was opened. They can't add any records.
struct OpenPartition {
    appended: u64,
    refusal: Option<Refusal>,
    key: RefusalKey,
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
        Ok(Self {
            producer,
            producer_name,
            node: node.clone(),
            contents,
            source_partition: from.partition,
            letters: FlowLetters::new(node, &from.topic, flow),
            key_prefix: format!("tiebeam/flows/{flow}/{from}/{topic}"),
            opened: BTreeMap::new(),
        })
    }

    /// Writes those of `records` that the topic doesn't have yet, and waits until it has them.
    pub(super) async fn write(
        &mut self,
        records: Vec<(ResultId, Record)>,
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
            let earlier = self.open_partition(to).await?;
            if let Some(refusal) = &earlier.refusal {
                if id >= refusal.result {
                    *before = refusal.written.max(*before);
                }
                if id <= refusal.result {
                    continue;
                }
            }
            if *before < earlier.appended {
                *before += 1;
                continue;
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
            if self.open_partition(partition).await?.appended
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
        let refusal = Refusal { producer: self.producer_name.clone(), group: self.group(partition), result, written };
        let kv = self.node.kv.clone();
        self.open_partition(partition).await?.key.write(&kv, &refusal).await
    }

    async fn open_partition(&mut self, partition: u32) -> Result<&mut OpenPartition, ProcessError> {
        let group = self.group(partition);
        let vacant = match self.opened.entry(partition) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        // In this order, no record that is counted follows a refusal that is unknown.
        let appended = self.producer.appended(partition).await?;
        let (key, refusal) = RefusalKey::read(&self.node.kv, format!("{}-{partition}", self.key_prefix)).await?;
        let refusal = refusal.filter(|refusal| {
            refusal.producer == self.producer_name && refusal.group == group && refusal.written <= appended
        });
        Ok(vacant.insert(OpenPartition { appended, refusal, key }))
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
