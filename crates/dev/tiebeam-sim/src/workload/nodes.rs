//! Whole nodes, as `tiebeam-node` composes them, on simulated disks. All nodes use keys, topics and workflows, or
//! else durable actors.
//!
//! Nodes also stop gracefully now and then, and a node whose disk has failed is restarted, as by a service manager. If
//! there are spares, cores are added, replaced, drained and removed, and the controller moves replicas.
//!
//! Invariants: those of [`Keys`], [`Topics`] and [`Workflows`], or of [`Bank`]. Replicas that have applied equally many
//! entries have equal states. At the end all nodes are ready, all moves have ended, no group counts on a removed node,
//! and all replicas have caught up.

mod replicas;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_node::durable::DurableCode;
use tiebeam_node::{AppError, Application, Config, ConsumerSpec, Handle, Node, Simulated, toml};
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId};
use tiebeam_workflow::Registry;
use tiebeam_world::lock;

use self::replicas::Replicas;
use super::durable::Bank;
use super::keys::Keys;
use super::topics::Topics;
use super::workflows::Workflows;
use super::{FinalState, Workload};
use crate::disks::{Disks, Storage};
use crate::node_context::{NodeContext, random_in};
use crate::simulation::{CLUSTER, SECOND, node_name};
use crate::socket::address;

const APP: &str = "sim";
/// How often the health and the replicas of a node are read.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Checks whole nodes.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    disks: Disks,
    keys: Keys,
    topics: Topics,
    workflows: Workflows,
    /// Replaces those three.
    bank: Option<Bank>,
    replicas: Arc<Mutex<Replicas>>,
    /// The cluster version of each core. A real one keeps it in `node.toml`.
    versions: Arc<Mutex<BTreeMap<NodeId, ClusterVersion>>>,
    /// Why each node wasn't ready when it was last probed; empty if it was.
    unready: Arc<Mutex<Reasons>>,
}

type Reasons = BTreeMap<(NodeId, Incarnation), Vec<String>>;

impl Workload for Nodes {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let nodes = self.clone();
        async move {
            match nodes.run(&node_ctx).await {
                Ok(()) => node_ctx.env.restart(node_ctx.node()),
                Err(error) => node_ctx.env.fail(format!("{}: {error:#}", node_ctx.node())),
            }
        }
        .boxed()
    }

    fn unfinished(&self, end: &FinalState) -> Option<String> {
        let unready =
            end.latest.iter().find_map(|(node, incarnation)| match lock(&self.unready).get(&(*node, *incarnation)) {
                None => Some(format!("{node} hasn't started or doesn't stop")),
                Some(reasons) => (!reasons.is_empty()).then(|| format!("{node} isn't ready: {}", reasons.join("; "))),
            });
        let of_services = || {
            self.keys.unanswered(end).or_else(|| self.topics.unfinished(end)).or_else(|| self.workflows.unfinished())
        };
        unready
            .or_else(|| self.bank.as_ref().map_or_else(of_services, Bank::unfinished))
            .or_else(|| lock(&self.replicas).misplaced(end))
            .or_else(|| lock(&self.replicas).lagging(end))
    }

    fn check(&self, end: &FinalState) {
        if let Some(bank) = &self.bank {
            bank.check(end);
        } else {
            self.keys.check(end);
            self.topics.check(end);
            self.workflows.check(end);
        }
        end.env.log(NodeId(0), lock(&self.replicas).to_string());
    }
}

impl Nodes {
    pub(super) fn with_bank() -> Self {
        Self { bank: Some(Bank::default()), ..Self::default() }
    }

    /// Runs a node until it is to be restarted.
    async fn run(&self, node_ctx: &NodeContext) -> anyhow::Result<()> {
        let Storage { disk, wal, snapshots, starts, will_fail } = self.disks.open(node_ctx)?;
        let system = node_ctx.system.clone();
        let cluster = node_ctx.cluster.clone();
        if let Some(version) = lock(&self.versions).get(&node_ctx.node()).filter(|_| !wal.groups().is_empty()) {
            cluster.raise_version(*version);
        }
        let app = Arc::new(App { node_ctx: node_ctx.clone(), nodes: self.clone() });
        let parts = Simulated { system, cluster, disk, wal, snapshots, starts };
        let node = match Node::start_simulated(config(node_ctx), vec![app], parts).await {
            Ok(node) => node,
            Err(_) if will_fail => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let handle = node.handle();
        if let Some(bank) = &self.bank {
            bank.begin(node_ctx, handle);
        } else {
            self.keys.begin_on_node(node_ctx, handle);
            self.topics.begin(node_ctx, handle);
            self.workflows.begin(node_ctx, handle);
        }

        let env = &node_ctx.env;
        let key = (node_ctx.node(), node_ctx.incarnation());
        let stop_at = env.now() + random_in(5..200) * SECOND;
        while env.is_healed() || env.now() < stop_at {
            tiebeam_world::sleep(PROBE_INTERVAL).await;
            let health = node.health();
            if will_fail && (!health.live || env.is_healed()) {
                return Ok(());
            }
            anyhow::ensure!(health.live, "{}", health.reasons.join("; "));
            lock(&self.unready).insert(key, health.reasons);
            if let Some(groups) = node.groups() {
                lock(&self.versions).insert(node_ctx.node(), node_ctx.cluster.version());
                let status = groups.status();
                let checksums = groups.checksums().await;
                lock(&self.replicas).record(node_ctx.node(), &status, &checksums)?;
            }
        }
        env.log(node_ctx.node(), "is told to stop".to_owned());
        lock(&self.unready).remove(&key);
        node.stop().await;
        Ok(())
    }
}

pub(crate) fn config(node_ctx: &NodeContext) -> Config {
    let mut config = Config::default();
    config.node.id = node_ctx.node().0;
    config.node.name = node_name(node_ctx.node());
    config.node.role = node_ctx.cluster.role().to_string();
    CLUSTER.clone_into(&mut config.cluster.name);
    let founders = node_ctx.cluster.voters();
    config.cluster.cores = founders.nodes.iter().map(|core| (core.0.to_string(), address(*core).to_string())).collect();
    config.apps.insert(APP.to_owned(), toml::Table::new());
    config
}

/// Registers the code that the node itself runs: workflows and consumers.
struct App {
    node_ctx: NodeContext,
    nodes: Nodes,
}

impl Application for App {
    fn name(&self) -> &'static str {
        APP
    }

    fn workflows(&self, _: &Handle, registry: &mut Registry) {
        self.nodes.workflows.register(&self.node_ctx, registry);
    }

    fn durable_actors(&self) -> Vec<DurableCode> {
        self.nodes.bank.iter().flat_map(|_| Bank::code(self.node_ctx.node())).collect()
    }

    fn consumers(&self, _: &Handle) -> Vec<ConsumerSpec> {
        vec![self.nodes.topics.consumer(&self.node_ctx)]
    }

    fn start(&self, _: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        futures::future::ready(Ok(())).boxed()
    }
}
