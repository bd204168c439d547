use serde::{Deserialize, Serialize};

use crate::{DotStore, ReplicaId, Timestamp, Value, WriteError};

/// A value with the time at which it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timestamped<V> {
    /// The time of the write, by the clock of its replica.
    pub timestamp: Timestamp,
    /// The value as its writer has set it.
    pub value: V,
}

impl<V: Clone + PartialEq> Value for Timestamped<V> {
    type Rank = Timestamp;

    fn rank(&self) -> Timestamp {
        self.timestamp
    }
}

/// A map in which a write wins over a concurrent removal, and over every write that it has seen.
///
/// Concurrent writes are all kept until the next write. The one with the latest timestamp is visible; if timestamps
/// are equal, the higher replica id wins. So a clock that is ahead wins conflicts, but loses to a replica that has
/// seen its value.
///
/// A write replaces the values that it has seen. They don't return when the new value is hidden or forgotten.
///
/// ```
/// use tiebeam_crdt::{LwwMap, ReplicaId, Timestamp};
/// use tiebeam_wire::{Incarnation, NodeId};
///
/// let (here, there) = (ReplicaId::new(NodeId(1), Incarnation(1)), ReplicaId::new(NodeId(2), Incarnation(1)));
/// let at = |wall_ms| Timestamp { wall_ms, logical: 0 };
/// let (mut a, mut b) = (LwwMap::new(), LwwMap::new());
/// let (first, _) = a.update(|map| map.put(here, at(10), "load", 3))?;
/// let (second, _) = b.update(|map| map.put(there, at(12), "load", 5))?;
/// a.merge(&second);
/// b.merge(&first);
/// assert_eq!((&a.get(&"load").unwrap().value, a == b), (&5, true));
/// # Ok::<(), tiebeam_crdt::WriteError>(())
/// ```
pub type LwwMap<K, V> = DotStore<K, Timestamped<V>>;

impl<K: Ord + Clone, V: Clone + PartialEq> DotStore<K, Timestamped<V>> {
    /// Returns the delta with which `replica` writes `value` under `key` and replaces all values seen there.
    ///
    /// # Errors
    /// As [`CausalContext::next_dot`](crate::CausalContext::next_dot).
    pub fn put(&self, replica: ReplicaId, timestamp: Timestamp, key: K, value: V) -> Result<Self, WriteError> {
        let seen = self.dots_of(&key).to_vec();
        self.write_delta(replica, key, Timestamped { timestamp, value }, seen)
    }

    /// Returns the delta with which `replica` writes `value` under `key` and replaces only its own earlier value.
    /// Values of other replicas are kept, and become visible again when this one is removed. For values that only
    /// their own replica may remove.
    ///
    /// # Errors
    /// As [`CausalContext::next_dot`](crate::CausalContext::next_dot).
    pub fn put_beside(&self, replica: ReplicaId, timestamp: Timestamp, key: K, value: V) -> Result<Self, WriteError> {
        let own: Vec<_> = self.own_dots(replica, &key).collect();
        self.write_delta(replica, key, Timestamped { timestamp, value }, own)
    }

    /// Returns the delta that removes all values seen under `key`. It has no effect if there are none.
    #[must_use]
    pub fn remove(&self, key: &K) -> Self {
        Self::remove_delta(self.dots_of(key).iter().copied())
    }

    /// Returns the delta that removes only the value that `replica` wrote under `key`.
    #[must_use]
    pub fn withdraw(&self, replica: ReplicaId, key: &K) -> Self {
        Self::remove_delta(self.own_dots(replica, key))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;
    use crate::VisibleReplicas;

    /// If the write had replaced the other value, nothing would be left after the loss of its own replica.
    #[test]
    fn put_beside_keeps_other_values_and_withdraw_removes_only_its_own() {
        let [one, two] = [1, 2].map(|node| ReplicaId::new(NodeId(node), Incarnation(1)));
        let at = |wall_ms| Timestamp { wall_ms, logical: 0 };
        let mut map = LwwMap::new();
        map.update(|map| map.put_beside(one, at(1), "name", 'a')).unwrap();
        map.update(|map| map.put_beside(two, at(2), "name", 'b')).unwrap();
        map.update(|map| map.put_beside(two, at(3), "name", 'c')).unwrap();
        assert_eq!((map.value_count(), map.get(&"name").unwrap().value), (2, 'c'));
        assert_eq!(map.get_visible(&"name", &VisibleReplicas::only([one])).unwrap().value, 'a');
        map.merge(&map.withdraw(two, &"name"));
        assert_eq!(map.get(&"name").unwrap().value, 'a');
        map.check();
    }
}
