//! Decides how many replicas a topic has, and where those of new partitions go.
//!
//! The entry of a topic names the nodes on which its partitions were created. The number that it is to have is under
//! `groups/replicas/NAME`, in decimal digits, from cluster version 3 on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_kv::{KvState, Op, Pair};
use tiebeam_layout::{FIRST_TOPIC_GROUP, GroupSpec, Layout, place_groups};
use tiebeam_topics::catalog::{PartitionMeta, TopicEntry, TopicMeta};
use tiebeam_topics::delay::target_of;
use tiebeam_topics::fetch::replica_end;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

use super::counts::ReplicaCounts;
use super::pins::{Pin, Pins, REPLICAS};
use super::{Catalog, CreateTopicError, DIRECTORIES, PREFIX};

/// The number of replicas of a topic by default. It is the least that survives the loss of one.
pub(super) const REPLICAS_DEFAULT: usize = 3;

/// How long a client waits for a node to name the cluster's version.
pub(super) const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a creation waits for cores that it needs. This node may only be connecting to them.
const CORES_TIMEOUT: Duration = Duration::from_secs(1);
const CORES_PAUSE: Duration = Duration::from_millis(50);

/// How many replicas the partitions of a topic are to have, and where.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// The number for those that aren't pinned, if there are enough cores.
    wanted: usize,
    pub(crate) pins: Pins,
}

/// The keys from which the [`Replication`] of all topics follows.
pub(crate) struct ReplicationKeys(BTreeMap<String, Pair>);

impl Replication {
    /// Reads that of `topic` from a replica of the key store.
    pub(crate) fn read(keys: &KvState, layout: &Layout, topic: &TopicMeta) -> Self {
        Self::read_by(|key| keys.get(key), layout, topic)
    }

    fn read_by(get: impl Fn(&str) -> Option<Pair>, layout: &Layout, topic: &TopicMeta) -> Self {
        let stored = |topic: &str| get(&replicas_key(topic));
        // Delayed records are as safe as their topic.
        let wanted = wanted(layout, target_of(&topic.name).and_then(stored).or_else(|| stored(&topic.name)), topic);
        Self { wanted, pins: Pins::decode(get(&Pins::key(&topic.name))) }
    }

    /// Returns how many replicas `partition` is to have if there are enough cores.
    pub(crate) fn wanted(&self, partition: usize) -> usize {
        self.pins.get(partition).map_or(self.wanted, |pin| pin.nodes.len())
    }
}

impl ReplicationKeys {
    pub(crate) fn of(&self, layout: &Layout, topic: &TopicMeta) -> Replication {
        Replication::read_by(|key| self.0.get(key).cloned(), layout, topic)
    }
}

impl Catalog {
    /// Reads the replication of all topics at once. Reflects every change that was acknowledged before.
    pub(crate) async fn read_replication(&self) -> Result<ReplicationKeys, CreateTopicError> {
        Ok(ReplicationKeys(self.kv.list(REPLICAS).await?.into_iter().map(|pair| (pair.key.clone(), pair)).collect()))
    }

    /// As [`Catalog::read_replication`], for a node that has no replica of the key store. Returns none if no controller
    /// adds replicas.
    pub(crate) async fn read_wanted(&self) -> Option<ReplicationKeys> {
        self.cluster_version().await.ok().filter(|version| *version >= ClusterVersion::V3)?;
        self.read_replication().await.ok()
    }

    /// Returns the number of replicas to ask for so that a new topic is like `topic`; `None` for the default.
    pub(super) async fn asked_replicas(&self, topic: &str) -> Result<Option<usize>, CreateTopicError> {
        let meta = &self.read_existing(topic).await?.entry.meta;
        let layout = self.layout().await?;
        let wanted = self.wanted_replicas(&layout, meta).await?;
        Ok((wanted != REPLICAS_DEFAULT).then(|| wanted.min(layout.cores.len())))
    }

    /// Returns how many replicas `topic` is to have if there are enough cores.
    pub(super) async fn wanted_replicas(&self, layout: &Layout, topic: &TopicMeta) -> Result<usize, CreateTopicError> {
        if self.cluster_version().await? < ClusterVersion::V3 {
            return Ok(founders(topic).len());
        }
        Ok(wanted(layout, self.kv.get(&replicas_key(&topic.name)).await?, topic))
    }

    pub(super) async fn cluster_version(&self) -> Result<ClusterVersion, CreateTopicError> {
        self.client.cluster_version(VERSION_TIMEOUT).await.map_err(CreateTopicError::Version)
    }

