//! Raft's messages whose encoding differs from that of openraft's own types.
//!
//! Nodes of all releases exchange these, so the order of fields and variants is the format.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId};

use crate::message::Kind;
use crate::type_config::{LogId, RaftTypes, Vote};

/// A request for a vote or a pre-vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over, which ends that leader's lease.
    pub(crate) is_transfer: bool,
}

impl Candidacy {
    /// Returns the request for the core of a replica that has voted for `own_vote`.
    pub(crate) fn into_request(self, own_vote: Option<Vote>) -> VoteRequest<RaftTypes> {
        // A transfer that arrives late must not end the lease of a later leader.
        let term = self.vote.leader_id().term;
        let is_predecessor = |own: &Vote| self.is_transfer && own.leader_id().term.saturating_add(1) == term;

        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: own_vote.filter(is_predecessor),
        }
    }

    /// Logs the answer of `voter` to this request for a vote or pre-vote. Both the candidate and the voter do so.
    pub(crate) fn log_answer(&self, group: GroupId, kind: Kind, voter: NodeId, response: &VoteResponse<RaftTypes>) {
        let candidate = NodeId(self.vote.leader_id().node_id);
        let term = self.vote.leader_id().term;
        let candidates_last = self.last_log_id.map(tracing::field::display);
        let voters_last = response.last_log_id.map(tracing::field::display);
        if response.vote_granted {
            tracing::debug!(%group, ?kind, %candidate, term, %voter, candidates_last, voters_last, "vote granted");
            return;
        }

        tracing::debug!(
            %group, ?kind, %candidate, term, %voter, candidates_last, voters_last,
            reason = self.reason_of_refusal(response),
            voters_vote = %response.vote,
            "vote refused"
        );
    }

    /// openraft's answer names no reason. It has three, and the answer shows two of them.
    fn reason_of_refusal(&self, response: &VoteResponse<RaftTypes>) -> &'static str {
        if self.last_log_id < response.last_log_id {
            "the candidate's log is behind the voter's"
        } else if self.vote.leader_id() <= response.vote.leader_id() {
            "the voter has voted for a later term or candidate"
        } else {
            "the lease of the voter's leader hasn't expired"
        }
    }
}

impl From<VoteRequest<RaftTypes>> for Candidacy {
    fn from(request: VoteRequest<RaftTypes>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// A follower's answer to an append.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    /// All entries are on its disk.
    Success,
    /// The entries up to this one are on its disk. No release sends this.
    PartialSuccess(Option<LogId>),
    /// Its log lacks the entry before the appended ones.
    Conflict,
    /// It has voted for a later leader.
    HigherVote(Vote),
}

impl AppendAnswer {
    /// Returns the result for the core that has sent `request`; `None` if this can't be an answer to it.
    pub(crate) fn into_result(self, request: &AppendEntriesRequest<RaftTypes>) -> Option<AppendResult<RaftTypes>> {
        match self {
            Self::Success => Some(Ok(request.last_log_id())),
            Self::PartialSuccess(last) => Some(Ok(last)),
            Self::Conflict => request.prev_log_id.map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

impl From<AppendResult<RaftTypes>> for AppendAnswer {
    fn from(result: AppendResult<RaftTypes>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_ends_only_the_lease_of_the_previous_term() {
        let ends_lease = |is_transfer, own_term| {
            let candidacy = Candidacy { vote: Vote::new(8, 2), last_log_id: None, is_transfer };
            candidacy.into_request(Some(Vote::new_committed(own_term, 1))).leadership_transfer_from.is_some()
        };

        assert!(ends_lease(true, 7));
        assert!(!ends_lease(true, 8));
        assert!(!ends_lease(false, 7));
    }
}
