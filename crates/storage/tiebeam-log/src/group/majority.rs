//! Finds out whether enough nodes of a group have their logs for a replica to catch up.
//!
//! While replicas move, the voters aren't the nodes that are to hold the group. An empty replica knows only those
//! nodes, and one that catches up knows old voters. So a replica asks the others for the newest membership.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, codec};

use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION};
use crate::transport::TransportError;
use crate::type_config::{LogId, StoredMembership};

/// The answer to [`Kind::VoterSets`]. The order of fields is the format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoterSets {
    /// The entry of the membership; `None` if the replica knows none.
    pub(crate) entry: Option<LogId>,
    /// The sets of voters that each need a majority: two while the voters change.
    pub(crate) sets: Vec<BTreeSet<NodeId>>,
}

impl VoterSets {
    pub(super) fn of(membership: &StoredMembership) -> Self {
        let nodes = |ids: &BTreeSet<u64>| ids.iter().copied().map(NodeId).collect();
        Self { entry: *membership.log_id(), sets: membership.get_joint_config().iter().map(nodes).collect() }
    }

    /// Returns the newest of this membership and those in `answers`. The answers count only if each node that is up
    /// has given one, because they may all come from replicas that are out of date.
    fn or_newer(self, answers: &[Result<Bytes, TransportError>]) -> Self {
        let is_complete = answers.iter().all(|answer| matches!(answer, Ok(_) | Err(TransportError::Unreachable(_))));
        if !is_complete {
            return self;
        }

        let others = answers.iter().flatten().filter_map(|answer| codec::decode::<Self>(WIRE_VERSION, answer).ok());
        others.fold(self, |newest, other| if other.entry > newest.entry { other } else { newest })
    }

    fn has_majority_without(&self, lacking: &BTreeSet<NodeId>) -> bool {
        self.sets.iter().all(|set| 2 * set.difference(lacking).count() > set.len())
    }
}

impl Replica {
    /// Returns whether no majority of the voters is up and has a log. For an empty replica, the nodes that are to vote
    /// need one too. A slow node counts as having its log. `has_log` says if this replica was opened with entries.
    pub(super) async fn lacks_majority(&self, has_log: bool) -> bool {
        let mut lacking = self.others_without_log().await;
        if !has_log {
            lacking.insert(self.parts.node);
        }
        if lacking.is_empty() {
            return false;
        }

        let answers = self.poll_others(Kind::VoterSets).await;
        let own = VoterSets::of(&self.membership());
        let is_empty = own.entry.is_none();
        let mut needed = own.or_newer(&answers);

        // A leader may add this replica only after other new ones, and the present voters may be unknown.
        if is_empty {
            needed.sets.push(self.others().into_iter().chain([self.parts.node]).collect());
        }

        tracing::debug!(group = %self.id, needed = ?needed.sets, ?lacking, "checking whether the group has a majority");
        !needed.has_majority_without(&lacking)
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

    fn answer(voters: &VoterSets) -> Bytes {
        codec::encode(WIRE_VERSION, voters).into()
    }

    #[test]
    fn membership_of_the_latest_leader_counts() {
        let empty = VoterSets::of(&StoredMembership::default());
        let answers = [&voters(2, 7, &[&[2]]), &voters(2, 5, &[&[3]]), &empty].map(|known| Ok(answer(known)));
        assert_eq!(voters(1, 9, &[&[1]]).or_newer(&answers).sets, [nodes(&[2])]);
    }

    /// Fails if a stale replica can make a node ready, only because the current ones are busy.
    #[test]
    fn no_answer_counts_while_that_of_a_running_node_is_missing() {
        let needed = |failure| {
            let answers = [Ok(answer(&voters(1, 5, &[&[1, 2]]))), Err(failure)];
            VoterSets::of(&StoredMembership::default()).or_newer(&answers).sets
        };
        assert_eq!(needed(TransportError::Timeout(NodeId(3))), []);
        assert_eq!(needed(TransportError::Refused { node: NodeId(3), reason: "overloaded".to_owned() }), []);
        assert_eq!(needed(TransportError::Unreachable(NodeId(3))), [nodes(&[1, 2])]);
    }
}
