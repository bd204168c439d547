//! Creates topics, and changes their partitions and settings.
//!
//! Each change is a transaction that fails if the entries that it read have changed. It starts again then.

mod renewal;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_kv::{Compare, Op, Revision, Txn, TxnReply};
use tiebeam_layout::{FIRST_TOPIC_GROUP, Layout};
use tiebeam_log::GROUPS_MAX;
use tiebeam_topics::catalog::{Mode, NewTopic, PartitionMeta, Retention, TOPIC_NAME_BYTES_MAX, TopicEntry, TopicMeta};
use tiebeam_topics::delay::{QUEUES, target_of};
use tiebeam_topics::settings::{SettingChanges, SettingError, TopicConfig};
use tiebeam_wire::{ClusterVersion, NodeId, codec};

use super::cache::Cached;
use super::replication::{self, REPLICAS_DEFAULT, VERSION_TIMEOUT, founders, wanted_for};
use super::{Catalog, CreateTopicError, DIRECTORIES, PARTITIONS_MAX, VERSION, check_not_internal, decode, key};

/// The key of the next unused group id.
const NEXT_GROUP: &str = "groups/next";
/// The groups that a core may hold beside those of topics: the key store, and one for each workflow partition.
const OWN_GROUPS: usize = 1 + tiebeam_workflow::limits::PARTITIONS as usize;
/// The most groups that a core may hold before cluster version 3. Older programs can't open more.
const VERSION_2_GROUPS_MAX: usize = 256;

impl Catalog {
    /// Creates `topic`. Does nothing if it exists with as many partitions and replicas. The nodes open its partitions
    /// soon after.
    ///
    /// # Errors
    /// Returns [`CreateTopicError`] with the limit that is exceeded, or with the numbers of the existing topic.
    pub async fn create(&self, topic: &str, partitions: u32, replication: usize) -> Result<(), CreateTopicError> {
        let (name, retention) = (topic.to_owned(), Retention::default());
        let topic = NewTopic { name, partitions, replicas: Some(replication), retention };
        self.create_entry(topic, SettingChanges::new(), Mode::Apply).await.map(drop)
    }

