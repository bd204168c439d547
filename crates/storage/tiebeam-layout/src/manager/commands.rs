//! The commands that need the controller of replicas, and the removal of cores after a lost majority.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tiebeam_views::RebalanceView;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

use super::LayoutManager;
use crate::error::{ChangeError, InvalidChange};
use crate::protocol::Request;

/// How long the controller may take to answer. It asks all cores first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a node looks for the controller, and the pause between two attempts.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const SEARCH_PAUSE: Duration = Duration::from_millis(200);

/// How far the version of the voters jumps after a lost majority. Other nodes may know versions that were lost.
const LOST_VERSIONS_MAX: u64 = 1_000;

impl LayoutManager {
    /// Makes the controller even out the replicas and leaders of the cores.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::add`] does, or with [`ChangeError::Upgrade`].
    pub async fn rebalance(&self) -> Result<(), ChangeError> {
        self.require_controller("rebalancing")?;
        self.change(|layout, _| {
            let mut next = layout.clone();
            next.placement.is_rebalancing = true;
            Ok(next)
        })
        .await
    }

    /// Makes the controller move all replicas off the core `node`. It stays a core, and gets no new ones.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::rebalance`] does. It refuses if the other cores can't take the replicas.
    pub async fn drain(&self, node: NodeId) -> Result<(), ChangeError> {
        self.require_controller("draining a node")?;
        self.check(Request::CheckDrain(node)).await?;
        self.change(|layout, up| layout.drain(node, up)).await
    }

    /// Lets the core `node` hold replicas again.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::rebalance`] does.
    pub async fn cancel_drain(&self, node: NodeId) -> Result<(), ChangeError> {
        self.require_controller("draining a node")?;
        self.change(|layout, up| layout.cancel_drain(node, up)).await
    }

    /// Returns what the controller does and plans, for all groups or for those of `topic`.
    ///
    /// # Errors
    /// Returns [`ChangeError::Upgrade`], [`ChangeError::Kv`] or [`ChangeError::Controller`].
    pub async fn rebalance_status(&self, topic: Option<String>) -> Result<RebalanceView, ChangeError> {
        self.require_controller("rebalancing")?;
        self.ask_controller(Request::Status(topic)).await
    }

    /// Removes the cores `lost` at once, after `meta` has lost its majority and was made to continue without them. If
    /// no voter is left, this node becomes one.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::add`] does.
    pub async fn remove_lost(&self, lost: &BTreeSet<NodeId>) -> Result<(), ChangeError> {
        self.change(|layout, _| {
            let mut next = layout.without(lost);
            if next.voters.is_empty() {
                next.voters.insert(self.cluster.node());
            }
            if next.voters != layout.voters {
                next.version += LOST_VERSIONS_MAX;
            }
            next.choose_voters();
            Ok(next)
        })
        .await
    }

    /// Refuses the removal of a core that is down, if a group can't move without it.
    pub(super) async fn check_removal(&self, node: NodeId) -> Result<(), ChangeError> {
        if !self.has_controller() || self.cores_up().contains(&node) {
            return Ok(());
        }
        self.check(Request::CheckRemoval(node)).await
    }

    async fn check(&self, request: Request) -> Result<(), ChangeError> {
        let obstacle: Option<String> = self.ask_controller(request).await?;
        obstacle.map_or(Ok(()), |reason| Err(InvalidChange::Immovable(reason).into()))
    }

    pub(super) fn require_controller(&self, feature: &'static str) -> Result<(), ChangeError> {
        Ok(self.cluster.version().require(ClusterVersion::V3, feature)?)
    }

    pub(super) async fn ask_controller<T: DeserializeOwned>(&self, request: Request) -> Result<T, ChangeError> {
        let began = tiebeam_world::now();
        loop {
            // The read finds the leader of `meta`.
            self.read_stored().await?;
            let leader = self.client.leader_hint(GroupId::META).unwrap_or_else(|| self.cluster.node());
            match request.send(&self.cluster, leader, ANSWER_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(error) if tiebeam_world::now().since(began) >= SEARCH_TIMEOUT => {
                    return Err(ChangeError::Controller(error.to_string()));
                }
                Err(error) => {
                    tracing::debug!(%leader, %error, "controller gave no answer, retrying");
                    tiebeam_world::sleep(SEARCH_PAUSE).await;
                }
            }
        }
    }
}
