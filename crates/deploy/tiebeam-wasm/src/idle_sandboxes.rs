//! Keeps a few sandboxes between the jobs of durable actors, because making one costs more than a short method.

use std::sync::Mutex;

use tiebeam_world::lock;

use crate::sandbox::Sandbox;

/// The maximum number of idle sandboxes of a release.
const IDLE_MAX: usize = 8;

/// The sandboxes of one release whose last call has returned. One that has trapped or was cancelled never comes here.
#[derive(Default)]
pub(crate) struct IdleSandboxes(Mutex<Vec<Sandbox>>);

impl IdleSandboxes {
    /// Returns the one that was used last, whose pages are most likely in a cache.
    pub(crate) fn take(&self) -> Option<Sandbox> {
        lock(&self.0).pop()
    }

    /// Keeps `sandbox`, unless that could bring a later call to a limit of memory.
    pub(crate) fn put(&self, sandbox: Sandbox) {
        let mut idle = lock(&self.0);
        if idle.len() < IDLE_MAX && sandbox.is_far_from_its_limits() {
            idle.push(sandbox);
        }
    }

    /// Frees all of them. Returns whether there were any.
    pub(crate) fn clear(&self) -> bool {
        let idle = std::mem::take(&mut *lock(&self.0));
        !idle.is_empty()
    }
}
