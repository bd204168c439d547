//! Limits how many replicas of a node start, wake, check their leader and campaign at the same time.
//!
//! Each of these takes a turn that ends when another node has answered. So a busy node does them more slowly. Without
//! that, thousands would run at once after a failure, time out together, and begin again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// While a node has more active replicas, its groups quiesce as soon as they are idle.
const ACTIVE_MAX: usize = 128;

/// The maximum number of replicas that were opened and have no leader yet.
const STARTING_MAX: usize = 64;
/// How long an opened replica without a leader counts as starting.
pub(crate) const STARTING_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum number of replicas that wake their groups at the same time.
const WAKING_MAX: usize = 16;

/// The maximum number of quiesced followers that ask at the same time whether their leader is available.
const LEADER_CHECKS_MAX: usize = 8;

/// The maximum number of replicas that campaign at the same time.
const CAMPAIGNS_MAX: usize = 16;

/// The maximum number of steps of merges at the same time, so that they take one processor; and of large merges, each
/// of which needs room on the disk for its files.
const MERGES_MAX: usize = 1;

/// Counts the replicas of a node that could quiesce, but haven't, and gives them their turns.
#[derive(Debug)]
pub(crate) struct ActiveReplicas {
    count: AtomicUsize,
    starting: Arc<Semaphore>,
    waking: Semaphore,
    leader_checks: Semaphore,
    campaigns: Semaphore,
    merge_steps: Semaphore,
    large_merges: Semaphore,
}

/// A replica counts as active until this is dropped.
pub(crate) struct ActiveReplica<'a>(&'a ActiveReplicas);

impl Default for ActiveReplicas {
    fn default() -> Self {
        Self {
            count: AtomicUsize::new(0),
            starting: Arc::new(Semaphore::new(STARTING_MAX)),
            waking: Semaphore::new(WAKING_MAX),
            leader_checks: Semaphore::new(LEADER_CHECKS_MAX),
            campaigns: Semaphore::new(CAMPAIGNS_MAX),
            merge_steps: Semaphore::new(MERGES_MAX),
            large_merges: Semaphore::new(MERGES_MAX),
        }
    }
}

impl ActiveReplicas {
    pub(crate) fn enter(&self) -> ActiveReplica<'_> {
        self.count.fetch_add(1, Ordering::Relaxed);
        ActiveReplica(self)
    }

    pub(crate) fn are_many(&self) -> bool {
        self.count.load(Ordering::Relaxed) > ACTIVE_MAX
    }

    pub(crate) async fn turn_for_large_merge(&self) -> SemaphorePermit<'_> {
        self.large_merges.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) async fn turn_for_merge_step(&self) -> SemaphorePermit<'_> {
        self.merge_steps.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) async fn turn_to_wake(&self) -> SemaphorePermit<'_> {
        self.waking.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) fn try_turn_to_check_leader(&self) -> Option<SemaphorePermit<'_>> {
        self.leader_checks.try_acquire().ok()
    }

    pub(crate) async fn turn_to_campaign(&self) -> SemaphorePermit<'_> {
        self.campaigns.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) async fn turn_to_start(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.starting).acquire_owned().await.expect("the semaphore is never closed")
    }
}

impl Drop for ActiveReplica<'_> {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Logs an event that may happen to all groups of a node at once: at `info`, or at `debug` while many are active.
macro_rules! log_lifecycle {
    ($replica:expr, $($event:tt)+) => {
        if $replica.parts.active.are_many() && $replica.id != tiebeam_wire::GroupId::META {
            tracing::debug!(group = %$replica.id, $($event)+);
        } else {
            tracing::info!(group = %$replica.id, $($event)+);
        }
    };
}
pub(crate) use log_lifecycle;
