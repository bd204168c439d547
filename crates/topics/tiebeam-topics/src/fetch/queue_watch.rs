//! Waits on one node until one of its partitions has a job for a queue.
//!
//! One request covers all partitions that the node leads, and wakes none of their Raft groups.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tiebeam_log::Group;
use tiebeam_wire::{GroupId, NodeId, codec};
use tokio::sync::watch;

use crate::partition::Partition;

/// The first byte of a [`QueueWatch`], and of its answer: a [`Readiness`] for each group.
pub(crate) const QUEUE_WATCH: u8 = 0xf5;

/// The longest wait; longer ones are lowered to it.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueWatch {
    /// The node that is asked.
    pub(crate) node: NodeId,
    pub(crate) queue: String,
    pub(crate) groups: Vec<GroupId>,
    pub(crate) wait_ms: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Readiness {
    Ready,
    Idle,
    /// The node doesn't lead the partition. Has the leader, if it knows one.
    NotLeader(Option<NodeId>),
}

/// A replica, and a receiver that closes when the node stops serving it.
pub(super) type Replica = (Group<Partition>, watch::Receiver<()>);

impl QueueWatch {
    /// Answers as soon as a group isn't idle, or when the time is up. `replicas` has an entry for each group.
    pub(super) async fn answer(&self, replicas: Vec<Option<Replica>>) -> Bytes {
        let look = || -> Vec<Readiness> {
            let readiness = |replica: &Option<Replica>| replica.as_ref().map(|(group, _)| self.readiness(group).0);
            replicas.iter().map(|replica| readiness(replica).unwrap_or(Readiness::NotLeader(None))).collect()
        };
        let mut found = look();
        if self.wait_ms > 0 && found.iter().all(|found| *found == Readiness::Idle) {
            let mut changes: FuturesUnordered<_> =
                replicas.iter().flatten().map(|replica| self.while_idle(replica)).collect();
            // The groups are examined again in both cases.
            let _ =
                tiebeam_world::timeout(WAIT_MAX.min(Duration::from_millis(self.wait_ms.into())), changes.next()).await;
            found = look();
        }
        codec::encode(QUEUE_WATCH, &found).into()
    }

    /// Also returns how long an idle group stays so without a command.
    fn readiness(&self, group: &Group<Partition>) -> (Readiness, Duration) {
        let leader = group.leader();
        if leader != Some(self.node) {
            return (Readiness::NotLeader(leader), Duration::ZERO);
        }
        let ready_at_ms = group.read(|partition| partition.queue_ready_at_ms(&self.queue)).unwrap_or(i64::MAX);
        match u64::try_from(ready_at_ms.saturating_sub(group.clock().now_ms())) {
            Ok(left_ms @ 1..) => (Readiness::Idle, WAIT_MAX.min(Duration::from_millis(left_ms))),
            _ => (Readiness::Ready, Duration::ZERO),
        }
    }

    async fn while_idle(&self, (group, served): &Replica) {
        let mut served = served.clone();
        loop {
            // Read before the state, so that a command that is applied in between ends the wait.
            let applied = group.applied();
            let (Readiness::Idle, left) = self.readiness(group) else { return };
            tokio::select! {
                biased;
                _ = served.changed() => return,
                _ = tiebeam_world::timeout(left, group.applied_past(applied)) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent between nodes: a change of the format needs a new version.
    #[test]
    fn bytes_are_golden() {
        let request = QueueWatch { node: NodeId(2), queue: "q".to_owned(), groups: vec![GroupId(7)], wait_ms: 5 };
        assert_eq!(codec::encode(QUEUE_WATCH, &request), [0xf5, 2, 1, b'q', 1, 7, 5]);
        let answer = vec![Readiness::Ready, Readiness::Idle, Readiness::NotLeader(Some(NodeId(3)))];
        assert_eq!(codec::encode(QUEUE_WATCH, &answer), [0xf5, 3, 0, 1, 2, 1, 3]);
    }
}
