//! Puts partitions on the nodes that an operator chooses.

use std::collections::BTreeSet;

use tiebeam_kv::{Compare, Txn, TxnReply};
use tiebeam_layout::Layout;
use tiebeam_topics::catalog::{PartitionMeta, TopicEntry};
use tiebeam_topics::settings::SettingError;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

use super::check_not_reserved;
use crate::catalog::cache::Cached;
use crate::catalog::pins::{Pin, Pins};
use crate::catalog::replication::{self, cores_with};
use crate::catalog::{Catalog, CreateTopicError, DIRECTORIES, key};

/// Why a partition can't be put on the chosen nodes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PinError {
    #[error("the topic was created again meanwhile")]
    Recreated,
    #[error("node {node} can't hold a replica of topic {topic}; the cores {usable:?} can")]
    UnusableNode { node: u64, topic: String, usable: Vec<u64> },
    #[error("a partition needs at least one node, and can't have a node twice")]
    InvalidNodes,
    /// The topic's settings don't fit that number of replicas.
    #[error(transparent)]
    Settings(SettingError),
}

impl Catalog {
    pub(in crate::catalog) async fn read_pins(&self, topic: &str) -> Result<Pins, CreateTopicError> {
        Ok(Pins::decode(self.kv.get(&Pins::key(topic)).await?))
    }

    /// Pins partitions of `topic`, which are given by their groups. Returns for each why it was refused, if it was.
    pub(crate) async fn pin(
        &self,
        topic: &str,
        changes: &[(GroupId, Pin)],
    ) -> Result<Vec<Result<(), PinError>>, CreateTopicError> {
        check_not_reserved(topic)?;
        let layout = self.latest_layout().await?;
        loop {
            let Cached { entry, revision, .. } = self.read_existing(topic).await?;
            let usable = self.usable_cores(&layout, &entry).await?;
            let mut pins = self.read_pins(topic).await?;

            let mut insert = |(group, pin): &(GroupId, Pin)| {
                let number = entry.meta.partitions.iter().position(|partition| partition.group == *group);
                let number = number.ok_or(PinError::Recreated)?;
                check_nodes(&entry, &pin.nodes, &usable)?;
                pins.insert(number, pin.clone());
                Ok(())
            };
            let results: Vec<Result<(), PinError>> = changes.iter().map(&mut insert).collect();
            if results.iter().all(Result::is_err) {
                return Ok(results);
            }

            let mut txn =
                Txn { compare: vec![Compare::changed(key(topic), revision)], ..Txn::of(vec![pins.put(topic)]) };
            pins.guard(topic, &mut txn);
            // This is how Kafka's tools change the number of a topic's replicas, so later partitions get as many.
            let count = pins.common_replica_count(entry.meta.partitions.len());
            if let Some(count) = count {
                txn.then.push(replication::put(topic, count));
            }

            if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                let partitions = results.iter().filter(|result| result.is_ok()).count();
                tracing::info!(topic, partitions, "partitions are reassigned");
                return Ok(results);
            }
        }
    }

    /// Returns new partitions of `entry` with the ids `groups`, each on its `chosen` nodes, and lets `txn` pin them.
    /// They begin on those nodes that are up, which must be a majority; the controller adds the others later.
    pub(super) async fn place_as_chosen(
        &self,
        layout: &Layout,
        entry: &TopicEntry,
        groups: impl Iterator<Item = u64>,
        chosen: &[Vec<NodeId>],
        txn: &mut Txn,
    ) -> Result<Vec<PartitionMeta>, CreateTopicError> {
        let topic = &entry.meta.name;
        let usable = self.usable_cores(layout, entry).await?;
        for nodes in chosen {
            check_nodes(entry, nodes, &usable).map_err(|error| CreateTopicError::Assignment(error.to_string()))?;
        }

        let up = self.wait_for_cores(layout, layout.cores.len()).await;
        let mut pins = self.read_pins(topic).await?;
        let mut added = Vec::with_capacity(chosen.len());
        for (group, nodes) in groups.zip(chosen) {
            let replicas: Vec<NodeId> = nodes.iter().copied().filter(|node| up.contains(node)).collect();
            if replicas.len() <= nodes.len() / 2 {
                return Err(CreateTopicError::CoresDown {
                    topic: topic.clone(),
                    replicas: nodes.len(),
                    up: replicas.len(),
                });
            }
            pins.insert(entry.meta.partitions.len() + added.len(), Pin { nodes: nodes.clone(), previous: Vec::new() });
            added.push(PartitionMeta { group: GroupId(group), replicas });
        }

        pins.guard(topic, txn);
        txn.then.push(pins.put(topic));
        Ok(added)
    }

    /// Returns the cores to which partitions of `entry` may be pinned.
    async fn usable_cores(&self, layout: &Layout, entry: &TopicEntry) -> Result<BTreeSet<NodeId>, CreateTopicError> {
        let allowed = self.cluster_version().await?.require(ClusterVersion::V3, "choosing the nodes of a partition");
        allowed.map_err(CreateTopicError::Upgrade)?;
        let mut cores: BTreeSet<NodeId> = layout.cores.iter().copied().filter(|core| layout.may_hold(*core)).collect();
        if let Some(directory) = &entry.settings.directory {
            let with_directory = cores_with(directory, self.kv.list(DIRECTORIES).await?);
            cores.retain(|core| with_directory.contains(core));
        }
        Ok(cores)
    }
}

/// Checks that `nodes` can hold a partition of `entry`.
fn check_nodes(entry: &TopicEntry, nodes: &[NodeId], usable: &BTreeSet<NodeId>) -> Result<(), PinError> {
    if let Some(NodeId(node)) = nodes.iter().find(|node| !usable.contains(node)) {
        let usable: Vec<u64> = usable.iter().map(|node| node.0).collect();
        return Err(PinError::UnusableNode { node: *node, topic: entry.meta.name.clone(), usable });
    }
    if nodes.is_empty() || nodes.iter().collect::<BTreeSet<_>>().len() < nodes.len() {
        return Err(PinError::InvalidNodes);
    }
    entry.config.check(nodes.len()).map_err(PinError::Settings)
}

/// Checks that the nodes of `partitions` new partitions are `chosen`, `replicas` for each, unless none are.
pub(super) fn check_chosen(chosen: &[Vec<NodeId>], partitions: u32, replicas: usize) -> Result<(), CreateTopicError> {
    let reason = match chosen.iter().find(|nodes| nodes.len() != replicas) {
        Some(nodes) => format!("a new partition is assigned to {} nodes, but the others have {replicas}", nodes.len()),
        None if chosen.is_empty() || chosen.len() == partitions as usize => return Ok(()),
        None => format!("{partitions} partitions are added, but {} are assigned to nodes", chosen.len()),
    };
    Err(CreateTopicError::Assignment(reason))
}
