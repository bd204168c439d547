//! Opens and removes this node's replicas of partitions, as the layout and the catalog change.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use futures::{StreamExt, stream};
use tiebeam_actor::ChildError;
use tiebeam_kv::{KvState, Revision};
use tiebeam_layout::{FIRST_TOPIC_GROUP, Layout, LayoutManager, workflow_group};
use tiebeam_log::{Group, GroupConfig};
use tiebeam_resources::ResourceMonitor;
use tiebeam_subsystem::{ReplicaError, Replicas};
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::consumer::TopicPartition;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::partition::Partition;
use tiebeam_topics::settings::SharedSettings;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::error_chain;
use tracing::Instrument as _;

use crate::catalog::{self, Catalog, DeletedGroups};
use crate::consumers::Consumers;
use crate::directories::Directories;
use crate::hosted_partition::HostedPartition;
use crate::local_settings::LocalSettings;
use crate::memory::MemoryReplicas;
use crate::rooms::{RoomContext, Rooms};
use crate::volume::Volume;

/// The number of partitions that are removed at the same time, so that they share the syncs of the log.
const REMOVALS_MAX: usize = 32;

/// How often the catalog is read while this node's replica of it is catching up.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);

/// The pause before the latest layout is read again, while `meta` has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What a node needs to host partitions.
#[derive(Clone)]
pub(crate) struct Partitions {
    pub(crate) node: NodeId,
    pub(crate) layout: LayoutManager,
    pub(crate) replicas: Replicas,
    pub(crate) catalog: Catalog,
    pub(crate) consumers: Consumers,
    pub(crate) fetch: FetchServer,
    pub(crate) settings: LocalSettings,
    pub(crate) rooms: Rooms,
    pub(crate) resources: ResourceMonitor,
    pub(crate) directories: Directories,
    pub(crate) memory: MemoryReplicas,
}

