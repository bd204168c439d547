//! Deletes groups that have had no members and no commits for the retention of offsets.
//!
//! A sweep marks each group without members as [`Idle`], and a member or a commit removes the mark. So commits need no
//! write of their own to keep a group. Groups that Kafka's clients have never used have no keys, and never expire.
//! If Tiebeam's own consumers or tools take a group over, only its keys are deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::Group;
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_wire::checksum;

use super::offset_metadata;
use crate::broker::Broker;
use crate::coordinator::store::Idle;
use crate::internal::check_group_not_internal;

/// The longest time between two sweeps; Kafka's default of `offsets.retention.check.interval.ms`.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_mins(10);

/// A short retention is checked this many times.
const SWEEPS_PER_RETENTION: u32 = 10;

/// The state of a group in the partitions.
#[derive(Debug, Default)]
struct Progress {
    offsets: Vec<(PartitionMeta, Offset)>,
    topics: BTreeSet<String>,
}

impl Progress {
    fn checksum(&self) -> u32 {
        let numbers = self.offsets.iter().flat_map(|(partition, offset)| [partition.group.0, offset.get()]);
        numbers.fold(0, |crc, number: u64| checksum::extend(crc, &number.to_be_bytes()))
    }
}

/// Sweeps the groups that this broker coordinates. Never returns.
pub(crate) async fn expire_groups(broker: Arc<Broker>) {
    loop {
        tiebeam_world::sleep(broker.sweep_interval()).await;
        // A wrong clock would delete offsets early.
        if let Some(now_ms) = broker.clock.verified_now_ms().filter(|_| broker.stores_groups())
            && let Err(code) = broker.sweep(now_ms).await
        {
            tracing::debug!(%code, "idle groups of Kafka's clients can't be checked, trying again later");
        }
    }
}

impl Broker {
    fn sweep_interval(&self) -> Duration {
        SWEEP_INTERVAL_MAX.min(self.config.groups.offsets_retention / SWEEPS_PER_RETENTION)
    }

    async fn sweep(&self, now_ms: i64) -> Result<(), ResponseError> {
        let mut heads = self.stored_groups().await?;
        for (name, _) in heads.extract_if(.., |(_, head)| head.has_members).collect::<Vec<_>>() {
            // If the members have died with the last coordinator, no request would ever let their sessions expire.
            self.load_group(&name).await?;
        }
        if heads.is_empty() {
            return Ok(());
        }

        let mut all = self.progress_of_groups().await.ok_or(ResponseError::CoordinatorLoadInProgress)?;
        for (name, head) in heads {
            let progress = all.remove(&name).unwrap_or_default();
            if let Err(code) = self.sweep_group(&name, head.idle, &progress, now_ms).await {
                tracing::debug!(group = name, %code, "idle group of Kafka's clients is checked again later");
            }
        }
        Ok(())
    }

    /// Marks a group as idle, or expires it if its offsets have stayed as at `mark` for their retention.
    async fn sweep_group(
        &self,
        name: &str,
        mark: Option<Idle>,
        progress: &Progress,
        now_ms: i64,
    ) -> Result<(), ResponseError> {
        let seen = Idle { since_ms: now_ms, offsets: progress.offsets.len(), checksum: progress.checksum() };
        let Some(idle) = mark else { return self.mark_idle(name, None, seen).await };

        let age = Duration::from_millis(u64::try_from(now_ms.saturating_sub(idle.since_ms)).unwrap_or(0));
        // A commit or a transaction that was accepted before the mark may still change the offsets.
        let is_recent = age < 2 * self.sweep_interval();
        let is_over = age >= self.config.groups.offsets_retention || progress.offsets.is_empty();
        let is_unchanged = seen.checksum == idle.checksum;
        if is_unchanged {
            return if is_over && !is_recent { self.expire(name, idle, progress).await } else { Ok(()) };
        }

        // Offsets also vanish with their topic.
        if is_recent || seen.offsets < idle.offsets {
            return self.mark_idle(name, mark, Idle { since_ms: idle.since_ms, ..seen }).await;
        }

        // Tiebeam's own consumers or tools have taken the group over, so its offsets stay.
        self.expire(name, idle, &Progress::default()).await
    }

    /// Returns the topics in which a group has offsets. Fails unless all partitions answer.
    pub(crate) async fn topics_with_offsets(&self, name: &str) -> Result<BTreeSet<String>, ResponseError> {
        let mut groups = self.progress_of_groups().await.ok_or(ResponseError::CoordinatorNotAvailable)?;
        Ok(groups.remove(name).unwrap_or_default().topics)
    }

    /// Returns `None` unless all partitions answer.
    async fn progress_of_groups(&self) -> Option<BTreeMap<String, Progress>> {
        let mut groups: BTreeMap<String, Progress> = BTreeMap::new();
        for topic in self.topics.admin().list().await.ok()? {
            let extents = topic
                .partitions
                .iter()
                .map(|partition| self.topics.unless_offline(partition, self.topics.extent(partition)));
            let extents = join_all(extents).await;
            for (partition, extent) in topic.partitions.iter().zip(extents) {
                for (group, offset) in extent?.ok()?.consumers {
                    let progress = groups.entry(group).or_default();
                    progress.offsets.push((partition.clone(), offset));
                    progress.topics.insert(topic.name.clone());
                }
            }
        }
        Some(groups)
    }

    /// Marks a group as `idle`, unless a client has used it since it was seen with the mark `before`.
    async fn mark_idle(&self, name: &str, before: Option<Idle>, idle: Idle) -> Result<(), ResponseError> {
        let hosted = self.load_group(name).await?;
        if hosted.exists() && hosted.idle() == before && hosted.view(Group::is_unused)? {
            tracing::debug!(group = name, since_ms = idle.since_ms, "group has no members, and is marked as idle");
            hosted.set_idle(Some(idle));
        }
        self.store_group(&hosted).await
    }

    /// Deletes the keys of a group and the offsets in `progress`, unless a client has used it since it was `idle`.
    async fn expire(&self, name: &str, idle: Idle, progress: &Progress) -> Result<(), ResponseError> {
        let hosted = self.load_group(name).await?;
        let delete_offsets = async {
            if hosted.idle() != Some(idle) {
                return Err(ResponseError::NonEmptyGroup);
            }
            self.delete_expired(name, progress).await
        };
        self.delete_stored_group(&hosted, Box::pin(delete_offsets)).await
    }

    async fn delete_expired(&self, name: &str, progress: &Progress) -> Result<(), ResponseError> {
        // Earlier releases let clients commit for the groups of routes and bridges.
        if check_group_not_internal(name).is_err() {
            return Ok(());
        }
        for topic in &progress.topics {
            if self.has_announced_members(topic, name).await? {
                return Ok(());
            }
        }

        try_join_all(progress.offsets.iter().map(|(partition, _)| self.delete_offset(name, partition))).await?;
        offset_metadata::delete_all(&self.kv, name).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        tracing::info!(group = name, offsets = progress.offsets.len(), "idle group of Kafka's clients has expired");
        Ok(())
    }
}
