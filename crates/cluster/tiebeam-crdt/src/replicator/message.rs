use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_wire::checksum;

use crate::{CausalContext, Dot, DotStore, StateChunk, Value};

/// The version byte before each message.
pub const MESSAGE_VERSION: u8 = 1;

/// Identifies a part of the state; the first is 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl ShardId {
    /// Returns the shard of `key` among `shards`, which is the same on every node and at all times.
    ///
    /// # Panics
    /// If `shards` is 0.
    #[must_use]
    pub fn of(key: &[u8], shards: u16) -> Self {
        let shard = checksum::crc32c(key) % u32::from(shards);
        Self(u16::try_from(shard).expect("a remainder is below its divisor"))
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

impl fmt::Debug for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A message between two replicators. The order of variants and fields is part of the wire format.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "K: Ord + Clone + Serialize, V: Value + Serialize",
    deserialize = "K: Ord + Clone + Deserialize<'de>, V: Value + Deserialize<'de>"
))]
pub(super) enum Message<K, V> {
    /// Changes that the sender made to these shards.
    Deltas(Vec<(ShardId, DotStore<K, V>)>),
    /// The digest of each shard of the sender, in order.
    Digest(Vec<u64>),
    /// The causal context of the sender's shard. Requests the data that it lacks after a dot.
    Request { shard: ShardId, seen: CausalContext, after: Option<Dot> },
    /// The response to a `Request` for the same shard and dot.
    Response { shard: ShardId, after: Option<Dot>, chunk: StateChunk<K, V> },
    /// Changes that the sender made to these shards, and that the receiver should forward to its peers.
    Forward(Vec<(ShardId, DotStore<K, V>)>),
}

impl<K, V> Message<K, V> {
    /// Returns the minimum number of shards that the sender must have.
    pub(super) fn min_shard_count(&self) -> usize {
        match self {
            Self::Deltas(deltas) | Self::Forward(deltas) => {
                deltas.iter().map(|(shard, _)| usize::from(shard.0) + 1).max().unwrap_or(0)
            }
            Self::Digest(digests) => digests.len(),
            Self::Request { shard, .. } | Self::Response { shard, .. } => usize::from(shard.0) + 1,
        }
    }
}

/// Returns whether an encoded message only compares shards, as replicators do periodically.
#[must_use]
pub fn is_digest(message: &[u8]) -> bool {
    const DIGEST_VARIANT: u8 = 1;
    message.starts_with(&[MESSAGE_VERSION, DIGEST_VARIANT])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_digests_are_recognised_as_such() {
        let encode = |message: Message<u8, crate::Enabled>| tiebeam_wire::codec::encode(MESSAGE_VERSION, &message);
        let messages = [Message::Deltas(vec![]), Message::Digest(vec![1]), Message::Forward(vec![])];
        assert_eq!(messages.map(|message| is_digest(&encode(message))), [false, true, false]);
    }
}
