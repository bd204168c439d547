//! The rows of a partition as its engine sees them: those of the store, and over them the changes that aren't
//! committed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_state_store::Store;
use tiebeam_topics::item::ItemId;
use tiebeam_wire::codec;
use tiebeam_world::lock;

use crate::replica::Replica;
use crate::tables::{ID_PREFIX, Key, ROW_VERSION};

/// Clones share their changes. If a row can't be read, it seems to be missing, and the store has a failure. The engine
/// looks for that before anything leaves it.
#[derive(Clone)]
pub(crate) struct Overlay {
    group: Replica,
    changes: Arc<Mutex<Changes>>,
}

#[derive(Default)]
struct Changes {
    /// The changes that no commit has taken yet. They make up the next batch.
    pending: BTreeMap<Vec<u8>, Change>,
    pending_bytes: usize,
    /// The batches that are being committed, the oldest first. The store may have some of them already.
    committing: VecDeque<BTreeMap<Vec<u8>, Change>>,
}

impl Changes {
    fn newest_first(&self) -> impl Iterator<Item = &BTreeMap<Vec<u8>, Change>> {
        std::iter::once(&self.pending).chain(self.committing.iter().rev())
    }
}

struct Change {
    value: Option<Bytes>,
    /// Whether the row didn't exist before this batch, so that a deletion needs no tombstone.
    is_new: bool,
}

impl Overlay {
    /// Makes a view without changes.
    pub(crate) fn new(group: Replica) -> Self {
        Self { group, changes: Arc::default() }
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, key: &Key) -> Option<T> {
        self.get_sized(key).map(|(value, _)| value)
    }

    /// Returns a row with its size in bytes.
    pub(crate) fn get_sized<T: DeserializeOwned>(&self, key: &Key) -> Option<(T, usize)> {
        self.read(key, |store, bytes| Some((decode(store, bytes)?, bytes.len())))
    }

    /// Returns the id that was stored with a row.
    pub(crate) fn id(&self, key: &Key) -> Option<ItemId> {
        self.read(key, |_, bytes| split_id(bytes).0)
    }

    fn read<T>(&self, key: &Key, parse: impl FnOnce(&Store, &[u8]) -> Option<T>) -> Option<T> {
        let changes = lock(&self.changes);
        self.group.read(|partition| {
            let store = partition.actor_rows()?;
            let change = changes.newest_first().find_map(|batch| batch.get(&key.0));
            let bytes = change.map_or_else(|| store.get(&key.0), |change| change.value.clone())?;
            parse(store, &bytes)
        })
    }

    /// Returns rows whose keys begin with `prefix`, from the key `from` on, until there are `count` or they exceed
    /// `bytes`. Also returns whether no further row follows.
    pub(crate) fn scan<T>(&self, prefix: &Key, from: &Key, (count, bytes): (usize, usize)) -> (Vec<(Key, T)>, bool)
    where
        T: DeserializeOwned,
    {
        let mut rows = Vec::new();
        let mut total = 0;
        let flow = self.visit(prefix, from, &mut |store, key, value| {
            if rows.len() >= count || total > bytes {
                return ControlFlow::Break(());
            }
            total += key.len() + value.len();
            rows.extend(decode(store, value).map(|value| (Key(key.to_vec()), value)));
            ControlFlow::Continue(())
        });
        (rows, flow.is_continue())
    }

    /// Returns all rows of a small table.
    pub(crate) fn all<T: DeserializeOwned>(&self, table: u8) -> Vec<(Key, T)> {
        let (rows, _) = self.scan(&Key::of(table), &Key::of(table), (usize::MAX, usize::MAX));
        rows
    }

