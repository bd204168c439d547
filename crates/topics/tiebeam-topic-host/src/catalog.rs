//! The catalog of topics in the key store.
//!
//! ```text
//! topics/NAME               a topic's settings, the Raft group of each partition, and the nodes that founded it
//! groups/next               the id of the next group
//! groups/deleted            the groups of deleted topics
//! groups/replicas/NAME      the number of replicas that a topic is to have
//! groups/replicas/NAME/pins the nodes that an operator has chosen for its partitions
//! groups/restored/NAME      the id of the restore that has created a topic, in decimal digits
//! groups/directories/NODE   the names of a core's directories for segments, one a line
//! ```

mod admin;
mod cache;
mod changes;
mod counts;
mod creation;
mod deleted_groups;
mod error;
mod pins;
pub(crate) mod provider;
mod removal;
mod replication;
mod restore;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join};
use tiebeam_api::declared::owner_key;
use tiebeam_kv::{Compare, Keys, Kv, KvState, Op, Revision, Txn, TxnReply};
use tiebeam_layout::{ChangeError, Layout, LayoutManager};
use tiebeam_log::Client;
use tiebeam_topics::catalog::{TopicEntry, TopicMeta, is_event_topic};
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::schema::Schemas;
use tiebeam_topics::settings::TopicSettings;
use tiebeam_wire::codec;

use self::cache::{Cache, Cached, DELETION_DELAY};
pub(crate) use self::changes::Update;
use self::counts::ReplicaCounts;
pub(crate) use self::creation::Creation;
pub(crate) use self::deleted_groups::DeletedGroups;
pub use self::error::CreateTopicError;
pub(crate) use self::pins::Pin;
pub(crate) use self::replication::{Replication, group_specs, preferred_first};

/// The format version of the values under `groups/`.
const VERSION: u8 = 1;
const PREFIX: &str = "topics/";
/// The key of the [`DeletedGroups`].
const DELETED_GROUPS: &str = "groups/deleted";
/// With a node's id after it, the key of the names of that core's directories.
pub(crate) const DIRECTORIES: &str = "groups/directories/";
/// How often, and with which pause, a client looks for the layout of a cluster that is still being founded.
const LAYOUT_ATTEMPTS: u32 = 20;
const LAYOUT_PAUSE: Duration = Duration::from_millis(500);
/// The largest number of partitions of a topic.
pub const PARTITIONS_MAX: u32 = 1_000;

/// Creates, changes and finds topics, on any node and in any client. Cheap to clone; clones share a cache.
#[derive(Clone)]
pub struct Catalog {
    kv: Kv,
    /// Knows the cluster's version.
    client: Client,
    /// Reaches the replicas of partitions.
    transport: Arc<dyn FetchTransport>,
    /// `None` in a client, which reads the layout from the key store when it needs it.
    layout: Option<LayoutManager>,
    cache: Arc<Cache>,
    schemas: Schemas,
    /// As they were after the last partitions that this catalog has created.
    counts: Arc<Mutex<Option<ReplicaCounts>>>,
    /// Their groups take room on the cores too.
    pub(crate) workflow_partitions: u32,
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog").field("kv", &self.kv).field("cache", &self.cache).finish_non_exhaustive()
    }
}

impl Catalog {
    pub(crate) fn new(kv: Kv, client: Client, layout: LayoutManager, cluster: Arc<tiebeam_cluster::Cluster>) -> Self {
        let workflow_partitions = tiebeam_cluster::workflow_partitions(&cluster);
        Self { layout: Some(layout), ..Self::of_client(kv, client, cluster, workflow_partitions) }
    }

