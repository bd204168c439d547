//! Keeps a replica that has joined its group from acting for an earlier membership.
//!
//! Raft knows a member by the id of its node. If the node had a replica of the group before, a stale replica that never
//! learned of its removal still counts on its vote. The two could be a majority of that membership, and elect a second
//! leader.
//!
//! So the leader that lets a replica in tells it the last committed entry, its *join point*, and the replica stores
//! that with its vote. From then on it acts as if it had the log up to there:
//!
//! - It doesn't vote for a candidate that lacks the join point, and doesn't campaign while it lacks it itself.
//! - It doesn't follow a leader that was elected before the one that wrote the join point.
//!
//! Neither rule delays a legitimate leader, because that has all committed entries (Raft thesis 3.6).

use bytes::Bytes;
use tiebeam_wire::{ClusterVersion, codec};

use super::error::ChangeError;
use super::refusal::Refusal;
use super::replica::Replica;
use crate::message::WIRE_VERSION;
use crate::raft_wire::Candidacy;
use crate::type_config::{LogId, Vote};

impl Replica {
    /// Returns the encoded join point for a replica that this leader has just removed. It is empty before cluster
    /// version 3, because older programs can't read it from the disk.
    pub(super) fn offer_join_point(&self) -> Result<Bytes, ChangeError> {
        let (_, committed) = self.store().last_and_committed().map_err(|error| self.stopped(&error))?;
        // An earlier request may have appended the removal.
        let covers_membership = |committed: &LogId| self.membership().log_id().is_none_or(|entry| *committed >= entry);
        let Some(committed) = committed.filter(covers_membership) else {
            return Err(ChangeError::NotYet("the latest membership isn't committed yet".to_owned()));
        };
        if self.parts.transport.cluster_version() < ClusterVersion::V3 {
            return Ok(Bytes::new());
        }
        Ok(codec::encode(WIRE_VERSION, &committed).into())
    }

    /// Returns whether this replica is catching up, so that the membership that it knows may be an earlier one.
    pub(crate) fn may_have_old_membership(&self) -> bool {
        let store = self.store();
        let lacks = |join_point: LogId| {
            !store.last_and_committed().is_ok_and(|(last, _)| last.is_some_and(|last| last >= join_point))
        };
        // Without a join point, only a membership in which it votes alone can be recognised.
        store.join_point().is_some_and(lacks) || (self.is_only_voter() && store.is_behind_its_leader(self.parts.node))
    }

    /// Refuses a candidate that lacks the join point.
    pub(super) fn check_join_point(&self, candidacy: &Candidacy) -> Result<(), Refusal> {
        if candidacy.last_log_id < self.store().join_point() {
            return Err(Refusal::CandidateLacksJoinPoint);
        }
        Ok(())
    }

    /// Returns a vote that makes the leader of `vote` step down, if it was replaced before this replica joined.
    pub(super) fn later_vote_than(&self, vote: &Vote) -> Option<Vote> {
        let join_point = self.store().join_point()?;
        let leader = join_point.committed_leader_id();
        (vote.leader_id() < leader).then(|| Vote::new(leader.term, leader.node_id))
    }
}
