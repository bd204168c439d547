//! Opens partitions of topics, each with the consumers that run beside its leader.

use std::sync::Arc;

use tiebeam_kv::KvState;
use tiebeam_layout::Layout;
use tiebeam_log::{Group, GroupConfig};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::consumer::TopicPartition;
use tiebeam_topics::partition::Partition;

use super::Partitions;
use crate::catalog::{self, DeletedGroups, KnownTopics};
use crate::error::StartError;
use crate::topics::HostedPartition;

impl Partitions {
    /// Opens the topic partitions that the layout assigns to this node, and removes those of deleted topics. Returns
    /// whether all of that succeeded.
    pub(super) async fn open_topics(&mut self, layout: &Layout, known: KnownTopics, meta: &Group<KvState>) -> bool {
        let mut all_succeeded = self.remove_deleted(&known.deleted).await;
        for topic in known.topics {
            for (number, partition) in topic.partitions.iter().enumerate() {
                let PartitionMeta { group, replicas } = partition;
                let Some(config) = self.config(layout, *group, replicas, Partition::group_config()) else { continue };
                // Opening takes time. A deletion meanwhile has found no replica here, and doesn't wait for one to stop.
                if meta.read(catalog::deleted_groups).contains(*group) {
                    continue;
                }
                let number = u32::try_from(number).unwrap_or(u32::MAX);
                let name = TopicPartition { topic: Arc::from(topic.name.as_str()), partition: number };
                match self.open_topic(&name, partition, config).await {
                    Ok(()) => drop(self.open.insert(*group)),
                    Err(error) => {
                        tracing::error!(partition = %name, %error, "partition can't be opened, trying again");
                        all_succeeded = false;
                    }
                }
            }
        }
        all_succeeded
    }

    /// Removes the partitions of deleted topics with their records. Returns whether none is left.
    async fn remove_deleted(&mut self, deleted: &DeletedGroups) -> bool {
        self.handle.catalog.evict_deleted(deleted);
        let mut all_succeeded = true;
        for group in self.groups.stored().into_iter().filter(|group| deleted.contains(*group)) {
            self.status.remove_partition(group);
            self.handle.consumers.remove_partition(group).await;
            let removed = self.groups.remove(group).await;
            // Only now, because a deletion returns as soon as fetches no longer find the replica.
            self.fetch.remove(group);
            match removed {
                Ok(()) => {
                    tracing::info!(%group, "partition of a deleted topic removed");
                    self.open.remove(&group);
                }
                Err(error) => {
                    tracing::error!(%group, %error, "partition of a deleted topic can't be removed, trying again");
                    all_succeeded = false;
                }
            }
        }
        all_succeeded
    }

    async fn open_topic(
        &self,
        name: &TopicPartition,
        partition: &PartitionMeta,
        config: GroupConfig,
    ) -> Result<(), StartError> {
        let group = self.groups.open(partition.group, &partition.replicas, config, Partition::default).await?;
        self.fetch.insert(group.clone());
        let hosted = HostedPartition { name: name.clone(), group };
        self.status.add_partition(hosted.clone());
        self.handle.consumers.add_partition(hosted).await?;
        Ok(())
    }
}