    /// Makes the catalog of a client.
    pub(crate) fn of_client(
        kv: Kv,
        client: Client,
        transport: Arc<dyn FetchTransport>,
        workflow_partitions: u32,
    ) -> Self {
        Self {
            kv,
            client,
            transport,
            layout: None,
            cache: Arc::default(),
            schemas: Schemas::default(),
            counts: Arc::default(),
            workflow_partitions,
        }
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

    /// Returns a layout that reflects every change that was stored before.
    async fn latest_layout(&self) -> Result<Arc<Layout>, CreateTopicError> {
        let Some(manager) = &self.layout else { return self.layout().await };

        // Until the first layout is stored, the manager knows no zones, and a majority could be placed in one.
        if !manager.knows_stored() && manager.may_found_over_zones() {
            self.read_layout().await?;
        }
        manager.latest().await.map_err(unreadable_layout)
    }

    /// Reads the layout from the key store. A new cluster writes it soon after its start.
    async fn read_layout(&self) -> Result<Layout, CreateTopicError> {
        for _ in 0..LAYOUT_ATTEMPTS {
            if let Some(layout) = tiebeam_layout::read_layout(&self.kv).await.map_err(unreadable_layout)? {
                return Ok(layout);
            }
            tiebeam_world::sleep(LAYOUT_PAUSE).await;
        }
        Err(CreateTopicError::Young)
    }

    /// Deletes `topic` with its records, and waits until none of its partitions can acknowledge another one. A minority
    /// of a partition's replicas may be unreachable; they are removed when their nodes are back.
    ///
    /// # Errors
    /// Fails as [`Catalog::alter`] does, or with [`CreateTopicError::NotStopped`].
    pub async fn delete(&self, topic: &str) -> Result<(), CreateTopicError> {
        check_not_internal(topic)?;
        check_not_events(topic)?;
        let layout = self.layout().await?;
        let deleted = self.delete_entry(topic).await?;
        let stopped = removal::wait_until_stopped(&*self.transport, &layout, &deleted).boxed();
        let (stopped, ()) = join(stopped, tiebeam_world::sleep(DELETION_DELAY)).await;
        stopped.map_err(|node| CreateTopicError::NotStopped { topic: topic.to_owned(), node })
    }

    /// Deletes `topic` from the key store, and returns what it was.
    async fn delete_entry(&self, topic: &str) -> Result<TopicMeta, CreateTopicError> {
        loop {
            let Cached { entry, revision, .. } = self.read_existing(topic).await?;
            let (mut deleted, deleted_at) = self.read_deleted(topic).await?;
            entry.meta.partitions.iter().for_each(|partition| deleted.insert(partition.group));

            let txn = Txn {
                compare: vec![Compare::changed(key(topic), revision), Compare::changed(DELETED_GROUPS, deleted_at)],
                ..Txn::of(vec![
                    Op::Delete(Keys::One(key(topic))),
                    Op::Delete(Keys::One(replication::replicas_key(topic))),
                    Op::Delete(Keys::One(pins::Pins::key(topic))),
                    Op::Delete(Keys::One(restore::restored_key(topic))),
                    // No application may prune a later topic of this name, or its queues.
                    Op::Delete(Keys::One(owner_key("topics", topic))),
                    Op::Delete(Keys::Prefix(owner_key("queues", &format!("{topic}/")))),
                    Op::put(DELETED_GROUPS, codec::encode(VERSION, &deleted)),
                ])
            };

            if let TxnReply::Done(_) = self.kv.txn(&txn).await? {
                tracing::info!(topic, "topic deleted");
                self.cache.remove(topic);
                return Ok(entry.meta.clone());
            }
        }
    }

    /// Reads the groups of deleted topics for a request about `topic`.
    async fn read_deleted(&self, topic: &str) -> Result<(DeletedGroups, Revision), CreateTopicError> {
        match self.kv.get(DELETED_GROUPS).await? {
            Some(pair) => Ok((decode(topic, &pair.value)?, pair.revision)),
            None => Ok(Default::default()),
        }
    }

    /// Returns all topics in the order of their names.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub async fn list(&self) -> Result<Vec<TopicMeta>, CreateTopicError> {
        Ok(self.list_with_settings().await?.into_iter().map(|(topic, _)| topic).collect())
    }