    /// Returns `topic` with the nodes that hold its partitions now, as far as this node knows.
    pub(super) fn located(&self, mut topic: TopicMeta) -> TopicMeta {
        let Some(layout) = self.layout.as_ref().map(tiebeam_layout::LayoutManager::layout) else { return topic };
        for partition in topic.partitions.iter_mut().filter(|partition| layout.is_assigned(partition.group)) {
            partition.replicas = layout.replica_nodes(partition.group, &[]);
        }
        topic
    }

    /// Chooses `count` nodes for each of the new partitions `groups` of `entry`. While cores are down it chooses fewer,
    /// but at least a majority of `count`; the controller adds the others later.
    pub(super) async fn place(
        &self,
        layout: &Layout,
        entry: &TopicEntry,
        groups: Range<u64>,
        count: usize,
        counts: &ReplicaCounts,
    ) -> Result<Vec<PartitionMeta>, CreateTopicError> {
        let in_turn = || groups.clone().map(|group| assign_replicas(layout, GroupId(group), count)).collect();
        if self.cluster_version().await? < ClusterVersion::V3 {
            return Ok(in_turn());
        }

        let up = self.wait_for_cores(layout, count).await;
        if up.len() == count && layout.cores.len() == count {
            return Ok(in_turn());
        }

        let mut allowed = None;
        if let Some(directory) = &entry.settings.directory {
            // If too few have it, the caller names one that doesn't.
            allowed =
                Some(cores_with(directory, self.kv.list(DIRECTORIES).await?)).filter(|cores| cores.len() >= count);
        }

        let workflows = (0..self.workflow_partitions).map(GroupSpec::of_workflows);
        let existing: Vec<GroupSpec> = specs(&entry.meta).into_iter().chain(workflows).collect();
        let others = counts.without(&entry.meta.partitions);
        let name: Arc<str> = entry.meta.name.as_str().into();
        let new = |group| {
            let mut spec = GroupSpec::of_topic(Arc::clone(&name), 0, GroupId(group), Vec::new());
            spec.replicas = count;
            spec.allowed = allowed.clone();
            spec
        };

        let latest = Arc::clone(&counts.layout);
        let new = groups.clone().map(new).collect::<Vec<_>>();
        let placed = tiebeam_world::blocking(move || place_groups(&latest, &up, &others, &existing, &new)).await;
        let placed = placed.unwrap_or_default();

        match placed.iter().map(Vec::len).min().unwrap_or(0) {
            up if up <= count / 2 => Err(CreateTopicError::CoresDown { topic: name.to_string(), replicas: count, up }),
            _ => Ok(groups.zip(placed).map(|(id, replicas)| PartitionMeta { group: GroupId(id), replicas }).collect()),
        }
    }

    /// Returns the cores that are up, aren't draining and have no hung disk. Waits a moment for more if they are fewer
    /// than `count`.
    pub(super) async fn wait_for_cores(&self, layout: &Layout, count: usize) -> BTreeSet<NodeId> {
        let cores = &(&layout.cores - &layout.placement.draining) - &layout.placement.hung;
        let began = tiebeam_world::now();
        loop {
            let up = match &self.layout {
                Some(manager) => &manager.cores_up() & &cores,
                None => {
                    let transport = &*self.transport;
                    let answers = join_all(cores.iter().map(|node| replica_end(transport, *node, GroupId::META))).await;
                    cores.iter().zip(answers).filter(|(_, answer)| answer.is_ok()).map(|(node, _)| *node).collect()
                }
            };
            if up.len() >= count.min(cores.len()) || tiebeam_world::now().since(began) >= CORES_TIMEOUT {
                return up;
            }
            tiebeam_world::sleep(CORES_PAUSE).await;
        }
    }
}

/// Puts the `nodes` of `group` in the order in which Kafka's clients see them: that of its `pin`, or else beginning
/// with the one that founds the group, and so leads it first.
pub(crate) fn preferred_first(mut nodes: Vec<NodeId>, group: GroupId, pin: Option<&Pin>) -> Vec<NodeId> {
    nodes.sort_unstable();
    match pin {
        Some(pin) => nodes.sort_by_key(|node| pin.nodes.iter().position(|pinned| pinned == node).unwrap_or(usize::MAX)),
        None => {
            let founder = group.0 % nodes.len().max(1) as u64;
            nodes.rotate_left(founder as usize);
        }
    }
    nodes
}

