//! Tells whoever waits on a node that the node can't serve.

use std::time::Duration;

use tokio::sync::watch;

/// Why a node can't serve the cluster's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Outage {
    /// It reaches no majority of the voters, or hasn't since its start.
    #[error("node is cut off from the majority")]
    CutOff,
    /// It has got no answer from a leader of `meta` for longer than an election takes.
    #[error("node reaches no leader of meta")]
    NoLeader,
    /// Its disk doesn't finish a write, so its replicas fall behind.
    #[error("node's disk hangs")]
    DiskHung,
    /// It finishes its last answers.
    #[error("node is stopping")]
    Stopping,
    /// It was removed, has the data of another cluster, or has lost its files.
    #[error("node is out of its cluster, and `tiebeam node health` says why")]
    Excluded,
}

/// Whether a node can serve. Each listener follows it, so that clients don't take silence for a lack of news. Cheap to
/// clone; by default the node serves.
#[derive(Clone, Debug, Default)]
pub struct Availability(watch::Sender<Option<Outage>>);

impl Availability {
    /// Returns why the node can't serve now; none if it can.
    #[must_use]
    pub fn outage(&self) -> Option<Outage> {
        *self.0.borrow()
    }

    /// Begins, changes or ends the outage. [`Outage::Stopping`] is final.
    pub fn set(&self, outage: Option<Outage>) {
        let has_changed = self.0.send_if_modified(|current| {
            *current != Some(Outage::Stopping) && std::mem::replace(current, outage) != outage
        });
        if !has_changed {
            return;
        }

        match outage {
            Some(outage) => tracing::debug!(%outage, "node can't serve, so waiting clients are sent away"),
            None => tracing::debug!("node serves again"),
        }
    }

    /// Waits until the node can't serve. Cancel safe.
    pub async fn until_unable(&self) -> Outage {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(outage) = *changes.borrow_and_update() {
                return outage;
            }
            // `self` is a sender, so the channel stays open.
            let _ = changes.changed().await;
        }
    }

    /// Waits until the node can serve. Cancel safe.
    pub async fn until_able(&self) {
        let _ = self.0.subscribe().wait_for(Option::is_none).await;
    }

    /// Waits until the node has been unable to serve for `grace`, counted from this call at the earliest.
    pub async fn until_unable_for(&self, grace: Duration) -> Outage {
        loop {
            let outage = self.until_unable().await;
            if tiebeam_world::timeout(grace, self.until_able()).await.is_err() {
                return outage;
            }
        }
    }
}
