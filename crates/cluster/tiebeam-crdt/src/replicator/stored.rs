//! The functions with which a replica stores its shards, and lets others wait until it has their changes.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::codec;

use super::message::{MESSAGE_VERSION, Message, ShardId};
use super::{Peer, Replicator};
use crate::{DotStore, ReplicaId, Value};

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

/// Sends the waiting changes, and returns a message with the digests that include them.
pub fn digest_message<K, V>(replicator: &mut Replicator<K, V>) -> Bytes
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    replicator.flush();
    codec::encode(MESSAGE_VERSION, &Message::<K, V>::Digest(replicator.digests.clone())).into()
}

/// Makes [`Replicator::has_synced_from`] false until everything has arrived that `peer` has at its next digests.
pub fn resync<K, V>(replicator: &mut Replicator<K, V>, peer: ReplicaId) {
    if let Some(state) = replicator.peers.get_mut(&peer) {
        *state = Peer::default();
    }
    // A response that is under way may be older than those digests.
    replicator.requests.retain(|_, request| request.peer != peer);
}
