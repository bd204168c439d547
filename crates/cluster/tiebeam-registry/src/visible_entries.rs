//! The visible entries of a registry, and the changes that each watcher has yet to see. Does no IO.
//!
//! Only the keys of changed entries are queued for a watcher, each once. The watcher gets the difference between the
//! last reported and the current state, so that the memory for a watcher that never reads is bounded by the number of
//! entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use tokio::sync::Notify;

#[doc(hidden)]
pub use crate::deprecated::visible_entries::*;

/// The type of a key in a registry: of an entry, or of a set of entries that can be watched together, such as a group.
pub trait RegistryKey: Ord + Clone + Send + 'static {}
impl<T: Ord + Clone + Send + 'static> RegistryKey for T {}

/// A change of one entry. At least one of `before` and `after` is present; if both are, they differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChange<T, K, V> {
    /// The set of entries.
    pub topic: T,
    /// The key of the changed entry within its topic.
    pub key: K,
    /// The value before the change.
    pub before: Option<V>,
    /// The value after the change.
    pub after: Option<V>,
}

/// Selects the topics that a watcher wants to see.
pub enum TopicFilter<T> {
    /// One topic. Its watcher costs nothing when another topic changes.
    One(T),
    /// All topics for which the function returns true. It is asked at each change of any topic.
    Matching(Box<dyn Fn(&T) -> bool + Send>),
}

impl<T> fmt::Debug for TopicFilter<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One(_) => "One(..)",
            Self::Matching(_) => "Matching(..)",
        })
    }
}

impl<T: RegistryKey> TopicFilter<T> {
    fn matches(&self, topic: &T) -> bool {
        match self {
            Self::One(wanted) => wanted == topic,
            Self::Matching(is_wanted) => is_wanted(topic),
        }
    }
}

/// Entries grouped by topic, and their watchers.
pub struct VisibleEntries<T, K, V> {
    topics: BTreeMap<T, BTreeMap<K, Visible<V>>>,
    watchers: BTreeMap<u64, Watcher<T, K, V>>,
    /// The watchers with [`TopicFilter::One`].
    watchers_by_topic: BTreeMap<T, BTreeSet<u64>>,
    /// The watchers with [`TopicFilter::Matching`].
    watchers_of_many: BTreeSet<u64>,
    /// Numbers changes, appearances and watchers.
    serial: u64,
}

impl<T, K, V> fmt::Debug for VisibleEntries<T, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VisibleEntries").field("topics", &self.topics.len()).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
struct Visible<V> {
    value: V,
    /// Identifies the appearance: an entry that disappears and returns gets a new number.
    appearance: u64,
}

struct Watcher<T, K, V> {
    filter: TopicFilter<T>,
    reported: BTreeMap<(T, K), Visible<V>>,
    /// The keys of entries that differ from what was reported, in the order in which they changed.
    changed: BTreeMap<u64, (T, K)>,
    queued: BTreeMap<(T, K), u64>,
    wake: Arc<Notify>,
}

impl<T, K, V> Default for VisibleEntries<T, K, V> {
    fn default() -> Self {
        Self {
            topics: BTreeMap::new(),
            watchers: BTreeMap::new(),
            watchers_by_topic: BTreeMap::new(),
            watchers_of_many: BTreeSet::new(),
            serial: 0,
        }
    }
}

impl<T: RegistryKey, K: RegistryKey, V: Clone + PartialEq> VisibleEntries<T, K, V> {
    /// Sets the value of an entry, or removes the entry.
    pub(crate) fn set(&mut self, topic: &T, key: &K, value: Option<V>) {
        self.serial += 1;
        let serial = self.serial;

        match value {
            Some(value) => {
                let entries = self.topics.entry(topic.clone()).or_default();
                let appearance = entries.get(key).map_or(serial, |seen| seen.appearance);
                entries.insert(key.clone(), Visible { value, appearance });
            }
            None => {
                if let Some(entries) = self.topics.get_mut(topic) {
                    entries.remove(key);
                    if entries.is_empty() {
                        self.topics.remove(topic);
                    }
                }
            }
        }

        let is_visible = self.get(topic, key).is_some();
        let of_topic = self.watchers_by_topic.get(topic).into_iter().flatten();
        for id in of_topic.chain(&self.watchers_of_many) {
            if let Some(watcher) = self.watchers.get_mut(id)
                && watcher.filter.matches(topic)
            {
                watcher.entry_changed(serial, (topic.clone(), key.clone()), is_visible);
            }
        }
    }

