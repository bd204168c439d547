//! Counts the instances that don't use up the limit of running instances.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::limits::WAITING_PARENTS_MAX;

/// Counts instances that only wait for workflows that they started. They don't count towards the limit of running
/// instances. Otherwise the workflows that they wait for might never start.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitingParents {
    count: Arc<AtomicUsize>,
    changed: Arc<Notify>,
}

/// Counts an instance as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingParentGuard(WaitingParents);

impl WaitingParents {
    /// Makes a count that notifies `changed` of each change.
    pub(crate) fn new(changed: Arc<Notify>) -> Self {
        Self { count: Arc::default(), changed }
    }

    pub(crate) fn begin(&self) -> WaitingParentGuard {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_one();
        WaitingParentGuard(self.clone())
    }

    /// Returns how many further instances may run in place of the waiting ones.
    pub(crate) fn extra_instances(&self) -> usize {
        self.count.load(Ordering::Relaxed).min(WAITING_PARENTS_MAX)
    }
}

impl Drop for WaitingParentGuard {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_one();
    }
}
