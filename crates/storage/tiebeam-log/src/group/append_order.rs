//! Hands a leader's appends to the follower's core in the order in which they were sent.
//!
//! The core refuses an append that has overtaken its predecessor, and the leader needs another round trip for it.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::type_config::{LogId, RaftTypes, Vote};

/// How long an append waits for its predecessor, which may have been lost or refused.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The end of the last append with entries that the core has got.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    leader: Vote,
    entry: LogId,
}

impl End {
    pub(super) fn of(append: &AppendEntriesRequest<RaftTypes>) -> Option<Self> {
        append.entries.last().map(|last| Self { leader: append.vote, entry: last.log_id })
    }
}

#[derive(Debug, Default)]
pub(super) struct AppendOrder(watch::Sender<Option<End>>);

impl AppendOrder {
    /// Waits until the core has got the entries before `append`. Returns false if they haven't come in time.
    pub(super) async fn wait_for_predecessor(&self, append: &AppendEntriesRequest<RaftTypes>) -> bool {
        let is_reached = |end: &Option<End>| {
            end.is_some_and(|end| end.leader == append.vote && Some(end.entry) >= append.prev_log_id)
        };

        let mut ends = self.0.subscribe();
        tiebeam_world::timeout(WAIT_MAX, ends.wait_for(is_reached)).await.is_ok()
    }

    /// Awaits the core's `answer` to an append that has this `end`, and lets the next append follow meanwhile.
    pub(super) async fn submit<T>(&self, end: Option<End>, answer: impl Future<Output = T>) -> T {
        let mut answer = pin!(answer);
        // The first poll puts the append into the core's queue, unless the task has used up its cooperative budget.
        let first = futures::poll!(tokio::task::unconstrained(&mut answer));
        if end.is_some() {
            self.0.send_replace(end);
        }

        match first {
            Poll::Ready(answer) => answer,
            Poll::Pending => answer.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::poll;
    use openraft::entry::RaftEntry as _;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::type_config::Entry;

    /// Returns the append of the entry `index` by the leader of `term`.
    fn append(term: u64, index: u64) -> AppendEntriesRequest<RaftTypes> {
        let vote = Vote::new_committed(term, 1);
        let id = |index| LogId::new(vote.leader_id().to_committed(), index);
        let entries = vec![Entry::new_blank(id(index))];
        AppendEntriesRequest { vote, prev_log_id: Some(id(index - 1)), entries, leader_commit: None }
    }

    #[tokio::test(start_paused = true)]
    async fn append_waits_until_its_predecessor_is_submitted_but_not_until_that_is_stored() {
        let order = AppendOrder::default();
        let third = append(1, 3);
        let mut wait = pin!(order.wait_for_predecessor(&third));

        order.submit(End::of(&append(1, 1)), ready(())).await;
        assert_eq!(poll!(&mut wait), Poll::Pending);

        let mut second = pin!(order.submit(End::of(&append(1, 2)), pending::<()>()));
        assert_eq!(poll!(&mut second), Poll::Pending);
        assert_eq!(poll!(&mut wait), Poll::Ready(true));
    }

    #[tokio::test(start_paused = true)]
    async fn append_of_another_leader_is_no_predecessor() {
        let order = AppendOrder::default();
        order.submit(End::of(&append(2, 9)), ready(())).await;

        assert!(!order.wait_for_predecessor(&append(1, 3)).await);
    }
}
