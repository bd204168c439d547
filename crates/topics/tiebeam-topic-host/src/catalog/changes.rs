//! Creates topics, and changes their partitions and settings.
//!
//! Each change is a transaction that fails if the entries that it read have changed. It starts again then.

mod assignment;
mod renewal;
mod update;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_kv::{Compare, Op, Revision, Txn, TxnReply};
use tiebeam_layout::{FIRST_TOPIC_GROUP, Layout};
use tiebeam_log::GROUPS_MAX;
use tiebeam_topics::catalog::{
    Mode, NewTopic, PartitionMeta, Retention, TOPIC_NAME_BYTES_MAX, TopicEntry, is_hidden_topic,
};
use tiebeam_topics::delay::{QUEUES, target_of};
use tiebeam_topics::settings::{SettingChanges, SettingError, TopicConfig};
use tiebeam_wire::{ClusterVersion, NodeId, codec};

use self::assignment::check_chosen;
pub(crate) use self::update::Update;
use super::cache::Cached;
use super::counts::ReplicaCounts;
use super::creation::Creation;
use super::replication::{self, REPLICAS_DEFAULT, VERSION_TIMEOUT, founders, wanted_for};
use super::{Catalog, CreateTopicError, DIRECTORIES, PARTITIONS_MAX, VERSION, decode, key};

/// How often the names of a core's directories are read before it counts as having none, and the pause in between.
const DIRECTORY_READS_MAX: u32 = 20;
const DIRECTORY_READ_PAUSE: Duration = Duration::from_millis(100);

/// The key of the next unused group id.
const NEXT_GROUP: &str = "groups/next";
/// Group ids skip a multiple of this, which 1 to 10 divide. Replicas and leaders then continue their round-robin.
const SKIPPED_IDS_UNIT: u64 = 2_520;
/// The most groups that a core may hold before cluster version 3. Older programs can't open more.
const VERSION_2_GROUPS_MAX: usize = 256;

impl Catalog {
    /// Creates `topic`. Does nothing if it exists with as many partitions and replicas. The nodes open its partitions
    /// soon after.
    ///
    /// # Errors
    /// Returns [`CreateTopicError`] with the limit that is exceeded, or with the numbers of the existing topic.
    pub async fn create(&self, topic: &str, partitions: u32, replication: usize) -> Result<(), CreateTopicError> {
        let name = topic.to_owned();
        let retention = Retention::default();
        let topic = NewTopic { name, partitions, replicas: Some(replication), retention };
        self.create_entry(topic, SettingChanges::new(), Creation::Idempotent, Mode::Apply).await.map(drop)
    }

