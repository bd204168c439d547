//! Removes the replicas of groups that have moved to other nodes, and keeps a node from founding such a group again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_layout::{Layout, LayoutManager};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

use super::{ReplicaError, Replicas};
use crate::task::uninterrupted;

/// How long a node waits for the leader of `meta`. It must host its other replicas without one.
const LATEST_TIMEOUT: Duration = Duration::from_secs(2);

/// What [`Replicas::remove_moved`] has done.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct MovedReplicas {
    /// The groups whose replicas were closed. Those that are assigned to this node again have kept their data.
    pub closed: Vec<GroupId>,
    /// Whether the call must be repeated, because the latest layout couldn't be read.
    pub is_pending: bool,
}

impl Replicas {
    /// Returns the layout that the leader of `meta` has; `None` if it doesn't answer soon.
    pub async fn latest_layout(&self, manager: &LayoutManager) -> Option<Arc<Layout>> {
        tiebeam_world::timeout(LATEST_TIMEOUT, manager.latest()).await.ok()?.ok()
    }

    /// Returns whether this node could found `group` if it opened it by `layout`. That needs the
    /// [latest layout](Self::latest_layout): in an older one, the group may not have moved away yet.
    #[must_use]
    pub fn may_found(&self, layout: &Layout, group: GroupId, founders: &[NodeId]) -> bool {
        let me = self.inner.node;
        !layout.is_assigned(group)
            && !self.had_log(group)
            && !self.inner.open.borrow().contains_key(&group)
            && layout.founders_of(group, founders).contains(&me)
            && layout.replica_nodes(group, founders).contains(&me)
    }

    /// Removes the replicas of those groups that satisfy `is_own` and have moved off this node. `release` must end all
    /// use of a replica. The caller opens none of its groups meanwhile.
    ///
    /// A replica is closed before the layout is read for the last time. So it can't become a member again between that
    /// read and its removal.
    ///
    /// # Errors
    /// [`ReplicaError::Remove`] or [`ReplicaError::Stopped`].
    pub async fn remove_moved<F: Future<Output = ()>>(
        &self,
        manager: &LayoutManager,
        is_own: impl Fn(GroupId) -> bool,
        release: impl Fn(GroupId) -> F,
    ) -> Result<MovedReplicas, ReplicaError> {
        let me = self.inner.node;
        let layout = manager.layout();
        if !layout.has_assignments() {
            return Ok(MovedReplicas::default());
        }
        let mut held: BTreeSet<GroupId> = self.stored().await.into_iter().collect();
        held.extend(self.inner.open.borrow().keys());
        held.retain(|group| is_own(*group) && layout.has_moved_off(*group, me));
        if held.is_empty() {
            return Ok(MovedReplicas::default());
        }
        let Some(layout) = self.latest_layout(manager).await else {
            tracing::debug!(groups = ?held, "moved replicas stay open: the latest layout can't be read");
            return Ok(MovedReplicas { closed: Vec::new(), is_pending: true });
        };

        let mut closed = Vec::new();
        for group in held {
            if !layout.has_moved_off(group, me) {
                tracing::debug!(%group, "replica stays: the latest layout has it on this node");
            } else if self.groups().has_last_copy(group).await {
                tracing::debug!(%group, "moved replica stays: it has the last copy of data");
            } else {
                closed.push(group);
            }
        }

        for group in closed.iter().copied() {
            release(group).await;
            self.close(group).await?;
        }
        let Some(layout) = self.latest_layout(manager).await else {
            tracing::debug!(groups = ?closed, "closed replicas keep their data: the latest layout can't be read");
            return Ok(MovedReplicas { closed, is_pending: true });
        };
        for group in closed.clone() {
            if layout.has_moved_off(group, me) {
                self.remove(group).await?;
                tracing::info!(%group, "replica removed: its group has moved to other nodes");
            } else {
                tracing::debug!(%group, "closed replica keeps its data: it was assigned to this node again");
            }
        }
        Ok(MovedReplicas { closed, is_pending: false })
    }

    /// Stops the replica of `group`, and keeps its data.
    fn close(&self, group: GroupId) -> BoxFuture<'static, Result<(), ReplicaError>> {
        let replicas = self.clone();
        Box::pin(uninterrupted(async move {
            let _change = replicas.begin_change(group).await?;
            replicas.inner.open.send_modify(|all| drop(all.remove(&group)));
            lock(&replicas.inner.with_log).insert(group);
            replicas.groups().close(group).await;
            tracing::debug!(%group, "replica is closed: its group has moved to other nodes");
            Ok(())
        }))
    }
}