    pub(super) fn create_entry(
        &self,
        topic: NewTopic,
        mut settings: SettingChanges,
        mode: Mode,
    ) -> BoxFuture<'_, Result<Arc<TopicEntry>, CreateTopicError>> {
        Box::pin(async move {
            let NewTopic { name, partitions, replicas, retention } = topic;
            let layout = self.layout().await?;
            let (cores, wanted) = (layout.cores.len(), wanted_for(replicas));
            let asked = replicas.unwrap_or_else(|| cores.min(REPLICAS_DEFAULT));
            check(&name, partitions, asked, cores)?;
            let can_move = self.cluster_version().await? >= ClusterVersion::V3;
            let replicas = if can_move { wanted.min(cores) } else { asked };
            if retention != Retention::default() {
                settings = SettingChanges::new().retention(retention).then(settings);
            }
            let config = settings.apply(TopicConfig::default())?;
            config.check(replicas)?;
            if partitions != QUEUES || config.clone().with_restore(None) != TopicConfig::default() {
                check_not_reserved(&name)?;
            }
            loop {
                if let Some(found) = self.read(&name).await? {
                    // A program that creates its topics at each start must go on after their replicas have changed.
                    let has = match founders(&found.entry.meta).len() == asked {
                        true => replicas,
                        false => self.wanted_replicas(&layout, &found.entry.meta).await?.min(cores),
                    };
                    check_same((&found.entry, has), partitions, replicas, &settings)?;
                    let mut entry = Arc::unwrap_or_clone(found.entry);
                    entry.meta = self.located(entry.meta);
                    return Ok(Arc::new(entry));
                }
                let empty = self.for_cluster_version(TopicEntry::new(name.clone(), Vec::new(), config.clone())).await?;
                let (entry, mut txn) = self.grow(&layout, empty, partitions, replicas).await?;
                txn.then.extend(can_move.then(|| replication::put(&name, wanted)));
                if mode == Mode::Validate {
                    return Ok(Arc::new(entry));
                }
                if let Some(entry) = self.write(entry, Revision::default(), txn).await? {
                    tracing::info!(topic = name, partitions, replication = replicas, "topic created");
                    return Ok(entry);
                }
            }
        })
    }

    /// Adds partitions to `topic` until it has `partitions`. New partitions have as many replicas as the others.
    ///
    /// # Errors
    /// Fails as [`Catalog::create`] and [`Catalog::alter`] do, or with [`CreateTopicError::Fewer`] if the topic has
    /// more partitions.
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<TopicMeta, CreateTopicError> {
        check_not_internal(topic)?;
        check_not_reserved(topic)?;
        let layout = self.layout().await?;
        loop {
            let Cached { entry, revision, .. } = self.read_existing(topic).await?;
            let replicas = self.wanted_replicas(&layout, &entry.meta).await?.min(layout.cores.len());
            let count = entry.meta.partitions.len() as u32;
            check(topic, partitions, replicas, layout.cores.len())?;
            let fewer = || CreateTopicError::Fewer { topic: topic.to_owned(), partitions: count, asked: partitions };
            let more = partitions.checked_sub(count).ok_or_else(fewer)?;
            if more == 0 {
                return Ok(self.located(entry.meta.clone()));
            }
            entry.config.check(replicas)?;
            let (grown, txn) = self.grow(&layout, Arc::unwrap_or_clone(entry), more, replicas).await?;
            if let Some(grown) = self.write(grown, revision, txn).await? {
                tracing::info!(topic, partitions, "partitions added to a topic");
                return Ok(self.located(grown.meta.clone()));
            }
        }
    }

    /// Sets which records each partition of `topic` keeps.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::NotFound`], [`CreateTopicError::Internal`], [`CreateTopicError::Setting`],
    /// [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub async fn alter(&self, topic: &str, retention: Retention) -> Result<TopicMeta, CreateTopicError> {
        let entry = self.alter_entry(topic, SettingChanges::new().retention(retention), Mode::Apply).await?;
        Ok(self.located(entry.meta.clone()))
    }

    pub(super) fn alter_entry<'a>(
        &'a self,
        topic: &'a str,
        changes: SettingChanges,
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, CreateTopicError>> {
        Box::pin(async move {
            check_not_internal(topic)?;
            check_not_reserved(topic)?;
            if topic.len() > TOPIC_NAME_BYTES_MAX {
                return Err(CreateTopicError::NotFound(topic.chars().take(TOPIC_NAME_BYTES_MAX).collect()));
            }
            loop {
                let Cached { entry: old, revision, .. } = self.read_existing(topic).await?;
                let config = changes.apply(old.config.clone())?;
                if let Some(fixed) = config.differences(&old.config).find(|setting| setting.is_fixed()) {
                    return Err(SettingError::Fixed(fixed.name).into());
                }
                let layout = self.layout().await?;
                config.check(self.wanted_replicas(&layout, &old.meta).await?.min(layout.cores.len()))?;
                let new = TopicEntry::new(topic.to_owned(), old.meta.partitions.clone(), config);
                let new = self.for_cluster_version(new).await?;
                if mode == Mode::Validate || new.config == old.config {
                    return Ok(Arc::new(new));
                }
                if let Some(new) = self.write(new, revision, Txn::of(Vec::new())).await? {
                    tracing::info!(topic, settings = ?new.config, "topic altered");
                    return Ok(new);
                }
            }
        })
    }

    /// Returns `entry` in a form that all nodes of the cluster can read.
    async fn for_cluster_version(&self, entry: TopicEntry) -> Result<TopicEntry, CreateTopicError> {
        if entry.fits_version_2() {
            return Ok(entry);
        }
        let version = self.client.cluster_version(VERSION_TIMEOUT).await.map_err(CreateTopicError::Version)?;
        Ok(for_version(entry, version)?)
    }

    /// Adds `count` partitions to `entry`. Returns it with a transaction that takes their group ids.
    async fn grow(
        &self,
        layout: &Layout,
        mut entry: TopicEntry,
        count: u32,
        replicas: usize,
    ) -> Result<(TopicEntry, Txn), CreateTopicError> {
        let topic = &entry.meta.name;
        // Every new partition changes this key. So the transaction fails if the list below lacks one.
        let (first, revision) = match self.kv.get(NEXT_GROUP).await? {
            Some(pair) => (decode(topic, &pair.value)?, pair.revision),
            None => (FIRST_TOPIC_GROUP.0, Revision::default()),
        };
        let next = first + u64::from(count);
        let added = self.place(layout, &entry, first..next, replicas).await?;
        // No core can be full before the cluster has had that many partitions.
        if (next - FIRST_TOPIC_GROUP.0) as usize + OWN_GROUPS > VERSION_2_GROUPS_MAX {
            let version = self.client.cluster_version(VERSION_TIMEOUT).await.map_err(CreateTopicError::Version)?;
            check_capacity(layout, version, &self.list().await?, topic, &added)?;
        }
        if let Some(directory) = &entry.settings.directory {
            self.check_directory(directory, &added).await?;
        }
        entry.meta.partitions.extend(added);
        let take_ids = Txn::of(vec![Op::put(NEXT_GROUP, codec::encode(VERSION, &next))]);
        Ok((entry, Txn { compare: vec![Compare::changed(NEXT_GROUP, revision)], ..take_ids }))
    }

    /// Checks that each core with a replica of `partitions` has `directory`.
    async fn check_directory(&self, directory: &str, partitions: &[PartitionMeta]) -> Result<(), CreateTopicError> {
        let nodes: BTreeSet<NodeId> = partitions.iter().flat_map(|partition| partition.replicas.clone()).collect();
        for NodeId(node) in nodes {
            let names = self.kv.get(&format!("{DIRECTORIES}{node}")).await?.map(|pair| pair.value).unwrap_or_default();
            if !String::from_utf8_lossy(&names).lines().any(|name| name == directory) {
                let reason = format!(
                    "node {node} has no directory {directory:?}; hint: add it to [topics.directories] in the \
                     configuration of each core"
                );
                return Err(SettingError::Conflict(reason).into());
            }
        }
        Ok(())
    }

    /// Stores `entry` together with `txn`, if its key still has `revision`. Returns `None` after a conflict.
    async fn write(
        &self,
        entry: TopicEntry,
        revision: Revision,
        mut txn: Txn,
    ) -> Result<Option<Arc<TopicEntry>>, CreateTopicError> {
        let (entry, since) = (Arc::new(entry), tiebeam_world::now());
        txn.compare.push(Compare::changed(key(&entry.meta.name), revision));
        txn.then.push(Op::put(key(&entry.meta.name), entry.encode()));
        let TxnReply::Done(revision) = self.kv.txn(&txn).await? else { return Ok(None) };
        self.cache.insert(Cached { entry: Arc::clone(&entry), revision, since });
        Ok(Some(entry))
    }
}

