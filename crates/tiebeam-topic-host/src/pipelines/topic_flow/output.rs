//! Writes the records of a flow to a topic, and skips those that an earlier attempt has written.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_topics::batch::{LARGE_BATCH_BYTES_MAX, PushError, Record};
use tiebeam_topics::consumer::{ProcessError, TopicPartition};
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{Producer, ProducerConfig, SendError};
use tiebeam_wire::GroupId;
use tiebeam_world::ClusterClock;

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
    clock: ClusterClock,
    contents: Contents,
    source_partition: u32,
    /// How many records each partition had when the producer was opened. Earlier producers can't add any.
    appended: BTreeMap<u32, u64>,
}

impl Output {
    pub(super) async fn open(
        node: &NodeTopics,
        producer: &str,
        from: &TopicPartition,
        topic: &str,
        contents: Contents,
    ) -> Result<Self, ProcessError> {
        // The topic's limit is the only one.
        let config = ProducerConfig { batch_bytes_max: LARGE_BATCH_BYTES_MAX, ..ProducerConfig::default() };
        let producer = node.producer(topic, producer, config).await?;
        Ok(Self {
            producer,
            clock: node.cluster.clock(),
            contents,
            source_partition: from.partition,
            appended: BTreeMap::new(),
        })
    }

    /// Writes those of `records` that the topic doesn't have yet, and waits until it has them.
    pub(super) async fn write(&mut self, records: Vec<Record>, written: &mut Written) -> Result<(), ProcessError> {
        if self.partitions_in_use(written) == 0 {
            self.use_all_partitions(written);
        }
        let partitions = self.partitions_in_use(written);
        for record in records {
            let to = match &record.key {
                Some(key) => partition_of(key, partitions),
                None => self.source_partition % partitions,
            };
            let appended = self.appended(to).await?;
            let before = written.records.entry(self.group(to)).or_default();
            if *before >= appended {
                self.send(to, record).await?;
            }
            *before += 1;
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
            if self.appended(partition).await? > written.records.get(&self.group(partition)).copied().unwrap_or(0) {
                return Ok(());
            }
        }
        self.use_all_partitions(written);
        Ok(())
    }

    /// Gives a record the present time if the topic refuses its timestamp. It would be refused at each attempt, and so
    /// stop the flow for good.
    async fn send(&self, partition: u32, record: Record) -> Result<(), SendError> {
        match self.producer.send_to(partition, record.clone()).await {
            Err(SendError::Record(PushError::TooOld { .. } | PushError::TooNew { .. })) => {
                self.producer.send_to(partition, Record { timestamp_ms: self.clock.now_ms(), ..record }).await
            }
            sent => sent,
        }
    }

    async fn appended(&mut self, partition: u32) -> Result<u64, ProcessError> {
        if let Some(appended) = self.appended.get(&partition) {
            return Ok(*appended);
        }
        let appended = self.producer.appended(partition).await?;
        self.appended.insert(partition, appended);
        Ok(appended)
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
