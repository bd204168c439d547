//! Tracks which replicas of a node haven't caught up with their groups since they were opened.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_cluster::{Exclusion, Exclusions};
use tiebeam_metrics::Scrape;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, GroupId, codec};
use tiebeam_world::lock;

use super::replica::Replica;
use super::status::Leadership;
use crate::message::{Kind, WIRE_VERSION};
use crate::transport::TransportError;

/// How long a replica with a log waits for a leader. Without one it has nothing to catch up with.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a replica that delays its node's start checks whether its group has a majority.
const MAJORITY_INTERVAL: Duration = Duration::from_secs(5);

/// The pauses before a leader that didn't answer in time is asked again how much it has applied. They grow, because the
/// questions of thousands of replicas may be what makes it slow.
const SLOW_LEADER: Backoff = Backoff { first: Duration::from_millis(500), max: Duration::from_secs(30) };

/// The recovery of all replicas of a node.
#[derive(Default)]
pub(crate) struct Recovery {
    pending: AtomicU64,
    /// Those of the pending replicas that were opened during the node's start.
    pending_of_start: AtomicU64,
    /// Whether the node has opened the replicas that it had at its start.
    has_opened_all: AtomicBool,
    /// The reasons for which all replicas of the node refuse their work.
    pub(crate) exclusions: Exclusions,
    /// The time from opening the log until the latest replica that it had was recovered.
    took: Mutex<Duration>,
}

/// Counts a replica as recovering until it is dropped, which also happens if the replica is removed.
struct Pending {
    recovery: Arc<Recovery>,
    is_of_start: bool,
}

impl Pending {
    fn new(recovery: Arc<Recovery>) -> Self {
        let is_of_start = !recovery.has_opened_all.load(Ordering::Acquire);
        recovery.pending.fetch_add(1, Ordering::Relaxed);
        recovery.pending_of_start.fetch_add(is_of_start.into(), Ordering::Relaxed);
        Self { recovery, is_of_start }
    }

    /// Lets the node's start complete without this replica.
    fn release_start(&mut self) {
        self.recovery.pending_of_start.fetch_sub(std::mem::take(&mut self.is_of_start).into(), Ordering::Relaxed);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.recovery.pending.fetch_sub(1, Ordering::Relaxed);
        self.release_start();
    }
}

impl Recovery {
    pub(crate) fn new(exclusions: Exclusions) -> Self {
        Self { exclusions, ..Self::default() }
    }

    pub(crate) fn finish_opening(&self) {
        self.has_opened_all.store(true, Ordering::Release);
    }

    /// Makes all replicas of the node refuse their work until it stops, because their data isn't the cluster's.
    pub(super) fn record_second_founding(&self) {
        self.exclusions.begin(Exclusion::SecondFounding);
    }

    /// Fails if the node's data isn't the cluster's, or the node is no member any more.
    pub(super) fn check_serving(&self) -> Result<(), Exclusion> {
        self.exclusions.check_reads()
    }

    /// Returns why the node's start isn't complete, if it isn't.
    pub(crate) fn unfinished_start(&self) -> Option<String> {
        if let Err(exclusion) = self.check_serving() {
            return Some(exclusion.to_string());
        }
        let has_opened_all = self.has_opened_all.load(Ordering::Acquire);
        match self.pending_of_start.load(Ordering::Relaxed) {
            0 => (!has_opened_all).then(|| "replicas are being opened".to_owned()),
            1 => Some("1 replica hasn't caught up since the start".to_owned()),
            count => Some(format!("{count} replicas haven't caught up since the start")),
        }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let help = "Time from opening the log at the start until the latest of its replicas had caught up.";
        scrape.gauge("tiebeam_log_recovery_seconds", help, lock(&self.took).as_secs_f64());
        let help = "Replicas that have not caught up, or do not vote yet, since they were opened.";
        scrape.gauge("tiebeam_log_recovering_replicas", help, self.pending.load(Ordering::Relaxed));
    }
}