/// Before version 3 a topic has only a retention. That suffices if the other settings were set to their defaults.
fn for_version(entry: TopicEntry, version: ClusterVersion) -> Result<TopicEntry, SettingError> {
    let plain = TopicEntry::from(entry.meta.clone());
    let beyond = entry.config.differences(&plain.config).next().map(|setting| setting.name);
    match version.require(ClusterVersion::V3, beyond.unwrap_or("cleanup.policy=compact,delete")) {
        Ok(()) => Ok(entry),
        Err(_) if beyond.is_none() && plain.fits_version_2() => Ok(plain),
        Err(needed) => Err(SettingError::Conflict(needed.to_string())),
    }
}

/// Refuses a topic in which delayed records wait. With other partitions or with limits it would lose them.
fn check_not_reserved(topic: &str) -> Result<(), CreateTopicError> {
    target_of(topic).map_or(Ok(()), |_| Err(CreateTopicError::Reserved(topic.to_owned())))
}

/// Checks that an existing topic, which `has` so many replicas, is what a creation asks for.
fn check_same(
    (found, has): (&TopicEntry, usize),
    partitions: u32,
    replication: usize,
    settings: &SettingChanges,
) -> Result<(), CreateTopicError> {
    let (topic, shape) = (found.meta.name.clone(), (found.meta.partitions.len(), has));
    if shape != (partitions as usize, replication) {
        return Err(CreateTopicError::Exists { topic, partitions: shape.0, replication: shape.1 });
    }
    // A fixed setting comes first: it may cause other differences, and no alteration can remove it.
    let other = settings.apply(found.config.clone())?.differences(&found.config).min_by_key(|of| !of.is_fixed());
    other.map_or(Ok(()), |setting| Err(CreateTopicError::OtherSettings { topic, setting: setting.name }))
}

