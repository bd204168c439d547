//! Starts an election, in a term that this replica can't have won before.
//!
//! A disk that has gone back in time has forgotten its later terms. If the replica won one of them again, its new
//! entries would get the ids of the forgotten ones, and no replica could tell the two logs apart. So a replica that
//! hasn't heard from all its peers since its start skips a random number of terms.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::lock;

use super::force::NO_NODE;
use super::raft_slot::Raft;
use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION, encode_request};
use crate::raft_logging::filtered;
use crate::raft_wire::Candidacy;
use crate::transport::Channel;
use crate::type_config::{RaftTypes, Vote};

/// The most terms that a candidate skips. Terms are Kafka's leader epochs, which have only 31 bits.
const SKIPPED_TERMS_MAX: u64 = 10_000;

impl Replica {
    /// Makes the core `raft` a candidate if a majority would vote for it.
    pub(super) async fn stand_for_election(&self, raft: &Raft) {
        // In both cases, an error means that the core has ended, which `run_cores` takes care of.
        if !lock(&self.disk_check).is_unconfirmed() || self.is_only_voter() {
            let _ = raft.trigger().elect(true).await;
        } else if Box::pin(self.skip_terms(raft)).await {
            let _ = raft.trigger().elect(false).await;
        }
    }

    /// Returns whether the term was raised. The pre-vote comes first, because a later term deposes a working leader.
    async fn skip_terms(&self, raft: &Raft) -> bool {
        let term = self.leadership().term + 1 + tiebeam_world::random() % SKIPPED_TERMS_MAX;
        let last_log_id = self.last_entry();
        let candidacy = Candidacy { vote: Vote::new(term + 1, self.parts.node.0), last_log_id, is_transfer: false };
        if !self.wins_pre_vote(&candidacy).await {
            tracing::debug!(group = %self.id, "no majority would vote for this replica, so its term stays");
            return false;
        }

        tracing::debug!(group = %self.id, term, "candidate skips terms, because a peer hasn't confirmed its disk");
        let request = VoteRequest::new(Vote::new(term, NO_NODE), last_log_id);
        filtered(raft.vote(request)).await.is_ok_and(|response| response.vote_granted)
    }

    async fn wins_pre_vote(&self, candidacy: &Candidacy) -> bool {
        let mut voters = self.voters();
        if !voters.contains(&self.parts.node) {
            return false;
        }
        let mut missing = voters.len() / 2;
        voters.retain(|voter| *voter != self.parts.node);

        let mut answers: FuturesUnordered<_> =
            voters.iter().map(|voter| self.grants_pre_vote(*voter, candidacy)).collect();
        while missing > 0 {
            match answers.next().await {
                Some(is_granted) => missing -= usize::from(is_granted),
                None => return false,
            }
        }
        true
    }

    async fn grants_pre_vote(&self, voter: NodeId, candidacy: &Candidacy) -> bool {
        let request = encode_request(self.id, Kind::PreVote, candidacy);
        let timeout = self.parts.config.election_timeout.0;
        let answer = match self.parts.transport.request(voter, Channel::Raft, request, timeout).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(group = %self.id, %voter, %error, "voter gave no answer to a pre-vote");
                return false;
            }
        };

        let answer = codec::decode::<Result<VoteResponse<RaftTypes>, RaftError<RaftTypes>>>(WIRE_VERSION, &answer);
        let Ok(Ok(response)) = answer else { return false };
        candidacy.log_answer(self.id, Kind::PreVote, voter, &response);
        response.vote_granted
    }
}
