//! The epochs of leaders (KIP-320), by which clients notice outdated metadata. An epoch is a term of Raft.
//!
//! Kafka's consumers also use epochs to notice that a new leader has lost records which they have read. Here a consumer
//! reads only committed records, which every later leader has, so it never finds such a loss.

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::{Offset, ReplicaSet};

use crate::broker::Broker;

/// Stands for an epoch that is unknown.
pub(crate) const NO_EPOCH: i32 = -1;

/// Returns the epoch of the last known leader of `replicas`.
pub(crate) fn epoch_of(replicas: &ReplicaSet) -> i32 {
    epoch_of_term(replicas.term)
}

fn epoch_of_term(term: Option<u64>) -> i32 {
    term.map_or(NO_EPOCH, |term| i32::try_from(term).unwrap_or(i32::MAX))
}

impl Broker {
    /// Returns the epoch of the leader of `partition`, as this broker's metadata has it.
    async fn leader_epoch(&self, partition: &PartitionMeta) -> i32 {
        self.topics.replica_sets().await.get(&partition.group).map_or(NO_EPOCH, epoch_of)
    }

    /// Returns the epoch of the leader that appended `offset`. With `is_end`, the present leader may be a later one.
    pub(crate) async fn leader_epoch_at(
        &self,
        partition: &PartitionMeta,
        offset: Offset,
        is_end: bool,
    ) -> Result<i32, ResponseError> {
        let epochs = self.topics.leader_epochs(partition).await.map_err(|_| ResponseError::NotLeaderOrFollower)?;
        let epoch = epoch_of_term(epochs.at(offset));
        Ok(if is_end { epoch.max(self.leader_epoch(partition).await) } else { epoch })
    }

    /// Refuses a client that knows only an earlier leader of `partition`, so that it renews its metadata.
    ///
    /// Unlike Kafka, this accepts a later epoch: the answer comes from the present leader, whichever this broker knows.
    pub(crate) async fn check_leader_epoch(&self, partition: &PartitionMeta, known: i32) -> Result<(), ResponseError> {
        if known > NO_EPOCH && known < self.leader_epoch(partition).await {
            Err(ResponseError::FencedLeaderEpoch)
        } else {
            Ok(())
        }
    }

    /// Answers where the records of an epoch end.
    pub(crate) async fn leader_epochs(&self, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.into_iter().map(async |topic: OffsetForLeaderTopic| {
            let OffsetForLeaderTopic { topic, partitions, .. } = topic;
            let partitions = partitions.into_iter().map(async |asked: OffsetForLeaderPartition| {
                let answer = EpochEndOffset::default().with_partition(asked.partition);
                match self.end_of_epoch(&topic, &asked).await {
                    Ok((epoch, end)) => answer.with_leader_epoch(epoch).with_end_offset(end),
                    Err(code) => answer.with_error_code(code.code()),
                }
            });
            let partitions = join_all(partitions).await;
            OffsetForLeaderTopicResult::default().with_topic(topic).with_partitions(partitions)
        });
        OffsetForLeaderEpochResponse::default().with_topics(join_all(topics).await)
    }

    /// Returns the last epoch up to the one that was asked for, and the offset after its records.
    async fn end_of_epoch(&self, topic: &str, asked: &OffsetForLeaderPartition) -> Result<(i32, i64), ResponseError> {
        let partition = self.partition(topic, asked.partition).await?;
        self.check_leader_epoch(&partition, asked.current_leader_epoch).await?;
        let Ok(epoch) = u64::try_from(asked.leader_epoch) else { return Ok((NO_EPOCH, -1)) };
        let find = async {
            // The end comes first, so that it includes no record of a leader that is elected meanwhile.
            let end = self.topics.watermarks(&partition).await.ok()?.end;
            Some((end, self.topics.leader_epochs(&partition).await.ok()?))
        };
        let found = self.topics.unless_offline(&partition, find).await.flatten();
        let (end, epochs) = found.ok_or(ResponseError::NotLeaderOrFollower)?;
        let latest = epoch_of_term(epochs.at(end)).max(self.leader_epoch(&partition).await);
        // Such an epoch is one of an earlier topic with this name. The client's metadata may be newer than the
        // broker's.
        if asked.leader_epoch > latest.max(asked.current_leader_epoch) {
            return Ok((NO_EPOCH, -1));
        }
        let (epoch, end) = epochs.end_of(epoch).unwrap_or((epoch, end));
        Ok((epoch_of_term(Some(epoch)), end.get() as i64))
    }
}
