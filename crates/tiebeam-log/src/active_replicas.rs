//! Keeps the number of replicas with running timers small, because each of them costs processor time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// While a node has more active replicas, its groups quiesce as soon as they are idle.
const ACTIVE_MAX: usize = 128;

/// The maximum number of replicas that were opened and haven't quiesced yet. Further ones wait, so that elections don't
/// time out because thousands run at once. It is above [`ACTIVE_MAX`], so that those in the way quiesce soon.
const STARTING_MAX: usize = 256;

/// How long a replica that doesn't quiesce counts as starting.
pub(crate) const STARTING_TIME_MAX: Duration = Duration::from_secs(2);

/// Counts the replicas of a node that could quiesce, but haven't.
#[derive(Debug)]
pub(crate) struct ActiveReplicas {
    count: AtomicUsize,
    starting: Arc<Semaphore>,
}

/// A replica counts as active until this is dropped.
pub(crate) struct ActiveReplica<'a>(&'a ActiveReplicas);

impl Default for ActiveReplicas {
    fn default() -> Self {
        Self { count: AtomicUsize::new(0), starting: Arc::new(Semaphore::new(STARTING_MAX)) }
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

    /// Waits until one more replica may start.
    pub(crate) async fn admit(&self) -> OwnedSemaphorePermit {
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
