//! The keys from which the next coordinator of a group goes on. They are written from cluster version 3 on.
//!
//! ```text
//! tiebeam/kafka/groups/heads/GROUP      a `Head` through the codec
//! tiebeam/kafka/groups/members/GROUP    the whole group, compressed with zstd, if it has members
//! ```
//!
//! Both change in one transaction, which compares the revision of the head. So if two brokers take themselves for the
//! coordinator, only the one that has loaded the group last can change it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_kafka_groups::Group;
use tiebeam_kv_client::{Compare, Kv, KvError, Op, Pair, Revision, Txn, TxnReply, VALUE_BYTES_MAX};
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_world::now;

const HEADS: &str = "tiebeam/kafka/groups/heads/";
const MEMBERS: &str = "tiebeam/kafka/groups/members/";
const VERSION: u8 = 1;

/// The most bytes of a compressed group. A larger one is stored without its members, which then have to join again at
/// the next coordinator.
const STORED_BYTES_MAX: usize = 1024 * 1024;

const _: () = assert!(STORED_BYTES_MAX <= VALUE_BYTES_MAX);

/// Why the keys of a group can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("another broker has taken over the group")]
    Superseded,
    #[error("keys are unavailable: {0}")]
    Unavailable(#[from] KvError),
    #[error("stored group can't be decoded: {0}")]
    Decode(#[from] DecodeError),
    #[error("stored group can't be compressed or decompressed: {0}")]
    Compression(#[from] std::io::Error),
}

/// Marks a group that has no members, and for which no client has committed an offset since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Idle {
    /// In milliseconds since 1970.
    pub(crate) since_ms: i64,
    /// The number of its offsets at that time, and their checksum.
    pub(crate) offsets: usize,
    pub(crate) checksum: u32,
}

/// The small part of a stored group.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The [`StoredGroup::id`] that wrote it.
    writer: u64,
    pub(crate) has_members: bool,
    pub(crate) idle: Option<Idle>,
    /// The encoded group without its members.
    empty: Vec<u8>,
}

impl Head {
    fn decode(pair: &Pair) -> Result<Self, DecodeError> {
        codec::decode(VERSION, &pair.value)
    }

    /// Returns the group without its members.
    pub(crate) fn empty_group(&self) -> Result<Group, DecodeError> {
        Group::decode(&self.empty, now())
    }
}

/// Returns the heads of all groups, with their names.
pub(crate) async fn heads(kv: &Kv) -> Result<Vec<(String, Head)>, StoreError> {
    let pairs = kv.list(HEADS).await?;
    pairs.iter().map(|pair| Ok((pair.key[HEADS.len()..].to_owned(), Head::decode(pair)?))).collect()
}

/// A group at one moment, ready to be written.
pub(crate) struct Snapshot {
    empty: Vec<u8>,
    with_members: Option<Vec<u8>>,
    idle: Option<Idle>,
}

impl Snapshot {
    pub(super) fn of(group: &Group, idle: Option<Idle>) -> Self {
        Self {
            empty: group.without_members().encode(),
            with_members: group.has_members().then(|| group.encode()),
            idle,
        }
    }
}

/// The keys of a group, as a coordinator has last seen them.
#[derive(Clone, Debug)]
pub(crate) struct StoredGroup {
    name: String,
    /// Drawn at random when the group is loaded. A write whose answer was lost is recognised by it.
    id: u64,
    /// The revision of the head; 0 if there is none.
    revision: Revision,
}

impl StoredGroup {
    /// Stands for a group without keys.
    pub(crate) fn absent(name: &str) -> Self {
        Self { name: name.to_owned(), id: tiebeam_world::random(), revision: Revision::default() }
    }

    /// Reads the group, if it has keys. The members may be of a later write than the head; the next write notices that.
    pub(crate) async fn read(&mut self, kv: &Kv) -> Result<Option<(Group, Option<Idle>)>, StoreError> {
        let Some(pair) = kv.get(&self.key(HEADS)).await? else { return Ok(None) };
        let head = Head::decode(&pair)?;
        self.revision = pair.revision;
        if !head.has_members {
            return Ok(Some((head.empty_group()?, head.idle)));
        }
        let members = kv.get(&self.key(MEMBERS)).await?.ok_or(StoreError::Superseded)?;
        Ok(Some((Group::decode(&zstd::decode_all(&members.value[..])?, now())?, head.idle)))
    }

