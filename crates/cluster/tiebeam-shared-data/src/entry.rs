//! The entries of which all collections consist. Nodes exchange and store them, so their encoding must not change.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_crdt::replicator::{Config, ShardId};
use tiebeam_crdt::{DotStore, ReplicaId, StateChunk, Timestamped};
use tiebeam_wire::{Incarnation, NodeId};

/// The entries of all collections whose names have the same hash.
pub(crate) type Shard = DotStore<Key, Timestamped<EntryValue>>;

/// A part of a shard, without the entries that its receiver has.
pub(crate) type Chunk = StateChunk<Key, Timestamped<EntryValue>>;

/// The lowest id, which no node has.
pub(crate) const NO_REPLICA: ReplicaId = ReplicaId::new(NodeId(0), Incarnation(0));

/// Identifies an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Key {
    /// What one replica has added to a counter.
    Count {
        counter: String,
        replica: ReplicaId,
    },
    Element {
        set: String,
        element: String,
    },
    Entry {
        map: String,
        key: String,
    },
}

/// The value of an entry. The variants after `Value` need cluster version 5; `count` explains them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EntryValue {
    Count(Amount),
    Element,
    Value(Bytes),
    LaterCount { amount: Amount, generation: u64 },
    Folded { amount: Amount, generation: u64, recent: Vec<(ReplicaId, Amount)> },
    Deleted { generation: u64 },
}

/// The sums of the positive and of the negative additions to a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Amount {
    pub(crate) up: u64,
    pub(crate) down: u64,
}

impl Key {
    pub(crate) fn count(counter: &str, replica: ReplicaId) -> Self {
        Self::Count { counter: counter.to_owned(), replica }
    }

    pub(crate) fn element(set: &str, element: impl Into<String>) -> Self {
        Self::Element { set: set.to_owned(), element: element.into() }
    }

    pub(crate) fn entry(map: &str, key: impl Into<String>) -> Self {
        Self::Entry { map: map.to_owned(), key: key.into() }
    }

    /// Returns the name of the counter, set or map.
    pub(crate) fn collection(&self) -> &str {
        match self {
            Self::Count { counter: name, .. } | Self::Element { set: name, .. } | Self::Entry { map: name, .. } => name,
        }
    }

    /// Returns the element of a set, or the key of a map.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Count { .. } => None,
            Self::Element { element: text, .. } | Self::Entry { key: text, .. } => Some(text),
        }
    }

    pub(crate) fn has_kind_of(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

impl EntryValue {
    /// Returns the value of a map's entry.
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        match self {
            Self::Value(value) => Some(value.clone()),
            _ => None,
        }
    }
}

/// Returns about how many bytes the texts and the value of an entry have.
pub(crate) fn size_of_entry(key: &Key, value: &EntryValue) -> usize {
    let value_bytes = if let EntryValue::Value(value) = value { value.len() } else { 0 };
    key.collection().len() + key.text().map_or(0, str::len) + value_bytes
}

/// Returns the entries of the collection of `first`, from that key on. Those of disconnected replicas count as well.
pub(crate) fn entries_from<'a>(shard: &'a Shard, first: &Key) -> impl Iterator<Item = (&'a Key, &'a EntryValue)> {
    let is_in_collection = |key: &Key| key.has_kind_of(first) && key.collection() == first.collection();
    let entries = shard.iter_from(first).take_while(move |(key, _)| is_in_collection(key));
    entries.map(|(key, entry)| (key, &entry.value))
}

/// All entries of a collection are in one shard, so that they can be read in order.
pub(crate) fn shard_of(collection: &str) -> ShardId {
    ShardId::of(collection.as_bytes(), Config::default().shards)
}

/// Returns the ids of all shards.
pub fn all_shards() -> impl Iterator<Item = ShardId> {
    (0..Config::default().shards).map(ShardId)
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    /// Fails if nodes of two versions wouldn't understand each other's entries.
    #[test]
    fn entries_are_golden() {
        let replica = ReplicaId::new(NodeId(3), Incarnation(2));
        let amount = Amount { up: 5, down: 1 };
        let entries = [
            (Key::count("c", replica), EntryValue::Count(amount)),
            (Key::element("s", "e"), EntryValue::Element),
            (Key::entry("m", "k"), EntryValue::Value(Bytes::from_static(b"v"))),
        ];
        assert_eq!(
            hex::encode(codec::encode(1, &entries.to_vec())),
            "0103000163030200050101017301650102016d016b020176"
        );

        let of_version_5 = vec![
            EntryValue::LaterCount { amount, generation: 7 },
            EntryValue::Folded { amount, generation: 7, recent: vec![(replica, amount)] },
            EntryValue::Deleted { generation: 6 },
        ];
        assert_eq!(hex::encode(codec::encode(1, &of_version_5)), "0103030501070405010701030205010506");
    }
}
