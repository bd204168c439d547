//! Encodes a shard for files and backups, as pieces that can be merged one by one in any order.

use bytes::Bytes;
use tiebeam_crdt::replicator::ShardId;
use tiebeam_crdt::{CausalContext, STORE_VERSION};
use tiebeam_wire::codec::{self, DecodeError};

use crate::entry::Shard;
use crate::replica::Replica;

/// The most entries in a piece, which therefore has at most 32 MiB.
const PIECE_ENTRIES_MAX: usize = 512;

/// A shard as it was at one moment.
#[derive(Debug)]
pub struct Snapshot(pub(crate) Shard);

/// Why a piece can't be merged. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PieceError {
    /// The bytes are no piece.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// Another process has written the piece with the id and the incarnation of this node.
    #[error("it was written by a process with this node's id and time of start; hint: restart this node")]
    SameIdentity,
}

impl Snapshot {
    /// Returns the number of entries.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.0.len()
    }

    /// Encodes the shard. One that nobody has written to has no pieces.
    pub fn pieces(&self) -> impl Iterator<Item = Bytes> {
        let nothing = CausalContext::default();
        let chunk_after = move |after| self.0.chunk(&nothing, after, PIECE_ENTRIES_MAX);
        let first = (!self.0.is_bottom()).then(|| chunk_after(None));
        let chunks = std::iter::successors(first, move |chunk| Some(chunk_after(Some(chunk.next?))));
        chunks.map(|chunk| chunk.delta.encode().into())
    }
}

pub(crate) fn merge(replica: &Replica, id: ShardId, piece: &[u8]) -> Result<(), PieceError> {
    let part: Shard = codec::decode_any_size(STORE_VERSION, piece)?;
    let own_writes = replica.read_shard(id, |shard| shard.context().last(replica.me));
    if part.context().last(replica.me) > own_writes {
        return Err(PieceError::SameIdentity);
    }
    replica.merge(id, &part);
    Ok(())
}

#[cfg(test)]
mod tests {
    use tiebeam_crdt::{ReplicaId, Timestamp};
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;
    use crate::entry::{EntryValue, Key};

    fn shard_with(elements: usize) -> Shard {
        let replica = ReplicaId::new(NodeId(3), Incarnation(2));
        let mut shard = Shard::new();
        for element in 0..elements {
            let key = Key::element("s", element.to_string());
            shard.update(|shard| shard.put(replica, Timestamp::default(), key, EntryValue::Element)).unwrap();
        }
        shard
    }

    /// Later releases must read these files and backups.
    #[test]
    fn pieces_are_golden() {
        let pieces: Vec<String> = Snapshot(shard_with(1)).pieces().map(hex::encode).collect();
        assert_eq!(pieces, ["0101030201010100010302010101730130000001"]);
        assert_eq!(Snapshot(Shard::new()).pieces().count(), 0);
    }

    #[test]
    fn pieces_carry_removals_and_merge_in_any_order() {
        let old = shard_with(3 * PIECE_ENTRIES_MAX);
        let mut new = old.clone();
        for element in ["0", "700", "1535"] {
            new.merge(&new.remove(&Key::element("s", element)));
        }

        let mut merged = old;
        let pieces: Vec<Bytes> = Snapshot(new.clone()).pieces().collect();
        for piece in pieces.iter().rev() {
            merged.merge(&Shard::decode(piece).unwrap());
        }
        assert_eq!((pieces.len(), merged == new), (3, true));
    }
}
