//! Computes lags from the statuses of the nodes.

use std::collections::BTreeMap;

use tiebeam_api::PartitionStatus;
use tiebeam_subsystem::ClusterState;

/// The offsets that the leaders of all partitions have reported. Checks use them, since a query wakes its partition.
#[derive(Debug)]
pub struct ReportedOffsets<'a> {
    topics: BTreeMap<&'a str, Vec<&'a PartitionStatus>>,
    /// One offline partition of each topic that has any.
    offline: BTreeMap<&'a str, u32>,
}

/// A lag is unknown, because a partition has lost its majority.
#[derive(Debug, thiserror::Error)]
#[error("partition {partition} of {topic} is offline")]
pub struct OfflinePartition {
    topic: String,
    partition: u32,
}

impl<'a> ReportedOffsets<'a> {
    /// Sorts the partitions in `state` by topic.
    #[must_use]
    pub fn new(state: &'a ClusterState) -> Self {
        let mut topics: BTreeMap<&str, Vec<&PartitionStatus>> = BTreeMap::new();
        for partition in state.view.partitions() {
            topics.entry(&partition.topic).or_default().push(partition);
        }
        let offline = state.health.groups.iter().filter(|group| group.has_lost_majority());
        Self { topics, offline: offline.filter_map(|group| group.topic.as_deref().zip(group.partition)).collect() }
    }

    /// Returns whether a partition of `topic` is reported.
    #[must_use]
    pub fn contains(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Returns the number of records behind the offsets of `consumer`. A partition that is electing a leader is left
    /// out.
    ///
    /// # Errors
    /// [`OfflinePartition`].
    pub fn lag(&self, topic: &str, consumer: &str) -> Result<u64, OfflinePartition> {
        if let Some(partition) = self.offline.get(topic) {
            return Err(OfflinePartition { topic: topic.to_owned(), partition: *partition });
        }
        let partitions = self.topics.get(topic).into_iter().flatten();
        Ok(partitions.map(|partition| partition.end_offset.saturating_sub(position(partition, consumer))).sum())
    }
}

/// Returns the first kept offset that `consumer` hasn't finished.
pub(super) fn position(partition: &PartitionStatus, consumer: &str) -> u64 {
    committed(partition, consumer).unwrap_or(0).max(partition.start_offset)
}

pub(super) fn committed(partition: &PartitionStatus, consumer: &str) -> Option<u64> {
    let found = partition.consumers.binary_search_by_key(&consumer, |known| known.name.as_str());
    found.ok().map(|at| partition.consumers[at].offset)
}