    /// Fails if somebody else has written the group since it was read.
    pub(crate) async fn confirm(&self, kv: &Kv) -> Result<(), StoreError> {
        self.check_own(kv.get(&self.key(HEADS)).await?.as_ref()).map(drop)
    }

    /// Replaces the group. The future may be dropped.
    pub(crate) async fn write(&mut self, kv: &Kv, snapshot: Snapshot) -> Result<(), StoreError> {
        let Snapshot { empty, with_members, idle } = snapshot;
        let members = with_members.map(|group| compress(&self.name, &group)).transpose()?.flatten();
        let head = Head { writer: self.id, has_members: members.is_some(), idle, empty };
        let members = match members {
            Some(members) => Op::put(self.key(MEMBERS), members),
            None => Op::Delete(self.key(MEMBERS).into()),
        };
        self.apply(kv, vec![Op::put(self.key(HEADS), codec::encode(VERSION, &head)), members]).await
    }

    /// Deletes the keys.
    pub(crate) async fn delete(&mut self, kv: &Kv) -> Result<(), StoreError> {
        self.apply(kv, [HEADS, MEMBERS].map(|prefix| Op::Delete(self.key(prefix).into())).into()).await
    }

    async fn apply(&mut self, kv: &Kv, ops: Vec<Op>) -> Result<(), StoreError> {
        let key = self.key(HEADS);
        let mut txn = Txn::of(ops);
        // Only an earlier write of this coordinator causes another round, and it can take effect only once.
        loop {
            txn.compare = vec![Compare::changed(&key, self.revision)];
            match kv.txn(&txn).await? {
                TxnReply::Done(revision) => {
                    self.revision = revision;
                    return Ok(());
                }
                TxnReply::Conflict(_) => self.revision = self.check_own(kv.get(&key).await?.as_ref())?,
                TxnReply::Invalid(reason) => return Err(KvError::Refused(reason).into()),
            }
        }
    }

    /// Returns the revision of `head`, unless another coordinator has changed it.
    fn check_own(&self, head: Option<&Pair>) -> Result<Revision, StoreError> {
        let revision = head.map_or_else(Revision::default, |pair| pair.revision);
        let is_own = head.map(Head::decode).transpose()?.is_some_and(|head| head.writer == self.id);
        if is_own || revision == self.revision { Ok(revision) } else { Err(StoreError::Superseded) }
    }

    fn key(&self, prefix: &str) -> String {
        format!("{prefix}{}", self.name)
    }
}

/// Returns `None` if the result exceeds [`STORED_BYTES_MAX`].
fn compress(name: &str, group: &[u8]) -> std::io::Result<Option<Bytes>> {
    let compressed = zstd::bulk::compress(group, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    let bytes = compressed.len();
    if bytes > STORED_BYTES_MAX {
        tracing::warn!(
            group = name,
            bytes,
            max = STORED_BYTES_MAX,
            "group is too large to be stored; its members will have to join again if its coordinator changes"
        );
        return Ok(None);
    }
    Ok(Some(compressed.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in keys: a change of the format needs a new version.
    #[test]
    fn bytes_are_golden() {
        let idle = Some(Idle { since_ms: 7, offsets: 2, checksum: 9 });
        let head = Head { writer: 5, has_members: false, idle, empty: Group::default().encode() };
        let value = Bytes::from_static(&[1, 5, 0, 1, 14, 2, 9, 8, 1, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(codec::encode(VERSION, &head), value);
        assert_eq!(codec::decode::<Head>(VERSION, &value).unwrap().empty_group().unwrap().state_name(), "Empty");
    }

    #[test]
    fn only_a_head_of_another_writer_supersedes_a_coordinator() {
        let stored = StoredGroup { name: "g".to_owned(), id: 5, revision: Revision(3) };
        let check = |writer, revision| {
            let value = codec::encode(VERSION, &Head { writer, has_members: true, idle: None, empty: Vec::new() });
            let key = stored.key(HEADS);
            let revision = Revision(revision);
            stored.check_own(Some(&Pair { key, value: value.into(), revision, created: revision, lease: None })).ok()
        };
        assert_eq!(check(6, 3), Some(Revision(3)), "as it was read");
        assert_eq!(check(5, 4), Some(Revision(4)), "the answer to a write was lost");
        assert_eq!(check(6, 4), None);
        assert!(matches!(stored.check_own(None), Err(StoreError::Superseded)), "it was deleted");
    }
}
