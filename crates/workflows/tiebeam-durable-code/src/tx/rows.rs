//! The rows of an actor, as its methods see them.
//!
//! Methods don't await, so code on another node than the store can't ask for a row. It unwinds instead, and the engine
//! sends the job again with that row and those after it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::panic::resume_unwind;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Transaction, Tx, valid};
use crate::actor::Durable;
use crate::job::{Mismatch, Obstacle, Page, Progress, RowRange, RowSource, report};
use crate::json;
use crate::limits::{KEY_BYTES_MAX, READ_BYTES_MAX, check_length};

type Writes = BTreeMap<String, Option<String>>;

/// The payload with which a method unwinds when it can't go on.
pub(crate) struct Interruption(pub(crate) Obstacle);

/// The rows as they are before the current method.
pub(crate) struct StoredRows {
    pages: RefCell<Vec<Page>>,
    source: Option<RowSource>,
    /// The changes of the earlier methods of the job.
    written: Writes,
    read_bytes: Cell<usize>,
}

impl<A: Durable> Tx<A> {
    /// Returns a row of this actor. Rows hold collections that are too large for its state.
    ///
    /// If the row isn't a `T`, the method ends here, and the call fails.
    #[must_use]
    pub fn row<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        self.inner.row(key).map(|json| decode(key, &json))
    }

    /// Returns up to `limit` rows whose keys begin with `prefix`, in the order of their keys. With `after`, they follow
    /// that key.
    #[must_use]
    pub fn rows<T: DeserializeOwned>(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<(String, T)> {
        let rows = self.inner.range(prefix, after, limit).into_iter();
        rows.map(|(key, json)| (decode(&key, &json), key)).map(|(value, key)| (key, value)).collect()
    }

    /// Creates or replaces a row.
    pub fn put_row<T: Serialize + DeserializeOwned>(&mut self, key: impl Into<String>, value: &T) {
        self.inner.write_row(key.into(), Some(valid(json::encode_checked("the row", value)).0));
    }

    /// Deletes a row, if there is one.
    pub fn delete_row(&mut self, key: impl Into<String>) {
        self.inner.write_row(key.into(), None);
    }
}

impl Transaction {
    fn write_row(&mut self, key: String, json: Option<String>) {
        valid(check_length("the key of a row", &key, KEY_BYTES_MAX));
        assert!(
            json.is_none() || !self.effects.deletes,
            "the row {key:?} is written after tx.delete(), and would be lost"
        );
        self.count(&[&key], json.as_ref().map_or(0, String::len));
        self.effects.rows.insert(key, json);
    }

    fn row(&self, key: &str) -> Option<String> {
        if let Some(written) = self.effects.rows.get(key).or_else(|| self.rows.written.get(key)) {
            return written.clone();
        }
        let json = self.rows.first_from(key, key, 1).filter(|(found, _)| found == key)?.1;
        self.rows.count_read(key, &json);
        Some(json)
    }

    fn range(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<(String, String)> {
        let mut rows = Vec::new();
        let mut from = after.map(successor).unwrap_or_default().max(prefix.to_owned());
        while rows.len() < limit && from.starts_with(prefix) {
            let first_written = |writes: &Writes| {
                let (key, json) = writes.range::<str, _>((Bound::Included(&*from), Bound::Unbounded)).next()?;
                Some((key.clone(), json.clone()))
            };
            let stored = self.rows.first_from(prefix, &from, limit - rows.len()).map(|(key, json)| (key, Some(json)));

            // Of equal keys, `min_by` returns the first, which is the newest.
            let firsts = [first_written(&self.effects.rows), first_written(&self.rows.written), stored];
            let first = firsts.into_iter().flatten().min_by(|a, b| a.0.cmp(&b.0));
            let Some((key, json)) = first.filter(|(key, _)| key.starts_with(prefix)) else { break };

            from = successor(&key);
            if let Some(json) = json {
                self.rows.count_read(&key, &json);
                rows.push((key, json));
            }
        }
        rows
    }
}

impl StoredRows {
    pub(crate) const fn new(pages: Vec<Page>, source: Option<RowSource>) -> Self {
        Self { pages: RefCell::new(pages), source, written: Writes::new(), read_bytes: Cell::new(0) }
    }

    /// Returns the rows of an actor that has none.
    pub(crate) fn empty() -> Self {
        Self::new(vec![Page { prefix: String::new(), from: String::new(), rows: Vec::new(), is_last: true }], None)
    }

    pub(crate) fn write(&mut self, writes: &Writes) {
        self.written.extend(writes.clone());
    }

    pub(super) fn begin_method(&self) {
        self.read_bytes.set(0);
    }

    /// Returns the first stored row from a key on, if it has `prefix`. If that takes a page, it is to have `count`
    /// rows.
    fn first_from(&self, prefix: &str, from: &str, count: usize) -> Option<(String, String)> {
        let mut pages = self.pages.borrow_mut();
        let at = pages.iter().rposition(|page| page.covers(prefix, from)).unwrap_or_else(|| {
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            let range = RowRange { prefix: prefix.to_owned(), from: from.to_owned(), count };
            let Some(source) = &self.source else { interrupt(Obstacle::NeedsRows(range)) };
            // A page that is needed again can be read again.
            *pages = vec![source(&range)];
            0
        });
        let rows = &pages[at].rows;
        rows.get(rows.partition_point(|(key, _)| **key < *from)).filter(|(key, _)| key.starts_with(prefix)).cloned()
    }

    fn count_read(&self, key: &str, json: &str) {
        self.read_bytes.set(self.read_bytes.get() + key.len() + json.len());
        assert!(self.read_bytes.get() <= READ_BYTES_MAX, "one method reads more than {READ_BYTES_MAX} bytes of rows");
    }
}

/// Returns the first key after `key`.
fn successor(key: &str) -> String {
    format!("{key}\0")
}

fn decode<T: DeserializeOwned>(key: &str, json: &str) -> T {
    let mismatch = |error| Obstacle::Mismatch(Mismatch::Data(format!("its row {key:?} can't be read: {error}")));
    json::decode(json).unwrap_or_else(|error| interrupt(mismatch(error)))
}

/// Unwinds without the message of a panic.
fn interrupt(obstacle: Obstacle) -> ! {
    report(|| Progress::Interrupted(obstacle.clone()));
    resume_unwind(Box::new(Interruption(obstacle)))
}
