//! Compares the states of the replicas of each Raft group.

use std::collections::BTreeMap;
use std::fmt;

use tiebeam_log::GroupStatus;
use tiebeam_wire::{GroupId, NodeId};

use crate::workload::FinalState;

/// A replica's state differs from that of a replica on `other` after the same entries.
#[derive(Debug, thiserror::Error)]
#[error("state of group {group} after {applied} entries differs from that on {other}")]
pub(super) struct Divergence {
    group: GroupId,
    applied: u64,
    other: NodeId,
}

/// What the replicas of all nodes have reported.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    /// The checksum of a group's state after a number of entries, and the first node that reported it.
    checksums: BTreeMap<(GroupId, u64), (u32, NodeId)>,
    /// How many entries each replica had applied when it last reported.
    applied: BTreeMap<(GroupId, NodeId), u64>,
    /// The voters of each group, as its leader last reported them.
    voters: BTreeMap<GroupId, Vec<NodeId>>,
    /// The nodes that are to vote in each group, as its leader last reported them.
    holders: BTreeMap<GroupId, Vec<NodeId>>,
    comparisons: u64,
}

impl fmt::Display for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replicas: {} groups, {} equal checksums", self.voters.len(), self.comparisons)
    }
}

impl Replicas {
    /// Records the replicas of `node`. Returns an error if one differs from another replica at the same entry.
    pub(super) fn record(
        &mut self,
        node: NodeId,
        status: &[GroupStatus],
        checksums: &[(GroupId, u64, u32)],
    ) -> Result<(), Divergence> {
        let led = status.iter().filter(|status| status.leader == Some(node));
        self.holders.extend(led.clone().map(|status| (status.group, status.holders.clone())));
        self.voters.extend(led.map(|status| (status.group, status.members.clone())));

        for &(group, applied, checksum) in checksums {
            self.applied.insert((group, node), applied);
            let (first, other) = *self.checksums.entry((group, applied)).or_insert((checksum, node));
            if first != checksum {
                return Err(Divergence { group, applied, other });
            }
            self.comparisons += u64::from(other != node);
        }
        Ok(())
    }

    /// Describes a group that is still moving, or that has a voter on a removed node.
    pub(super) fn misplaced(&self, end: &FinalState) -> Option<String> {
        self.voters.iter().zip(self.holders.values()).find_map(|((group, voters), holders)| {
            let is_in_place = voters.len() == holders.len()
                && voters.iter().all(|node| holders.contains(node) && end.latest.contains_key(node));
            (!is_in_place).then(|| format!("group {group} has the voters {voters:?}, and is assigned to {holders:?}"))
        })
    }

    /// Describes a group whose voters haven't all reported the same entry, so that their states weren't compared.
    pub(super) fn lagging(&self, end: &FinalState) -> Option<String> {
        self.voters.iter().find_map(|(group, voters)| {
            let voters: Vec<_> = voters.iter().filter(|node| end.latest.contains_key(node)).collect();
            let applied: Vec<_> = voters.iter().map(|node| self.applied.get(&(*group, **node))).collect();
            let differ = applied.windows(2).any(|pair| pair[0] != pair[1]);
            differ.then(|| format!("replicas of group {group} on {voters:?} have applied {applied:?} entries"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_states_after_the_same_entry_are_found() {
        let mut replicas = Replicas::default();
        let group = GroupId(7);
        replicas.record(NodeId(1), &[], &[(group, 5, 111)]).unwrap();
        replicas.record(NodeId(2), &[], &[(group, 6, 222)]).unwrap();
        replicas.record(NodeId(3), &[], &[(group, 5, 111)]).unwrap();
        let error = replicas.record(NodeId(3), &[], &[(group, 6, 223)]).unwrap_err().to_string();
        assert!(error.contains("after 6 entries differs"), "{error}");
    }
}
