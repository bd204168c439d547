//! Follows the cluster's epoch, and drops what the node remembers of another one.
//!
//! No write depends on how soon this happens, because the ids of two epochs differ. Whatever follows keys, such as
//! settings, rights and caches, reads them again by itself: its revision isn't in the new history.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_admin::{Operations, Problem};
use tiebeam_api::EpochView;
use tiebeam_api::operations::GetEpoch;
use tiebeam_kv::{Epoch, Kv, KvError};
use tiebeam_layout::ChangeError;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Subsystem, Tree, task};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{error_chain, lock};
use tokio::sync::watch;

use super::founding::Founding;
use crate::config::Config;
use crate::error::ReloadError;
use crate::handle::Handle;
use crate::lost_cores::LostCores;

/// How often a node compares its epoch with that of a replica of the keys.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The subsystem of the epoch. Every node has it.
#[derive(Clone)]
pub(crate) struct EpochFollower {
    handle: Handle,
    lost: Arc<LostCores>,
    founding: Founding,
    config: watch::Receiver<Config>,
    /// The epoch to which all that the node remembers belongs.
    entered: Arc<Mutex<Option<Epoch>>>,
}

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Layout(#[from] ChangeError),
    #[error("list of lost cores can't be written")]
    LostCores(#[from] std::io::Error),
    #[error(transparent)]
    Revocations(#[from] Box<ReloadError>),
}

impl EpochFollower {
    /// Makes the subsystem. `config` is the configuration in use, whose revocations outlast any epoch.
    pub(crate) fn new(
        handle: &Handle,
        lost: Arc<LostCores>,
        founding: Founding,
        config: watch::Receiver<Config>,
    ) -> Self {
        Self { handle: handle.clone(), lost, founding, config, entered: Arc::default() }
    }

    async fn run(self) {
        loop {
            if self.handle.cluster().known_version().await >= ClusterVersion::V4
                && let Err(error) = self.follow().await
            {
                tracing::debug!(error = error_chain(&error), "epoch can't be followed yet");
            }
            tiebeam_world::tick(POLL_INTERVAL).await;
        }
    }

    async fn follow(&self) -> Result<(), FollowError> {
        let kv = self.handle.kv();
        let entered = *lock(&self.entered);

        // A replica may be behind, so only the leader's answer changes anything.
        let is_unchanged = entered.is_some() && kv.stale_epoch().await? == entered;
        let current = if is_unchanged { entered } else { kv.epoch().await? };
        let Some(epoch) = current else { return Ok(()) };

        if current != entered {
            self.enter(epoch, entered).await?;
        }
        Ok(self.lost.set_first_epoch(epoch.first).await?)
    }

    async fn enter(&self, epoch: Epoch, previous: Option<Epoch>) -> Result<(), FollowError> {
        let first = match previous {
            Some(previous) => {
                #[cfg(feature = "durable")]
                self.handle.catalog().evict_all();
                Some(previous.first)
            }
            None => self.lost.first_epoch().await,
        };

        if first.is_some_and(|first| first != epoch.first) {
            self.forget_earlier_cluster().await?;
            self.founding.note_new_cluster();
        }

        *lock(&self.entered) = Some(epoch);
        tracing::info!(epoch = epoch.number, cause = %epoch.cause, "epoch entered");
        Ok(())
    }

    /// Replaces the layout, and accepts the nodes that only the earlier cluster has removed or lost.
    async fn forget_earlier_cluster(&self) -> Result<(), FollowError> {
        let layout = self.handle.layout();
        layout.reload().await?;
        self.lost.retain(&layout.layout().removed).await?;

        let revoked = self.config.borrow().deny_list().map_err(Box::new)?;
        let cluster = self.handle.cluster();
        cluster.retain_forgotten(&|node| layout.layout().removed.contains(node));
        cluster.deny(revoked);
        tracing::warn!("cluster was founded again: this node has dropped the layout and the bans of the earlier one");
        Ok(())
    }
}

impl Subsystem for EpochFollower {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        let follower = self.clone();
        tree.branch(Branch::Foundation).child(task("epoch", move || follower.clone().run()));
    }

    fn measure(&self, scrape: &mut Scrape) {
        let number = lock(&self.entered).map_or(0, |epoch| epoch.number);
        scrape.gauge("tiebeam_cluster_epoch", "The epoch that this node has entered; 0 if it knows none.", number);
    }

    fn operations(&self) -> Operations {
        let kv = self.handle.kv().clone();
        Operations::default().with(move |_, _: GetEpoch| view(kv.clone()))
    }
}

async fn view(kv: Kv) -> Result<EpochView, Problem> {
    match kv.epoch().await? {
        Some(epoch) => Ok(EpochView::new(epoch.number, epoch.cause.to_string(), epoch.first)),
        None => Err(Problem::conflict(
            "cluster has no epoch before version 4; hint: upgrade all nodes, then run `tiebeam upgrade finalize`",
        )),
    }
}