/// Checks the name of a topic, and the numbers of its partitions and replicas in a cluster with `cores` core nodes.
fn check(topic: &str, partitions: u32, replication: usize, cores: usize) -> Result<(), CreateTopicError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    if !(1..=TOPIC_NAME_BYTES_MAX).contains(&topic.len()) || !topic.bytes().all(legal) {
        return Err(CreateTopicError::Name(topic.to_owned()));
    }
    let topic = || topic.to_owned();
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Err(CreateTopicError::Partitions { topic: topic(), partitions });
    }
    if !(1..=cores).contains(&replication) {
        return Err(CreateTopicError::Replication { topic: topic(), replication, cores });
    }
    Ok(())
}

/// Returns an error if a core would hold more groups than it can open because `topic` gets the `added` partitions.
fn check_capacity(
    layout: &Layout,
    version: ClusterVersion,
    topics: &[TopicMeta],
    topic: &str,
    added: &[PartitionMeta],
) -> Result<(), CreateTopicError> {
    let mut groups: BTreeMap<NodeId, usize> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions).chain(added) {
        for node in layout.replica_nodes(partition.group, &partition.replicas) {
            *groups.entry(node).or_insert(OWN_GROUPS) += 1;
        }
    }
    let holders = added.iter().flat_map(|partition| &partition.replicas);
    match holders.map(|node| (*node, groups[node])).min_by_key(|(_, groups)| Reverse(*groups)) {
        Some((node, groups)) if groups > GROUPS_MAX => {
            Err(CreateTopicError::Full { topic: topic.to_owned(), node, groups })
        }
        Some((_, groups)) if groups > VERSION_2_GROUPS_MAX => {
            let allowed = version.require(ClusterVersion::V3, "holding more than 239 partitions on a node");
            allowed.map_err(CreateTopicError::Upgrade)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::GroupId;

    use super::*;
    use crate::catalog::replication::assign_replicas;

    /// Fails if a node of the previous release could get an entry that it can't decode.
    #[test]
    fn version_2_takes_only_what_a_retention_expresses() {
        let format_at = |version, values: &[(&str, &str)]| {
            let changes = values.iter().fold(SettingChanges::new(), |all, (name, value)| all.set(name, value));
            let entry = TopicEntry::new("t".to_owned(), Vec::new(), changes.apply(TopicConfig::default()).unwrap());
            for_version(entry, version).map(|entry| entry.encode()[0]).map_err(|error| error.to_string())
        };
        assert_eq!(format_at(ClusterVersion::V2, &[("cleanup.policy", "delete"), ("retention.ms", "5")]), Ok(2));
        for values in [
            &[("segment.ms", "5")][..],
            &[("cleanup.policy", "compact"), ("retention.ms", "5")],
            &[("cleanup.policy", "compact,delete"), ("retention.ms", "5")],
        ] {
            assert!(format_at(ClusterVersion::V2, values).unwrap_err().contains("needs cluster version 3"));
            assert_eq!(format_at(ClusterVersion::V3, values), Ok(4));
        }
    }

    #[test]
    fn core_takes_partitions_until_it_has_the_most_groups() {
        let layout = Layout::founded([NodeId(1)].into_iter().collect());
        let check_at = |version, count: usize| {
            let groups = (FIRST_TOPIC_GROUP.0..).take(count);
            let added: Vec<_> = groups.map(|group| assign_replicas(&layout, GroupId(group), 1)).collect();
            check_capacity(&layout, version, &[], "t", &added)
        };
        assert!(check_at(ClusterVersion::V2, 239).is_ok());
        assert!(matches!(check_at(ClusterVersion::V2, 240), Err(CreateTopicError::Upgrade(_))));
        let check = |count| check_at(ClusterVersion::V3, count);
        assert!(check(GROUPS_MAX - OWN_GROUPS).is_ok());
        assert!(matches!(check(GROUPS_MAX - OWN_GROUPS + 1), Err(CreateTopicError::Full { node: NodeId(1), .. })));
    }
}
