use std::sync::Arc;

use tiebeam_node::{Application, Config, Node, Simulated};
use tiebeam_wire::{ClusterVersion, NodeId};

use crate::disks::{Disks, Storage};
use crate::node_context::NodeContext;

/// Starts whole nodes for a scenario that brings its own faults. Clones share the disks, which outlast crashes.
#[derive(Clone, Debug, Default)]
pub struct Cores(Disks);

impl Cores {
    /// Starts a node with an application.
    ///
    /// # Errors
    /// The reason why its storage or the node doesn't start.
    pub async fn start(&self, node_ctx: &NodeContext, app: Arc<dyn Application>) -> anyhow::Result<Node> {
        self.start_with(node_ctx, app, |_| {}).await
    }

    /// Gives a node that isn't running an empty disk.
    pub(crate) fn erase(&self, node: NodeId) {
        self.0.erase(node);
    }

    /// As [`Cores::start`], with a configuration that `configure` has changed.
    pub(crate) async fn start_with(
        &self,
        node_ctx: &NodeContext,
        app: Arc<dyn Application>,
        configure: impl FnOnce(&mut Config),
    ) -> anyhow::Result<Node> {
        let Storage { disk, wal, snapshots, starts, .. } = self.0.open_reliable(node_ctx)?;
        let system = node_ctx.system.clone();
        let cluster = node_ctx.cluster.clone();
        if !wal.groups().is_empty() {
            // A real core finds the version of its cluster in `node.toml`.
            cluster.raise_version(ClusterVersion::NEWEST);
        }
        let mut config = super::nodes::config(node_ctx);
        config.apps = [(app.name().to_owned(), tiebeam_node::toml::Table::new())].into();
        configure(&mut config);
        Ok(Node::start_simulated(config, vec![app], Simulated { system, cluster, disk, wal, snapshots, starts })
            .await?)
    }
}
