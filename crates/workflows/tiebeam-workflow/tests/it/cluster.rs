use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Addr, ExitReason, System};
use tiebeam_log::{Client, GroupConfig, Groups, Route, Transport};
use tiebeam_storage::disk::RealDisk;
use tiebeam_storage::{Config as WalConfig, SnapshotStore, Wal};
use tiebeam_wire::{GroupId, Incarnation, NodeId, Role};
use tiebeam_workflow::limits::PARTITIONS;
use tiebeam_workflow::{Config, Engine, EngineArgs, Partition, Registry, Workflows};

use tiebeam_log::testkit::Mesh;

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The edge from which tests send their requests, and parents start their children.
pub(crate) const CLIENT: NodeId = NodeId(99);

struct Node {
    groups: Groups,
    system: System,
    engines: Vec<Addr<Engine>>,
}

/// Three nodes, each with a replica and an engine of every partition.
pub(crate) struct Engines {
    pub(crate) mesh: Mesh,
    registry: Arc<Registry>,
    config: Config,
    nodes: BTreeMap<NodeId, Node>,
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
}

fn group_of(partition: u32) -> GroupId {
    GroupId(100 + u64::from(partition))
}

impl Engines {
    pub(crate) async fn start(registry: Registry) -> Self {
        Self::start_with(registry, Config::default()).await
    }

    /// Starts a cluster with `config`, whose instances can start child workflows.
    pub(crate) async fn start_with(mut registry: Registry, config: Config) -> Self {
        let dirs = NODES.into_iter().map(|n| (n, tempfile::tempdir().unwrap())).collect();
        let mesh = Mesh::default();
        registry.set_workflows(workflows(&mesh, CLIENT));
        let mut cluster = Self { mesh, registry: Arc::new(registry), config, nodes: BTreeMap::new(), dirs };
        for node in NODES {
            cluster.start_node(node).await;
        }
        cluster
    }

    pub(crate) async fn start_node(&mut self, id: NodeId) {
        let dir = self.dirs[&id].path();
        let disk = Arc::new(RealDisk);
        let (wal, _) = Wal::open(WalConfig::new(dir), disk.clone()).unwrap();
        let snapshots = SnapshotStore::open(dir, disk).unwrap();
        let groups = Groups::start(id, Arc::new(wal), snapshots, self.mesh.of(id, Role::Core));
        let system = System::new(id, Incarnation(1));
        let mut engines = Vec::new();
        self.mesh.heal(id);
        // Elects leaders within about a second, so that tests don't wait. Tests must not assert times.
        let config = GroupConfig {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: (Duration::from_millis(500), Duration::from_millis(1_000)),
            ..GroupConfig::default()
        };
        for partition in 0..PARTITIONS {
            let group = groups.open(group_of(partition), &NODES, config.clone(), Partition::new).await.unwrap();
            let args = EngineArgs { group, registry: self.registry.clone(), config: self.config };
            engines.push(system.spawn::<Engine>(args).await.unwrap());
        }
        self.nodes.insert(id, Node { groups, system, engines });
    }

    /// Stops a node without informing the others.
    pub(crate) async fn stop_node(&mut self, id: NodeId) {
        self.mesh.cut_off(id);
        let node = self.nodes.remove(&id).unwrap();
        for engine in &node.engines {
            node.system.exit(engine.pid(), ExitReason::Kill);
            node.system.wait(engine.pid()).await;
        }
        node.groups.stop().await;
    }

    pub(crate) fn workflows(&self) -> Workflows {
        self.workflows_on(CLIENT)
    }

    pub(crate) fn workflows_on(&self, edge: NodeId) -> Workflows {
        workflows(&self.mesh, edge)
    }
}

fn workflows(mesh: &Mesh, edge: NodeId) -> Workflows {
    workflows_through(mesh.of(edge, Role::Edge))
}

pub(crate) fn workflows_through(transport: Arc<dyn Transport>) -> Workflows {
    let client = Client::new(transport);
    let route = |partition| Route { group: group_of(partition), replicas: NODES.to_vec() };
    Workflows::new(client, (0..PARTITIONS).map(route).collect(), Duration::from_secs(60))
}
