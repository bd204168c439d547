//! Makes a replica in a copied data directory wait for its [admission](crate::admission).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{GroupId, NodeId, codec};

use super::membership::ASK_TIMEOUT;
use super::replica::Replica;
use crate::admission::Admission;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::Channel;

/// The pauses between the attempts of a replica.
const ATTEMPT_BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

impl Replica {
    /// Returns at once, unless the data directory is a copy that the group hasn't admitted yet.
    pub(super) fn until_admitted(&self) -> BoxFuture<'_, ()> {
        async move {
            let Some(starts) = &self.parts.starts else { return };
            let admission = &starts.admission;
            if !admission.is_pending(self.id) {
                return;
            }

            // An empty replica joins as a new member anyway. One that takes part already was forced to by a recovery.
            tracing::debug!(group = %self.id, "replica of a copied directory waits for its admission");
            let mut attempt = 0;
            while self.store().takes_part() && !self.takes_part() && !self.seek_admission(admission).await {
                tiebeam_world::sleep(ATTEMPT_BACKOFF.delay(attempt, tiebeam_world::random())).await;
                attempt = attempt.saturating_add(1);
            }
            if self.takes_part() {
                admission.note_within_reach();
            }

            tracing::debug!(group = %self.id, attempt, "replica of a copied directory is admitted");
            admission.note_admitted(self.id);
        }
        .boxed()
    }

    /// Asks the other voters for admission, if enough of them are within reach. Returns whether it is complete.
    async fn seek_admission(&self, admission: &Admission) -> bool {
        let progress = self.progress_of_others().await;
        let mut voter_sets = self.latest_voter_sets(&progress).await;
        for voters in &mut voter_sets {
            voters.remove(&self.parts.node);
        }
        let others: BTreeSet<NodeId> = voter_sets.iter().flatten().copied().collect();

        // Nobody can admit the only replica of a partition, so the voters of `meta` decide for it.
        if others.is_empty() && self.id != GroupId::META && admission.is_pending(GroupId::META) {
            return false;
        }

        let reached = progress.iter().map(|(_, node)| *node).filter(|node| others.contains(node)).collect();
        if !is_majority_of_each(&reached, &voter_sets) {
            tracing::debug!(group = %self.id, ?others, ?reached, "too few voters answer to admit the copy");
            admission.note_missing(self.id, &others - &reached);
            return false;
        }
        admission.note_within_reach();

        let admitted_by = admission.request(&*self.parts.transport, &reached).await;
        admission.note_missing(self.id, &others - &admitted_by);
        is_majority_of_each(&admitted_by, &voter_sets)
    }

    /// Returns the other replicas that answer, each after the number of entries that it has applied.
    async fn progress_of_others(&self) -> Vec<(u64, NodeId)> {
        let mut others = BTreeSet::from_iter(self.others());
        others.extend(self.voters());
        others.remove(&self.parts.node);

        let ask = async |node: NodeId| Some((self.ask_replica(node, Kind::Applied).await?, node));
        futures::future::join_all(others.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Returns the voters as the most advanced replica knows them. They may have changed since the copy was made.
    async fn latest_voter_sets(&self, progress: &[(u64, NodeId)]) -> Vec<BTreeSet<NodeId>> {
        let applied = *self.shared.applied().borrow();
        if let Some((_, node)) = progress.iter().max().filter(|(theirs, _)| *theirs > applied)
            && let Some(voters) = self.ask_replica::<Vec<NodeId>>(*node, Kind::Voters).await
            && !voters.is_empty()
            && voters != self.voters()
        {
            return vec![BTreeSet::from_iter(voters)];
        }

        if self.voters().is_empty() { vec![self.members()] } else { self.voter_sets() }
    }

    async fn ask_replica<A: DeserializeOwned>(&self, node: NodeId, kind: Kind) -> Option<A> {
        let request = envelope(self.id, kind, &[]);
        let answer = self.parts.transport.request(node, Channel::Raft, request, ASK_TIMEOUT).await.ok()?;
        codec::decode(WIRE_VERSION, &answer).ok()
    }
}

/// Returns whether `nodes` include a majority of each set that isn't empty.
fn is_majority_of_each(nodes: &BTreeSet<NodeId>, sets: &[BTreeSet<NodeId>]) -> bool {
    sets.iter().all(|set| set.is_empty() || set.intersection(nodes).count() > set.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    #[test]
    fn voters_that_admit_a_copy_leave_the_original_no_majority() {
        for voters in 2..=7 {
            let others = [nodes(1..voters)];
            let needed = (0..voters).find(|count| is_majority_of_each(&nodes(1..=*count), &others)).unwrap();
            let left_to_original = voters - needed;
            assert_eq!(left_to_original, voters / 2, "{voters} voters");
        }
    }

    #[test]
    fn both_sets_of_a_changing_membership_admit_a_copy() {
        let sets = [nodes([1, 3]), nodes([1, 4])];
        assert!(!is_majority_of_each(&nodes([3, 4]), &sets));
        assert!(is_majority_of_each(&nodes([1, 3, 4]), &sets));
    }
}
