//! Notices that the node is starved of processor time, and moves its leaderships to nodes that are better off.
//!
//! Such a leader still sends enough heartbeats to stay in office, but all requests wait for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use tiebeam_wire::{GroupId, NodeId, codec};
use tiebeam_world::lock;

use super::timer_delays::{TimerDelays, is_better_off};
use super::{CONCURRENT_GROUPS_MAX, Groups, Inner};
use crate::group::Replica;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::Channel;

/// How long another node may take to tell its delay. This one may not run for much of that time.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// What the last timers have shown.
#[derive(Default)]
pub(super) struct ProcessorWatch {
    timers: TimerDelays,
    /// The usual delay, while the node is starved.
    starvation: Option<Duration>,
}

impl Groups {
    /// Returns how long this node's work usually waits, if the node is starved of processor time and others aren't.
    #[must_use]
    pub fn starvation(&self) -> Option<Duration> {
        lock(&self.inner.processor_watch).starvation
    }

    /// Measures the delays of timers, and gives up the leaderships while the node is [starved](Groups::starvation).
    /// `cpu_time` returns how long the process has computed. Never returns.
    pub fn watch_processor(&self, cpu_time: fn() -> Option<Duration>) -> BoxFuture<'_, ()> {
        let watch = &self.inner.processor_watch;
        Box::pin(async move {
            loop {
                let due = tiebeam_world::now() + lock(watch).timers.next_interval(tiebeam_world::random());
                tiebeam_world::sleep_until(due).await;
                lock(watch).timers.record(due, tiebeam_world::now(), cpu_time);
                self.inner.give_way_if_starved().await;
            }
        })
    }
}

impl Inner {
    /// Answers [`Kind::TimerDelay`].
    pub(super) fn serve_timer_delay(&self) -> Bytes {
        let delay = lock(&self.processor_watch).timers.worst_delay();
        let millis = delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        codec::encode(WIRE_VERSION, &millis).into()
    }

    async fn give_way_if_starved(&self) {
        let delay = lock(&self.processor_watch).timers.suspicious_delay();
        let successors = match delay {
            Some(delay) => self.peers_better_off(delay).await,
            None => Vec::new(),
        };

        let starvation = delay.filter(|_| !successors.is_empty());
        let before = std::mem::replace(&mut lock(&self.processor_watch).starvation, starvation);
        match (before, starvation) {
            (None, Some(delay)) => {
                tracing::warn!(?delay, "node gets too little processor time; hint: raise its limit; other cores lead");
            }
            (Some(_), None) => tracing::info!("node gets as much processor time as the others again"),
            _ => {}
        }

        if starvation.is_some() {
            self.rules.note_starvation(tiebeam_world::now());
            let transfers = self.replicas().into_iter().map(|replica| self.transfer(replica, &successors));
            let transfers: Vec<_> = transfers.collect();
            stream::iter(transfers).buffer_unordered(CONCURRENT_GROUPS_MAX).count().await;
        }
    }

    async fn peers_better_off(&self, own_delay: Duration) -> Vec<NodeId> {
        let ask = |peer: NodeId| async move {
            let request = envelope(GroupId::META, Kind::TimerDelay, &[]);
            let answer = self.transport.request(peer, Channel::Raft, request, ASK_TIMEOUT).await.ok()?;
            let delay = Duration::from_millis(codec::decode::<Option<u64>>(WIRE_VERSION, &answer).ok()??);
            tracing::debug!(%peer, ?delay, ?own_delay, "delays of timers compared");
            is_better_off(delay, own_delay).then_some(peer)
        };
        join_all(self.peers().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Transfers a leadership to the first of `successors` that can take it. Each group begins with another one, so
    /// that they share the work.
    fn transfer<'a>(&'a self, replica: Arc<Replica>, successors: &'a [NodeId]) -> BoxFuture<'a, ()> {
        async move {
            let first = (replica.id.0 % successors.len() as u64) as usize;
            for successor in successors[first..].iter().chain(&successors[..first]) {
                if replica.leadership().leader != Some(self.node) || replica.transfer_if_possible(*successor).await {
                    return;
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::Instant;

    use super::*;
    use crate::testkit::{Cluster, GROUP, NODES, quick};
    use crate::{GroupConfig, RestoreError, StateMachine};

    #[derive(Default)]
    struct Empty;

    impl StateMachine for Empty {
        fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
            Bytes::new()
        }

        fn query(&self, _: &[u8]) -> Bytes {
            Bytes::new()
        }

        fn snapshot(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }

    /// Makes all recent timers of an idle node this late.
    fn delay_timers(groups: &Groups, delay_ms: u64) {
        for second in 0..20 {
            let due = Instant { nanos: 0 } + Duration::from_secs(second);
            let fired = due + Duration::from_millis(delay_ms);
            lock(&groups.inner.processor_watch).timers.record(due, fired, || Some(Duration::ZERO));
        }
    }

    #[tokio::test]
    async fn starved_leader_gives_way_only_to_a_node_that_is_better_off_and_does_not_take_over_again() {
        // A slow machine must not change the leader.
        let election_timeout = (Duration::from_secs(2), Duration::from_secs(3));
        let cluster = Cluster::<Empty>::start(GroupConfig { election_timeout, ..quick() }).await;
        cluster.everyone_votes().await;
        let old = cluster.leader().await;
        let starved = &cluster.nodes[&old].groups;

        cluster.nodes.values().for_each(|node| delay_timers(&node.groups, 300));
        starved.inner.give_way_if_starved().await;
        assert_eq!((starved.starvation(), cluster.leader().await), (None, old));

        let new = NODES.into_iter().rfind(|node| *node != old).unwrap();
        delay_timers(&cluster.nodes[&new].groups, 1);
        // As after each timer. The first time, the leader may not have that follower's first answer yet.
        let began = tiebeam_world::now();
        while cluster.leader().await == old {
            assert!(tiebeam_world::now().since(began) < Duration::from_secs(10), "the starved node still leads");
            starved.inner.give_way_if_starved().await;
        }
        assert_eq!((starved.starvation(), cluster.leader().await), (Some(Duration::from_millis(300)), new));

        delay_timers(starved, 1);
        starved.inner.give_way_if_starved().await;
        cluster.settled().await;
        cluster.nodes[&new].groups.transfer_leadership_of(GROUP, old).await;
        assert_eq!((starved.starvation(), cluster.leader().await), (None, new));
    }
}
