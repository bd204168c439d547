//! Finds the first and the last offset of a partition, or the offset at a time.

use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::Isolation;

use crate::broker::Broker;
use crate::leader_epochs::NO_EPOCH;

/// Special times in requests, for the end and the beginning of a partition.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;

/// The first record on the brokers' disks, and the last one in tiered storage (KIP-405, KIP-1005). All records are on
/// the disks.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// From this version on, an answer has leader epochs.
const WITH_EPOCHS: i16 = 4;

/// How long this node may take to learn the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Converts the isolation level of a request.
pub(crate) const fn isolation_of(level: i8) -> Isolation {
    if level == 0 { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
}

impl Broker {
    pub(crate) async fn list_offsets(&self, request: ListOffsetsRequest, version: i16) -> ListOffsetsResponse {
        let isolation = isolation_of(request.isolation_level);
        let topics = request.topics.into_iter().map(async |topic: ListOffsetsTopic| {
            let ListOffsetsTopic { name, partitions, .. } = topic;
            let partitions = partitions.into_iter().map(async |asked: ListOffsetsPartition| {
                let answer = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                let found = async {
                    let partition = self.partition(&name, asked.partition_index).await?;
                    self.check_leader_epoch(&partition, asked.current_leader_epoch).await?;
                    let found = self.offset_at(&name, &partition, asked.timestamp, isolation).await?;
                    let Some((offset, timestamp)) = found else { return Ok((-1, -1, NO_EPOCH)) };

                    let epoch = if version >= WITH_EPOCHS {
                        self.leader_epoch_at(&partition, offset, asked.timestamp == LATEST).await?
                    } else {
                        NO_EPOCH
                    };
                    Ok::<_, ResponseError>((offset.get() as i64, timestamp, epoch))
                };

                match found.await {
                    Ok((offset, timestamp, epoch)) => {
                        answer.with_offset(offset).with_timestamp(timestamp).with_leader_epoch(epoch)
                    }
                    Err(code) => answer.with_error_code(code.code()).with_offset(-1).with_timestamp(-1),
                }
            });

            let partitions = join_all(partitions).await;
            ListOffsetsTopicResponse::default().with_name(name).with_partitions(partitions)
        });
        ListOffsetsResponse::default().with_topics(join_all(topics).await)
    }

    /// Returns an offset and the time of its record, which is -1 if it was not asked for by time.
    async fn offset_at(
        &self,
        topic: &str,
        partition: &PartitionMeta,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<(Offset, i64)>, ResponseError> {
        if self.topics.is_offline(partition).await {
            return Err(ResponseError::NotLeaderOrFollower);
        }

        let unavailable = |reason| {
            tracing::debug!(topic, reason, "offsets of a partition can't be read for a Kafka client");
            ResponseError::NotLeaderOrFollower
        };

        let watermarks = || self.topics.watermarks(partition);
        let found = match timestamp {
            LATEST => watermarks().await.map(|known| Some((known.limit(isolation), -1))),
            EARLIEST | EARLIEST_LOCAL => watermarks().await.map(|known| Some((known.start, -1))),
            MAX_TIMESTAMP => self.topics.offset_of_max_timestamp(partition).await,
            LATEST_TIERED => Ok(None),
            0.. if self.is_upgraded(VERSION_TIMEOUT).await? => {
                self.topics.log_offset_at(partition, timestamp, isolation).await
            }
            0.. => self.topics.offset_at(partition, timestamp).await,
            _ => return Err(ResponseError::InvalidRequest),
        };
        found.map_err(unavailable)
    }
}
