use tiebeam_wire::codec::DecodeError;

#[cfg(doc)]
use super::Config;
use super::ShardId;
use crate::{ReplicaId, StaleChunkError, WriteError};

/// Describes why an event was refused. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EventError {
    /// A peer that may speak only for itself has sent something else, or an entry that it may not write.
    #[error("{from} has sent entries that it may not write")]
    NotPermitted {
        /// The sender.
        from: ReplicaId,
    },
    /// Too many outputs are waiting. Take them, then pass the event again.
    #[error("{waiting} outputs are waiting to be taken, the limit is {outputs_max}")]
    OutputsFull {
        /// The number of waiting outputs.
        waiting: usize,
        /// [`Config::outputs_max`].
        outputs_max: usize,
    },
    /// The maximum number of peers is reached.
    #[error("can't add peer {peer}, the limit is {peers_max} peers")]
    TooManyPeers {
        /// The replica that came up.
        peer: ReplicaId,
        /// [`Config::peers_max`].
        peers_max: usize,
    },
    /// A later incarnation of the node is up.
    #[error("{replica} was replaced by {latest}")]
    Stale {
        /// The replica that came up.
        replica: ReplicaId,
        /// The replica that is up.
        latest: ReplicaId,
    },
    /// The replica was forgotten, or belongs to this node.
    #[error("{replica} can't be a peer, it was forgotten or belongs to this node")]
    NotAPeer {
        /// The replica that the refused event names.
        replica: ReplicaId,
    },
    /// The sender isn't a peer. Its data will be requested when it is up.
    #[error("message from {from} rejected, it isn't a peer")]
    UnknownSender {
        /// The replica whose message was dropped.
        from: ReplicaId,
    },
    /// The bytes are not a valid message.
    #[error("can't decode the message from {from}")]
    Decode {
        /// The peer whose message was dropped.
        from: ReplicaId,
        /// What is wrong.
        source: DecodeError,
    },
    /// The sender has another number of shards. The two nodes are configured differently and can't exchange data.
    #[error("message from {from} is for {found} shards, this replica has {shards}")]
    ShardCount {
        /// The peer with the other number of shards.
        from: ReplicaId,
        /// The minimum number of its shards.
        found: usize,
        /// [`Config::shards`].
        shards: usize,
    },
    /// A response was created for a replica that has seen more.
    #[error("can't merge the response from {from}")]
    StaleChunk {
        /// The peer that has sent the response.
        from: ReplicaId,
        /// Why the store has refused the chunk.
        source: StaleChunkError,
    },
    /// This replica was expelled.
    #[error("this replica was expelled")]
    Expelled,
}

/// Describes why a shard was not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// This replica must not write any more.
    #[error("this replica was expelled")]
    Expelled,
    /// The function that was to change the shard has returned an error.
    #[error("can't change the shard")]
    Write(#[from] WriteError),
    /// The shard doesn't exist.
    #[error("shard {shard} does not exist, there are {shards}")]
    Shard {
        /// The requested shard. Shards are numbered from 0.
        shard: ShardId,
        /// [`Config::shards`].
        shards: usize,
    },
    /// The shard has its maximum number of values for local additions. Additions of peers are still accepted.
    #[error("shard {shard} is full, the limit is {shard_entries_max} values")]
    Full {
        /// The shard that refuses additions until values are removed.
        shard: ShardId,
        /// [`Config::shard_entries_max`].
        shard_entries_max: usize,
    },
    /// The delta exceeds the maximum size.
    #[error("delta has {size} bytes, more than the limit of {delta_bytes_max}")]
    TooLarge {
        /// Size of the delta in bytes.
        size: usize,
        /// [`Config::delta_bytes_max`].
        delta_bytes_max: usize,
    },
    /// Too many outputs are waiting. Take them, then try again.
    #[error("{waiting} outputs are waiting to be taken, the limit is {outputs_max}")]
    OutputsFull {
        /// The number of waiting outputs.
        waiting: usize,
        /// [`Config::outputs_max`].
        outputs_max: usize,
    },
}
