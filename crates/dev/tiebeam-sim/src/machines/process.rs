//! Starts the nodes on their machines.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::bail;
use tiebeam_node::{Node, Simulated};
use tiebeam_wire::{ClusterVersion, NodeId, Role};
use tiebeam_world::lock;

use super::client::Client;
use super::ledger::Ledger;
use super::script::COPY;
use crate::disks::{Disks, Storage};
use crate::node_context::NodeContext;
use crate::workload::node_config;

/// The processes of all machines, and what outlasts them.
#[derive(Default)]
pub(super) struct Processes {
    pub(super) disks: Disks,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    /// How the latest start of each running machine has ended.
    starts: Mutex<BTreeMap<NodeId, anyhow::Result<Client>>>,
}

impl Processes {
    /// Starts the node of a machine. A start that fails is one way to refuse, so the checker judges its error.
    pub(super) async fn start(self: Arc<Self>, node_ctx: NodeContext) {
        let machine = node_ctx.machine();
        let client = self.start_node(&node_ctx).await.map(|node| Client {
            machine,
            node: Arc::new(node),
            env: Arc::clone(&node_ctx.env),
            ledger: Arc::clone(&self.ledger),
        });
        lock(&self.starts).insert(machine, client);
    }

    async fn start_node(&self, node_ctx: &NodeContext) -> anyhow::Result<Node> {
        let Storage { disk, wal, snapshots, starts, .. } = self.disks.open_reliable(node_ctx)?;
        if node_ctx.machine() == COPY && node_ctx.cluster.role() == Role::Core {
            // A real core sees that from the file system and the machine's id.
            starts.mark_as_copy()?;
        }

        let system = node_ctx.system.clone();
        let cluster = node_ctx.cluster.clone();
        if !wal.groups().is_empty() {
            // A real core finds the version of its cluster in `node.toml`.
            cluster.raise_version(ClusterVersion::NEWEST);
        }

        let mut config = node_config(node_ctx);
        config.apps.clear();
        let parts = Simulated { system, cluster, disk, wal, snapshots, starts };
        Ok(Node::start_simulated(config, Vec::new(), parts).await?)
    }

    /// Forgets the process of a machine that has stopped.
    pub(super) fn forget(&self, machine: NodeId) {
        lock(&self.starts).remove(&machine);
    }

    pub(super) fn is_starting(&self, machine: NodeId) -> bool {
        !lock(&self.starts).contains_key(&machine)
    }

    /// Returns a client of a machine, or why it has no node.
    pub(super) fn client(&self, machine: NodeId) -> anyhow::Result<Client> {
        match lock(&self.starts).get(&machine) {
            Some(Ok(client)) => Ok(client.clone()),
            Some(Err(error)) => bail!("its node doesn't start: {error:#}"),
            None => bail!("its node hasn't started"),
        }
    }
}
