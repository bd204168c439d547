use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use tiebeam_wire::NodeId;

use super::Topics;
use super::offline::OFFLINE;
use crate::catalog::{PartitionMeta, TopicError};
use crate::partition::{Extent, Query, QueryReply};

/// How long a partition may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic with the status of its partitions.
#[derive(Clone, Debug)]
pub struct TopicStatus {
    /// The name of the topic that was described.
    pub topic: String,
    /// Its partitions in order of number.
    pub partitions: Vec<PartitionStatus>,
}

/// The status of a partition, as its leader reports it.
#[derive(Clone, Debug)]
pub struct PartitionStatus {
    /// The nodes that hold a replica.
    pub replicas: Vec<NodeId>,
    /// The leader, as far as it is known.
    pub leader: Option<NodeId>,
    /// The range of its records, or why the leader didn't report it.
    pub extent: Result<Extent, String>,
}

impl Topics {
    /// Returns the number of records that `consumer` hasn't finished; none if the topic doesn't exist.
    ///
    /// # Errors
    /// A human-readable message, if the catalog or a partition doesn't answer.
    #[doc(hidden)]
    pub async fn backlog(&self, topic: &str, consumer: &str) -> Result<Option<u64>, String> {
        let meta = match self.find(topic).await {
            Err(TopicError::NotFound(_)) => return Ok(None),
            meta => meta.map_err(|error| tiebeam_world::error_chain(&error))?,
        };
        let lags = meta.partitions.iter().enumerate().map(|(number, partition)| async move {
            let unavailable = |reason| format!("partition {number} of {topic} doesn't answer: {reason}");
            let extent = self.extent_unless_offline(partition).await.map_err(unavailable)?;
            Ok::<_, String>(self.lags(partition, &extent).await.of(consumer))
        });
        let lags: Vec<_> = lags.collect();
        join_all(lags).await.into_iter().sum::<Result<u64, _>>().map(Some)
    }

    /// Asks the leader of each partition for its status. Takes 5 s at most, and doesn't wait for an offline one.
    ///
    /// # Errors
    /// [`TopicError`] if the topic can't be found. A partition that doesn't answer is part of the answer.
    pub fn status<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<TopicStatus, TopicError>> {
        Box::pin(async move {
            let meta = self.find(topic).await?;
            let partitions = join_all(meta.partitions.iter().map(|partition| self.partition_status(partition))).await;
            Ok(TopicStatus { topic: meta.name, partitions })
        })
    }

    async fn partition_status(&self, partition: &PartitionMeta) -> PartitionStatus {
        let extent = self.extent_unless_offline(partition).await;
        let route = partition.route();
        let leader = self.inner.client.leader_hint(route.group);
        PartitionStatus { replicas: self.inner.client.replicas(&route), leader, extent }
    }

    /// As [`Topics::extent`], but fails as soon as the partition is known to be offline.
    pub(super) async fn extent_unless_offline(&self, partition: &PartitionMeta) -> Result<Extent, String> {
        self.unless_offline(partition, self.extent(partition)).await.unwrap_or_else(|| Err(OFFLINE.to_owned()))
    }

    /// Asks the leader of a partition for the range of its records. The answer includes every record that was
    /// acknowledged before.
    ///
    /// # Errors
    /// A human-readable message, if the leader gives no answer within 5 s.
    #[doc(hidden)]
    pub async fn extent(&self, partition: &PartitionMeta) -> Result<Extent, String> {
        let answer = self.inner.client.query(&partition.route(), &Query::Extent.encode(), STATUS_TIMEOUT).await;
        match QueryReply::decode(&answer.map_err(|error| error.to_string())?) {
            Ok(QueryReply::Extent(extent)) => Ok(extent),
            Ok(other) => Err(format!("partition answered {other:?}, not its extent")),
            Err(error) => Err(format!("answer can't be decoded, perhaps of another version: {error}")),
        }
    }
}