/// Why a partition isn't hosted or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error("segments of {0} can't be opened")]
    Segments(TopicPartition, #[source] std::io::Error),
    #[error("segments of partitions that have moved can't be removed")]
    Moved(#[source] std::io::Error),
    #[error("consumer of {0} can't be started")]
    Consumer(TopicPartition, #[source] ChildError),
}

impl Partitions {
    /// Hosts the partitions that the layout assigns to this node. Returns only with an error, after it has dealt with
    /// all other partitions. Each step can be repeated, so a restart begins again from the first.
    pub(crate) async fn follow(self) -> Result<(), HostError> {
        let meta: Group<KvState> = self.replicas.wait_for(GroupId::META).await;
        drop(self.layout.changed_from(None).await);

        // A crash may have left the segments of a replica whose log was removed.
        let mut hosted = BTreeSet::new();
        let mut has_leftovers = true;
        let mut has_opened = false;
        loop {
            let is_current = meta.has_caught_up();
            let (mut known, revision) = meta.read(|state| {
                let known = catalog::topics(state);
                self.settings.update(state, &known.topics);
                (known, state.revision())
            });
            // All nodes open partitions in the order of their creation, because a new one waits for all its replicas.
            known.topics.sort_by_key(|topic| topic.partitions.first().map(|partition| partition.group));

            let removed = self.remove_deleted(&known.deleted).await;
            hosted.retain(|group| !known.deleted.contains(*group));
            let (layout, is_usable) = self.layout_for(&known.topics, has_opened).await;
            let opened = self.host_all((&layout, is_usable), &known.topics, &meta, revision, &mut hosted).await;
            let is_complete = self.remove_moved(&mut hosted, &mut has_leftovers).await;
            let is_complete = removed.and(opened).and(is_complete)? && is_usable;

            if !is_current {
                tiebeam_world::sleep(CATCH_UP_PAUSE).await;
                continue;
            }
            let is_unchanged = meta.read(|state| catalog::unchanged_until(state, revision)).is_some();
            if !has_opened && is_complete && is_unchanged && self.has_workflows(&layout).await {
                tracing::debug!(partitions = hosted.len(), "all partitions of this node are open");
                self.replicas.groups().finish_opening();
                has_opened = true;
            }

            let changed = async {
                select(pin!(self.layout.changed_from(Some(&layout))), pin!(catalog::until_changed(&meta, revision)))
                    .await;
            };
            if is_complete && has_opened {
                changed.await;
            } else {
                let _ = tiebeam_world::timeout(RETRY_PAUSE, changed).await;
            }
        }
    }

    /// Returns the layout by which to host `topics`, and whether it is new enough for all of them. It must be the
    /// latest one to found a partition, and at the start of a node that has no data.
    async fn layout_for(&self, topics: &[TopicMeta], has_opened: bool) -> (Arc<Layout>, bool) {
        let layout = self.layout.layout();
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let may_found =
            partitions.any(|partition| self.replicas.may_found(&layout, partition.group, &partition.replicas));
        if !may_found && (has_opened || !self.replicas.found_at_start().is_empty()) {
            return (layout, true);
        }

        match self.replicas.latest_layout(&self.layout).await {
            Some(latest) => (latest, true),
            None => {
                tracing::debug!("latest layout can't be read, so no partition is founded yet");
                (layout, false)
            }
        }
    }

    /// Returns whether the partitions of workflows that `layout` assigns to this node are open, or are so in a moment.
    async fn has_workflows(&self, layout: &Layout) -> bool {
        let opened = async {
            for group in (0..self.catalog.workflow_partitions).map(workflow_group) {
                if layout.replica_nodes(group, &[]).contains(&self.node) {
                    self.replicas.wait_until_open(group).await;
                }
            }
        };
        tiebeam_world::timeout(RETRY_PAUSE, opened).await.is_ok()
    }

    /// Removes the partitions that have moved to other nodes, with their records, and takes them out of `hosted`.
    /// `has_leftovers` tells whether there may be segments of such partitions. Returns false if it must be repeated.
    async fn remove_moved(&self, hosted: &mut BTreeSet<GroupId>, has_leftovers: &mut bool) -> Result<bool, HostError> {
        let release = |group: GroupId| async move {
            tracing::debug!(%group, "partition has moved to other nodes, releasing it");
            self.consumers.remove_partition(group).await;
            self.fetch.remove(group);
        };
        let moved = self.replicas.remove_moved(&self.layout, |group| group >= FIRST_TOPIC_GROUP, release).await?;
        let closed: BTreeSet<GroupId> = moved.closed.into_iter().collect();
        hosted.retain(|group| !closed.contains(group));

        *has_leftovers = (*has_leftovers || !closed.is_empty()) && self.layout.layout().has_assignments();
        if !*has_leftovers {
            return Ok(!moved.is_pending);
        }

        let latest = self.replicas.latest_layout(&self.layout).await;
        let stored = self.replicas.stored().await;
        *has_leftovers = latest.is_none();

        let directories = self.directories.clone();
        let node = self.node;
        let remove = move || {
            let has_moved = |group| latest.as_ref().is_some_and(|layout| layout.has_moved_off(group, node));
            directories.all().try_for_each(|store| {
                store.close(|group| closed.contains(&group));
                store.remove(|group| has_moved(group) && stored.binary_search(&group).is_err())
            })
        };
        tiebeam_world::blocking_io(remove).await.map_err(HostError::Moved)?;
        Ok(!moved.is_pending && !*has_leftovers)
    }

    /// Hosts the assigned partitions that aren't in `hosted`, and adds them to it. Returns the first error. Ends
    /// early if the catalog has changed since `revision`. Founds none unless the layout `is_usable` for that.
    async fn host_all(
        &self,
        (layout, is_usable): (&Layout, bool),
        topics: &[TopicMeta],
        meta: &Group<KvState>,
        mut revision: Revision,
        hosted: &mut BTreeSet<GroupId>,
    ) -> Result<(), HostError> {
        let mut result = Ok(());
        for topic in topics {
            for (number, partition) in (0..).zip(&topic.partitions) {
                let PartitionMeta { group, replicas } = partition;
                if hosted.contains(group) || (!is_usable && self.replicas.may_found(layout, *group, replicas)) {
                    continue;
                }
                let Some(config) = self.replicas.assigned(layout, *group, replicas, Partition::group_config()) else {
                    continue;
                };

                // Opening takes time. A deletion meanwhile has found no replica here and doesn't wait for one to stop,
                // or it waits for those that are open.
                match meta.read(|state| catalog::unchanged_until(state, revision)) {
                    Some(now) => revision = now,
                    None => {
                        tracing::debug!(%group, "topics have changed while partitions were opened, beginning again");
                        return result;
                    }
                }

                let name = TopicPartition { topic: Arc::from(topic.name.as_str()), partition: number };
                let partition = PartitionMeta { group: *group, replicas: Replicas::members(layout, *group, replicas) };
                let span = tracing::debug_span!("partition", topic = topic.name, partition = number);
                match self.host(name, &partition, config, self.settings.of(topic)).instrument(span).await {
                    Ok(()) => {
                        tracing::debug!(topic = topic.name, partition = number, %group, "partition is hosted");
                        hosted.insert(*group);
                    }
                    Err(error) => {
                        tracing::debug!(topic = topic.name, error = error_chain(&error), "partition can't be hosted");
                        result = result.and(Err(error));
                    }
                }
            }
        }
        result
    }

    async fn host(
        &self,
        name: TopicPartition,
        partition: &PartitionMeta,
        mut config: GroupConfig,
        settings: SharedSettings,
    ) -> Result<(), HostError> {
        let volume = Volume::of(&settings.get());
        let label = format!("{}/{}", name.topic, name.partition);
        let group = match self.replicas.get(partition.group) {
            Some(group) => group,
            None => {
                let state = self.open_segments(&name, partition.group, settings).await;
                let state = state.map_err(|error| HostError::Segments(name.clone(), error))?;
                let context =
                    RoomContext { node: self.node, layout: self.layout.clone(), resources: self.resources.clone() };
                let state = state.with_room(self.rooms.of(partition, volume.clone(), context));

                if volume == Volume::Memory {
                    let memory = Arc::clone(&self.directories.memory);
                    let prepared = MemoryReplicas::prepare(&self.replicas, partition.group, config, memory).await;
                    config = prepared.map_err(|error| HostError::Segments(name.clone(), error))?;
                }
                let members = partition.replicas.clone();
                self.replicas.open_with(label, partition.group, members, config, move || state.clone()).await?
            }
        };

        if volume == Volume::Memory {
            self.memory.watch(&self.replicas, Arc::clone(&name.topic), partition.group);
        }
        self.fetch.insert(group.clone());
        let started = self.consumers.add_partition(HostedPartition { name: name.clone(), group }).await;
        started.map_err(|error| HostError::Consumer(name, error))
    }

    /// Returns the empty state of a replica that isn't open.
    async fn open_segments(
        &self,
        name: &TopicPartition,
        group: GroupId,
        settings: SharedSettings,
    ) -> std::io::Result<Partition> {
        let store = self.directories.find(&Volume::of(&settings.get()))?.clone();
        let name = name.clone();
        let has_log = self.replicas.had_log(group);
        let open = move || {
            if !has_log {
                store.set_aside(&name, group)?;
            }
            store.open(&name, group, settings)
        };
        tiebeam_world::blocking_io(open).await
    }

    /// Removes the partitions of deleted topics with their records. Returns the first error.
    async fn remove_deleted(&self, deleted: &DeletedGroups) -> Result<(), HostError> {
        self.catalog.evict_deleted(deleted);
        // If this process was killed during a removal, only the fetch server still has the partition.
        let mut groups: BTreeSet<GroupId> = self.replicas.stored().await.into_iter().collect();
        groups.extend(self.fetch.groups().iter().map(Group::id));
        groups.retain(|group| deleted.contains(*group));
        let removals = stream::iter(groups).map(|group| self.remove(group)).buffer_unordered(REMOVALS_MAX);
        removals.fold(Ok(()), |first, next| std::future::ready(first.and(next))).await
    }

    async fn remove(&self, group: GroupId) -> Result<(), HostError> {
        self.consumers.remove_partition(group).await;
        let removed = self.replicas.remove(group).await;
        // Only now, because a deletion returns as soon as fetches no longer find the replica.
        self.fetch.remove(group);
        removed?;
        tracing::info!(%group, "partition of a deleted topic removed");
        Ok(())
    }
}
