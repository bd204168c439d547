use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_api::declared::{ResourceId, ResourceView, owner_key};
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::{KEY_BYTES_MAX, Keys, Kv, KvError, Lease, Op, Revision, TxnReply};

use crate::attempts::{Attempts, CHANGE_TIMEOUT};
use crate::author::Author;
use crate::entry::{Entry, Listing};
use crate::error::StoreError;
use crate::kind::{Content, Kind};
use crate::write::{Count, Write, check_put};

/// How long a lock outlasts a node that dies.
const LOCK_LEASE: Duration = Duration::from_secs(10);

/// How long an edge that has just started waits for the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// How many earlier versions are read at once. All of them can take hundreds of megabytes.
const HISTORY_PAGE_PAIRS: u32 = 100;

/// Reads and changes the resources of one kind, on any node. Reads are linearizable. Cheap to clone.
///
/// Each method that asks the key store can fail with [`StoreError::Keys`].
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) kind: &'static Kind,
    kv: Kv,
    cluster: Cluster,
    queues: CreationQueues,
}

/// Lets the creations of each kind on one node take turns, since all concurrent ones but one would conflict.
#[derive(Clone, Debug, Default)]
pub struct CreationQueues(Arc<Mutex<BTreeMap<&'static str, Queue>>>);

/// This mutex admits its waiters in the order of their arrival.
type Queue = Arc<tokio::sync::Mutex<()>>;

/// Keeps other changes out; see [`Store::lock`].
#[derive(Debug)]
pub struct ChangeLock(Lease);

impl Store {
    /// Makes the store of `kind`.
    #[must_use]
    pub fn new(kind: &'static Kind, kv: Kv, cluster: Cluster) -> Self {
        Self { kind, kv, cluster, queues: CreationQueues::default() }
    }

    /// Lets creations take turns with those of the node's other stores.
    #[must_use]
    pub fn with_queues(self, queues: CreationQueues) -> Self {
        Self { queues, ..self }
    }

    /// Describes a change that the caller `by` makes now.
    #[must_use]
    pub fn author(&self, by: &str) -> Author {
        Author::new(by, self.cluster.clock().now_ms())
    }

    /// Checks the cluster's version, for a change that asks other nodes before it commits. An edge that has just
    /// started first waits until a core has told it the version.
    ///
    /// # Errors
    /// [`StoreError::Upgrade`].
    pub fn check_version(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let known = tiebeam_world::timeout(VERSION_TIMEOUT, self.cluster.known_version()).await;
            let version = known.unwrap_or_else(|_| self.cluster.version());
            Ok(version.require(self.kind.version, self.kind.plural)?)
        })
    }

    /// Reads the key of the resource `name`, whether or not that exists.
    pub fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Entry, StoreError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let key = self.kind.key(name);
            let pair = if key.len() <= KEY_BYTES_MAX { self.kv.get(&key).await? } else { None };
            Ok(Entry::new(self.kind, name, pair.as_ref()))
        })
    }

    /// Reads all resources, and decodes their records from JSON.
    pub async fn list<T: DeserializeOwned>(&self) -> Result<Listing<T>, StoreError> {
        Ok(Listing::new(self.entries().await?))
    }

    /// Reads all records that are JSON, even unreadable ones, by name. It serves to find what they refer to.
    pub async fn list_untyped(&self) -> Result<BTreeMap<String, Value>, StoreError> {
        let mut records = BTreeMap::new();
        for entry in self.entries().await? {
            if let Ok(record) = serde_json::from_slice(entry.value()) {
                records.insert(entry.name, record);
            }
        }
        Ok(records)
    }

    /// Checks whether a record could be stored in place of `entry`, before a costly preparation.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`], [`StoreError::TooMany`] and [`StoreError::Upgrade`].
    pub fn check_put<'a>(&'a self, entry: &'a Entry) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let count = if entry.exists() { Count::default() } else { self.count().await? };
            check_put(entry, self.cluster.version(), count)
        })
    }

    /// Applies `write` and returns its revision. Returns none after a conflict, which has changed nothing.
    ///
    /// # Errors
    /// A put fails as [`Store::check_put`] does, and other writes with [`StoreError::NotFound`].
    /// [`StoreError::Contended`] if too many creations wait before this one.
    pub fn commit<'a>(&'a self, write: Write<'a>) -> BoxFuture<'a, Result<Option<Revision>, StoreError>> {
        Box::pin(async move {
            let _turn = if write.needs_count() { Some(self.wait_for_turn(&write.entry.name).await?) } else { None };
            let count = if write.needs_count() { self.count().await? } else { Count::default() };
            // A later resource of this name doesn't belong to the application of the deleted one.
            let disown = write.removes().then(|| Op::Delete(owner_key(&self.kind.id(), &write.entry.name).into()));
            let mut txn = write.into_txn(self.cluster.version(), count)?;
            txn.then.extend(disown);
            match self.kv.txn(&txn).await? {
                TxnReply::Done(revision) => Ok(Some(revision)),
                TxnReply::Conflict(_) => Ok(None),
                TxnReply::Invalid(reason) => Err(KvError::Refused(reason).into()),
            }
        })
    }

    /// Deletes a resource that has no other keys, even an unreadable one. Returns its last entry.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] and [`StoreError::Contended`].
    pub fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Entry, StoreError>> {
        Box::pin(async move {
            let mut attempts = Attempts::new(self.kind, name);
            loop {
                let entry = self.read(name).await?;
                if self.commit(Write::delete(&entry)).await?.is_some() {
                    return Ok(entry);
                }
                attempts.back_off().await?;
            }
        })
    }

    /// Ends the ownership of deleted resources that were parts of one record. Whole records need no such call.
    pub fn disown(&self, parts: Vec<ResourceId>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            for part in parts {
                let key = owner_key(&part.kind, &part.name);
                if key.len() <= KEY_BYTES_MAX && self.kv.get(&key).await?.is_some() {
                    self.kv.delete(key).await?;
                }
            }
            Ok(())
        })
    }

    /// Takes the cluster's lock `lock` for a change of `name` that depends on other resources, or has effects
    /// outside the key store.
    ///
    /// # Errors
    /// [`StoreError::Contended`].
    pub fn lock<'a>(&'a self, lock: &'a str, name: &'a str) -> BoxFuture<'a, Result<ChangeLock, StoreError>> {
        Box::pin(async move {
            let lease = self.kv.lease(LOCK_LEASE).await?;
            let locked = tiebeam_world::timeout(CHANGE_TIMEOUT, self.kv.lock(lock, &lease)).await;
            let error = match locked {
                Ok(Ok(_)) => return Ok(ChangeLock(lease)),
                Ok(Err(error)) => StoreError::Keys(error),
                Err(_) => StoreError::contended(self.kind, name),
            };
            ChangeLock(lease).release().await;
            Err(error)
        })
    }

    /// Describes all resources, in the order of their names.
    pub(crate) async fn views(&self) -> Result<Vec<ResourceView>, StoreError> {
        let entries = self.entries().await?;
        let pairs = self.kv.list(&self.kind.author_key("")).await?;
        let authors: BTreeMap<_, _> = pairs.into_iter().map(|pair| (pair.key, pair.value)).collect();
        let damaged = self.names_with_unreadable_history().await?;

        let mut views = Vec::new();
        for mut entry in entries {
            if damaged.contains(&entry.name) {
                entry.content = Content::Unreadable;
            }
            let author = authors.get(&self.kind.author_key(&entry.name)).and_then(|value| Author::decode(value));
            for name in (self.kind.unreadable_parts)(entry.value()) {
                let mut part = Entry::new(self.kind, &name, None);
                part.content = Content::Unreadable;
                views.push(view(part, None));
            }
            views.push(view(entry, author));
        }

        views.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(views)
    }

    async fn names_with_unreadable_history(&self) -> Result<BTreeSet<String>, StoreError> {
        let Some(history) = &self.kind.history else { return Ok(BTreeSet::new()) };
        let keys = Keys::Prefix(history.prefix.to_owned());

        let mut names = BTreeSet::new();
        let mut after = String::new();
        loop {
            let pairs = self.kv.range(&keys, &after, HISTORY_PAGE_PAIRS).await?.pairs;
            if pairs.is_empty() {
                return Ok(names);
            }
            for pair in pairs {
                if !(history.is_readable)(&pair.value)
                    && let Some((name, _)) = pair.key[history.prefix.len()..].split_once('/')
                {
                    names.insert(name.to_owned());
                }
                after = pair.key;
            }
        }
    }

    /// Returns the entries of the resources that exist.
    pub(crate) fn entries(&self) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            let prefix = self.kind.key("");
            let pairs = self.kv.list(&prefix).await?;
            let entries =
                pairs.iter().map(|pair| Entry::new(self.kind, &self.kind.name(&pair.key[prefix.len()..]), Some(pair)));
            Ok(entries.filter(Entry::exists).collect())
        })
    }

    async fn wait_for_turn(&self, name: &str) -> Result<tokio::sync::OwnedMutexGuard<()>, StoreError> {
        let queue = Arc::clone(tiebeam_world::lock(&self.queues.0).entry(self.kind.plural).or_default());
        tiebeam_world::timeout(CHANGE_TIMEOUT, queue.lock_owned())
            .await
            .map_err(|_| StoreError::contended(self.kind, name))
    }

    /// The creation key is read first, so that a creation during the count makes the transaction fail.
    async fn count(&self) -> Result<Count, StoreError> {
        let pair = self.kv.get(&self.kind.creation_key()).await?;
        let revision = pair.as_ref().map(|pair| pair.revision).unwrap_or_default();
        // The key is empty if the kind has no counter.
        let counted = pair.and_then(|pair| serde_json::from_slice::<usize>(&pair.value).ok());
        let resources = match counted {
            Some(resources) => resources,
            None => self.entries().await?.len(),
        };
        Ok(Count { resources, revision })
    }
}

impl ChangeLock {
    /// Lets the next change begin.
    pub async fn release(self) {
        if let Err(error) = self.0.revoke().await {
            tracing::debug!(%error, "lock of a change stays until its lease expires");
        }
    }
}

fn view(entry: Entry, author_beside: Option<Author>) -> ResourceView {
    let mut view = ResourceView::default();
    view.kind = entry.kind.id();
    view.error = entry.is_unreadable().then(|| entry.unreadable().to_string());
    view.name = entry.name;
    let author_inside = match entry.content {
        Content::Readable(author) => author,
        _ => None,
    };
    // A node with an older program changes only the record.
    if let Some(last) = author_inside.into_iter().chain(author_beside).max_by_key(|author| author.at_ms) {
        view.by = Some(last.by);
        view.at_ms = Some(last.at_ms);
    }
    view
}
