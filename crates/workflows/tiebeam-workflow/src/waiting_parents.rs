//! Counts the instances that don't use up the limit of running instances.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;

use tokio::sync::Notify;

use crate::limits::WAITING_PARENTS_MAX;
use crate::permits::InstancePermit;

/// Counts instances that only wait for workflows that they started. They don't count towards the limit of running
/// instances. Otherwise the workflows that they wait for might never start.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitingParents {
    count: Arc<AtomicUsize>,
    changed: Arc<Notify>,
    /// The permit of the instance that has this clone. Weak, since a parked run must not keep it.
    permit: Weak<InstancePermit>,
}

/// Counts an instance as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingParentGuard(WaitingParents);

impl WaitingParents {
    /// Makes a count that notifies `changed` of each change.
    pub(crate) fn new(changed: Arc<Notify>) -> Self {
        Self { count: Arc::default(), changed, permit: Weak::new() }
    }

    /// Returns a clone for the instance that has `permit`.
    pub(crate) fn for_instance(&self, permit: &Arc<InstancePermit>) -> Self {
        Self { permit: Arc::downgrade(permit), ..self.clone() }
    }

    /// Waits until an instance that has stopped waiting for its children may work again.
    pub(crate) async fn regain_permit(&self) {
        poll_fn(|cx| self.permit.upgrade().map_or(Poll::Ready(()), |permit| permit.poll_ready(cx))).await;
    }

    pub(crate) fn begin(&self) -> WaitingParentGuard {
        if let Some(permit) = self.permit.upgrade() {
            permit.mark_waiting();
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_one();
        WaitingParentGuard(self.clone())
    }

    /// Returns how many further instances may run in place of the waiting ones.
    pub(crate) fn extra_instances(&self) -> usize {
        self.count.load(Ordering::Relaxed).min(WAITING_PARENTS_MAX)
    }
}

impl WaitingParentGuard {
    /// Also frees the instance's place in the `concurrency` of its definition, which a child of that definition needs.
    /// Other parents keep their places, so that the limit bounds the work of their children too, unless the agent of
    /// limits finds their definition in a cycle.
    pub(crate) fn release_permit(&self) {
        if let Some(permit) = self.0.permit.upgrade() {
            permit.release();
        }
        self.0.changed.notify_one();
    }
}

impl Drop for WaitingParentGuard {
    fn drop(&mut self) {
        if let Some(permit) = self.0.permit.upgrade() {
            permit.request();
        }
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_one();
    }
}