    /// Returns all topics in the order of their names, with the values that are in force. Reflects every change that
    /// was acknowledged before.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub async fn list_with_settings(&self) -> Result<Vec<(TopicMeta, TopicSettings)>, CreateTopicError> {
        let mut topics = Vec::new();
        let mut after = String::new();
        loop {
            let page = self.kv.range(&Keys::Prefix(PREFIX.to_owned()), &after, u32::MAX).await?;
            let Some(last) = page.pairs.last() else { return Ok(topics) };
            after.clone_from(&last.key);
            for pair in page.pairs {
                let entry = entry(&pair.key[PREFIX.len()..], &pair.value)?;
                topics.push((self.located(entry.meta), Arc::unwrap_or_clone(entry.settings)));
            }
        }
    }

    /// Returns `topic`, or `None` if it doesn't exist. The result may be a few seconds old, and older while the key
    /// store can't be reached.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub fn find<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CreateTopicError>> {
        Box::pin(async move { Ok(self.find_entry(topic).await?.map(|entry| entry.meta.clone())) })
    }

    async fn find_entry(&self, topic: &str) -> Result<Option<Arc<TopicEntry>>, CreateTopicError> {
        // The reads are boxed, so that a lookup that needs none allocates little.
        let read_deleted = || self.read_deleted(topic).map(|read| read.ok().map(|(deleted, _)| deleted)).boxed();
        let found = match self.cache.get(topic, read_deleted).await {
            Some(cached) if cached.is_fresh() => return Ok(Some(cached.entry)),
            Some(cached) => match self.cache.renew(self.read(topic).boxed()).await {
                // Producers and consumers must continue while the key store has no majority.
                None | Some(Err(CreateTopicError::Kv(_))) => {
                    tracing::debug!(topic, "topic can't be looked up, its cached entry is used");
                    return Ok(Some(cached.entry));
                }
                Some(found) => found,
            },
            None => self.read(topic).boxed().await,
        };
        found?.map(|found| restore::check_restored(found.entry)).transpose()
    }

    /// Reads `topic` from the key store, and updates the cache.
    async fn read(&self, topic: &str) -> Result<Option<Cached>, CreateTopicError> {
        let since = tiebeam_world::now();
        let Some(pair) = self.kv.get(&key(topic)).await? else {
            self.cache.remove(topic);
            return Ok(None);
        };
        let found = Cached { entry: Arc::new(entry(topic, &pair.value)?), revision: pair.revision, since };
        self.cache.insert(found.clone());
        Ok(Some(found))
    }

    async fn read_existing(&self, topic: &str) -> Result<Cached, CreateTopicError> {
        self.read(topic).await?.ok_or_else(|| CreateTopicError::NotFound(topic.to_owned()))
    }

    /// Removes all topics from the cache, because another epoch has begun.
    #[doc(hidden)]
    pub fn evict_all(&self) {
        self.cache.retain(|_| false);
    }

    /// Removes deleted topics from the cache.
    pub(crate) fn evict_deleted(&self, deleted: &DeletedGroups) {
        self.cache.retain(|cached| !cached.is_among(deleted));
    }

    /// Removes the topics from the cache of which a replica of the key store has a later entry.
    pub(crate) fn evict_changed(&self, state: &KvState) {
        let latest = |cached: &Cached| state.get(&key(&cached.entry.meta.name));
        self.cache.retain(|cached| latest(cached).is_none_or(|pair| pair.revision <= cached.revision));
    }
}

fn unreadable_layout(error: ChangeError) -> CreateTopicError {
    match error {
        ChangeError::Kv(error) => CreateTopicError::Kv(error),
        ChangeError::Layout(error) => CreateTopicError::Layout(error),
        _ => CreateTopicError::Young,
    }
}

fn check_not_internal(topic: &str) -> Result<(), CreateTopicError> {
    if topic == InternalTopic::TRANSACTIONS { Err(CreateTopicError::Internal(topic.to_owned())) } else { Ok(()) }
}

fn check_not_files(topic: &str) -> Result<(), CreateTopicError> {
    match InternalTopic::of(topic) {
        Some(InternalTopic::Files) => Err(CreateTopicError::Files(topic.to_owned())),
        _ => Ok(()),
    }
}

fn check_not_events(topic: &str) -> Result<(), CreateTopicError> {
    if is_event_topic(topic) { Err(CreateTopicError::Events(topic.to_owned())) } else { Ok(()) }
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

/// Waits until the catalog may have changed since `revision`. Changes of other keys don't count.
pub(crate) async fn until_changed(meta: &tiebeam_log::Group<KvState>, mut revision: Revision) {
    let has_changed = move |state: &KvState| match unchanged_until(state, revision) {
        Some(now) => {
            revision = now;
            false
        }
        None => true,
    };
    tiebeam_log::wait_for_state(meta, has_changed).await;
}

pub(crate) fn key(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

fn entry(topic: &str, bytes: &[u8]) -> Result<TopicEntry, CreateTopicError> {
    TopicEntry::decode(bytes).map_err(|source| CreateTopicError::Entry { topic: topic.to_owned(), source })
}

fn decode<T: serde::de::DeserializeOwned>(topic: &str, bytes: &[u8]) -> Result<T, CreateTopicError> {
    codec::decode(VERSION, bytes).map_err(|source| CreateTopicError::Entry { topic: topic.to_owned(), source })
}