    /// Returns up to `count` keys that begin with `prefix`, from `from` on, each with the size of its row.
    pub(crate) fn keys(&self, prefix: &Key, from: &Key, count: usize) -> Vec<(Key, usize)> {
        let mut keys = Vec::new();
        let _ = self.visit(prefix, from, &mut |_, key, value| {
            keys.push((Key(key.to_vec()), key.len() + value.len()));
            if keys.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        keys
    }

    /// Visits the rows with `prefix` from `from` on, in the order of their keys. A change that isn't committed hides
    /// the stored row, and a change of a later batch hides that of an earlier one.
    fn visit(&self, prefix: &Key, from: &Key, visit: &mut Visitor<'_>) -> ControlFlow<()> {
        let changes = lock(&self.changes);
        let from = &*from.max(prefix).0;
        self.group.read(|partition| {
            let Some(store) = partition.actor_rows() else { return ControlFlow::Continue(()) };
            let changed = changes.newest_first().map(|changes| {
                let rows = changes.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
                rows.take_while(|(key, _)| key.starts_with(&prefix.0)).peekable()
            });
            let mut changed: Vec<_> = changed.collect();
            let mut stored = store.scan_from(&prefix.0, from).peekable();

            loop {
                // Of equal keys, `min_by_key` returns the first, which is the newest.
                let first_change =
                    changed.iter_mut().filter_map(|rows| rows.peek().copied()).min_by_key(|(key, _)| *key);
                if let Some((key, value)) =
                    stored.next_if(|(key, _)| first_change.is_none_or(|(changed_key, _)| **key < **changed_key))
                {
                    visit(store, &key, &value)?;
                    continue;
                }

                let Some((key, change)) = first_change else { return ControlFlow::Continue(()) };
                stored.next_if(|(other, _)| **other == **key);
                changed.iter_mut().for_each(|rows| _ = rows.next_if(|(other, _)| *other == key));
                if let Some(value) = &change.value {
                    visit(store, key, value)?;
                }
            }
        })
    }

    pub(crate) fn put(&self, key: Key, value: &impl Serialize) {
        self.change(key, Change { value: Some(codec::encode(ROW_VERSION, value).into()), is_new: false });
    }

    /// As [`Overlay::put`], for a row that doesn't exist.
    pub(crate) fn insert(&self, key: Key, value: &impl Serialize) {
        self.change(key, Change { value: Some(codec::encode(ROW_VERSION, value).into()), is_new: true });
    }

    /// As [`Overlay::insert`], and stores `id` with the row.
    pub(crate) fn insert_with_id(&self, key: Key, value: &impl Serialize, id: Option<ItemId>) {
        let Some(id) = id else { return self.insert(key, value) };
        let mut bytes = vec![ID_PREFIX];
        bytes.extend(id.to_bytes());
        codec::encode_into(ROW_VERSION, value, &mut bytes);
        self.change(key, Change { value: Some(bytes.into()), is_new: true });
    }

    pub(crate) fn delete(&self, key: Key) {
        self.change(key, Change { value: None, is_new: false });
    }

    fn change(&self, key: Key, change: Change) {
        let size = |key: &[u8], change: &Change| key.len() + change.value.as_ref().map_or(0, Bytes::len);
        let Changes { pending, pending_bytes, .. } = &mut *lock(&self.changes);
        match pending.entry(key.0) {
            Entry::Vacant(entry) => {
                *pending_bytes += size(entry.key(), &change);
                entry.insert(change);
            }
            Entry::Occupied(mut entry) => {
                *pending_bytes -= size(entry.key(), entry.get());
                if entry.get().is_new && change.value.is_none() {
                    entry.remove();
                } else {
                    *pending_bytes += size(entry.key(), &change);
                    entry.get_mut().value = change.value;
                }
            }
        }
    }

    /// Returns the size of the next batch.
    pub(crate) fn pending_bytes(&self) -> usize {
        lock(&self.changes).pending_bytes
    }

    /// Returns the next batch. Its changes stay visible until [`Overlay::batch_committed`].
    pub(crate) fn take_batch(&self) -> Vec<(Bytes, Option<Bytes>)> {
        let changes = &mut *lock(&self.changes);
        let batch = std::mem::take(&mut changes.pending);
        changes.pending_bytes = 0;

        let rows = batch.iter().map(|(key, change)| (Bytes::copy_from_slice(key), change.value.clone())).collect();
        changes.committing.push_back(batch);
        rows
    }

    /// Forgets the oldest batch, which the store has now.
    pub(crate) fn batch_committed(&self) {
        lock(&self.changes).committing.pop_front();
    }
}

type Visitor<'a> = dyn FnMut(&Store, &[u8], &Bytes) -> ControlFlow<()> + 'a;

/// Returns the id with which a value begins, if any, and the rest.
fn split_id(value: &[u8]) -> (Option<ItemId>, &[u8]) {
    match value.strip_prefix(&[ID_PREFIX]).and_then(<[u8]>::split_first_chunk) {
        Some((id, rest)) => (Some(ItemId::from_bytes(*id)), rest),
        None => (None, value),
    }
}

fn decode<T: DeserializeOwned>(store: &Store, value: &[u8]) -> Option<T> {
    let decoded = codec::decode(ROW_VERSION, split_id(value).1);
    decoded.map_err(|error| store.fail(format!("row of a durable actor can't be decoded: {error}"))).ok()
}

#[cfg(test)]
mod tests {
    use tiebeam_world::ClusterClock;

    use super::*;
    use crate::replica::MemoryLog;
    use crate::tables::MESSAGES;

    #[tokio::test]
    async fn rows_of_all_batches_in_flight_are_visible_and_the_newest_counts() {
        let rows = Overlay::new(Replica::Memory(Arc::new(MemoryLog::new()), ClusterClock::default()));
        let key = |number| Key::of(MESSAGES).number(number);
        for number in 1..=3 {
            rows.put(key(number), &1_u32);
        }
        rows.take_batch();
        rows.put(key(2), &2_u32);
        rows.delete(key(3));
        rows.take_batch();

        assert_eq!([1, 2, 3].map(|number| rows.get::<u32>(&key(number))), [Some(1), Some(2), None]);
        assert_eq!(rows.all::<u32>(MESSAGES), [(key(1), 1), (key(2), 2)]);

        // The store of this test gets no batch, so the first one is gone.
        rows.batch_committed();
        assert_eq!(rows.all::<u32>(MESSAGES), [(key(2), 2)]);
    }

    #[tokio::test]
    async fn row_with_an_id_matches_golden_bytes_and_is_read_like_one_without() {
        let rows = Overlay::new(Replica::Memory(Arc::new(MemoryLog::new()), ClusterClock::default()));
        let key = |number| Key::of(MESSAGES).number(number);
        let id = ItemId::from_bytes([7; 16]);
        rows.insert_with_id(key(1), &5_u32, Some(id));
        rows.insert_with_id(key(2), &6_u32, None);

        assert_eq!(rows.all::<u32>(MESSAGES), [(key(1), 5), (key(2), 6)]);
        assert_eq!([1, 2].map(|number| rows.id(&key(number))), [Some(id), None]);
        let values: Vec<_> = rows.take_batch().into_iter().map(|(_, value)| value.unwrap()).collect();
        assert_eq!(values, [[&[2][..], &[7; 16], &[1, 5]].concat(), vec![1, 6]]);
    }
}
