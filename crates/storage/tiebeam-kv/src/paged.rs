//! An ordered map with cheap clones, so that a snapshot can be written while the map changes.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap};

/// The largest number of entries in a page. The first change to a page after a clone copies the page.
const PAGE_MAX: usize = 256;
/// Neighbouring pages with fewer entries in total are merged.
const PAGE_MIN: usize = PAGE_MAX / 2;

/// A [`BTreeMap`] split into pages. Clones share all pages, and copy a page when they first change it. Cloning
/// therefore costs one reference count per page. The serialized form equals that of the map.
///
/// Existing crates allocate for each entry, use unsafe code, or have a licence that this project doesn't accept.
#[derive(Clone, Debug)]
pub(crate) struct PagedMap<K, V> {
    pages: Vec<Page<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Page<K, V> {
    /// The lower bound of the keys in this page, and above all keys of earlier pages. The first page ignores it.
    from: K,
    entries: Arc<BTreeMap<K, V>>,
}

impl<K, V> Default for PagedMap<K, V> {
    fn default() -> Self {
        Self { pages: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> PagedMap<K, V> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the index of the page that would hold `key`.
    fn page_index<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.pages.partition_point(|page| page.from.borrow() <= key).saturating_sub(1)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.pages.get(self.page_index(key))?.entries.get(key)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let index = self.page_index(key);
        let page = self.pages.get_mut(index)?;
        // A missing key must not cause a copy.
        page.entries.get(key)?;
        Arc::make_mut(&mut page.entries).get_mut(key)
    }

    /// Inserts a value and returns the previous one.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let index = self.page_index(&key);
        let Some(page) = self.pages.get_mut(index) else {
            self.pages.push(Page { from: key.clone(), entries: Arc::new(BTreeMap::from([(key, value)])) });
            self.len = 1;
            return None;
        };
        let entries = Arc::make_mut(&mut page.entries);
        let before = entries.insert(key, value);
        self.len += usize::from(before.is_none());
        if entries.len() > PAGE_MAX {
            // Keys often arrive in order, so splitting at the end leaves full pages.
            let is_last = index + 1 == self.pages.len();
            self.split(index, if is_last { PAGE_MAX } else { PAGE_MAX / 2 });
        }
        before
    }

    fn split(&mut self, index: usize, keep: usize) {
        let entries = Arc::make_mut(&mut self.pages[index].entries);
        if let Some(from) = entries.keys().nth(keep).cloned() {
            let entries = Arc::new(entries.split_off(&from));
            self.pages.insert(index + 1, Page { from, entries });
        }
    }

    /// Removes a key and returns its value.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let index = self.page_index(key);
        let page = self.pages.get_mut(index)?;
        page.entries.get(key)?;
        let removed = Arc::make_mut(&mut page.entries).remove(key);
        self.len -= 1;
        self.merge_with_next(index);
        self.merge_with_next(index.saturating_sub(1));
        removed
    }

    /// Merges a page with the next one if both are small, and removes it if it is empty.
    fn merge_with_next(&mut self, index: usize) {
        let len = |page: Option<&Page<K, V>>| page.map(|page| page.entries.len());
        match (len(self.pages.get(index)), len(self.pages.get(index + 1))) {
            (Some(0), _) => {
                self.pages.remove(index);
            }
            (Some(here), Some(next)) if here + next < PAGE_MIN => {
                let next = self.pages.remove(index + 1).entries;
                Arc::make_mut(&mut self.pages[index].entries).append(&mut Arc::unwrap_or_clone(next));
            }
            _ => {}
        }
    }

    /// Returns all entries from `from` on, in order of key.
    pub(crate) fn range<'a, Q: Ord + ?Sized>(
        &'a self,
        from: Bound<&Q>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let index = match from {
            Bound::Included(key) | Bound::Excluded(key) => self.page_index(key),
            Bound::Unbounded => 0,
        };
        let (first, rest) = self.pages[index..].split_first().unzip();
        let first = first.map(|page| page.entries.range((from, Bound::Unbounded)));
        first.into_iter().flatten().chain(rest.into_iter().flatten().flat_map(|page| page.entries.iter()))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.pages.iter().flat_map(|page| page.entries.iter())
    }
}

/// Compares the entries, however they are split into pages.
impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for PagedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Clone + Eq> Eq for PagedMap<K, V> {}

impl<K: Ord + Clone + Serialize, V: Clone + Serialize> Serialize for PagedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        for (key, value) in self.iter() {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for PagedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries(PhantomData))
    }
}

/// Builds the pages while the entries are read.
struct Entries<K, V>(PhantomData<(K, V)>);

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Visitor<'de> for Entries<K, V> {
    type Value = PagedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = PagedMap::default();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tiebeam_wire::codec;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        /// Inserts this many consecutive keys, starting with the first number.
        Insert(u16, u16),
        Remove(u16, u16),
        Change(u16),
        Clone,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let key = 0_u16..2_000;
        let many = 1_u16..600;
        prop::collection::vec(
            prop_oneof![
                (key.clone(), many.clone()).prop_map(|(from, count)| Step::Insert(from, count)),
                (key.clone(), many).prop_map(|(from, count)| Step::Remove(from, count)),
                key.prop_map(Step::Change),
                Just(Step::Clone),
            ],
            1..30,
        )
    }

    fn check(map: &PagedMap<u16, u32>, model: &BTreeMap<u16, u32>) {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().eq(model.iter()));
        for key in [0, 1, 700, 1_999, 2_600] {
            assert_eq!(map.get(&key), model.get(&key));
            for from in [Bound::Included(&key), Bound::Excluded(&key), Bound::Unbounded] {
                assert!(map.range(from).eq(model.range((from, Bound::Unbounded))));
            }
        }
        let sizes: Vec<usize> = map.pages.iter().map(|page| page.entries.len()).collect();
        assert!(sizes.iter().all(|size| (1..=PAGE_MAX).contains(size)), "{sizes:?}");
        assert!(sizes.windows(2).all(|two| two[0] + two[1] >= PAGE_MIN), "{sizes:?}");
        let bytes = codec::encode(1, map);
        assert_eq!(bytes, codec::encode(1, model));
        assert_eq!(codec::decode::<PagedMap<u16, u32>>(1, &bytes).unwrap(), *map);
    }

    proptest! {
        /// Compares the map with a naive one, and checks that changes to one clone don't affect the others.
        #[test]
        fn behaves_like_a_map_with_independent_clones(steps in steps()) {
            let (mut map, mut model) = (PagedMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for (turn, step) in (0..).zip(steps) {
                match step {
                    Step::Insert(from, count) => for key in from..from + count {
                        assert_eq!(map.insert(key, turn), model.insert(key, turn));
                    },
                    Step::Remove(from, count) => for key in from..from + count {
                        assert_eq!(map.remove(&key), model.remove(&key));
                    },
                    Step::Change(key) => {
                        assert_eq!(map.get_mut(&key).map(|value| *value += 7), model.get_mut(&key).map(|value| *value += 7));
                    }
                    Step::Clone => clones.push((map.clone(), model.clone())),
                }
                check(&map, &model);
            }
            clones.iter().for_each(|(map, model)| check(map, model));
        }
    }
}
