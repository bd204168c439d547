//! Counts the instances that don't use up the limit of running instances.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::WAITING_PARENTS_MAX;

/// Counts instances that only wait for workflows that they started. They don't count towards the limit of running
/// instances. Otherwise the workflows that they wait for might never start.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitingParents(Arc<AtomicUsize>);

/// Counts an instance as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingParentGuard(Arc<AtomicUsize>);

impl WaitingParents {
    pub(crate) fn begin(&self) -> WaitingParentGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        WaitingParentGuard(Arc::clone(&self.0))
    }

    /// Returns how many further instances may run in place of the waiting ones.
    pub(crate) fn extra_instances(&self) -> usize {
        self.0.load(Ordering::Relaxed).min(WAITING_PARENTS_MAX)
    }
}

impl Drop for WaitingParentGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
