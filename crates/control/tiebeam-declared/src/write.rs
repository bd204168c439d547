//! Turns the change of a resource into a transaction, without IO.

#[cfg(test)]
mod tests;

use std::fmt;

use tiebeam_kv_client::{Compare, KvError, Op, Revision, Txn};
use tiebeam_wire::ClusterVersion;

use crate::author::Author;
use crate::entry::Entry;
use crate::error::StoreError;
use crate::kind::Content;

/// The cluster version from which the store writes keys of its own.
const OWN_KEYS_VERSION: ClusterVersion = ClusterVersion::V4;

/// A change of one resource, which takes effect only if its entry is still current.
#[must_use = "a write does nothing until a store commits it"]
pub struct Write<'a> {
    pub(crate) entry: &'a Entry,
    /// The content of the key afterwards.
    content: Content,
    record: RecordChange,
    author: Option<Author>,
    discards_unreadable: bool,
    /// The caller's own comparisons and operations.
    extra: Txn,
}

enum RecordChange {
    Put(Vec<u8>),
    Delete,
    Keep,
}

/// The number of resources of a kind, and the revision that its creation key had before they were counted.
#[derive(Clone, Copy, Default)]
pub(crate) struct Count {
    pub(crate) resources: usize,
    pub(crate) revision: Revision,
}

impl<'a> Write<'a> {
    /// Creates or replaces the record.
    pub fn put(entry: &'a Entry, value: Vec<u8>) -> Self {
        let content = (entry.kind.inspect)(&entry.name, &value);
        Self::new(entry, content, RecordChange::Put(value))
    }

    /// Deletes the record, even an unreadable one.
    pub fn delete(entry: &'a Entry) -> Self {
        Self::new(entry, Content::Absent, RecordChange::Delete)
    }

    /// Leaves the record as it is, for a change that concerns only the resource's other keys.
    pub fn keep(entry: &'a Entry) -> Self {
        Self::new(entry, entry.content.clone(), RecordChange::Keep)
    }

    fn new(entry: &'a Entry, content: Content, record: RecordChange) -> Self {
        Self { entry, content, record, author: None, discards_unreadable: false, extra: Txn::default() }
    }

    /// Names the author. The cluster's own updates have none, so that the last user stays visible.
    pub fn by(mut self, author: Author) -> Self {
        self.author = Some(author);
        self
    }

    /// Lets a put replace an unreadable record, for a user who has asked to discard whatever is stored.
    pub fn discarding_unreadable(mut self) -> Self {
        self.discards_unreadable = true;
        self
    }

    /// Adds operations on other keys, which take effect together with the write.
    pub fn with_ops(mut self, ops: Vec<Op>) -> Self {
        self.extra.then.extend(ops);
        self
    }

    /// Adds conditions on other keys.
    pub fn only_if(mut self, comparisons: Vec<Compare>) -> Self {
        self.extra.compare.extend(comparisons);
        self
    }

    /// Returns whether the transaction depends on the number of resources.
    pub(crate) fn needs_count(&self) -> bool {
        self.creates() || (self.removes() && self.entry.kind.counter.is_some())
    }

    pub(crate) fn into_txn(self, version: ClusterVersion, count: Count) -> Result<Txn, StoreError> {
        self.check(version, count)?;
        let kind = self.entry.kind;
        let key = kind.key(&self.entry.name);

        let mut txn = Txn::default();
        txn.compare.push(Compare::changed(&key, self.entry.revision()));
        // Of two creations that have counted the same resources, one fails here.
        if let Some(value) = self.creation_value(version, count) {
            txn.compare.push(Compare::changed(kind.creation_key(), count.revision));
            txn.then.push(Op::put(kind.creation_key(), value));
        }

        txn.then.extend(self.author_op(version));
        match self.record {
            RecordChange::Put(value) => txn.then.push(Op::put(key, value)),
            RecordChange::Delete => txn.then.push(Op::Delete(key.into())),
            RecordChange::Keep => {}
        }

        txn.compare.extend(self.extra.compare);
        txn.then.extend(self.extra.then);
        Ok(txn)
    }

    fn creates(&self) -> bool {
        !self.entry.exists() && self.content != Content::Absent
    }

    pub(crate) fn removes(&self) -> bool {
        self.entry.exists() && self.content == Content::Absent
    }

    fn check(&self, version: ClusterVersion, count: Count) -> Result<(), StoreError> {
        match (&self.record, &self.content) {
            (_, Content::Absent) if !self.entry.exists() => Err(self.entry.not_found()),
            (_, Content::Readable(_)) if self.discards_unreadable && self.entry.is_unreadable() => Ok(()),
            (RecordChange::Put(_), Content::Readable(_)) => check_put(self.entry, version, count),
            (RecordChange::Put(_), Content::Unreadable) => {
                let reason = format!("{} {} couldn't be read back", self.entry.kind.singular, self.entry.name);
                Err(KvError::Refused(reason).into())
            }
            _ => Ok(()),
        }
    }

    /// Returns the new value of the kind's creation key, if this write changes that key.
    fn creation_value(&self, version: ClusterVersion, count: Count) -> Option<String> {
        match self.entry.kind.counter {
            Some(_) if self.creates() => Some((count.resources + 1).to_string()),
            Some(_) if self.removes() => Some(count.resources.saturating_sub(1).to_string()),
            None if self.creates() && version >= OWN_KEYS_VERSION => Some(String::new()),
            _ => None,
        }
    }

    /// The author's key exists only while it says more than the record does.
    fn author_op(&self, version: ClusterVersion) -> Option<Op> {
        let key = self.entry.kind.author_key(&self.entry.name);
        match (&self.content, &self.author) {
            (Content::Absent, _) => Some(Op::Delete(key.into())),
            (Content::Readable(Some(named)), Some(author)) if named == author => Some(Op::Delete(key.into())),
            (_, Some(author)) if version >= OWN_KEYS_VERSION => Some(Op::put(key, author.encode())),
            _ => None,
        }
    }
}

/// Leaves out the value, which may hold credentials.
impl fmt::Debug for Write<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Write").field("entry", self.entry).finish_non_exhaustive()
    }
}

/// Checks that a record may be stored in place of `entry`. `count` matters only if that is absent.
pub(crate) fn check_put(entry: &Entry, version: ClusterVersion, count: Count) -> Result<(), StoreError> {
    let kind = entry.kind;
    match entry.content {
        Content::Readable(_) => Ok(()),
        Content::Unreadable => Err(entry.unreadable()),
        Content::Absent if count.resources >= kind.count_max => Err(StoreError::TooMany { kind }),
        Content::Absent => Ok(version.require(kind.version, kind.plural)?),
    }
}
