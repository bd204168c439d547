//! The catalog of topics in the key store.
//!
//! ```text
//! topics/NAME       the partitions of a topic: the Raft group of each, and the nodes that hold replicas
//! groups/next       the id of the next group
//! groups/deleted    the groups of deleted topics
//! ```

mod deleted_groups;
mod removal;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_kafka::TRANSACTIONS_TOPIC;
use tiebeam_kv::{Compare, Keys, Kv, KvError, KvState, Op, Revision, Txn, TxnReply};
use tiebeam_layout::{FIRST_TOPIC_GROUP, Layout, LayoutManager};
use tiebeam_log::GROUPS_MAX;
use tiebeam_topics::catalog::TOPIC_NAME_BYTES_MAX as NAME_BYTES_MAX;
use tiebeam_topics::catalog::{CatalogError, NewTopic, PartitionMeta, Retention, TopicAdmin, TopicError, TopicMeta};
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::lock;

pub(crate) use self::deleted_groups::DeletedGroups;

/// The format version of the values under `groups/`.
const VERSION: u8 = 1;
const PREFIX: &str = "topics/";
/// The key of the next unused group id.
const NEXT_GROUP: &str = "groups/next";
/// The key of the [`DeletedGroups`].
const DELETED_GROUPS: &str = "groups/deleted";
/// The key of the cluster's [`Layout`], in JSON.
const LAYOUT: &str = "layout";
/// How often, and with which pause, a client looks for the layout of a cluster that is still being founded.
const LAYOUT_ATTEMPTS: u32 = 20;
const LAYOUT_PAUSE: Duration = Duration::from_millis(500);
/// How long a topic stays in the cache. Another node may change or delete it meanwhile.
const CACHED_FOR: Duration = Duration::from_secs(5);
/// The groups that a core may hold beside those of topics: the key store, and one for each workflow partition.
const OWN_GROUPS: usize = 1 + tiebeam_workflow::limits::PARTITIONS as usize;
/// The number of replicas of a new topic by default.
const REPLICAS_DEFAULT: usize = 3;
/// The smallest size limit of a partition, in bytes.
const RETENTION_BYTES_MIN: u64 = 1024 * 1024;
/// The largest number of partitions of a topic.
pub const PARTITIONS_MAX: u32 = 64;

/// Why a topic was not created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CreateTopicError {
    /// The name is too long or has characters that Kafka doesn't allow.
    #[error("topic name {0:?} is not valid: 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens or underscores")]
    Name(String),
    /// The number of partitions is 0 or too large.
    #[error("topic {topic} can't have {partitions} partitions: the allowed range is 1 to {PARTITIONS_MAX}")]
    Partitions {
        /// The topic.
        topic: String,
        /// The requested number of partitions.
        partitions: u32,
    },
    /// The topic has more partitions than requested, and partitions can't be removed.
    #[error("topic {topic} has {partitions} partitions and can't have {asked}: partitions can only be added")]
    Fewer {
        /// The topic.
        topic: String,
        /// The number of partitions that it has.
        partitions: u32,
        /// The requested number of partitions.
        asked: u32,
    },
    /// The number of replicas is 0 or exceeds the number of core nodes.
    #[error("topic {topic} can't have {replication} replicas: the cluster has {cores} core nodes")]
    Replication {
        /// The topic.
        topic: String,
        /// The requested number of replicas.
        replication: usize,
        /// The number of core nodes.
        cores: usize,
    },
    /// A core node would hold more groups than it can open.
    #[error(
        "topic {topic} can't be created: node {node} would hold {groups} partitions and other groups, \
         the limit is {GROUPS_MAX}; hint: delete unused topics, or ask for fewer partitions or replicas"
    )]
    Full {
        /// The topic.
        topic: String,
        /// The node.
        node: NodeId,
        /// The number of groups that it would hold.
        groups: usize,
    },
    /// The core nodes have not founded the cluster yet.
    #[error("cluster is still being founded; hint: try again when its core nodes are up")]
    Young,
    /// The cluster's layout, which lists the core nodes, can't be decoded.
    #[error("layout of the cluster can't be read")]
    Layout(#[source] serde_json::Error),
    /// The topic doesn't exist.
    #[error("there is no topic {0:?}")]
    NotFound(String),
    /// The topic exists with another number of partitions or replicas.
    #[error("topic {topic} exists with {partitions} partitions of {replication} replicas")]
    Exists {
        /// The topic.
        topic: String,
        /// The number of its partitions.
        partitions: usize,
        /// The number of replicas of each partition.
        replication: usize,
    },
    /// The topic is the one in which the cluster keeps open transactions, so it can't be changed or deleted.
    #[error("topic {0} is internal and can't be changed or deleted: Kafka's transactions would lose their records")]
    Internal(String),
    /// The topic is deleted, but a node still runs one of its partitions, or most replicas of one can't be reached.
    #[error(
        "topic {topic} is deleted, but node {node} hasn't confirmed that it has stopped its partitions, and may \
         acknowledge records that it then drops; hint: check that node, or stop the topic's producers"
    )]
    NotStopped {
        /// The topic.
        topic: String,
        /// The node.
        node: NodeId,
    },
    /// The key store can't be reached. The topic may have been created or not.
    #[error("catalogue of topics can't be reached")]
    Kv(#[from] KvError),
    /// A topic's entry in the key store can't be decoded.
    #[error("entry of topic {topic} can't be decoded")]
    Entry {
        /// The topic.
        topic: String,
        /// Why it can't be decoded.
        #[source]
        source: DecodeError,
    },
}

