//! The handle of a node's copy.

use std::fmt;
use std::sync::Arc;

use tiebeam_actor::{Addr, ChildError, ChildSpec, Supervisor, System};
use tiebeam_cluster::Cluster;
use tokio::sync::watch;

use crate::collections::{Collection, SharedCounter, SharedMap, SharedSet};
use crate::copy::{CopyOwner, LocalCopy};
use crate::error::SharedDataError;
use crate::replica::Replica;

/// The shared data of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct SharedData {
    pub(crate) copy: Arc<LocalCopy>,
}

/// Notifies of changes to shared data; see [`SharedData::changes`].
#[derive(Debug)]
pub struct SharedDataChanges(watch::Receiver<u64>);

impl SharedData {
    /// Starts this node's copy as a child of the supervisor `root`.
    ///
    /// # Errors
    /// [`ChildError`], for instance if the node is stopping.
    #[doc(hidden)]
    pub async fn start(cluster: &Cluster, system: &System, root: &Addr<Supervisor>) -> Result<Self, ChildError> {
        let (data, child) = Self::with_child_spec(cluster, system);
        root.start_child(child).await?;
        Ok(data)
    }

    /// Makes this node's copy, and describes the actor that exchanges its changes with other nodes.
    #[must_use]
    pub fn with_child_spec(cluster: &Cluster, system: &System) -> (Self, ChildSpec) {
        // The actor runs in the system of its supervisor.
        let _ = system;
        Self::run(LocalCopy::new(Replica::new(cluster), None))
    }

    pub(crate) fn run(copy: LocalCopy) -> (Self, ChildSpec) {
        let copy = Arc::new(copy);
        let child = ChildSpec::actor::<CopyOwner>("shared-data", Arc::clone(&copy));
        (Self { copy }, child)
    }

    /// Returns the counter `name`, which is 0 until a node changes it.
    pub fn counter(&self, name: impl Into<String>) -> SharedCounter {
        SharedCounter(self.collection(name.into()))
    }

    /// Returns the set `name`, which is empty until a node changes it.
    pub fn set(&self, name: impl Into<String>) -> SharedSet {
        SharedSet(self.collection(name.into()))
    }

    /// Returns the map `name`, which is empty until a node changes it.
    pub fn map(&self, name: impl Into<String>) -> SharedMap {
        SharedMap(self.collection(name.into()))
    }

    /// Returns a handle that waits for changes by any node.
    #[must_use]
    pub fn changes(&self) -> SharedDataChanges {
        SharedDataChanges(self.copy.replica.watch_revision())
    }

    /// Waits until a majority of the voting cores has this node's changes on their disks. They get there without this
    /// call too, a moment later. A node that stops in order flushes by itself. Cancel safe.
    ///
    /// # Errors
    /// Returns [`SharedDataError::NotStored`] after at most 3 s, and [`SharedDataError::Version`] below cluster
    /// version 5. The changes stay in effect.
    pub async fn flush(&self) -> Result<(), SharedDataError> {
        self.copy.flush().await
    }

    fn collection(&self, name: String) -> Collection {
        Collection { replica: Arc::clone(&self.copy.replica), name }
    }
}

impl SharedDataChanges {
    /// Waits for a change since the last call, or since this handle was made; `None` after the node has stopped.
    /// Several changes may be reported as one.
    pub async fn next(&mut self) -> Option<()> {
        self.0.changed().await.ok()
    }
}

impl fmt::Debug for SharedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedData").finish_non_exhaustive()
    }
}