    pub(crate) fn create_entry<'a>(
        &'a self,
        topic: NewTopic,
        settings: SettingChanges,
        creation: Creation<'a>,
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, CreateTopicError>> {
        match super::check_not_events(&topic.name).and_then(|()| super::check_not_files(&topic.name)) {
            Ok(()) => self.create_any(topic, settings, creation, mode),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Creates a topic, also one whose name is reserved for events.
    pub(super) fn create_any<'a>(
        &'a self,
        topic: NewTopic,
        mut settings: SettingChanges,
        creation: Creation<'a>,
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, CreateTopicError>> {
        Box::pin(async move {
            let NewTopic { name, partitions, replicas, retention } = topic;
            let chosen = if let Creation::Exclusive(chosen) = creation { chosen } else { &[] };

            let layout = self.layout().await?;
            let cores = layout.cores.len();
            let wanted = chosen.first().map_or_else(|| wanted_for(replicas), Vec::len);
            let asked = replicas.unwrap_or_else(|| cores.min(REPLICAS_DEFAULT));
            check(&name, partitions, asked, cores)?;
            let can_move = self.cluster_version().await? >= ClusterVersion::V3;
            let replicas = if can_move { wanted.min(cores) } else { asked };
            check_chosen(chosen, partitions, wanted)?;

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
                    let has = if founders(&found.entry.meta).len() == asked {
                        replicas
                    } else {
                        self.wanted_replicas(&layout, &found.entry.meta).await?.min(cores)
                    };
                    if let Creation::Exclusive(_) = creation {
                        let partitions = found.entry.meta.partitions.len();
                        return Err(CreateTopicError::Exists { topic: name, partitions, replication: has });
                    }
                    check_same((&found.entry, has), partitions, replicas, &settings)?;
                    let mut entry = Arc::unwrap_or_clone(found.entry);
                    entry.meta = self.located(entry.meta);
                    return Ok(Arc::new(entry));
                }

                let empty = self.for_cluster_version(TopicEntry::new(name.clone(), Vec::new(), config.clone())).await?;
                let (entry, mut txn, counts) = self.grow(&layout, empty, partitions, replicas, chosen).await?;
                if can_move {
                    txn.then.push(replication::put(&name, wanted));
                }

                if mode == Mode::Validate {
                    return Ok(Arc::new(entry));
                }
                if let Some(entry) = self.write(entry, Revision::default(), txn).await? {
                    self.keep_counts(counts);
                    tracing::info!(topic = name, partitions, replication = replicas, "topic created");
                    return Ok(entry);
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

    /// Adds `count` partitions to `entry`. Returns it with a transaction that takes their group ids, and with the
    /// counts that include them.
    async fn grow(
        &self,
        layout: &Layout,
        mut entry: TopicEntry,
        count: u32,
        replicas: usize,
        chosen: &[Vec<NodeId>],
    ) -> Result<(TopicEntry, Txn, ReplicaCounts), CreateTopicError> {
        let topic = &entry.meta.name;
        // Every new partition changes this key. So the transaction fails if the counts below lack one.
        let (first, revision) = match self.kv.get(NEXT_GROUP).await? {
            Some(pair) => (decode(topic, &pair.value)?, pair.revision),
            None => (FIRST_TOPIC_GROUP.0, Revision::default()),
        };
        let first = self.group_id_in_epoch(first).await?;
        let next = first + u64::from(count);

        let mut counts = self.count_replicas(first).await?;
        let take_ids = Txn::of(vec![Op::put(NEXT_GROUP, codec::encode(VERSION, &next))]);
        let mut txn = Txn { compare: vec![Compare::changed(NEXT_GROUP, revision)], ..take_ids };
        let added = match chosen {
            [] => self.place(layout, &entry, first..next, replicas, &counts).await?,
            _ => self.place_as_chosen(layout, &entry, first..next, chosen, &mut txn).await?,
        };

        counts.add(&added);
        check_capacity(self.cluster_version().await?, self.workflow_partitions, &counts, topic, &added)?;
        if let Some(directory) = &entry.settings.directory {
            self.check_directory(directory, &added).await?;
        }
        entry.meta.partitions.extend(added);
        Ok((entry, txn, counts))
    }

    /// Returns `next`, or the first group id of the epoch if `next` is older. Lost topics may have had the ids between.
    async fn group_id_in_epoch(&self, next: u64) -> Result<u64, CreateTopicError> {
        let id_min = self.kv.epoch().await?.map_or(0, |epoch| epoch.number);
        Ok(next + id_min.saturating_sub(next).next_multiple_of(SKIPPED_IDS_UNIT))
    }

    /// Returns the names of a core's directories. A core that has just started may not have written them yet, and one
    /// without directories never does.
    async fn directories_of(&self, node: u64) -> Result<Vec<u8>, CreateTopicError> {
        for _ in 0..DIRECTORY_READS_MAX {
            if let Some(pair) = self.kv.get(&format!("{DIRECTORIES}{node}")).await? {
                return Ok(pair.value.into());
            }
            tiebeam_world::sleep(DIRECTORY_READ_PAUSE).await;
        }
        Ok(Vec::new())
    }

    /// Checks that each core with a replica of `partitions` has `directory`.
    async fn check_directory(&self, directory: &str, partitions: &[PartitionMeta]) -> Result<(), CreateTopicError> {
        let nodes: BTreeSet<NodeId> = partitions.iter().flat_map(|partition| partition.replicas.clone()).collect();
        for NodeId(node) in nodes {
            let names = self.directories_of(node).await?;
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
        let entry = Arc::new(entry);
        let since = tiebeam_world::now();
        txn.compare.push(Compare::changed(key(&entry.meta.name), revision));
        txn.then.push(Op::put(key(&entry.meta.name), entry.encode()));
        let TxnReply::Done(revision) = self.kv.txn(&txn).await? else { return Ok(None) };
        self.cache.insert(Cached { entry: Arc::clone(&entry), revision, since });
        Ok(Some(entry))
    }
}

/// Before version 3 a topic has only a retention. That suffices if the other settings were set to their defaults.
fn for_version(entry: TopicEntry, version: ClusterVersion) -> Result<TopicEntry, SettingError> {
    // A leader of an earlier release would ignore the setting, and delete the records.
    if !entry.settings.retention_readers.is_empty() {
        let allowed = version.require(ClusterVersion::V4, "retention.readers");
        allowed.map_err(|needed| SettingError::Conflict(needed.to_string()))?;
    }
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
    let topic = found.meta.name.clone();
    let has_partitions = found.meta.partitions.len();
    if has_partitions != partitions as usize || has != replication {
        return Err(CreateTopicError::Exists { topic, partitions: has_partitions, replication: has });
    }
    // A fixed setting comes first: it may cause other differences, and no alteration can remove it.
    let other =
        settings.apply(found.config.clone())?.differences(&found.config).min_by_key(|setting| !setting.is_fixed());
    other.map_or(Ok(()), |setting| Err(CreateTopicError::OtherSettings { topic, setting: setting.name }))
}

/// Checks the name of a topic, and the numbers of its partitions and replicas in a cluster with `cores` core nodes.
fn check(topic: &str, partitions: u32, replication: usize, cores: usize) -> Result<(), CreateTopicError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    if !(1..=TOPIC_NAME_BYTES_MAX).contains(&topic.len()) || !(topic.bytes().all(legal) || is_hidden_topic(topic)) {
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

/// Returns an error if a core would hold more groups than it can open because `topic` gets the `added` partitions,
/// which `counts` includes.
fn check_capacity(
    version: ClusterVersion,
    workflow_partitions: u32,
    counts: &ReplicaCounts,
    topic: &str,
    added: &[PartitionMeta],
) -> Result<(), CreateTopicError> {
    // A core may also hold the key store, and each partition of workflows.
    let own_groups = 1 + workflow_partitions as usize;
    let groups = |node: &NodeId| own_groups + counts.of_cores.get(node).copied().unwrap_or(0);
    let holders = added.iter().flat_map(|partition| &partition.replicas);
    match holders.map(|node| (*node, groups(node))).min_by_key(|(_, groups)| Reverse(*groups)) {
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
        let readers = [("retention.readers", "billing")];
        assert!(format_at(ClusterVersion::V3, &readers).unwrap_err().contains("needs cluster version 4"));
    }

    #[test]
    fn core_takes_partitions_until_it_has_the_most_groups() {
        let layout = Layout::founded([NodeId(1)].into_iter().collect());
        let check_with = |version, workflows, count: usize| {
            let groups = (FIRST_TOPIC_GROUP.0..).take(count);
            let added: Vec<_> = groups.map(|group| assign_replicas(&layout, GroupId(group), 1)).collect();
            let mut counts = ReplicaCounts::empty(Arc::new(layout.clone()), 0, Revision::default());
            counts.add(&added);
            check_capacity(version, workflows, &counts, "t", &added)
        };
        assert!(check_with(ClusterVersion::V5, 256, GROUPS_MAX - 257).is_ok());
        assert!(check_with(ClusterVersion::V5, 256, GROUPS_MAX - 256).is_err());

        let check_at = |version, count| check_with(version, 16, count);
        assert!(check_at(ClusterVersion::V2, 239).is_ok());
        assert!(matches!(check_at(ClusterVersion::V2, 240), Err(CreateTopicError::Upgrade(_))));
        let check = |count| check_at(ClusterVersion::V3, count);
        assert!(check(GROUPS_MAX - 17).is_ok());
        assert!(matches!(check(GROUPS_MAX - 17 + 1), Err(CreateTopicError::Full { node: NodeId(1), .. })));
    }
}