/// Creates, changes and finds topics, on any node and in any client. Cheap to clone; clones share a cache.
#[derive(Clone)]
pub struct Catalog {
    kv: Kv,
    /// Reaches the replicas of partitions.
    transport: Arc<dyn FetchTransport>,
    /// `None` in a client, which reads the layout from the key store when it needs it.
    layout: Option<LayoutManager>,
    /// The topics that were looked up, and when.
    cache: Arc<Mutex<HashMap<String, (TopicMeta, Instant)>>>,
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog").field("kv", &self.kv).field("cache", &self.cache).finish_non_exhaustive()
    }
}

impl Catalog {
    pub(crate) fn new(kv: Kv, layout: LayoutManager, transport: Arc<dyn FetchTransport>) -> Self {
        Self { kv, transport, layout: Some(layout), cache: Arc::default() }
    }

    /// Makes the catalog of a client.
    pub(crate) fn of_client(kv: Kv, transport: Arc<dyn FetchTransport>) -> Self {
        Self { kv, transport, layout: None, cache: Arc::default() }
    }

    pub(crate) const fn kv(&self) -> &Kv {
        &self.kv
    }

    fn layout(&self) -> BoxFuture<'_, Result<Arc<Layout>, CreateTopicError>> {
        Box::pin(async move {
            match &self.layout {
                Some(layout) => Ok(layout.layout()),
                None => self.read_layout().await.map(Arc::new),
            }
        })
    }

    /// Reads the layout from the key store. A new cluster writes it soon after its start.
    async fn read_layout(&self) -> Result<Layout, CreateTopicError> {
        for _ in 0..LAYOUT_ATTEMPTS {
            if let Some(pair) = self.kv.get(LAYOUT).await? {
                return serde_json::from_slice(&pair.value).map_err(CreateTopicError::Layout);
            }
            tiebeam_world::sleep(LAYOUT_PAUSE).await;
        }
        Err(CreateTopicError::Young)
    }

    /// Creates `topic`. Does nothing if it exists with as many partitions and replicas. The nodes open its partitions
    /// soon after.
    ///
    /// # Errors
    /// Returns [`CreateTopicError`] with the limit that is exceeded, or with the numbers of the existing topic.
    pub async fn create(&self, topic: &str, partitions: u32, replication: usize) -> Result<(), CreateTopicError> {
        let layout = self.layout().await?;
        self.create_in(&layout, topic, partitions, replication, Retention::default()).await.map(drop)
    }

    fn create_in<'a>(
        &'a self,
        layout: &'a Layout,
        topic: &'a str,
        partitions: u32,
        replication: usize,
        retention: Retention,
    ) -> BoxFuture<'a, Result<TopicMeta, CreateTopicError>> {
        Box::pin(async move {
            check(topic, partitions, replication, layout.cores.len())?;
            loop {
                if let Some(found) = self.read(topic).await? {
                    let held = found.partitions.first().map_or(0, |p| p.replicas.len());
                    if (found.partitions.len(), held) == (partitions as usize, replication) {
                        return Ok(found);
                    }
                    let partitions = found.partitions.len();
                    return Err(CreateTopicError::Exists { topic: topic.to_owned(), partitions, replication: held });
                }
                let (first, next) = self.next_group(topic).await?;
                let entry = TopicMeta { retention, ..assign_replicas(layout, topic, partitions, replication, first) };
                check_capacity(layout, &self.list().await?, &entry)?;
                let txn = Txn {
                    compare: vec![
                        Compare::changed(key(topic), Revision::default()),
                        Compare::changed(NEXT_GROUP, next),
                    ],
                    ..Txn::of(vec![
                        Op::put(key(topic), entry.encode()),
                        Op::put(NEXT_GROUP, codec::encode(VERSION, &(first + u64::from(partitions)))),
                    ])
                };
                // After a conflict with another creation, start again.
                if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                    tracing::info!(topic, partitions, replication, "topic created");
                    self.cache(&entry);
                    return Ok(entry);
                }
            }
        })
    }

    /// Returns the next unused group id and the revision of its key. Every new partition changes this key. So a
    /// transaction that compares the revision fails if a topic was created after this call, and [`check_capacity`] can
    /// rely on a list read in between.
    async fn next_group(&self, topic: &str) -> Result<(u64, Revision), CreateTopicError> {
        match self.kv.get(NEXT_GROUP).await? {
            Some(pair) => Ok((decode(topic, &pair.value)?, pair.revision)),
            None => Ok((FIRST_TOPIC_GROUP.0, Revision::default())),
        }
    }

    /// Adds partitions to `topic` until it has `partitions`. New partitions have as many replicas as the others.
    ///
    /// # Errors
    /// Fails as [`Catalog::create`] and [`Catalog::alter`] do, or with [`CreateTopicError::Fewer`] if the topic has
    /// more partitions.
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<TopicMeta, CreateTopicError> {
        check_not_internal(topic)?;
        let layout = self.layout().await?;
        loop {
            let Some(pair) = self.kv.get(&key(topic)).await? else {
                return Err(CreateTopicError::NotFound(topic.to_owned()));
            };
            let mut grown = entry(topic, &pair.value)?;
            let count = grown.partitions.len() as u32;
            let replicas = grown.partitions.first().map_or(1, |partition| partition.replicas.len());
            let replicas = replicas.min(layout.cores.len());
            check(topic, partitions, replicas, layout.cores.len())?;
            let more = match partitions.checked_sub(count) {
                None => {
                    return Err(CreateTopicError::Fewer {
                        topic: topic.to_owned(),
                        partitions: count,
                        asked: partitions,
                    });
                }
                Some(0) => return Ok(grown),
                Some(more) => more,
            };
            let (first, next) = self.next_group(topic).await?;
            let added = assign_replicas(&layout, topic, more, replicas, first);
            check_capacity(&layout, &self.list().await?, &added)?;
            grown.partitions.extend(added.partitions);
            let txn = Txn {
                compare: vec![Compare::changed(key(topic), pair.revision), Compare::changed(NEXT_GROUP, next)],
                ..Txn::of(vec![
                    Op::put(key(topic), grown.encode()),
                    Op::put(NEXT_GROUP, codec::encode(VERSION, &(first + u64::from(more)))),
                ])
            };
            // After a conflict with another change, start again.
            if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                tracing::info!(topic, partitions, "partitions added to a topic");
                self.cache(&grown);
                return Ok(grown);
            }
        }
    }

    /// Sets which records each partition of `topic` keeps.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::NotFound`], [`CreateTopicError::Internal`], [`CreateTopicError::Kv`] or
    /// [`CreateTopicError::Entry`].
    pub async fn alter(&self, topic: &str, retention: Retention) -> Result<TopicMeta, CreateTopicError> {
        check_not_internal(topic)?;
        loop {
            let Some(pair) = self.kv.get(&key(topic)).await? else {
                return Err(CreateTopicError::NotFound(topic.to_owned()));
            };
            let altered = TopicMeta { retention, ..entry(topic, &pair.value)? };
            // After a conflict with another change, start again.
            if let TxnReply::Done(_) = self.kv.txn(&Txn::put_if(key(topic), pair.revision, altered.encode())).await? {
                tracing::info!(topic, ?retention, "topic altered");
                self.cache(&altered);
                return Ok(altered);
            }
        }
    }

    /// Deletes `topic` with its records, and waits until none of its partitions can acknowledge another one. A minority
    /// of a partition's replicas may be unreachable; they are removed when their nodes are back.
    ///
    /// # Errors
    /// Fails as [`Catalog::alter`] does, or with [`CreateTopicError::NotStopped`].
    pub async fn delete(&self, topic: &str) -> Result<(), CreateTopicError> {
        check_not_internal(topic)?;
        let layout = self.layout().await?;
        let deleted = self.delete_entry(topic).await?;
        let stopped = removal::wait_until_stopped(&*self.transport, &layout, &deleted).boxed().await;
        stopped.map_err(|node| CreateTopicError::NotStopped { topic: topic.to_owned(), node })
    }

    /// Deletes `topic` from the key store, and returns what it was.
    async fn delete_entry(&self, topic: &str) -> Result<TopicMeta, CreateTopicError> {
        loop {
            let Some(pair) = self.kv.get(&key(topic)).await? else {
                self.evict(topic);
                return Err(CreateTopicError::NotFound(topic.to_owned()));
            };
            let entry = entry(topic, &pair.value)?;
            let (mut deleted, revision) = match self.kv.get(DELETED_GROUPS).await? {
                Some(pair) => (decode::<DeletedGroups>(topic, &pair.value)?, pair.revision),
                None => (DeletedGroups::default(), Revision::default()),
            };
            entry.partitions.iter().for_each(|partition| deleted.insert(partition.group));
            let txn = Txn {
                compare: vec![Compare::changed(key(topic), pair.revision), Compare::changed(DELETED_GROUPS, revision)],
                ..Txn::of(vec![
                    Op::Delete(Keys::One(key(topic))),
                    Op::put(DELETED_GROUPS, codec::encode(VERSION, &deleted)),
                ])
            };
            if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                tracing::info!(topic, "topic deleted");
                self.evict(topic);
                return Ok(entry);
            }
        }
    }

    /// Returns all topics in the order of their names.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub async fn list(&self) -> Result<Vec<TopicMeta>, CreateTopicError> {
        let (mut topics, mut after) = (Vec::new(), String::new());
        loop {
            let page = self.kv.range(&Keys::Prefix(PREFIX.to_owned()), &after, u32::MAX).await?;
            let Some(last) = page.pairs.last() else { return Ok(topics) };
            after.clone_from(&last.key);
            for pair in page.pairs {
                let topic = pair.key[PREFIX.len()..].to_owned();
                let entry = TopicMeta::decode(&pair.value);
                topics.push(entry.map_err(|source| CreateTopicError::Entry { topic, source })?);
            }
        }
    }

    /// Returns `topic`, or `None` if it doesn't exist. The result may be a few seconds old, and older while the key
    /// store can't be reached.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub fn find<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CreateTopicError>> {
        Box::pin(async move {
            let cached = lock(&self.cache).get(topic).cloned();
            if let Some((found, since)) = &cached
                && tiebeam_world::now().since(*since) < CACHED_FOR
            {
                return Ok(Some(found.clone()));
            }
            match (self.read(topic).await, cached) {
                // Producers and consumers must continue while the key store has no majority.
                (Err(CreateTopicError::Kv(error)), Some((found, _))) => {
                    tracing::debug!(topic, %error, "topic can't be looked up, its cached entry is used");
                    Ok(Some(found))
                }
                (found, _) => found,
            }
        })
    }

    async fn read(&self, topic: &str) -> Result<Option<TopicMeta>, CreateTopicError> {
        let Some(pair) = self.kv.get(&key(topic)).await? else {
            self.evict(topic);
            return Ok(None);
        };
        let found = entry(topic, &pair.value)?;
        self.cache(&found);
        Ok(Some(found))
    }

    fn cache(&self, topic: &TopicMeta) {
        let entry = (topic.clone(), tiebeam_world::now());
        lock(&self.cache).insert(topic.name.clone(), entry);
    }

    /// Removes deleted topics from the cache.
    pub(crate) fn evict_deleted(&self, deleted: &DeletedGroups) {
        let is_deleted = |topic: &TopicMeta| topic.partitions.iter().any(|partition| deleted.contains(partition.group));
        lock(&self.cache).retain(|_, (topic, _)| !is_deleted(topic));
    }

    fn evict(&self, topic: &str) {
        lock(&self.cache).remove(topic);
    }
}

