mod moved;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, io};

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_layout::Layout;
use tiebeam_log::{Founding, Group, GroupConfig, Groups, OpenError, StateMachine};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;
use tokio::sync::{Mutex, RwLock, watch};

pub use self::moved::MovedReplicas;
use crate::task::uninterrupted;

/// The number of groups that can be opened or removed at the same time.
const CHANGES_MAX: usize = 32;

/// The number of replicas from which on the process does without transparent huge pages.
const HUGE_PAGES_REPLICAS_MAX: usize = 128;

/// The replicas of a core, with their names. Cheap to clone.
///
/// They outlive the processes of the tree. Each change can be repeated, and completes even if its caller is killed, so
/// a restarted child simply asks for all its replicas again.
#[derive(Clone)]
pub struct Replicas {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    groups: Groups,
    founders: Vec<NodeId>,
    /// The groups that were on the disk at the start.
    found: Vec<GroupId>,
    /// Those groups and the ones that were closed since, without those that were removed.
    with_log: std::sync::Mutex<BTreeSet<GroupId>>,
    open: watch::Sender<BTreeMap<GroupId, Open>>,
    /// Whether the replicas were stopped. Each change holds this lock for reading.
    is_stopped: RwLock<bool>,
    /// Each change also holds one of these, chosen by its group.
    changes: [Mutex<()>; CHANGES_MAX],
}

struct Open {
    name: String,
    /// The `Group<S>`.
    group: Box<dyn Any + Send + Sync>,
    /// Is dropped when the replica is closed.
    closing: watch::Sender<()>,
}

/// A replica can't be opened or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// Its log or its snapshot can't be used.
    #[error("replica of {name} can't be opened")]
    Open {
        /// The name of its group.
        name: String,
        /// Why.
        #[source]
        source: OpenError,
    },
    /// Its files can't be removed.
    #[error("replica of the deleted or moved group {group} can't be removed")]
    Remove {
        /// The group whose replica was to be removed.
        group: GroupId,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// The node has stopped.
    #[error("node has stopped")]
    Stopped,
}

impl Replicas {
    /// Takes the groups of `node`, none of which is open yet. `founders` are the cores that found the cluster.
    #[must_use]
    pub fn new(node: NodeId, groups: Groups, founders: Vec<NodeId>) -> Self {
        let found = groups.stored();
        let open = watch::Sender::default();
        let is_stopped = RwLock::new(false);
        let changes = std::array::from_fn(|_| Mutex::new(()));
        let with_log = std::sync::Mutex::new(found.iter().copied().collect());
        Self { inner: Arc::new(Inner { node, groups, founders, found, with_log, open, is_stopped, changes }) }
    }

