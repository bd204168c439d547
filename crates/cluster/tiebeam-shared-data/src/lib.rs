//! Counters, sets and maps that all nodes change at once, without a leader.
//!
//! Each node keeps everything in memory and changes its own copy, also while it reaches no other node. Copies that
//! differ are merged: an addition wins over a removal that didn't know of it, and of two values under one key the later
//! one wins. Changes reach connected nodes within about 50 ms, and nodes that were disconnected within a few seconds.
//!
//! Only nodes that have called `Handle::shared_data` of `tiebeam-node` have copies, and data is lost when all of them
//! stop. Use keys (`tiebeam-kv`) for values that must survive that, that must be unique, or that all nodes must see at
//! once.
//!
//! ```no_run
//! # fn run(shared: &tiebeam_shared_data::SharedData) -> Result<(), Box<dyn std::error::Error>> {
//! shared.counter("visits").add(1)?;
//! shared.set("online").insert("ann")?;
//! shared.map("seats").put("ann", "12A")?;
//! println!("{} visits", shared.counter("visits").get());
//! # Ok(())
//! # }
//! ```

mod replica;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_actor::{Addr, ChildError, ChildSpec, Supervisor, System};
use tiebeam_cluster::Cluster;
use tokio::sync::watch;

use self::replica::{EntryValue, Key, Replica, ReplicaActor};

/// The maximum number of entries of all collections whose names have the same hash modulo 64. More are refused.
pub const SHARED_ENTRIES_MAX: usize = 100_000;

/// The maximum size of an entry in bytes, including its name and the name of its collection. A larger one is refused.
pub const SHARED_ENTRY_BYTES_MAX: usize = 64 * 1024;

/// Why shared data was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SharedDataError {
    /// There is no room for another entry; removals still work.
    #[error(
        "shared data is full: {collection:?} and the other collections in its shard have {limit} entries, the limit"
    )]
    Full {
        /// The name of the collection that was to be changed.
        collection: String,
        /// [`SHARED_ENTRIES_MAX`].
        limit: usize,
    },
    /// The entry is too large.
    #[error("entry of {collection:?} has {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The name of the collection that was to get the entry.
        collection: String,
        /// The size of the entry in bytes.
        size: usize,
        /// [`SHARED_ENTRY_BYTES_MAX`].
        limit: usize,
    },
    /// Another process has changed data under this node's identity, so the two can't be distinguished. The node must be
    /// restarted.
    #[error("shared data of this node has stopped, because another process uses its identity; restart the node")]
    Stopped,
}

impl SharedDataError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

/// The shared data of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct SharedData {
    replica: Arc<Replica>,
}

/// A number that all nodes can increase and decrease at once.
#[derive(Clone, Debug)]
pub struct SharedCounter {
    data: SharedData,
    name: String,
}

/// A set of strings.
#[derive(Clone, Debug)]
pub struct SharedSet {
    data: SharedData,
    name: String,
}

/// A map from strings to bytes.
#[derive(Clone, Debug)]
pub struct SharedMap {
    data: SharedData,
    name: String,
}

/// Notifies of changes to shared data; see [`SharedData::changes`].
#[derive(Debug)]
pub struct SharedDataChanges(watch::Receiver<u64>);

impl SharedData {
    /// Starts this node's copy as a child of the supervisor `root`.
    ///
    /// # Errors
    /// [`ChildError`], for instance if the node is stopping.
    #[doc(hidden)]
    pub async fn start(cluster: &Cluster, system: &System, root: &Addr<Supervisor>) -> Result<Self, ChildError> {
        let (data, child) = Self::with_child_spec(cluster, system);
        root.start_child(child).await?;
        Ok(data)
    }

    /// Makes this node's copy, and describes the actor that exchanges its changes with other nodes.
    #[must_use]
    pub fn with_child_spec(cluster: &Cluster, system: &System) -> (Self, ChildSpec) {
        let replica = Arc::new(Replica::new(cluster, system.clone()));
        let child = ChildSpec::actor::<ReplicaActor>("shared-data", (cluster.clone(), Arc::clone(&replica)));
        (Self { replica }, child)
    }

    /// Returns the counter `name`, which is 0 until a node changes it.
    pub fn counter(&self, name: impl Into<String>) -> SharedCounter {
        SharedCounter { data: self.clone(), name: name.into() }
    }

    /// Returns the set `name`, which is empty until a node changes it.
    pub fn set(&self, name: impl Into<String>) -> SharedSet {
        SharedSet { data: self.clone(), name: name.into() }
    }