/// Checks the name of a topic, and the numbers of its partitions and replicas in a cluster with `cores` core nodes.
fn check(topic: &str, partitions: u32, replication: usize, cores: usize) -> Result<(), CreateTopicError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    if !(1..=NAME_BYTES_MAX).contains(&topic.len()) || !topic.bytes().all(legal) {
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

fn check_not_internal(topic: &str) -> Result<(), CreateTopicError> {
    if topic == TRANSACTIONS_TOPIC { Err(CreateTopicError::Internal(topic.to_owned())) } else { Ok(()) }
}

/// Assigns the replicas of new partitions to cores, in a round-robin that continues from topic to topic.
fn assign_replicas(layout: &Layout, topic: &str, partitions: u32, replication: usize, first_group: u64) -> TopicMeta {
    let partition = |n: u32| {
        let group = GroupId(first_group + u64::from(n));
        let start = ((group.0 - FIRST_TOPIC_GROUP.0) % layout.cores.len().max(1) as u64) as usize;
        let cores = layout.cores.iter().copied().cycle().skip(start);
        PartitionMeta { group, replicas: cores.take(replication).collect() }
    };
    let partitions = (0..partitions).map(partition).collect();
    TopicMeta { name: topic.to_owned(), partitions, retention: Retention::default() }
}

/// Returns an error if a core would hold more groups than it can open because of `new`.
fn check_capacity(layout: &Layout, topics: &[TopicMeta], new: &TopicMeta) -> Result<(), CreateTopicError> {
    let mut groups: BTreeMap<NodeId, usize> = BTreeMap::new();
    for partition in topics.iter().chain([new]).flat_map(|topic| &topic.partitions) {
        for node in layout.replica_nodes(partition.group, &partition.replicas) {
            *groups.entry(node).or_insert(OWN_GROUPS) += 1;
        }
    }
    let holders = new.partitions.iter().flat_map(|partition| &partition.replicas);
    let full = holders.map(|node| (*node, groups[node])).find(|(_, groups)| *groups > GROUPS_MAX);
    full.map_or(Ok(()), |(node, groups)| Err(CreateTopicError::Full { topic: new.name.clone(), node, groups }))
}

/// Refuses limits that are too small to be enforced, and any limits on a compacted topic.
fn check_retention(topic: &str, retention: Retention) -> Result<(), TopicError> {
    if retention.compact && retention != (Retention { compact: true, ..Retention::default() }) {
        let reason = format!("topic {topic} keeps the last record of each key, so it can't have limits");
        return Err(TopicError::Invalid(reason));
    }
    match retention.max_bytes {
        Some(bytes) if bytes < RETENTION_BYTES_MIN => {
            let reason = format!(
                "topic {topic} can't be limited to {bytes} bytes per partition, the minimum is {RETENTION_BYTES_MIN}"
            );
            Err(TopicError::Invalid(reason))
        }
        _ => Ok(()),
    }
}

impl TopicAdmin for Catalog {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        async move { Ok(Self::list(self).await?) }.boxed()
    }

    fn create(&self, topic: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        async move {
            let layout = self.layout().await?;
            let replicas = topic.replicas.unwrap_or_else(|| layout.cores.len().min(REPLICAS_DEFAULT));
            check_retention(&topic.name, topic.retention)?;
            let found = self.create_in(&layout, &topic.name, topic.partitions, replicas, topic.retention).await?;
            if topic.retention != Retention::default() && topic.retention != found.retention {
                let name = &topic.name;
                let reason = format!("topic {name} exists with other limits; hint: tiebeam topic alter {name}");
                return Err(TopicError::Exists(reason));
            }
            Ok(found)
        }
        .boxed()
    }

    fn alter<'a>(&'a self, topic: &'a str, retention: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        async move {
            check_retention(topic, retention)?;
            Ok(Self::alter(self, topic, retention).await?)
        }
        .boxed()
    }

    fn add_partitions<'a>(&'a self, topic: &'a str, partitions: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        async move { Ok(Self::add_partitions(self, topic, partitions).await?) }.boxed()
    }

    fn delete<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        async move { Ok(Self::delete(self, topic).await?) }.boxed()
    }
}

