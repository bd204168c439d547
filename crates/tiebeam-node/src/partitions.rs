//! Opens this node's replicas of workflow and topic partitions, as the layout and the catalog of topics change.

mod topics;
pub(crate) mod workflows;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures::future::select;
use tiebeam_kv::{KvState, Revision};
use tiebeam_layout::Layout;
use tiebeam_log::{Founding, Group, GroupConfig, Groups};
use tiebeam_topics::fetch::FetchServer;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_workflow::Registry;

use crate::admin_backend::AdminBackend;
use crate::catalog;
use crate::handle::Handle;
use crate::retry::Retry;

/// Opens and removes this node's replicas.
pub(crate) struct Partitions {
    pub(crate) handle: Handle,
    pub(crate) groups: Groups,
    pub(crate) fetch: FetchServer,
    pub(crate) registry: Arc<Registry>,
    pub(crate) status: Arc<AdminBackend>,
    /// The groups that are open on this node.
    pub(crate) open: BTreeSet<GroupId>,
}

impl Partitions {
    /// Opens the partitions that the layout assigns to this node. Never returns.
    pub(crate) async fn follow(mut self, meta: Group<KvState>) {
        let mut retry = Retry::default();
        drop(self.handle.layout.changed_from(None).await);
        loop {
            let layout = self.handle.layout.layout();
            let (topics, revision) = meta.read(|state| (catalog::topics(state), state.revision()));
            let workflows = self.open_workflows(&layout, |_| true).await;
            if let Err(error) = &workflows {
                tracing::error!(%error, "workflow partitions can't be opened on this node, trying again");
            }
            if self.open_topics(&layout, topics, &meta).await && workflows.is_ok() {
                retry = Retry::default();
                let changed = self.handle.layout.changed_from(Some(&layout));
                select(pin!(changed), pin!(until_topics_change(&meta, revision))).await;
            } else {
                retry.pause().await;
            }
        }
    }

    /// Returns the configuration for a group that this node should open; none if it isn't assigned to this node or
    /// already open. A node that didn't found the group joins it later.
    fn config(&self, layout: &Layout, group: GroupId, founders: &[NodeId], config: GroupConfig) -> Option<GroupConfig> {
        let me = self.handle.cluster.node();
        let is_wanted = !self.open.contains(&group) && layout.replica_nodes(group, founders).contains(&me);
        let founding =
            if layout.founders_of(group, founders).contains(&me) { config.founding } else { Founding::Never };
        is_wanted.then_some(GroupConfig { founding, ..config })
    }
}

/// Waits until the catalog has changed since `revision`. Changes of other keys don't count.
async fn until_topics_change(meta: &Group<KvState>, mut revision: Revision) {
    let mut applied = meta.applied();
    while let Some(now) = meta.read(|state| catalog::unchanged_until(state, revision)) {
        revision = now;
        applied = meta.applied_past(applied).await;
    }
}
