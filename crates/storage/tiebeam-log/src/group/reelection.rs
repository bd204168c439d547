//! Makes a leader lead again after it has hibernated.
//!
//! To Raft, the end of a hibernation is a restart, and a restarted leader has to win a new term. Its followers vote at
//! once, because a lease doesn't protect a leader from itself. Requests wait for the core meanwhile, so they see the
//! same leader in a later term.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;

use super::raft_slot::Raft;
use super::replica::Replica;
use crate::message::Kind;

/// How long requests wait for the votes. Afterwards the group elects a leader as it does after a failure.
const VOTES_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Lets the new core `raft` win the term after `term`, unless another replica has taken over meanwhile.
    pub(super) async fn lead_again(&self, raft: &Raft, term: u64) {
        let hibernated_as = Some((term, self.parts.node));
        let mut heard_leader = self.election_timer.watch_heard_leader();

        // The append of a later leader waits for the core too.
        tokio::select! {
            biased;
            _ = heard_leader.wait_for(|heard| *heard > hibernated_as) => {
                tracing::debug!(group = %self.id, "leader was replaced while it hibernated");
            }
            () = self.win_next_term(raft) => {}
        }
    }

    async fn win_next_term(&self, raft: &Raft) {
        // This takes the place of a pre-vote, which the followers would refuse: their new cores begin with a lease.
        if !self.wake_majority().await || !self.may_lead().await {
            tracing::debug!(group = %self.id, "no majority follows the leader that has hibernated");
            return;
        }

        let mut metrics = raft.server_metrics();
        let election = async {
            // An error means that the core has ended, which `run_cores` takes care of.
            let _ = raft.trigger().elect(false).await;
            while metrics.borrow_watched().current_leader.is_none() && metrics.changed().await.is_ok() {}
        };
        if tiebeam_world::timeout(VOTES_TIMEOUT, election).await.is_err() {
            tracing::debug!(group = %self.id, "leader that has hibernated got no votes in time");
        }
    }

    /// Wakes the other voters. Returns whether a majority, with this replica, still takes it for the leader.
    async fn wake_majority(&self) -> bool {
        let voters = self.voters();
        let others = voters.iter().filter(|voter| **voter != self.parts.node);
        let mut answers: FuturesUnordered<_> = others.map(|voter| self.ask(*voter, Kind::Wake, &[])).collect();

        let mut missing = voters.len() / 2;
        while missing > 0 {
            match answers.next().await {
                Some(Some(true)) => missing -= 1,
                Some(_) => {}
                None => return false,
            }
        }

        // Dropping the other requests would cancel them.
        drop(self.tasks().spawn("log.ask", Box::pin(answers.count())));
        true
    }
}
