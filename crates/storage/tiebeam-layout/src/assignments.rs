//! The nodes that the controller has chosen for groups, and the keys that store them.
//!
//! The key `layout/assignments/N` holds, in JSON, the assignments of the groups whose id divided by 256 is `N`. The key
//! `layout` lists the version of each of these keys, and changes in the same transaction. So a node polls one key, and
//! reads only the others that have changed. A group that has never moved has no assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_kv::{EPOCH_GAP_MIN, Keys, Kv, Op, Revision};
use tiebeam_wire::{GroupId, NodeId};

use crate::error::ChangeError;

pub(crate) const KEY_PREFIX: &str = "layout/assignments/";

/// The number of consecutive group ids that share a key.
const GROUPS_PER_SHARD: u64 = 256;

/// The most keys of assignments that one transaction changes.
const CHANGED_SHARDS_MAX: usize = tiebeam_kv::OPS_MAX - 1;

/// The nodes of a group that has moved or is moving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// The nodes that are to vote.
    pub(crate) nodes: Vec<NodeId>,
    /// The nodes that held the group when its move began. Empty once its leader has confirmed the move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) origin: Vec<NodeId>,
    /// Further nodes that may be members until then, such as the targets of a move that was given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) others: Vec<NodeId>,
}

impl Assignment {
    pub(crate) const fn is_moving(&self) -> bool {
        !self.origin.is_empty()
    }

    /// Returns the nodes that may have a replica, but aren't to keep it.
    pub(crate) fn before(&self) -> Vec<NodeId> {
        self.origin.iter().chain(&self.others).copied().filter(|node| !self.nodes.contains(node)).collect()
    }
}

/// The value of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Shard {
    version: u64,
    groups: BTreeMap<u64, Assignment>,
}

/// All assignments. Only the versions are part of the key `layout`; [`Assignments::load`] reads the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignments {
    /// Counts the changes.
    version: u64,
    /// The version of each shard.
    shards: BTreeMap<u64, u64>,
    #[serde(skip)]
    loaded: BTreeMap<u64, Arc<Shard>>,
    /// The block of revisions of the layout whose shards are loaded. No two epochs share a block.
    #[serde(skip)]
    block: u64,
}