impl From<CreateTopicError> for TopicError {
    fn from(error: CreateTopicError) -> Self {
        match error {
            CreateTopicError::NotFound(topic) => Self::NotFound(topic),
            CreateTopicError::Exists { .. } => Self::Exists(error.to_string()),
            CreateTopicError::Kv(error) if !error.is_retryable() && !error.may_have_been_done() => {
                Self::Invalid(tiebeam_world::error_chain(&error))
            }
            CreateTopicError::Kv(_)
            | CreateTopicError::NotStopped { .. }
            | CreateTopicError::Entry { .. }
            | CreateTopicError::Young
            | CreateTopicError::Layout(_) => Self::Unavailable(Box::new(error)),
            _ => Self::Invalid(error.to_string()),
        }
    }
}

impl tiebeam_topics::catalog::Catalog for Catalog {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        async move { self.find(name).await.map_err(|error| CatalogError(Box::new(error))) }.boxed()
    }

    fn latest_topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        async move { self.read(name).await.map_err(|error| CatalogError(Box::new(error))) }.boxed()
    }
}

/// The catalog as a replica of the key store has it.
pub(crate) struct KnownTopics {
    /// The topics in the order of their names.
    pub(crate) topics: Vec<TopicMeta>,
    /// The groups of deleted topics.
    pub(crate) deleted: DeletedGroups,
}

