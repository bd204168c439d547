//! Decides which replicas have ended, so that they will never write again. This module does no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::Instant;

/// How long a replica may be unknown to the cluster before it counts as ended. Instances of deployments and temporary
/// edges aren't listed while they are cut off, and may still add to their counters then.
pub(crate) const ABSENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// What the membership says about a replica at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Up,
    /// It is a member, but unreachable.
    Down,
    Unlisted,
    /// It has stopped in order, or its node runs a later incarnation.
    Ended,
}

/// The replicas that have written shared data.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    ended: BTreeSet<ReplicaId>,
    unlisted_since: BTreeMap<ReplicaId, Instant>,
}

impl Writers {
    /// Notes the status of each writer. Returns whether all that haven't ended are up.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        writers: &BTreeSet<ReplicaId>,
        status: impl Fn(ReplicaId) -> Status,
    ) -> bool {
        let mut are_all_up = true;
        let mut remaining = writers.iter().copied().peekable();

        while let Some(writer) = remaining.next() {
            let has_successor = remaining.peek().is_some_and(|next| next.node == writer.node);
            let status = if has_successor { Status::Ended } else { status(writer) };
            let since = self.unlisted_since.remove(&writer).unwrap_or(now);

            match status {
                Status::Up => _ = self.ended.remove(&writer),
                Status::Ended => _ = self.ended.insert(writer),
                // The membership forgets a node soon after it has stopped.
                _ if self.ended.contains(&writer) => {}
                Status::Unlisted if now.since(since) >= ABSENCE_MAX => _ = self.ended.insert(writer),
                Status::Unlisted => {
                    self.unlisted_since.insert(writer, since);
                    are_all_up = false;
                }
                Status::Down => are_all_up = false,
            }
        }
        are_all_up
    }

    pub(crate) const fn ended(&self) -> &BTreeSet<ReplicaId> {
        &self.ended
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;

    #[tokio::test]
    async fn writer_that_is_only_cut_off_has_not_ended_for_a_day() {
        let [restarted, successor, stopped, cut_off] =
            [(1, 1), (1, 2), (2, 1), (3, 1)].map(|(node, start)| ReplicaId::new(NodeId(node), Incarnation(start)));
        let all = BTreeSet::from([restarted, successor, stopped, cut_off]);
        let now = tiebeam_world::now();
        let mut writers = Writers::default();

        let later = |writer| if writer == successor { Status::Up } else { Status::Unlisted };
        assert!(!writers.observe(now, &all, |writer| if writer == stopped { Status::Ended } else { later(writer) }));
        assert!(!writers.observe(now + ABSENCE_MAX / 2, &all, later));
        assert_eq!(*writers.ended(), BTreeSet::from([restarted, stopped]));

        assert!(writers.observe(now + ABSENCE_MAX, &all, later));
        assert!(writers.ended().contains(&cut_off));
    }
}