    /// Returns the groups, for their status and their leadership.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.inner.groups
    }

    /// Returns the cores that found the cluster.
    #[must_use]
    pub fn founders(&self) -> &[NodeId] {
        &self.inner.founders
    }

    /// Returns whether this node is one of the [`founders`](Self::founders).
    #[must_use]
    pub fn is_founder(&self) -> bool {
        self.inner.founders.contains(&self.inner.node)
    }

    /// Returns the groups that were on the disk when the node started.
    #[must_use]
    pub fn found_at_start(&self) -> &[GroupId] {
        &self.inner.found
    }

    /// Returns whether this node had a replica of `group` at its start or has closed one, and hasn't removed it since.
    #[must_use]
    pub fn had_log(&self, group: GroupId) -> bool {
        lock(&self.inner.with_log).contains(&group)
    }

    /// Returns the members with which to open `group`: its founders, or its nodes if it has moved.
    #[must_use]
    pub fn members(layout: &Layout, group: GroupId, founders: &[NodeId]) -> Vec<NodeId> {
        let (holders, before) = layout.locate(group, founders);
        if layout.is_assigned(group) { [holders, before].concat() } else { layout.founders_of(group, founders) }
    }

    /// Returns how this node opens `group`; `None` if `layout` doesn't assign it to this node. Only a founder of a group
    /// that has never moved may found it. A node from which a group moves opens the replica on its disk until the move
    /// is complete.
    #[must_use]
    pub fn assigned(
        &self,
        layout: &Layout,
        group: GroupId,
        founders: &[NodeId],
        config: GroupConfig,
    ) -> Option<GroupConfig> {
        let me = self.inner.node;
        let is_founder = !layout.is_assigned(group) && layout.founders_of(group, founders).contains(&me);
        let founding = if is_founder { config.founding } else { Founding::Never };
        let (holders, leaving) = layout.locate(group, founders);
        let is_moving = leaving.contains(&me) && self.had_log(group);
        (holders.contains(&me) || is_moving).then_some(GroupConfig { founding, ..config })
    }

    /// Returns this node's replica of `id`, and opens it as [`Groups::open`] does unless it is open. `name` stands for
    /// the group in status and metrics.
    ///
    /// # Errors
    /// [`ReplicaError::Open`] or [`ReplicaError::Stopped`].
    pub fn open<S: StateMachine + Default>(
        &self,
        name: String,
        id: GroupId,
        members: Vec<NodeId>,
        config: GroupConfig,
    ) -> BoxFuture<'static, Result<Group<S>, ReplicaError>> {
        self.open_with(name, id, members, config, S::default)
    }

    /// As [`Replicas::open`], with a function that makes the empty state.
    ///
    /// # Errors
    /// [`ReplicaError::Open`] or [`ReplicaError::Stopped`].
    pub fn open_with<S: StateMachine>(
        &self,
        name: String,
        id: GroupId,
        members: Vec<NodeId>,
        config: GroupConfig,
        new_state: impl Fn() -> S + Send + Sync + 'static,
    ) -> BoxFuture<'static, Result<Group<S>, ReplicaError>> {
        let replicas = self.clone();
        Box::pin(uninterrupted(async move {
            let _change = replicas.begin_change(id).await?;
            if let Some(group) = replicas.get(id) {
                return Ok(group);
            }

            let opened = replicas.groups().open(id, &members, config, new_state).await;
            let group = match opened {
                Ok(group) => group,
                Err(source) => return Err(ReplicaError::Open { name, source }),
            };

            tracing::debug!(group = %id, %name, ?members, "replica is open");
            let open = Open { name, group: Box::new(group.clone()), closing: watch::Sender::default() };
            replicas.inner.open.send_modify(|all| {
                all.insert(id, open);
            });
            if replicas.inner.open.borrow().len() == HUGE_PAGES_REPLICAS_MAX {
                disable_huge_pages();
            }
            Ok(group)
        }))
    }

    /// Returns this node's replica of `id`, if it is open.
    #[must_use]
    pub fn get<S: StateMachine>(&self, id: GroupId) -> Option<Group<S>> {
        self.inner.open.borrow().get(&id)?.group.downcast_ref().cloned()
    }

    /// Waits until this node's replica of `id` is open.
    pub async fn wait_for<S: StateMachine>(&self, id: GroupId) -> Group<S> {
        let mut changes = self.inner.open.subscribe();
        loop {
            if let Some(group) = self.get(id) {
                return group;
            }
            // `self` owns the sender, so this can't fail.
            let _ = changes.changed().await;
        }
    }

    /// Waits like [`Self::wait_for`], for a caller that doesn't know the state machine of `id`.
    pub async fn wait_until_open(&self, id: GroupId) {
        let mut changes = self.inner.open.subscribe();
        // `self` owns the sender, so this can't fail.
        let _ = changes.wait_for(|open| open.contains_key(&id)).await;
    }

    /// Runs `work` with this node's replica of `id` whenever that is open, and drops it when the replica is closed. Never
    /// returns.
    pub async fn while_open<S: StateMachine, F: Future>(&self, id: GroupId, work: impl Fn(Group<S>) -> F) {
        loop {
            self.wait_for::<S>(id).await;
            let open =
                |replica: &Open| Some((replica.group.downcast_ref::<Group<S>>()?.clone(), replica.closing.subscribe()));
            let Some((group, mut closing)) = self.inner.open.borrow().get(&id).and_then(open) else { continue };
            let work = work(group).then(|_| std::future::pending::<()>());
            futures::future::select(std::pin::pin!(closing.changed()), std::pin::pin!(work)).await;
        }
    }

    /// Returns the name of an open replica's group.
    #[must_use]
    pub fn name(&self, id: GroupId) -> Option<String> {
        Some(self.inner.open.borrow().get(&id)?.name.clone())
    }

    /// Returns the groups that have data on the disk, once the changes that have begun are complete.
    pub async fn stored(&self) -> Vec<GroupId> {
        let _changes = self.inner.is_stopped.write().await;
        self.groups().stored()
    }

    /// Stops the replica of a deleted group and removes its data, as [`Groups::remove`] does.
    ///
    /// # Errors
    /// [`ReplicaError::Remove`] or [`ReplicaError::Stopped`].
    pub fn remove(&self, group: GroupId) -> BoxFuture<'static, Result<(), ReplicaError>> {
        let replicas = self.clone();
        Box::pin(uninterrupted(async move {
            let _change = replicas.begin_change(group).await?;
            replicas.inner.open.send_modify(|all| drop(all.remove(&group)));
            replicas.groups().remove(group).await.map_err(|source| ReplicaError::Remove { group, source })?;
            lock(&replicas.inner.with_log).remove(&group);
            tracing::debug!(%group, "replica is closed, and its data is removed");
            Ok(())
        }))
    }

    /// Transfers the leadership of all groups to other nodes, stops the replicas, and closes their log.
    pub async fn stop(&self) {
        *self.inner.is_stopped.write().await = true;
        tracing::debug!("transferring the leadership of all groups before the replicas stop");
        self.groups().transfer_leadership().await;
        self.groups().stop().await;
        drop(self.inner.open.send_replace(BTreeMap::new()));
        tracing::debug!("all replicas have stopped");
    }

    /// Waits for other changes of `group`, and returns what keeps further ones and the stop waiting.
    async fn begin_change(&self, group: GroupId) -> Result<impl Send, ReplicaError> {
        let is_stopped = self.inner.is_stopped.read().await;
        if *is_stopped {
            tracing::debug!(%group, "replica isn't changed: the node has stopped");
            return Err(ReplicaError::Stopped);
        }
        Ok((is_stopped, self.inner.changes[(group.0 % CHANGES_MAX as u64) as usize].lock().await))
    }
}

/// Each Raft core reserves more than a megabyte for queues that stay almost empty. In huge pages all of that would be
/// resident, which is gigabytes when thousands of replicas wake.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "transparent huge pages can't be disabled, so active replicas take more memory");
    }
}

impl fmt::Debug for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicas").field("open", &self.inner.open.borrow().len()).finish_non_exhaustive()
    }
}