/// Reads the catalog from the applied state of a replica of the key store.
pub(crate) fn topics(state: &KvState) -> KnownTopics {
    let entry = |pair: tiebeam_kv::Pair| match TopicMeta::decode(&pair.value) {
        Ok(entry) => Some(entry),
        Err(error) => {
            tracing::error!(key = pair.key, %error, "entry of topic can't be decoded; its partitions stay closed");
            None
        }
    };
    KnownTopics { topics: state.list(PREFIX).filter_map(entry).collect(), deleted: deleted_groups(state) }
}

/// Reads the groups of deleted topics from the applied state of a replica of the key store.
pub(crate) fn deleted_groups(state: &KvState) -> DeletedGroups {
    let deleted = state.list(DELETED_GROUPS).find(|pair| pair.key == DELETED_GROUPS);
    let deleted = deleted.map(|pair| codec::decode(VERSION, &pair.value)).transpose();
    let deleted = deleted.unwrap_or_else(|error| {
        tracing::error!(%error, "list of deleted partitions can't be decoded; their disk space isn't freed");
        None
    });
    deleted.unwrap_or_default()
}

/// Returns the revision up to which no topic has changed since `revision`, or `None` if one may have changed.
pub(crate) fn unchanged_until(state: &KvState, revision: Revision) -> Option<Revision> {
    let (upto, changes) = state.changes(&Keys::Prefix(PREFIX.to_owned()), revision).ok()?;
    changes.is_empty().then_some(upto)
}

fn key(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

fn entry(topic: &str, bytes: &[u8]) -> Result<TopicMeta, CreateTopicError> {
    TopicMeta::decode(bytes).map_err(|source| CreateTopicError::Entry { topic: topic.to_owned(), source })
}

fn decode<T: serde::de::DeserializeOwned>(topic: &str, bytes: &[u8]) -> Result<T, CreateTopicError> {
    codec::decode(VERSION, bytes).map_err(|source| CreateTopicError::Entry { topic: topic.to_owned(), source })
}
