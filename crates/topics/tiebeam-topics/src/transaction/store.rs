//! The interface to the keys in which the coordinator keeps its state. The node that embeds this crate implements it.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::BoxFuture;

/// Stores one value for each transactional id. Reads are linearizable; errors are human-readable messages.
pub trait TransactionStore: Send + Sync + 'static {
    /// Returns the value of `id`.
    fn load<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Stored>, String>>;

    /// Returns all ids with their values, in order.
    fn list(&self) -> BoxFuture<'_, Result<Vec<(String, Stored)>, String>>;

    /// Makes a change if the value of `id` has `revision`, which is 0 for a missing one. Returns the revision that the
    /// value has afterwards; `None` if it had another one.
    fn change<'a>(&'a self, id: &'a str, revision: u64, change: Change) -> BoxFuture<'a, Result<Option<u64>, String>>;

    /// As [`Change::Put`], for the `value` that decides to commit a transaction with offsets of `groups`. A backup may
    /// delay it. Only called from cluster version 4 on.
    fn commit<'a>(
        &'a self,
        id: &'a str,
        revision: u64,
        value: Bytes,
        groups: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<Option<u64>, String>> {
        let _ = groups;
        self.change(id, revision, Change::Put(value))
    }
}

/// The value of an id.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Grows with each change.
    pub revision: u64,
    /// What the coordinator knows about the id, in its encoding. The store doesn't interpret it.
    pub bytes: Bytes,
}

/// A change of the store.
#[derive(Clone, Debug)]
pub enum Change {
    /// Replaces the id's value.
    Put(Bytes),
    /// Removes the id.
    Delete,
    /// Writes other keys, and leaves the id's value as it is.
    PutOthers(Vec<(String, Bytes)>),
}
