//! The store behind all types: values under keys, each with the dot of its write, and the context of all seen dots.

mod chunk;
mod merge;
mod read;

use std::collections::BTreeMap;

pub use chunk::{StaleChunkError, StateChunk};
pub use merge::Change;

use crate::{CausalContext, Dot, DotSet, ReplicaId, WriteError};

/// A value that a [`DotStore`] can contain.
pub trait Value: Clone + PartialEq {
    /// Orders concurrent values.
    type Rank: Ord;

    /// Returns the rank. The value with the highest rank is visible; equal ranks are ordered by their dots, so by
    /// replica first.
    fn rank(&self) -> Self::Rank;
}

impl Value for () {
    type Rank = ();

    fn rank(&self) {}
}

/// Values under keys, each with the dot of its write. States, deltas and repairs all have this type.
///
/// A dot that was seen but has no value was removed. Nothing else is stored for a removal, so there are no tombstones.
///
/// [`AwSet`](crate::AwSet) and the other types are aliases for certain values, with their own mutators.
#[derive(Clone, Debug)]
pub struct DotStore<K, V> {
    dots: BTreeMap<Dot, (K, V)>,
    /// The dots of each key, sorted. There is one, unless several replicas have written the key concurrently.
    keys: BTreeMap<K, Vec<Dot>>,
    context: CausalContext,
    /// The sum of the hashes of all dots with values, so that a digest needs no iteration.
    values_hash: u64,
}

impl<K, V> Default for DotStore<K, V> {
    fn default() -> Self {
        Self { dots: BTreeMap::new(), keys: BTreeMap::new(), context: CausalContext::default(), values_hash: 0 }
    }
}

impl<K: Ord + Clone, V: Value> PartialEq for DotStore<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.context == other.context && self.dots == other.dots
    }
}

impl<K, V> DotStore<K, V> {
    /// Creates an empty store, which has seen nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl<K: Ord + Clone, V: Value> DotStore<K, V> {
    /// Creates a store from its parts. Returns `None` if the dot of an entry is unseen or occurs twice.
    pub(crate) fn from_parts(context: CausalContext, entries: Vec<(Dot, K, V)>) -> Option<Self> {
        let mut store = Self { context, ..Self::default() };
        for (dot, key, value) in entries {
            let seen = store.context.dots().contains(&dot);
            if !seen || store.dots.contains_key(&dot) {
                return None;
            }
            store.insert(dot, key, value);
        }
        Some(store)
    }

    /// Creates a delta with `change` and merges it. Returns the delta and the resulting changes. This is the usual way
    /// to write.
    ///
    /// # Errors
    /// The error of `change`; then nothing was changed.
    pub fn update<E>(&mut self, change: impl FnOnce(&Self) -> Result<Self, E>) -> Result<(Self, Vec<Change<K, V>>), E> {
        let delta = change(self)?;
        let changes = self.merge(&delta);
        Ok((delta, changes))
    }

    /// Returns the delta that forgets `replica` and all earlier incarnations of its node. It removes all their
    /// entries, and later ones are refused.
    ///
    /// Call this only if consensus, or the start of a later incarnation, has established that the replica is
    /// permanently gone.
    #[must_use]
    pub fn forget(&self, replica: ReplicaId) -> Self {
        let mut delta = Self::default();
        delta.context.forget(replica);
        delta
    }

    /// Returns whether a value that `replica` has written is stored.
    #[must_use]
    pub fn has_values_of(&self, replica: ReplicaId) -> bool {
        self.dots.range(Dot::new(replica, 0)..=Dot::new(replica, u64::MAX)).next().is_some()
    }

    /// Returns the delta that removes the values that `replica` has written so far. In contrast to
    /// [`DotStore::forget`], the replica can write again, and the context doesn't grow.
    #[must_use]
    pub fn remove_values_of(&self, replica: ReplicaId) -> Self {
        let mut delta = Self::default();
        if self.has_values_of(replica) {
            delta.context.insert_up_to(Dot::new(replica, self.context.last(replica)));
        }
        delta
    }

    /// Returns the values that `replica` has written, with all its dots. Merging that also removes what it has removed.
    pub(crate) fn part_of(&self, replica: ReplicaId) -> Self {
        let mut part = Self::default();
        let last = Dot::new(replica, self.context.last(replica));
        if last.counter > 0 {
            part.context.insert_up_to(last);
        }

        for (dot, (key, value)) in self.dots.range(Dot::new(replica, 0)..=last) {
            part.insert(*dot, key.clone(), value.clone());
        }
        part
    }

    /// Returns the delta with which `replica` writes `value` under `key` and replaces the writes in `superseded`.
    pub(crate) fn write_delta(
        &self,
        replica: ReplicaId,
        key: K,
        value: V,
        superseded: impl IntoIterator<Item = Dot>,
    ) -> Result<Self, WriteError> {
        let dot = self.context.next_dot(replica)?;
        let mut delta = Self::remove_delta(superseded);
        delta.context.insert(dot);
        delta.insert(dot, key, value);
        Ok(delta)
    }

    /// Returns the delta that removes the writes in `dots`, but no concurrent ones.
    pub(crate) fn remove_delta(dots: impl IntoIterator<Item = Dot>) -> Self {
        let mut delta = Self::default();
        for dot in dots {
            delta.context.insert(dot);
        }
        delta
    }

    /// Returns the dots under `key` that `replica` has written.
    pub(crate) fn own_dots(&self, replica: ReplicaId, key: &K) -> impl Iterator<Item = Dot> {
        self.dots_of(key).iter().copied().filter(move |dot| dot.replica == replica)
    }

    fn insert(&mut self, dot: Dot, key: K, value: V) {
        let dots = self.keys.entry(key.clone()).or_default();
        let at = dots.partition_point(|other| *other < dot);
        dots.insert(at, dot);
        self.dots.insert(dot, (key, value));
        self.values_hash = self.values_hash.wrapping_add(dot.hash());
    }

    fn drop_dot(&mut self, dot: Dot) {
        let Some((key, _)) = self.dots.remove(&dot) else { return };
        self.values_hash = self.values_hash.wrapping_sub(dot.hash());
        if let Some(dots) = self.keys.get_mut(&key) {
            dots.retain(|other| *other != dot);
            if dots.is_empty() {
                self.keys.remove(&key);
            }
        }
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one is violated.
    pub fn check(&self) {
        let mut held = 0_u64;
        for (dot, (key, _)) in &self.dots {
            assert!(self.context.dots().contains(dot), "{dot:?} is stored but unseen or forgotten");
            assert!(self.dots_of(key).contains(dot), "{dot:?} is missing under its key");
            held = held.wrapping_add(dot.hash());
        }
        assert_eq!(held, self.values_hash, "sum of the hashes of stored dots");
        let under_keys: usize = self.keys.values().map(Vec::len).sum();
        assert_eq!(under_keys, self.dots.len(), "number of dots by key and in total");
        assert!(self.keys.values().all(|dots| dots.is_sorted() && !dots.is_empty()), "dots of each key");
    }
}

/// The empty `kept` set, for merges that reference no values of the receiver.
const NONE_KEPT: DotSet = DotSet::EMPTY;
