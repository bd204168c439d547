//! Counters, sets and maps.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_wire::ClusterVersion;

use crate::count::Count;
use crate::entry::{EntryValue, Key, Shard, entries_from, size_of_entry};
use crate::error::{SHARED_ENTRY_BYTES_MAX, SharedDataError};
use crate::replica::Replica;

/// How many entries one change removes when a collection is cleared, so that its delta stays small.
const CLEAR_BATCH: usize = 1024;

/// A number that all nodes can increase and decrease at once.
#[derive(Clone, Debug)]
pub struct SharedCounter(pub(crate) Collection);

/// A set of strings.
#[derive(Clone, Debug)]
pub struct SharedSet(pub(crate) Collection);

/// A map from strings to bytes.
#[derive(Clone, Debug)]
pub struct SharedMap(pub(crate) Collection);

/// A name in a node's copy.
#[derive(Clone)]
pub(crate) struct Collection {
    pub(crate) replica: Arc<Replica>,
    pub(crate) name: String,
}

impl SharedCounter {
    /// Adds `by`, which may be negative. Returns the sum as this node knows it then.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn add(&self, by: i64) -> Result<i64, SharedDataError> {
        let Collection { replica, name } = &self.0;
        replica.change(name, |shard, writer| Count::read(shard, name).add(writer, by))?;
        Ok(self.get())
    }

    /// Returns the sum as this node knows it.
    #[must_use]
    pub fn get(&self) -> i64 {
        let Collection { replica, name } = &self.0;
        replica.read(name, |shard| Count::read(shard, name).value())
    }

    /// Deletes the counter, so that it is 0 and takes no room. The deletion also drops concurrent additions.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Version`] below cluster version 5, or [`SharedDataError::Stopped`].
    pub fn delete(&self) -> Result<(), SharedDataError> {
        let Collection { replica, name } = &self.0;
        replica.cluster.version().require(ClusterVersion::V5, "deleting a counter")?;
        replica.change(name, |shard, writer| Count::read(shard, name).delete(writer))
    }
}

impl SharedSet {
    /// Adds an element. It stays if another node removes it at the same time.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn insert(&self, element: impl Into<String>) -> Result<(), SharedDataError> {
        self.0.put(Key::element(&self.0.name, element), EntryValue::Element)
    }

    /// Removes an element, if this node knows of it.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn remove(&self, element: &str) -> Result<(), SharedDataError> {
        self.0.remove(&[Key::element(&self.0.name, element)])
    }

    /// Removes all elements that this node knows of.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn clear(&self) -> Result<(), SharedDataError> {
        self.0.clear(&Key::element(&self.0.name, ""))
    }

    /// Returns whether the set has this element.
    #[must_use]
    pub fn contains(&self, element: &str) -> bool {
        self.0.get(&Key::element(&self.0.name, element)).is_some()
    }

    /// Returns all elements in order.
    #[must_use]
    pub fn elements(&self) -> Vec<String> {
        let first = Key::element(&self.0.name, "");
        self.0.collect(&first, |key, _| key.text().map(str::to_owned))
    }
}

impl SharedMap {
    /// Puts a value under `key`, in place of the one that this node knows. If several nodes do so at the same time, the
    /// latest one wins by their clocks.
    ///
    /// # Errors
    /// Returns [`SharedDataError`]. Nothing was changed then.
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<(), SharedDataError> {
        self.0.put(Key::entry(&self.0.name, key), EntryValue::Value(value.into()))
    }

    /// Removes the value under `key`, if this node knows of one.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn remove(&self, key: &str) -> Result<(), SharedDataError> {
        self.0.remove(&[Key::entry(&self.0.name, key)])
    }

    /// Removes all values that this node knows of.
    ///
    /// # Errors
    /// Returns [`SharedDataError::Stopped`].
    pub fn clear(&self) -> Result<(), SharedDataError> {
        self.0.clear(&Key::entry(&self.0.name, ""))
    }

    /// Returns the value under `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.0.get(&Key::entry(&self.0.name, key))?.bytes()
    }

    /// Returns all entries in the order of their keys.
    #[must_use]
    pub fn entries(&self) -> Vec<(String, Bytes)> {
        let first = Key::entry(&self.0.name, "");
        self.0.collect(&first, |key, value| Some((key.text()?.to_owned(), value.bytes()?)))
    }
}

impl Collection {
    fn get(&self, key: &Key) -> Option<EntryValue> {
        self.replica.read(&self.name, |shard| shard.get(key).map(|entry| entry.value.clone()))
    }

    fn collect<T>(&self, first: &Key, convert: impl Fn(&Key, &EntryValue) -> Option<T>) -> Vec<T> {
        let collect =
            |shard: &Shard| entries_from(shard, first).filter_map(|(key, value)| convert(key, value)).collect();
        self.replica.read(&self.name, collect)
    }

    /// Replaces the values that this node has seen, so that an entry doesn't grow with the replicas that write it.
    fn put(&self, key: Key, value: EntryValue) -> Result<(), SharedDataError> {
        let replaced = self.get(&key).map_or(0, |old| size_of_entry(&key, &old));
        let growth = size_of_entry(&key, &value).saturating_sub(replaced);
        if (1..=SHARED_ENTRY_BYTES_MAX).contains(&growth) {
            self.replica.make_room(&self.name, growth)?;
        }

        self.replica.change(&self.name, |shard, writer| shard.put(writer.replica, writer.timestamp, key, value))
    }

    fn remove(&self, keys: &[Key]) -> Result<(), SharedDataError> {
        self.replica.change(&self.name, |shard, _| {
            let mut delta = Shard::new();
            for key in keys {
                delta.merge(&shard.remove(key));
            }
            Ok(delta)
        })
    }

    fn clear(&self, first: &Key) -> Result<(), SharedDataError> {
        let keys = self.collect(first, |key, _| Some(key.clone()));
        keys.chunks(CLEAR_BATCH).try_for_each(|batch| self.remove(batch))
    }
}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}