    /// Adds a watcher. It first gets the current entries that match the filter.
    pub(crate) fn watch(&mut self, filter: TopicFilter<T>, wake: Arc<Notify>) -> u64 {
        self.serial += 1;
        let id = self.serial;

        let current: Vec<_> = match &filter {
            TopicFilter::One(topic) => {
                self.watchers_by_topic.entry(topic.clone()).or_default().insert(id);
                self.topics.get_key_value(topic).into_iter().collect()
            }
            TopicFilter::Matching(is_wanted) => {
                self.watchers_of_many.insert(id);
                self.topics.iter().filter(|(topic, _)| is_wanted(topic)).collect()
            }
        };

        let mut watcher =
            Watcher { filter, reported: BTreeMap::new(), changed: BTreeMap::new(), queued: BTreeMap::new(), wake };
        for (topic, entries) in current {
            for key in entries.keys() {
                self.serial += 1;
                watcher.entry_changed(self.serial, (topic.clone(), key.clone()), true);
            }
        }
        self.watchers.insert(id, watcher);
        id
    }

    pub(crate) fn unwatch(&mut self, id: u64) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        let TopicFilter::One(topic) = watcher.filter else {
            self.watchers_of_many.remove(&id);
            return;
        };

        if let Some(ids) = self.watchers_by_topic.get_mut(&topic) {
            ids.remove(&id);
            if ids.is_empty() {
                self.watchers_by_topic.remove(&topic);
            }
        }
    }

    /// Returns the next change for a watcher, or `None` if it has seen all.
    pub(crate) fn next_change(&mut self, id: u64) -> Option<EntryChange<T, K, V>> {
        let watcher = self.watchers.get_mut(&id)?;
        while let Some((_, location)) = watcher.changed.first_key_value() {
            let location = location.clone();
            let (topic, key) = &location;
            let seen = self.topics.get(topic).and_then(|entries| entries.get(key));
            let reported = watcher.reported.remove(&location);

            let (before, after) = match (reported, seen) {
                // The entry disappeared and returned in the meantime: report both changes, one after the other.
                (Some(reported), Some(seen)) if reported.appearance != seen.appearance => (Some(reported.value), None),
                (reported, seen) => {
                    watcher.dequeue(&location);
                    if let Some(seen) = seen {
                        watcher.reported.insert(location.clone(), seen.clone());
                    }
                    (reported.map(|reported| reported.value), seen.map(|seen| seen.value.clone()))
                }
            };

            if before != after {
                let (topic, key) = location;
                return Some(EntryChange { topic, key, before, after });
            }
        }
        None
    }

    /// Returns the entries of a topic in order of their keys.
    pub fn of_topic(&self, topic: &T) -> impl Iterator<Item = (&K, &V)> {
        self.topics.get(topic).into_iter().flatten().map(|(key, seen)| (key, &seen.value))
    }

    /// Returns the value of an entry.
    #[must_use]
    pub fn get(&self, topic: &T, key: &K) -> Option<&V> {
        self.topics.get(topic)?.get(key).map(|seen| &seen.value)
    }

    /// Returns the topics that have entries, in order.
    pub fn topics(&self) -> impl Iterator<Item = &T> {
        self.topics.keys()
    }

    /// Returns a number that grows with each change.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.serial
    }

    /// Returns the number of watchers.
    pub(crate) fn watcher_count(&self) -> usize {
        self.watchers.len()
    }
}

impl<T: RegistryKey, K: RegistryKey, V> Watcher<T, K, V> {
    /// Records that an entry may differ from what was reported.
    fn entry_changed(&mut self, serial: u64, at: (T, K), is_visible: bool) {
        if !is_visible && !self.reported.contains_key(&at) {
            // The entry appeared and disappeared unreported. Forget it, so that ever new keys don't accumulate.
            self.dequeue(&at);
        } else if !self.queued.contains_key(&at) {
            self.queued.insert(at.clone(), serial);
            self.changed.insert(serial, at);
            self.wake.notify_one();
        }
    }