    /// Returns the map `name`, which is empty until a node changes it.
    pub fn map(&self, name: impl Into<String>) -> SharedMap {
        SharedMap { data: self.clone(), name: name.into() }
    }

    /// Returns a handle that waits for changes by any node.
    #[must_use]
    pub fn changes(&self) -> SharedDataChanges {
        SharedDataChanges(self.replica.changes())
    }
}

impl SharedCounter {
    /// Adds `by`, which may be negative. Returns the sum as this node knows it then.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn add(&self, by: i64) -> Result<i64, SharedDataError> {
        self.data.replica.change(&self.name, |store, me, timestamp| {
            let key = Key::Count { counter: self.name.clone(), replica: me };
            let (mut up, mut down) = match store.get(&key).map(|entry| &entry.value) {
                Some(EntryValue::Count { up, down }) => (*up, *down),
                _ => (0, 0),
            };
            let direction = if by < 0 { &mut down } else { &mut up };
            *direction = direction.saturating_add(by.unsigned_abs());
            store.put(me, timestamp, key, EntryValue::Count { up, down })
        })?;
        Ok(self.get())
    }

    /// Returns the sum as this node knows it.
    #[must_use]
    pub fn get(&self) -> i64 {
        let sum = self.data.replica.read(&self.name, Key::first_count(&self.name), |found| {
            let counts = found.map(|(_, entry)| match entry {
                EntryValue::Count { up, down } => i128::from(*up) - i128::from(*down),
                _ => 0,
            });
            counts.sum::<i128>()
        });
        i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
    }
}

impl SharedSet {
    /// Adds an element. It stays if another node removes it at the same time.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn insert(&self, element: impl Into<String>) -> Result<(), SharedDataError> {
        let key = self.key(element.into());
        self.data
            .replica
            .change(&self.name, |store, me, timestamp| store.put_beside(me, timestamp, key, EntryValue::Element))
    }

    /// Removes an element, if this node knows of it.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn remove(&self, element: &str) -> Result<(), SharedDataError> {
        self.data.replica.change(&self.name, |store, _, _| Ok(store.remove(&self.key(element.to_owned()))))
    }

    /// Returns whether the set has this element.
    #[must_use]
    pub fn contains(&self, element: &str) -> bool {
        let key = self.key(element.to_owned());
        self.data.replica.read(&self.name, key.clone(), |found| found.next().is_some_and(|(first, _)| *first == key))
    }

    /// Returns all elements in order.
    #[must_use]
    pub fn elements(&self) -> Vec<String> {
        self.data.replica.read(&self.name, self.key(String::new()), |found| {
            found.filter_map(|(key, _)| key.entry().map(str::to_owned)).collect()
        })
    }

    fn key(&self, element: String) -> Key {
        Key::Element { set: self.name.clone(), element }
    }
}

impl SharedMap {
    /// Puts a value under `key`, in place of the one that this node knows. If several nodes do so at the same time, the
    /// latest one wins by their clocks.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<(), SharedDataError> {
        let key = self.key(key.into());
        let value = value.into();
        self.data
            .replica
            .change(&self.name, |store, me, timestamp| store.put(me, timestamp, key, EntryValue::Value(value)))
    }

    /// Removes the value under `key`, if this node knows of one.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn remove(&self, key: &str) -> Result<(), SharedDataError> {
        self.data.replica.change(&self.name, |store, _, _| Ok(store.remove(&self.key(key.to_owned()))))
    }

    /// Returns the value under `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Bytes> {
        let key = self.key(key.to_owned());
        let read = self.data.replica.read(&self.name, key.clone(), |found| {
            found.next().filter(|(first, _)| **first == key).map(|(_, entry)| entry.clone())
        });
        read.and_then(EntryValue::into_value)
    }

    /// Returns all entries in the order of their keys.
    #[must_use]
    pub fn entries(&self) -> Vec<(String, Bytes)> {
        self.data.replica.read(&self.name, self.key(String::new()), |found| {
            found.filter_map(|(key, entry)| Some((key.entry()?.to_owned(), entry.clone().into_value()?))).collect()
        })
    }

    fn key(&self, key: String) -> Key {
        Key::Entry { map: self.name.clone(), key }
    }
}

impl SharedDataChanges {
    /// Waits for a change since the last call, or since this handle was made; `None` after the node has stopped.
    /// Several changes may be reported as one.
    pub async fn next(&mut self) -> Option<()> {
        self.0.changed().await.ok()
    }
}

impl fmt::Debug for SharedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedData").finish_non_exhaustive()
    }
}
