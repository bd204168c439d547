//! The rows that aren't in a file yet.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// The memory that a row takes beside its key and its value.
const ROW_OVERHEAD_BYTES: usize = 128;

/// A key with its value, or with `None` if the row is deleted and an older file may still have it.
pub(crate) type Row = (Bytes, Option<Bytes>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Buffer {
    rows: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
    /// The size of the older rows that its deletions make garbage.
    pub(crate) garbage_bytes: u64,
}

impl Buffer {
    pub(crate) fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        let key_bytes = key.len();
        self.bytes += cost(key_bytes, value.as_ref());
        if let Some(old) = self.rows.insert(key, value) {
            self.bytes -= cost(key_bytes, old.as_ref());
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.rows.remove(key) {
            self.bytes -= cost(key.len(), old.as_ref());
        }
    }

    /// Returns `None` if this buffer knows nothing of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.rows.get(key).cloned()
    }

    pub(crate) fn from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = Row> + Send + use<'a> {
        let rows = self.rows.range::<[u8], _>((Bound::Included(key), Bound::Unbounded));
        rows.map(|(key, value)| (key.clone(), value.clone()))
    }

    /// Returns the approximate memory of the rows.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

fn cost(key_bytes: usize, value: Option<&Bytes>) -> usize {
    ROW_OVERHEAD_BYTES + key_bytes + value.map_or(0, Bytes::len)
}
