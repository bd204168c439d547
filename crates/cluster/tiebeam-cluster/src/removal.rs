//! Decides from the refusals of cores whether the cluster has removed this node.
//!
//! A refusal alone proves nothing: a leftover core of an earlier cluster refuses the ids that its cluster has removed.
//! So a removal is certain only if the refusal names this node's own first epoch.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_net::RemovalNotice;
use tiebeam_wire::NodeId;

/// What a node has heard of its removal.
#[derive(Debug, Default)]
pub(crate) struct Removal {
    /// Once the removal is certain, the nodes that are known to be removed too.
    confirmed: Option<BTreeSet<NodeId>>,
    /// The cores that refuse this node as a removed one. The number of certificates limits the entries.
    refusals: BTreeMap<NodeId, Option<RemovalNotice>>,
}

/// What a node knows of its cluster.
pub(crate) struct Surroundings<'a> {
    pub(crate) first_epoch: Option<u64>,
    pub(crate) voters: &'a BTreeSet<NodeId>,
    pub(crate) reaches_other_voter: bool,
}

/// Whether a node was removed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Member,
    /// A voter refuses it and no other one accepts it, but one of the two has no first epoch.
    ProbablyRemoved,
    /// It was removed, and so were these nodes.
    Removed(BTreeSet<NodeId>),
}

impl Removal {
    /// Records that the removal is certain, and that `others` were removed too.
    pub(crate) fn confirm(&mut self, others: &BTreeSet<NodeId>) {
        self.confirmed.get_or_insert_default().extend(others);
    }

    pub(crate) const fn confirmed(&self) -> Option<&BTreeSet<NodeId>> {
        self.confirmed.as_ref()
    }

    pub(crate) fn refused_by(&mut self, core: NodeId, notice: Option<RemovalNotice>) {
        self.refusals.insert(core, notice);
    }

    pub(crate) fn accepted_by(&mut self, core: NodeId) {
        self.refusals.remove(&core);
    }

    pub(crate) fn decide(&mut self, surroundings: &Surroundings<'_>) -> Verdict {
        let mut is_refused_by_voter = false;
        for (core, notice) in &self.refusals {
            match (notice, surroundings.first_epoch) {
                (Some(notice), Some(own)) if notice.first_epoch == own => {
                    self.confirmed.get_or_insert_default().extend(&notice.nodes);
                }
                (Some(_), Some(_)) => {
                    tracing::debug!(%core, "refusal is ignored: that core belongs to another cluster")
                }
                _ => is_refused_by_voter |= surroundings.voters.contains(core),
            }
        }

        match &self.confirmed {
            Some(nodes) => Verdict::Removed(nodes.clone()),
            None if is_refused_by_voter && !surroundings.reaches_other_voter => Verdict::ProbablyRemoved,
            None => Verdict::Member,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused_by(core: u64, detail: &str) -> Removal {
        let mut removal = Removal::default();
        removal.refused_by(NodeId(core), RemovalNotice::parse(detail));
        removal
    }

    fn voters() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    #[test]
    fn notice_counts_in_its_own_cluster_alone() {
        let voters = voters();
        let of_cluster = |first_epoch| Surroundings { first_epoch, voters: &voters, reaches_other_voter: true };
        let mut removal = refused_by(7, "; first epoch 70, removed nodes 2 1.");

        assert_eq!(removal.decide(&of_cluster(None)), Verdict::Member);
        assert_eq!(removal.decide(&of_cluster(Some(80))), Verdict::Member);
        assert_eq!(removal.decide(&of_cluster(Some(70))), Verdict::Removed([1, 2].map(NodeId).into()));
    }

    #[test]
    fn voter_of_another_cluster_is_ignored_even_if_no_other_is_reached() {
        let alone = Surroundings { first_epoch: Some(80), voters: &voters(), reaches_other_voter: false };
        assert_eq!(refused_by(3, "; first epoch 70, removed nodes 2 1.").decide(&alone), Verdict::Member);
    }

    #[test]
    fn refusal_without_a_notice_counts_until_a_voter_accepts_the_node() {
        let alone = Surroundings { first_epoch: Some(70), voters: &voters(), reaches_other_voter: false };
        assert_eq!(refused_by(7, "").decide(&alone), Verdict::Member);

        let mut removal = refused_by(3, "");
        assert_eq!(removal.decide(&alone), Verdict::ProbablyRemoved);
        assert_eq!(removal.decide(&Surroundings { reaches_other_voter: true, ..alone }), Verdict::Member);

        removal.accepted_by(NodeId(3));
        assert_eq!(removal.decide(&alone), Verdict::Member);
    }
}
