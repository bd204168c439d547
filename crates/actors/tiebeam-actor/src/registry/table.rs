//! The entries of a registry. Pure data structure.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use super::{Key, Value};
use crate::Pid;

pub(super) struct Table<K, V> {
    /// By key, then by the number of the entry.
    entries: BTreeMap<K, BTreeMap<u64, (Pid, V)>>,
    by_pid: BTreeMap<Pid, BTreeSet<(K, u64)>>,
    /// The number of the latest entry. Entries are numbered in the order of their registration.
    last_number: u64,
    len: u64,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), by_pid: BTreeMap::new(), last_number: 0, len: 0 }
    }
}

impl<K: Key, V: Value> Table<K, V> {
    pub(super) fn insert(&mut self, pid: Pid, key: K, value: V) {
        self.last_number += 1;
        self.len += 1;
        self.by_pid.entry(pid).or_default().insert((key.clone(), self.last_number));
        self.entries.entry(key).or_default().insert(self.last_number, (pid, value));
    }

    /// Removes the entries of `pid` under `key`. Returns whether there were any.
    pub(super) fn remove(&mut self, pid: Pid, key: &K) -> bool {
        let numbers = self.numbers(pid, key);
        for number in &numbers {
            self.drop_entry(key, *number);
        }
        if let Some(by_pid) = self.by_pid.get_mut(&pid) {
            by_pid.retain(|(other, _)| other != key);
            if by_pid.is_empty() {
                self.by_pid.remove(&pid);
            }
        }
        !numbers.is_empty()
    }

    /// Removes all entries of `pid`.
    pub(super) fn forget(&mut self, pid: Pid) {
        for (key, number) in self.by_pid.remove(&pid).unwrap_or_default() {
            self.drop_entry(&key, number);
        }
    }

    /// Replaces the value of `pid` under `key`. Returns whether there is such an entry.
    pub(super) fn update(&mut self, pid: Pid, key: &K, value: &V) -> bool {
        let numbers = self.numbers(pid, key);
        let mut entries = self.entries.get_mut(key);
        for number in &numbers {
            let entry = entries.as_mut().and_then(|entries| entries.get_mut(number));
            entry.expect("each key in `by_pid` has an entry").1 = value.clone();
        }
        !numbers.is_empty()
    }

    /// Lists the entries under a key, the oldest first.
    pub(super) fn entries_of_key<Q: Ord + ?Sized>(&self, key: &Q) -> impl Iterator<Item = &(Pid, V)>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).into_iter().flat_map(BTreeMap::values)
    }

    /// Lists the keys of a process without duplicates.
    pub(super) fn keys(&self, pid: Pid) -> Vec<K> {
        let mut keys: Vec<_> = self.by_pid.get(&pid).into_iter().flatten().map(|(key, _)| key.clone()).collect();
        keys.dedup();
        keys
    }

    pub(super) fn has_entries(&self, pid: Pid) -> bool {
        self.by_pid.contains_key(&pid)
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    fn numbers(&self, pid: Pid, key: &K) -> Vec<u64> {
        let Some(by_pid) = self.by_pid.get(&pid) else { return Vec::new() };
        by_pid.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, number)| *number).collect()
    }

    fn drop_entry(&mut self, key: &K, number: u64) {
        let entries = self.entries.get_mut(key).expect("each key in `by_pid` has an entry");
        entries.remove(&number).expect("each key in `by_pid` has an entry");
        self.len -= 1;
        if entries.is_empty() {
            self.entries.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u64, u8),
        Remove(u64, u8),
        Update(u64, u8),
        Forget(u64),
    }

    fn pid(serial: u64) -> Pid {
        Pid { node: NodeId(1), incarnation: Incarnation(1), serial }
    }

    fn step() -> impl Strategy<Value = Step> {
        let pid = 1..5_u64;
        let key = 0..4_u8;
        prop_oneof![
            4 => (pid.clone(), key.clone()).prop_map(|(pid, key)| Step::Insert(pid, key)),
            2 => (pid.clone(), key.clone()).prop_map(|(pid, key)| Step::Remove(pid, key)),
            1 => (pid.clone(), key).prop_map(|(pid, key)| Step::Update(pid, key)),
            1 => pid.prop_map(Step::Forget),
        ]
    }

    proptest! {
        /// The model is one list. Fails if an entry outlives its process, is removed with another one, or changes its
        /// position.
        #[test]
        fn table_behaves_like_the_simple_model(steps in prop::collection::vec(step(), 0..60)) {
            let (mut table, mut model) = (Table::default(), Vec::<(u64, u8, usize)>::new());
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Insert(serial, key) => {
                        table.insert(pid(serial), key, number);
                        model.push((serial, key, number));
                    }
                    Step::Remove(serial, key) => {
                        let before = model.len();
                        model.retain(|entry| (entry.0, entry.1) != (serial, key));
                        prop_assert_eq!(table.remove(pid(serial), &key), model.len() < before);
                    }
                    Step::Update(serial, key) => {
                        let mut entries: Vec<_> = model.iter_mut().filter(|e| (e.0, e.1) == (serial, key)).collect();
                        entries.iter_mut().for_each(|entry| entry.2 = number);
                        prop_assert_eq!(table.update(pid(serial), &key, &number), !entries.is_empty());
                    }
                    Step::Forget(serial) => {
                        table.forget(pid(serial));
                        model.retain(|entry| entry.0 != serial);
                    }
                }
                prop_assert_eq!(table.len(), model.len() as u64);
                for key in 0..4 {
                    let expected = model.iter().filter(|e| e.1 == key).map(|e| (pid(e.0), e.2));
                    prop_assert_eq!(
                        table.entries_of_key(&key).copied().collect::<Vec<_>>(),
                        expected.collect::<Vec<_>>()
                    );
                }
                for serial in 1..5 {
                    let keys: BTreeSet<_> = model.iter().filter(|e| e.0 == serial).map(|e| e.1).collect();
                    prop_assert_eq!(table.has_entries(pid(serial)), !keys.is_empty());
                    prop_assert_eq!(table.keys(pid(serial)), keys.into_iter().collect::<Vec<_>>());
                }
            }
        }
    }
}
