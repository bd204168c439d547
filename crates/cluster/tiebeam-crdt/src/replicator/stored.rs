//! The functions with which a replica loads stored shards, and fetches the data of a peer without waiting for a round.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Replicator;
use super::message::ShardId;
use crate::{DotStore, StaleChunkError, StateChunk, Value};

/// Returns the digest of each shard. A shard has changed if its digest has.
#[must_use]
pub fn digests<K, V>(replicator: &Replicator<K, V>) -> &[u64] {
    &replicator.digests
}

/// Merges data from a disk or a backup into a shard. Peers get it when they compare their states.
pub fn merge<K, V>(replicator: &mut Replicator<K, V>, shard: ShardId, stored: &DotStore<K, V>)
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    replicator.merge_remote(shard, stored, |store, visible| store.merge_reporting_visible(stored, visible));
}

/// Merges a chunk that a peer has made for the context of this shard.
///
/// # Errors
/// [`StaleChunkError`] if it was made for another context.
pub fn merge_chunk<K, V>(
    replicator: &mut Replicator<K, V>,
    shard: ShardId,
    chunk: &StateChunk<K, V>,
) -> Result<(), StaleChunkError>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    let mut merged = Ok(());
    replicator.merge_remote(shard, &chunk.delta, |store, visible| {
        store.merge_chunk(chunk, visible).inspect_err(|error| merged = Err(*error)).unwrap_or_default()
    });
    merged
}

/// Sends the changes that wait for their batch.
pub fn push_now<K, V>(replicator: &mut Replicator<K, V>)
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    replicator.flush();
}
