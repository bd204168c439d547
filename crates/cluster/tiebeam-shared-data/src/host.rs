//! What a node needs to run, store, back up and list shared data.

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_actor::ChildSpec;
use tiebeam_cluster::Cluster;
pub use tiebeam_crdt::replicator::ShardId;

use crate::copy::LocalCopy;
use crate::count::Count;
pub use crate::entry::all_shards;
use crate::entry::{Key, NO_REPLICA, Shard, entries_from};
pub use crate::pieces::{PieceError, Snapshot};
use crate::replica::Replica;
use crate::shared_data::SharedData;
pub use crate::storage::ShardFiles;
use crate::{pieces, storage};

/// The kind of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A [`SharedCounter`](crate::SharedCounter).
    Counter,
    /// A [`SharedSet`](crate::SharedSet).
    Set,
    /// A [`SharedMap`](crate::SharedMap).
    Map,
}

/// A core's copy while its files are read.
pub struct Loader(Replica);

impl Loader {
    /// Begins with an empty copy.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        Self(Replica::new(cluster))
    }

    /// Merges a stored piece.
    ///
    /// # Errors
    /// [`PieceError`].
    pub fn merge(&self, id: ShardId, piece: &[u8]) -> Result<(), PieceError> {
        pieces::merge(&self.0, id, piece)
    }

    /// Returns the copy, and the child that runs it and writes its changes to `files`.
    #[must_use]
    pub fn finish(self, files: Arc<dyn ShardFiles>) -> (SharedData, ChildSpec) {
        let storage = storage::Storage::new(files, &self.0);
        SharedData::run(LocalCopy::new(self.0, Some(storage)))
    }
}

impl std::fmt::Debug for Loader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loader").finish_non_exhaustive()
    }
}

/// Returns whether the copy has met the reachable cores, or has given up on them.
#[must_use]
pub fn has_caught_up(data: &SharedData) -> bool {
    *data.copy.has_caught_up.borrow()
}

/// Waits until [`has_caught_up`] is true.
pub async fn catch_up(data: &SharedData) {
    // The sender lives as long as `data`.
    let _ = data.copy.has_caught_up.subscribe().wait_for(|has_caught_up| *has_caught_up).await;
}

/// Returns why a core can't write its copy, if it can't.
#[must_use]
pub fn storage_failure(data: &SharedData) -> Option<String> {
    data.copy.storage.as_ref()?.failure()
}

/// Copies a shard.
#[must_use]
pub fn snapshot(data: &SharedData, id: ShardId) -> Snapshot {
    Snapshot(data.copy.replica.read_shard(id, Shard::clone))
}

/// Merges a piece of a [`Snapshot`].
///
/// # Errors
/// [`PieceError`].
pub fn merge(data: &SharedData, id: ShardId, piece: &[u8]) -> Result<(), PieceError> {
    pieces::merge(&data.copy.replica, id, piece)
}

/// Returns the number of entries in the shard that has the most.
#[must_use]
pub fn fullest_shard_entries(data: &SharedData) -> usize {
    all_shards().map(|id| data.copy.replica.read_shard(id, Shard::value_count)).max().unwrap_or(0)
}

/// Returns the number of entries in all shards.
#[must_use]
pub fn entry_count(data: &SharedData) -> usize {
    all_shards().map(|id| data.copy.replica.read_shard(id, Shard::value_count)).sum()
}

/// Returns up to `limit` collections of a kind in the order of their names, each with its value or its number of entries.
#[must_use]
pub fn collections(data: &SharedData, kind: Kind, names: &NameFilter<'_>, limit: usize) -> Vec<(String, i64)> {
    let mut found = Vec::new();
    for id in all_shards() {
        data.copy.replica.read_shard(id, |shard| found.extend(collections_of(shard, kind, names).take(limit)));
    }
    found.sort();
    found.truncate(limit);
    found
}

/// Selects collections by their names.
pub struct NameFilter<'a> {
    /// What the names begin with.
    pub prefix: &'a str,
    /// The name that they follow.
    pub after: Option<&'a str>,
    /// Says whether the caller may see a name.
    pub is_shown: &'a dyn Fn(&str) -> bool,
}

impl std::fmt::Debug for NameFilter<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NameFilter").field("prefix", &self.prefix).field("after", &self.after).finish_non_exhaustive()
    }
}

/// Returns up to `limit` entries of a set or a map that follow the entry `after`. Those of a set have no value.
#[must_use]
pub fn entries(
    data: &SharedData,
    kind: Kind,
    name: &str,
    after: Option<&str>,
    limit: usize,
) -> Vec<(String, Option<Bytes>)> {
    let first = key_in(kind, name, after.map(successor).unwrap_or_default());
    data.copy.replica.read(name, |shard| {
        let entries =
            entries_from(shard, &first).filter_map(|(key, value)| Some((key.text()?.to_owned(), value.bytes())));
        entries.take(limit).collect()
    })
}

fn collections_of<'a>(shard: &'a Shard, kind: Kind, names: &'a NameFilter<'_>) -> impl Iterator<Item = (String, i64)> {
    let name_from = move |name: &str| {
        let first = key_in(kind, name, String::new());
        let (key, _) = shard.iter_from(&first).next()?;
        (key.has_kind_of(&first) && key.collection().starts_with(names.prefix)).then(|| key.collection().to_owned())
    };
    let first = names.after.map(successor).unwrap_or_default().max(names.prefix.to_owned());
    let all = std::iter::successors(name_from(&first), move |name| name_from(&successor(name)));

    all.filter(|name| (names.is_shown)(name)).filter_map(move |name| {
        let size = match kind {
            Kind::Counter => Some(Count::read(shard, &name)).filter(Count::exists)?.value(),
            Kind::Set | Kind::Map => {
                entries_from(shard, &key_in(kind, &name, String::new())).count().try_into().ok()?
            }
        };
        Some((name, size))
    })
}

fn key_in(kind: Kind, name: &str, text: String) -> Key {
    match kind {
        Kind::Counter => Key::count(name, NO_REPLICA),
        Kind::Set => Key::element(name, text),
        Kind::Map => Key::entry(name, text),
    }
}

/// Returns the first string that sorts after `text`.
fn successor(text: &str) -> String {
    format!("{text}\0")
}
