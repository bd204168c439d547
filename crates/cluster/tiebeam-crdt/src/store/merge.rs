use std::collections::BTreeMap;

use tiebeam_wire::{Incarnation, NodeId};

use super::{DotStore, NONE_KEPT, Value};
use crate::{Dot, DotSet, ReplicaId, VisibleReplicas};

/// A change of a key's visible value. The two values differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<K, V> {
    /// The key whose visible value has changed.
    pub key: K,
    /// The former value; `None` if the key is new.
    pub before: Option<V>,
    /// The new value; `None` if the key was removed.
    pub after: Option<V>,
}

impl<K: Ord + Clone, V: Value> DotStore<K, V> {
    /// Merges everything that `other` contains and has seen. Returns the resulting changes in order of keys.
    ///
    /// The operation is commutative, associative and idempotent. Its cost depends on the size of `other`, which
    /// usually is a delta.
    pub fn merge(&mut self, other: &Self) -> Vec<Change<K, V>> {
        self.merge_reporting_visible(other, &VisibleReplicas::All)
    }

    /// Merges like [`DotStore::merge`], but returns the changes that are visible with the replicas in `visible`.
    pub fn merge_reporting_visible(&mut self, other: &Self, visible: &VisibleReplicas) -> Vec<Change<K, V>> {
        self.merge_keeping(other, &NONE_KEPT, visible)
    }

    /// Returns the changes that are visible when `replica` is added to `visible`. The state isn't modified.
    #[must_use]
    pub fn changes_when_up(&self, replica: ReplicaId, visible: &VisibleReplicas) -> Vec<Change<K, V>> {
        self.changes_between(replica, visible, &visible.with(replica))
    }

    /// Returns the changes that are visible when `replica` is removed from `visible`. The state isn't modified.
    #[must_use]
    pub fn changes_when_down(&self, replica: ReplicaId, visible: &VisibleReplicas) -> Vec<Change<K, V>> {
        self.changes_between(replica, visible, &visible.without(replica))
    }

    /// Returns whether merging a new `delta` adds more values than it removes.
    pub(crate) fn grows_by(&self, delta: &Self) -> bool {
        delta.value_count() > self.removed_by(delta, &NONE_KEPT).len()
    }

    /// Merges `other`. The dots in `kept` also have values, although `other` doesn't contain them.
    pub(super) fn merge_keeping(
        &mut self,
        other: &Self,
        kept: &DotSet,
        visible: &VisibleReplicas,
    ) -> Vec<Change<K, V>> {
        let gone = self.removed_by(other, kept);
        let unseen = |dot: &Dot| !self.context.contains(dot);
        let new: Vec<Dot> = other.dots.keys().copied().filter(unseen).collect();

        let mut before: BTreeMap<K, Option<V>> = BTreeMap::new();
        let keys = gone.iter().filter_map(|dot| self.dots.get(dot));
        for (key, _) in keys.chain(new.iter().filter_map(|dot| other.dots.get(dot))) {
            if !before.contains_key(key) {
                before.insert(key.clone(), self.get_visible(key, visible).cloned());
            }
        }

        for dot in gone {
            self.drop_dot(dot);
        }
        for (dot, (key, value)) in new.into_iter().filter_map(|dot| Some((dot, other.dots.get(&dot)?))) {
            self.insert(dot, key.clone(), value.clone());
        }
        self.context.merge(&other.context);

        self.changes_since(before, visible)
    }

    /// Returns the dots with values that `other` has seen but has no value for.
    fn removed_by(&self, other: &Self, kept: &DotSet) -> Vec<Dot> {
        let mut removed = Vec::new();
        for (replica, first, last) in other.context.dots().ranges() {
            let held = self.dots.range(Dot::new(replica, first)..=Dot::new(replica, last)).map(|(dot, _)| *dot);
            removed.extend(held.filter(|dot| !other.dots.contains_key(dot) && !kept.contains(dot)));
        }
        for (node, incarnation) in other.context.forgotten() {
            if !self.context.is_forgotten(ReplicaId::new(node, incarnation)) {
                removed.extend(self.dots_up_to(node, incarnation));
            }
        }
        removed
    }

    fn dots_up_to(&self, node: NodeId, incarnation: Incarnation) -> impl Iterator<Item = Dot> {
        let first = Dot::new(ReplicaId::new(node, Incarnation(0)), 0);
        let last = Dot::new(ReplicaId::new(node, incarnation), u64::MAX);
        self.dots.range(first..=last).map(|(dot, _)| *dot)
    }

    fn changes_since(&self, before: BTreeMap<K, Option<V>>, visible: &VisibleReplicas) -> Vec<Change<K, V>> {
        let compared = before.into_iter().map(|(key, before)| {
            let after = self.get_visible(&key, visible).cloned();
            Change { key, before, after }
        });
        compared.filter(|change| change.before != change.after).collect()
    }

    fn changes_between(
        &self,
        replica: ReplicaId,
        before: &VisibleReplicas,
        after: &VisibleReplicas,
    ) -> Vec<Change<K, V>> {
        let held = self.dots.range(Dot::new(replica, 0)..=Dot::new(replica, u64::MAX));
        let seen = held.map(|(_, (key, _))| (key.clone(), self.get_visible(key, before).cloned())).collect();
        self.changes_since(seen, after)
    }
}
