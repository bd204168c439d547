//! Lets the listener for Kafka's clients show and change where replicas are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_layout::{ChangeError, Layout, LayoutManager};
use tiebeam_topics::catalog::{Mode, NewTopic, PartitionMeta, TopicEntry, TopicError, TopicMeta};
use tiebeam_topics::kafka::{AssignError, Assignment, LogDir, ReplicaAdmin};
use tiebeam_topics::partition::Partition;
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::{GroupId, NodeId};

use crate::catalog::{CreateTopicError, Creation, Pin, Update, preferred_first};
use crate::directories::Directories;
use crate::hosted_partition::HostedPartition;
use crate::node_topics::NodeTopics;
use crate::volume::Volume;

pub(crate) struct KafkaReplicas {
    pub(crate) node: NodeTopics,
    pub(crate) layout: LayoutManager,
    /// `None` on an edge.
    pub(crate) directories: Option<Directories>,
}

impl ReplicaAdmin for KafkaReplicas {
    fn create_topic<'a>(
        &'a self,
        topic: NewTopic,
        settings: SettingChanges,
        chosen: &'a [Vec<NodeId>],
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, AssignError>> {
        let created = self.node.catalog().create_entry(topic, settings, Creation::Exclusive(chosen), mode);
        async move { created.await.map_err(refused) }.boxed()
    }

    fn add_partitions<'a>(
        &'a self,
        topic: &'a str,
        partitions: u32,
        chosen: &'a [Vec<NodeId>],
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, AssignError>> {
        let update = Update { partitions: Some(partitions), chosen: chosen.to_vec(), ..Update::default() };
        async move { Ok(self.node.catalog().update_entry(topic, update, mode).await.map_err(refused)?.0) }.boxed()
    }

    fn assignments<'a>(
        &'a self,
        topics: &'a [TopicMeta],
    ) -> BoxFuture<'a, Result<BTreeMap<GroupId, Assignment>, TopicError>> {
        Box::pin(async move {
            let stored = self.node.catalog().read_replication().await?;
            let layout = self.layout.latest().await.map_err(unchanged)?;
            let mut all = BTreeMap::new();
            for topic in topics {
                let pins = stored.of(&layout, topic).pins;
                let partitions = topic.partitions.iter().enumerate();
                all.extend(partitions.map(|(number, meta)| (meta.group, assignment(&layout, meta, pins.get(number)))));
            }
            Ok(all)
        })
    }

    fn reassign<'a>(
        &'a self,
        topic: &'a str,
        changes: Vec<(GroupId, Assignment)>,
    ) -> BoxFuture<'a, Result<Vec<Result<(), String>>, TopicError>> {
        let pin = |Assignment { nodes, moves_from }| Pin { nodes, previous: moves_from.unwrap_or_default() };
        let pins: Vec<_> = changes.into_iter().map(|(group, assignment)| (group, pin(assignment))).collect();
        Box::pin(async move {
            let results = self.node.catalog().pin(topic, &pins).await?;
            Ok(results.into_iter().map(|result| result.map_err(|error| error.to_string())).collect())
        })
    }

    fn elect<'a>(
        &'a self,
        wanted: &'a [(GroupId, NodeId)],
    ) -> BoxFuture<'a, Result<Vec<[Option<NodeId>; 2]>, TopicError>> {
        async move { self.layout.elect(wanted).await.map_err(unchanged) }.boxed()
    }

    fn log_dirs(&self) -> BoxFuture<'_, Vec<LogDir>> {
        let directories = self.directories.clone();
        let held = self.node.consumers.partitions();
        let measure = move || directories.map(|directories| log_dirs(&directories, &held)).unwrap_or_default();
        async move { tiebeam_world::blocking(measure).await.unwrap_or_default() }.boxed()
    }
}

/// Returns where `partition` is to be: where its `pin` says while that is in force, else where the controller puts it.
fn assignment(layout: &Layout, partition: &PartitionMeta, pin: Option<&Pin>) -> Assignment {
    let nodes = layout.replica_nodes(partition.group, &partition.replicas);
    let origin = layout.origin(partition.group);
    let Some(pin) = pin.filter(|pin| layout.honors(&pin.nodes)) else {
        let ordered = |nodes: &[NodeId]| preferred_first(nodes.to_vec(), partition.group, pin);
        return Assignment { nodes: ordered(&nodes), moves_from: origin.map(ordered) };
    };
    let are_same = |a: &[NodeId], b: &[NodeId]| BTreeSet::from_iter(a) == BTreeSet::from_iter(b);
    let has_arrived = origin.is_none() && are_same(&nodes, &pin.nodes);
    let is_moving = !has_arrived && !pin.previous.is_empty() && !are_same(&pin.previous, &pin.nodes);
    Assignment { nodes: pin.nodes.clone(), moves_from: is_moving.then(|| pin.previous.clone()) }
}

/// Describes `directories` with the partitions that are `held` in them. Blocks.
fn log_dirs(directories: &Directories, held: &[HostedPartition]) -> Vec<LogDir> {
    let spaces: BTreeMap<_, _> = directories.spaces().collect();
    let empty = |(volume, path): (Volume, String)| {
        let total_and_usable_bytes = spaces.get(&volume).map(|space| (space.total_bytes, space.spare_bytes()));
        (volume, LogDir { path, total_and_usable_bytes, replicas: BTreeMap::new() })
    };
    let mut dirs: BTreeMap<Volume, LogDir> = directories.paths().map(empty).collect();
    // The newest records are still in the node's log, and deleted ones may still be in a segment.
    let locate =
        |state: &Partition| (Volume::of(&state.settings().get()), state.segment_bytes().max(state.extent().bytes));
    for HostedPartition { name, group } in held {
        let (volume, bytes) = group.read(locate);
        let Some(dir) = dirs.get_mut(&volume) else { continue };
        dir.replicas.entry(name.topic.to_string()).or_default().insert(name.partition, bytes);
    }
    // Tools add up the directories as a broker's disks.
    dirs.retain(|volume, dir| *volume != Volume::Memory || !dir.replicas.is_empty());
    dirs.into_values().collect()
}

fn refused(error: CreateTopicError) -> AssignError {
    match error {
        CreateTopicError::Assignment(reason) => AssignError::Nodes(reason),
        error => AssignError::Topic(error.into()),
    }
}

fn unchanged(error: ChangeError) -> TopicError {
    match error {
        ChangeError::Upgrade(needed) => TopicError::Invalid(needed.to_string()),
        error => TopicError::Unavailable(Box::new(error)),
    }
}
