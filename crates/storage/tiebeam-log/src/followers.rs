//! What a replica remembers about the others from the terms in which it has led them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use crate::peer_log::Acknowledgement;
use crate::type_config::{LogId, RaftTypes};

/// The most beginnings of terms that are kept for a follower that is away. Only the earliest ones can contradict its log.
const MISSED_TERMS_MAX: usize = 8;

/// The followers of a replica. This outlasts its terms and hibernations, but not its process.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<BTreeMap<NodeId, Follower>>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Follower {
    /// Its most advanced acknowledgement.
    pub(crate) acknowledged: Option<Acknowledgement>,
    /// The committed first entries of this replica's terms that the follower hasn't acknowledged. The log forgets them
    /// when it is purged.
    pub(crate) missed_terms: Vec<LogId>,
    /// The first entry of the latest term, until that is committed or acknowledged.
    new_term: Option<LogId>,
}

impl Followers {
    pub(crate) fn get(&self, node: NodeId) -> Follower {
        lock(&self.0).get(&node).cloned().unwrap_or_default()
    }

    /// Notes an append before it is sent to `node`. A term begins with an append of its blank entry to each follower.
    pub(crate) fn on_append(&self, node: NodeId, append: &AppendEntriesRequest<RaftTypes>) {
        let mut followers = lock(&self.0);
        let follower = followers.entry(node).or_default();

        if let Some(first) = append.entries.first()
            && matches!(first.payload, EntryPayload::Blank)
            && first.log_id.committed_leader_id() == append.vote.leader_id()
        {
            follower.new_term = Some(first.log_id);
        }

        let committing_leader = append.leader_commit.map(|committed| *committed.committed_leader_id());
        if let Some(first) = follower.new_term.take_if(|first| Some(*first.committed_leader_id()) == committing_leader)
            && follower.missed_terms.len() < MISSED_TERMS_MAX
            && !follower.missed_terms.contains(&first)
        {
            follower.missed_terms.push(first);
        }
    }

    pub(crate) fn on_acknowledgement(&self, node: NodeId, new: Acknowledgement) {
        let mut followers = lock(&self.0);
        let follower = followers.entry(node).or_default();

        follower.new_term.take_if(|first| *first <= new.entry);
        follower.missed_terms.retain(|first| *first > new.entry);

        // Answers overtake each other, and a new leader probes at earlier entries.
        if follower.acknowledged.is_none_or(|known| known.entry < new.entry) {
            follower.acknowledged = Some(new);
        }
    }
}
