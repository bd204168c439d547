//! Waits for changes of a registry.

use std::fmt;
use std::sync::Arc;

use tiebeam_actor::{Addr, Handler};
use tokio::sync::{Notify, watch};

use crate::context::{MembershipVersion, NodeContext as _, spawn};
use crate::replicated::RegistrySchema;
use crate::visible_entries::{EntryChange, TopicFilter};

/// How many watchers a registry has at most.
pub const WATCHERS_MAX: usize = 524_288;

/// A change of an entry in a registry.
pub type ChangeOf<S> =
    EntryChange<<S as RegistrySchema>::Topic, <S as RegistrySchema>::Entry, <S as RegistrySchema>::Value>;

/// Describes why a watcher could not be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// This node has its maximum number of monitors and streams.
    #[error("node already has {limit} monitors and streams, the limit")]
    TooMany {
        /// How many monitors and streams of this kind a node may have at once.
        limit: usize,
    },
}

impl WatchError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::TooMany { .. })
    }
}

/// Watches a registry until it is dropped.
pub struct RegistryWatch<S: RegistrySchema> {
    node: Arc<S::Node>,
    version: watch::Receiver<MembershipVersion>,
    wake: Arc<Notify>,
    id: u64,
    kind: std::marker::PhantomData<fn() -> S>,
}

impl<S: RegistrySchema> fmt::Debug for RegistryWatch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryWatch").field("name", &S::NAME).finish_non_exhaustive()
    }
}

impl<S: RegistrySchema> RegistryWatch<S> {
    /// Starts to watch the entries whose topics match the filter. The first changes are the current entries.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if the registry has its maximum number of watchers.
    pub fn new(node: &Arc<S::Node>, filter: TopicFilter<S::Topic>) -> Result<Self, WatchError> {
        let wake = Arc::new(Notify::new());
        let id = S::registry(node).read(|state| {
            let full = state.entries.watcher_count() >= WATCHERS_MAX;
            (!full).then(|| state.entries.watch(filter, Arc::clone(&wake)))
        });
        let id = id.ok_or(WatchError::TooMany { limit: WATCHERS_MAX })?;
        let version = node.subscribe();
        Ok(Self { node: Arc::clone(node), version, wake, id, kind: std::marker::PhantomData })
    }

    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<ChangeOf<S>> {
        loop {
            // Mark the version as seen before reading the state, so that a concurrent change triggers another read.
            let stopped = self.version.borrow_and_update().stopped;
            let reported = S::registry(&self.node).read(|state| state.entries.next_change(self.id));
            if reported.is_some() {
                return reported;
            }
            if stopped {
                tiebeam_world::consume_budget().await;
                return None;
            }
            tokio::select! {
                () = self.wake.notified() => {}
                changed = self.version.changed() => changed.ok()?,
            }
        }
    }

    /// Sends all changes to an actor of this node, until it ends.
    #[must_use]
    pub fn notify<A, M>(mut self, to: &Addr<A>, message: fn(ChangeOf<S>) -> M) -> MonitorHandle
    where
        A: Handler<M, Reply = ()>,
        M: Send + 'static,
    {
        let node = Arc::clone(&self.node);
        let to = to.clone();
        let ended = node.system().wait(to.pid());
        let task = spawn(node.runtime(), "cluster.monitor", async move {
            let reported = async {
                while let Some(reported) = self.next().await {
                    // This waits while the mailbox is full. In the meantime, changes are merged.
                    to.cast(message(reported)).await;
                }
            };
            tokio::select! {
                () = reported => {}
                _ = ended => {}
            }
        });
        MonitorHandle(task)
    }
}

impl<S: RegistrySchema> Drop for RegistryWatch<S> {
    fn drop(&mut self) {
        S::registry(&self.node).read(|state| state.entries.unwatch(self.id));
    }
}

/// Represents a monitor that notifies an actor until the actor ends or [`MonitorHandle::stop`] is called. Dropping
/// this doesn't stop it.
#[derive(Debug)]
pub struct MonitorHandle(tiebeam_world::Task<()>);

impl MonitorHandle {
    /// Represents a monitor that runs as a task.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(task: tiebeam_world::Task<()>) -> Self {
        Self(task)
    }

    /// Stops the monitor. Messages that already wait in the mailbox remain.
    pub fn stop(self) {
        self.0.abort();
    }
}
