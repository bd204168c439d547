//! Finds out whether enough voters of a group have their logs to elect a leader.
//!
//! While replicas move, the voters aren't the nodes that are to hold the group. An empty replica knows only those
//! nodes, and one that catches up knows old voters. So the newest membership of any replica decides.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, codec};

use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION};
use crate::transport::TransportError;
use crate::type_config::LogId;

/// The answer to [`Kind::VoterSets`]. The order of fields is the format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoterSets {
    /// The entry of the membership; `None` if the replica knows none.
    pub(crate) entry: Option<LogId>,
    /// The sets of voters that each need a majority: two while the voters change.
    pub(crate) sets: Vec<BTreeSet<NodeId>>,
}

impl VoterSets {
    /// Returns the newest of `known`, or `None` if no replica knows a membership.
    fn newest(known: impl IntoIterator<Item = Self>) -> Option<Self> {
        known.into_iter().filter(|voters| voters.entry.is_some()).max_by_key(|voters| voters.entry)
    }

    fn has_majority_without(&self, lacking: &BTreeSet<NodeId>) -> bool {
        self.sets.iter().all(|set| 2 * set.difference(lacking).count() > set.len())
    }
}

impl Replica {
    /// Returns whether too many voters are unreachable or empty for the group to have a leader. A slow one doesn't
    /// count. `has_log` tells whether this replica was opened with entries.
    pub(super) async fn lacks_majority(&self, has_log: bool) -> bool {
        let mut lacking = self.others_without_log().await;
        if !has_log {
            lacking.insert(self.parts.node);
        }
        if lacking.is_empty() {
            return false;
        }

        let voters = self.newest_voter_sets().await;
        tracing::debug!(group = %self.id, voters = ?voters.sets, ?lacking, "checking whether the group has a majority");
        !voters.has_majority_without(&lacking)
    }

    pub(super) fn own_voter_sets(&self) -> VoterSets {
        // The entry comes first, so that older voters never pass for those of a newer membership.
        let entry = *self.membership().log_id();
        VoterSets { entry, sets: self.voter_sets() }
    }

    /// Returns the other nodes that are unreachable, or whose replicas are empty.
    async fn others_without_log(&self) -> BTreeSet<NodeId> {
        let others = self.others();
        let answers = self.poll(&others, Kind::HasLog).await;

        let mut lacking = BTreeSet::new();
        for (node, answer) in others.into_iter().zip(answers) {
            let is_lacking = match answer {
                Ok(answer) => matches!(codec::decode::<bool>(WIRE_VERSION, &answer), Ok(false)),
                Err(error) => matches!(error, TransportError::Unreachable(_)),
            };
            if is_lacking {
                lacking.insert(node);
            }
        }
        lacking
    }

    /// If no replica tells its voters, all nodes that may have one count as voters.
    async fn newest_voter_sets(&self) -> VoterSets {
        let answers = self.poll_others(Kind::VoterSets).await;
        let of_others = answers.iter().flatten().filter_map(|answer| codec::decode(WIRE_VERSION, answer).ok());

        VoterSets::newest(of_others.chain([self.own_voter_sets()])).unwrap_or_else(|| {
            let all = self.others().into_iter().chain([self.parts.node]).collect();
            VoterSets { entry: None, sets: vec![all] }
        })
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::type_config::Vote;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn voters(term: u64, index: u64, sets: &[&[u64]]) -> VoterSets {
        let entry = LogId::new(Vote::new(term, 1).leader_id().to_committed(), index);
        VoterSets { entry: Some(entry), sets: sets.iter().map(|ids| nodes(ids)).collect() }
    }

    #[test]
    fn changing_membership_needs_a_majority_of_the_old_voters_too() {
        let changing = voters(1, 5, &[&[1], &[1, 2, 3]]);
        assert!(!changing.has_majority_without(&nodes(&[1])));
        assert!(changing.has_majority_without(&nodes(&[3])));
        assert!(voters(1, 6, &[&[1, 2, 3]]).has_majority_without(&nodes(&[1])));
    }

    #[test]
    fn membership_of_the_latest_leader_counts() {
        let empty = || VoterSets { entry: None, sets: Vec::new() };
        let known = [voters(1, 9, &[&[1]]), voters(2, 7, &[&[2]]), voters(2, 5, &[&[3]]), empty()];
        assert_eq!(VoterSets::newest(known).unwrap().sets, [nodes(&[2])]);
        assert!(VoterSets::newest([empty()]).is_none());
    }
}