impl Assignments {
    pub(crate) fn get(&self, group: GroupId) -> Option<&Assignment> {
        self.loaded.get(&(group.0 / GROUPS_PER_SHARD))?.groups.get(&group.0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (GroupId, &Assignment)> {
        self.loaded.values().flat_map(|shard| &shard.groups).map(|(group, assignment)| (GroupId(*group), assignment))
    }

    /// Sets or removes the assignment of `group` in this copy of `stored`. Returns false, and does nothing, if the
    /// changes would no longer fit into one transaction.
    pub(crate) fn set(&mut self, stored: &Self, group: GroupId, assignment: Option<Assignment>) -> bool {
        let number = group.0 / GROUPS_PER_SHARD;
        if self.shards.get(&number) == stored.shards.get(&number) && self.changed(stored).count() >= CHANGED_SHARDS_MAX
        {
            return false;
        }

        self.version = stored.version + 1;
        let shard = Arc::make_mut(self.loaded.entry(number).or_default());
        shard.version = self.version;
        match assignment {
            Some(assignment) => shard.groups.insert(group.0, assignment),
            None => shard.groups.remove(&group.0),
        };

        if shard.groups.is_empty() {
            self.loaded.remove(&number);
            self.shards.remove(&number);
        } else {
            self.shards.insert(number, self.version);
        }
        true
    }

    /// Returns the shards that differ from those of `stored`.
    fn changed<'a>(&'a self, stored: &'a Self) -> impl Iterator<Item = u64> + 'a {
        let written = self.shards.iter().filter(|(number, version)| stored.shards.get(number) != Some(version));
        let removed = stored.shards.keys().filter(|number| !self.shards.contains_key(number));
        written.map(|(number, _)| number).chain(removed).copied()
    }

    /// Returns the operations that turn the keys of `stored` into these.
    pub(crate) fn writes(&self, stored: &Self) -> Result<Vec<Op>, serde_json::Error> {
        let write = |number| match self.loaded.get(&number) {
            Some(shard) => serde_json::to_vec(&**shard).map(|value| Op::put(key(number), value)),
            None => Ok(Op::Delete(Keys::One(key(number)))),
        };
        self.changed(stored).map(write).collect()
    }

    /// Reads the shards of the layout at `revision`, except those that `known` has. Each is at least as new as its
    /// listed version.
    pub(crate) async fn load(&mut self, kv: &Kv, revision: Revision, known: &Self) -> Result<(), ChangeError> {
        self.block = revision.0 / EPOCH_GAP_MIN;
        // A recovery may undo changes, and the next ones get the same versions.
        let known = (known.block == self.block).then_some(&known.loaded);
        for (number, version) in &self.shards {
            let shard = match known.and_then(|known| known.get(number)).filter(|shard| shard.version == *version) {
                Some(shard) => Arc::clone(shard),
                None => Arc::new(read_shard(kv, *number, *version).await?),
            };
            self.loaded.insert(*number, shard);
        }
        Ok(())
    }
}

/// Asks any replica first, so that a node finds its groups while `meta` has no majority.
async fn read_shard(kv: &Kv, number: u64, version: u64) -> Result<Shard, ChangeError> {
    let key = key(number);
    if let Some(pair) = kv.get_stale(&key).await? {
        let shard: Shard = serde_json::from_slice(&pair.value)?;
        if shard.version >= version {
            return Ok(shard);
        }
    }
    Ok(serde_json::from_slice(&kv.get(&key).await?.ok_or(ChangeError::Overtaken)?.value)?)
}

fn key(number: u64) -> String {
    format!("{KEY_PREFIX}{number}")
}

#[cfg(test)]
mod tests {
    use tiebeam_kv::{KvState, Txn};
    use tiebeam_log::testkit::{Cluster, quick};

    use super::*;

    fn on(node: u64) -> Option<Assignment> {
        Some(Assignment { nodes: vec![NodeId(node)], ..Assignment::default() })
    }

    /// The key store contains these bytes, so a change of the format needs a new cluster version.
    #[test]
    fn encoding_matches_golden_bytes() {
        let stored = Assignments::default();
        let mut next = Assignments::default();
        let moving = Assignment { nodes: vec![NodeId(4)], origin: vec![NodeId(1)], others: vec![NodeId(2)] };
        next.set(&stored, GroupId(1_000), Some(moving));
        next.set(&stored, GroupId(1_001), on(5));
        let value = r#"{"version":1,"groups":{"1000":{"nodes":[4],"origin":[1],"others":[2]},"1001":{"nodes":[5]}}}"#;
        assert_eq!(next.writes(&stored).unwrap(), [Op::put("layout/assignments/3", value)]);
        assert_eq!(serde_json::to_string(&next).unwrap(), r#"{"version":1,"shards":{"3":1}}"#);
    }

    #[tokio::test]
    async fn assignment_that_a_recovery_has_undone_is_replaced_by_a_new_one_of_the_same_version() {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let kv = Kv::new(client, route);
        let group = GroupId(1_000);
        let empty = Assignments::default();
        let mut undone = empty.clone();
        let mut stored = empty.clone();
        undone.set(&empty, group, on(4));
        stored.set(&empty, group, on(5));
        kv.txn(&Txn::of(stored.writes(&empty).unwrap())).await.unwrap();
        for (revision, expected) in [
            (Revision(9), on(4)),
            (Revision(EPOCH_GAP_MIN + 1), on(5)),
            (Revision(tiebeam_kv::REVISION_GAP + 1), on(5)),
        ] {
            let mut read = Assignments { loaded: BTreeMap::new(), ..stored.clone() };
            read.load(&kv, revision, &undone).await.unwrap();
            assert_eq!(read.get(group), expected.as_ref());
        }
    }

    #[test]
    fn only_changed_keys_are_written_and_they_fit_into_one_transaction() {
        let empty = Assignments::default();
        let mut stored = Assignments::default();
        let taken = (0..200).filter(|shard| stored.set(&empty, GroupId(shard * GROUPS_PER_SHARD), on(1))).count();
        assert_eq!((taken, stored.writes(&empty).unwrap().len()), (CHANGED_SHARDS_MAX, CHANGED_SHARDS_MAX));
        let mut next = stored.clone();
        next.set(&stored, GroupId(0), None);
        assert_eq!(next.writes(&stored).unwrap(), [Op::Delete(Keys::One(key(0)))]);
    }
}