/// Returns how many replicas a topic is to have that has `asked` for so many. Two survive no failure.
pub(super) const fn wanted_for(asked: Option<usize>) -> usize {
    match asked {
        None | Some(2) => REPLICAS_DEFAULT,
        Some(count) => count,
    }
}

/// Returns the operation that records that `topic` is to have `wanted` replicas.
pub(super) fn put(topic: &str, wanted: usize) -> Op {
    Op::put(replicas_key(topic), wanted.to_string())
}

pub(super) fn replicas_key(topic: &str) -> String {
    format!("{REPLICAS}{topic}")
}

/// Returns the nodes on which the first partition of `topic` was created.
pub(super) fn founders(topic: &TopicMeta) -> &[NodeId] {
    topic.partitions.first().map_or(&[], |partition| &partition.replicas)
}

/// Assigns the replicas of a new partition to cores, in a round-robin that continues from topic to topic.
pub(super) fn assign_replicas(layout: &Layout, group: GroupId, replicas: usize) -> PartitionMeta {
    let start = ((group.0 - FIRST_TOPIC_GROUP.0) % layout.cores.len().max(1) as u64) as usize;
    PartitionMeta { group, replicas: layout.cores.iter().copied().cycle().skip(start).take(replicas).collect() }
}

/// Returns all partitions for the controller, from the applied state of a replica of the key store.
pub(crate) fn group_specs(keys: &KvState, layout: &Layout) -> Vec<GroupSpec> {
    let mut all = Vec::new();
    for entry in keys.list(PREFIX).filter_map(|pair| TopicEntry::decode(&pair.value).ok()) {
        let replication = Replication::read(keys, layout, &entry.meta);
        let allowed = entry.settings.directory.as_ref().map(|directory| cores_with(directory, keys.list(DIRECTORIES)));
        for (number, mut spec) in specs(&entry.meta).into_iter().enumerate() {
            spec.replicas = replication.wanted(number);
            spec.allowed = allowed.clone();
            spec.pinned = replication.pins.get(number).map(|pin| pin.nodes.clone());
            all.push(spec);
        }
    }
    all
}

fn specs(topic: &TopicMeta) -> Vec<GroupSpec> {
    let name: Arc<str> = topic.name.as_str().into();
    let spec = |(number, at): (u32, &PartitionMeta)| {
        GroupSpec::of_topic(Arc::clone(&name), number, at.group, at.replicas.clone())
    };
    (0..).zip(&topic.partitions).map(spec).collect()
}

/// Before version 3 nothing was `stored`. One replica was the default then if it is on the cluster's only founder.
pub(super) fn wanted(layout: &Layout, stored: Option<Pair>, topic: &TopicMeta) -> usize {
    let stored = stored.and_then(|pair| str::from_utf8(&pair.value).ok()?.parse().ok());
    let is_default = layout.founders.len() == 1 && layout.founders.iter().eq(founders(topic));
    stored.unwrap_or_else(|| wanted_for((!is_default).then(|| founders(topic).len())))
}

/// Returns the cores that have `directory`, given the keys in which they name theirs.
pub(super) fn cores_with(directory: &str, keys: impl IntoIterator<Item = Pair>) -> Vec<NodeId> {
    let has_it = |pair: &Pair| String::from_utf8_lossy(&pair.value).lines().any(|name| name == directory);
    keys.into_iter().filter(has_it).filter_map(|pair| pair.key[DIRECTORIES.len()..].parse().ok().map(NodeId)).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::catalog::Retention;

    use super::*;

    #[test]
    fn topic_of_version_2_gets_three_replicas_unless_it_must_have_asked_for_another_number() {
        let wanted = |cores: u64, replicas: u64| {
            let replicas = (1..=replicas).map(NodeId).collect();
            let partitions = vec![PartitionMeta { group: FIRST_TOPIC_GROUP, replicas }];
            let topic = TopicMeta { name: "t".to_owned(), partitions, retention: Retention::default() };
            wanted(&Layout::founded((1..=cores).map(NodeId).collect()), None, &topic)
        };
        assert_eq!([wanted(1, 1), wanted(3, 1), wanted(3, 2), wanted(5, 5)], [3, 1, 3, 5]);
    }

    /// The key store contains these bytes.
    #[test]
    fn encoding_matches_golden_bytes() {
        assert_eq!(put("t", 3), Op::put("groups/replicas/t", "3"));
    }
}