    fn dequeue(&mut self, at: &(T, K)) {
        if let Some(serial) = self.queued.remove(at) {
            self.changed.remove(&serial);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;

    use proptest::prelude::*;

    use super::*;

    type Entries = VisibleEntries<u8, u8, u8>;

    fn watch(entries: &mut Entries, topics: impl Fn(&u8) -> bool + Send + 'static) -> u64 {
        entries.watch(TopicFilter::Matching(Box::new(topics)), Arc::default())
    }

    /// Returns all remaining changes as `topic key before after`.
    fn drain_changes(entries: &mut Entries, id: u64) -> Vec<String> {
        let show = |value: Option<u8>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        std::iter::from_fn(|| entries.next_change(id))
            .map(|reported| {
                format!("{} {} {} {}", reported.topic, reported.key, show(reported.before), show(reported.after))
            })
            .collect()
    }

    #[test]
    fn current_entries_are_reported_first_then_changes_in_order() {
        let mut entries = Entries::default();
        entries.set(&1, &7, Some(0));
        entries.set(&2, &7, Some(0));
        let one = entries.watch(TopicFilter::One(1), Arc::default());
        let all = watch(&mut entries, |_| true);
        assert_eq!(drain_changes(&mut entries, one), ["1 7 - 0"]);
        assert_eq!(drain_changes(&mut entries, all), ["1 7 - 0", "2 7 - 0"]);
        entries.set(&2, &9, Some(1));
        entries.set(&1, &8, Some(0));
        entries.set(&1, &7, None);
        assert_eq!(drain_changes(&mut entries, one), ["1 8 - 0", "1 7 0 -"]);
        assert_eq!(drain_changes(&mut entries, all), ["2 9 - 1", "1 8 - 0", "1 7 0 -"]);
        assert_eq!(drain_changes(&mut entries, all), [""; 0]);
    }

    thread_local! {
        static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    /// A topic that counts how often it is compared.
    #[derive(Clone, Eq)]
    struct Room(u32);

    impl Ord for Room {
        fn cmp(&self, other: &Self) -> Ordering {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Room {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl PartialEq for Room {
        fn eq(&self, other: &Self) -> bool {
            self.cmp(other).is_eq()
        }
    }

    #[test]
    fn change_and_new_watcher_visit_no_other_topic() {
        let mut entries = VisibleEntries::default();
        let mut ids = Vec::new();
        for connection in 0..50_000 {
            let room = Room(connection / 5);
            entries.set(&room, &connection, Some(()));
            ids.push(entries.watch(TopicFilter::One(room), Arc::default()));
        }

        COMPARISONS.set(0);
        entries.set(&Room(7), &50_000, Some(()));
        ids.push(entries.watch(TopicFilter::One(Room(7)), Arc::default()));
        assert!(COMPARISONS.get() < 500, "{} comparisons among 10,000 rooms", COMPARISONS.get());

        for id in ids {
            entries.unwatch(id);
        }
        assert!(entries.watchers_by_topic.is_empty());
    }

    /// After a loss, a watcher must learn of it even if it didn't read in the meantime.
    #[test]
    fn entry_removed_and_added_between_reads_is_reported_as_both() {
        let mut entries = Entries::default();
        entries.set(&1, &7, Some(3));
        let id = watch(&mut entries, |_| true);
        assert_eq!(drain_changes(&mut entries, id), ["1 7 - 3"]);
        entries.set(&1, &7, None);
        entries.set(&1, &7, Some(3));
        assert_eq!(drain_changes(&mut entries, id), ["1 7 3 -", "1 7 - 3"]);
    }

    /// Ever new keys must not accumulate for a watcher that never reads.
    #[test]
    fn entry_added_and_removed_between_reads_leaves_no_state() {
        let mut entries = Entries::default();
        let id = watch(&mut entries, |_| true);
        for key in 0..=255 {
            entries.set(&1, &key, Some(0));
            entries.set(&1, &key, None);
        }
        assert_eq!((entries.watchers[&id].changed.len(), entries.watchers[&id].queued.len()), (0, 0));
        entries.unwatch(id);
        assert_eq!((entries.next_change(id), entries.topics().count()), (None, 0));
    }

    proptest! {
        /// The reported changes add up to the current state, whenever the watcher reads, without duplicates or gaps.
        #[test]
        fn reported_changes_add_up_to_the_visible_entries(
            steps in prop::collection::vec((0..2_u8, 0..3_u8, prop::option::of(0..3_u8), any::<bool>()), 1..80)
        ) {
            let mut entries = Entries::default();
            let id = watch(&mut entries, |_| true);
            let mut known = BTreeMap::new();
            for (topic, key, value, reads) in steps {
                entries.set(&topic, &key, value);
                if reads && let Some(reported) = entries.next_change(id) {
                    prop_assert_eq!(known.get(&(reported.topic, reported.key)), reported.before.as_ref());
                    match reported.after {
                        Some(after) => known.insert((reported.topic, reported.key), after),
                        None => known.remove(&(reported.topic, reported.key)),
                    };
                }
            }
            while let Some(reported) = entries.next_change(id) {
                prop_assert_eq!(known.get(&(reported.topic, reported.key)), reported.before.as_ref());
                match reported.after {
                    Some(after) => known.insert((reported.topic, reported.key), after),
                    None => known.remove(&(reported.topic, reported.key)),
                };
            }
            let seen: BTreeMap<_, _> = entries.topics.iter()
                .flat_map(|(topic, entries)| entries.iter().map(|(key, seen)| ((*topic, *key), seen.value))).collect();
            prop_assert_eq!(known, seen);
        }
    }
}