impl Replica {
    /// Returns the task that waits until this replica votes, and has applied what the others had when it first heard
    /// from a leader. `has_log` tells whether it was opened with entries.
    pub(super) fn recover(self: Arc<Self>, has_log: bool) -> impl Future<Output = ()> {
        let mut pending = Pending::new(Arc::clone(&self.parts.recovery));
        async move {
            let recovery = Arc::clone(&pending.recovery);
            // A node must serve its other groups while one is offline. Without `meta` it knows none of them.
            let release = async {
                if pending.is_of_start && self.id != GroupId::META {
                    self.until_without_majority(has_log).await;
                    tracing::debug!(group = %self.id, "too few replicas have a log, so the node's start goes on");
                    pending.release_start();
                }
                std::future::pending::<()>().await;
            };

            tokio::select! {
                biased;
                () = self.catch_up(has_log, &recovery) => {}
                () = release => {}
            }

            self.has_caught_up.store(true, Ordering::Release);
            drop(pending);
        }
    }

    /// Returns whether this replica has caught up since it was opened, and remembers its votes.
    pub(crate) fn is_recovered(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire) && self.takes_part()
    }

    /// Waits until this replica has applied what its leader requires and, if it is to hold the group, votes. A replica
    /// that has a log gives up if no leader is heard in time; one without waits for a leader.
    async fn catch_up(&self, has_log: bool, recovery: &Recovery) {
        if !has_log {
            self.until_led().await;
        } else if tiebeam_world::timeout(LEADER_TIMEOUT, self.until_led()).await.is_err() {
            tracing::debug!(group = %self.id, "no leader is heard, so the replica has nothing to catch up with");
            return;
        }

        // The senders live as long as the replica, so no wait fails.
        let mut applied = self.shared.applied();
        let mut leadership = self.watch_leadership();
        loop {
            let asked = self.leadership();
            let target = self.recovery_target().await;
            tracing::debug!(group = %self.id, applied = *applied.borrow(), needed = target, "replica catches up");
            let is_later =
                |now: &Leadership| now.leader.is_some() && (now.term, now.leader) > (asked.term, asked.leader);
            tokio::select! {
                biased;
                _ = applied.wait_for(|applied| *applied >= target) => break,
                // The next leader may remove the entries that this one hasn't committed. It may have the same term.
                _ = leadership.wait_for(is_later) => {}
            }
        }

        let mut memberships = self.last_membership.subscribe();
        while !self.is_voter() && self.is_holder() && memberships.changed().await.is_ok() {}
        tracing::debug!(group = %self.id, "replica has caught up");
        if has_log {
            *lock(&recovery.took) = tiebeam_world::now().since(self.parts.wal.opened_at());
        }
    }

    /// Waits until the group [lacks a majority](Self::lacks_majority).
    async fn until_without_majority(&self, has_log: bool) {
        loop {
            tiebeam_world::sleep(MAJORITY_INTERVAL).await;
            // Until then this node may not have reached the cluster.
            let has_opened_all = self.parts.recovery.has_opened_all.load(Ordering::Acquire);
            if has_opened_all && self.lacks_majority(has_log).await {
                return;
            }
        }
    }

    /// Returns how many entries this replica must apply. Its own commit index doesn't tell, since that covers no more
    /// than its log has.
    async fn recovery_target(&self) -> u64 {
        let mut attempt = 0;
        loop {
            if self.leadership().leader == Some(self.parts.node) {
                return self.store().count();
            }
            if self.parts.transport.cluster_version() < ClusterVersion::V3 {
                return 0;
            }

            let answers = self.poll_others(Kind::Applied).await;
            // Read after the poll, because Raft reports a new leader only after it has handled that leader's first
            // append.
            let leader = self.leadership().leader;
            // Only the leader's count is enough, since followers may lag. It often times out while it sends the
            // backlog.
            let is_slow_leader = |answer: &Result<_, TransportError>| match answer {
                Err(TransportError::Timeout(node)) => leader.is_none_or(|leader| leader == *node),
                _ => false,
            };
            if !answers.iter().any(is_slow_leader) {
                let counts = answers.iter().flatten().filter_map(|answer| codec::decode(WIRE_VERSION, answer).ok());
                return counts.max().unwrap_or(0);
            }

            let pause = SLOW_LEADER.delay(attempt, tiebeam_world::random());
            tracing::debug!(group = %self.id, ?leader, ?pause, "leader hasn't said how far it is, retrying");
            tiebeam_world::sleep(pause).await;
            attempt = attempt.saturating_add(1);
        }
    }

    fn is_holder(&self) -> bool {
        self.members().contains(&self.parts.node)
    }
}
