use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{ExitReason, System};
use tiebeam_log::{Client, Group, GroupConfig, Groups};
use tiebeam_storage::disk::{Disk, RealDisk};
use tiebeam_storage::{Config, OpenError, SnapshotStore, Wal};
use tiebeam_topics::Offset;
use tiebeam_topics::Topics;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{Catalog, CatalogError, PartitionMeta, Retention, TopicMeta};
use tiebeam_topics::consumer::TopicPartition;
use tiebeam_topics::fetch::{FetchClient, FetchServer};
use tiebeam_topics::hosting::{Copier, PartitionStore, TOPICS_DIR};
use tiebeam_topics::partition::Partition;
use tiebeam_topics::producer::{Producer, ProducerConfig};
use tiebeam_topics::settings::SharedSettings;
use tiebeam_wire::{GroupId, Incarnation, NodeId, Role};

use crate::mesh::Mesh;

pub(crate) const TOPIC: &str = "timber";

/// The name of a node's consumer host, which must end with the node.
pub(crate) const HOST: &str = "host";

/// Long enough for any machine; nothing is asserted about time.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Node {
    pub(crate) groups: Groups,
    pub(crate) partitions: Vec<Group<Partition>>,
    pub(crate) system: System,
    pub(crate) server: FetchServer,
    pub(crate) store: PartitionStore,
    pub(crate) copier: Copier,
}

/// Nodes that each hold a replica of every partition of one topic.
pub(crate) struct TopicReplicas {
    pub(crate) mesh: Mesh,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) topic: TopicMeta,
    pub(crate) settings: SharedSettings,
    /// The limit of the nodes that start from now on.
    pub(crate) copy_bytes_per_second: u64,
    storages: BTreeMap<NodeId, NodeStorage>,
    _dirs: Vec<tempfile::TempDir>,
}

/// The storage of a node.
#[derive(Clone)]
pub(crate) struct NodeStorage {
    pub(crate) dir: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
}

pub(crate) struct StaticCatalog(pub(crate) TopicMeta);

impl Catalog for StaticCatalog {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        futures::future::ready(Ok(Some(self.0.clone()).filter(|topic| topic.name == name))).boxed()
    }
}

impl TopicReplicas {
    pub(crate) async fn start(nodes: u64, partitions: u64) -> Self {
        let dirs: Vec<tempfile::TempDir> = (0..nodes).map(|_| tempfile::tempdir().unwrap()).collect();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let storages = dirs.iter().map(|dir| NodeStorage { dir: dir.path().to_owned(), disk: disk.clone() }).collect();
        Self { _dirs: dirs, ..Self::start_at(storages, partitions).await.unwrap() }
    }

    /// Starts one node on each storage.
    pub(crate) async fn start_at(storages: Vec<NodeStorage>, partitions: u64) -> Result<Self, Box<dyn Error>> {
        let storages: BTreeMap<NodeId, NodeStorage> = (1..).map(NodeId).zip(storages).collect();
        let replicas: Vec<NodeId> = storages.keys().copied().collect();
        let partition = |n| PartitionMeta { group: GroupId(100 + n), replicas: replicas.clone() };
        let partitions = (0..partitions).map(partition).collect();
        let topic = TopicMeta { name: TOPIC.to_owned(), partitions, retention: Retention::default() };
        let mut cluster = Self {
            mesh: Mesh::default(),
            nodes: BTreeMap::new(),
            topic,
            settings: SharedSettings::default(),
            copy_bytes_per_second: u64::MAX,
            storages,
            _dirs: Vec::new(),
        };
        for node in replicas {
            cluster.try_start_node(node).await?;
        }
        Ok(cluster)
    }

    pub(crate) async fn start_node(&mut self, id: NodeId) {
        self.try_start_node(id).await.unwrap();
    }

    async fn try_start_node(&mut self, id: NodeId) -> Result<(), Box<dyn Error>> {
        let NodeStorage { dir, disk } = self.storages[&id].clone();
        // The previous instance of the node may still release its files.
        let opened = async {
            loop {
                match Wal::open(Config::new(&dir), disk.clone()) {
                    Err(OpenError::Locked { .. }) => tiebeam_world::sleep(Duration::from_millis(5)).await,
                    opened => return opened,
                }
            }
        };
        let (wal, _) = with_timeout(opened).await?;
        let snapshots = SnapshotStore::open(&dir, disk.clone())?;
        let copier = Copier::new(Arc::new(self.mesh.clone()), self.copy_bytes_per_second);
        let store = PartitionStore::new(disk, dir.join(TOPICS_DIR), copier.clone());
        let groups = Groups::start(id, Arc::new(wal), snapshots, self.mesh.of(id, Role::Core));
        self.mesh.heal(id);
        // Elections within a fraction of a second, so that tests don't wait.
        let config = GroupConfig {
            heartbeat_interval: Duration::from_millis(40),
            election_timeout: (Duration::from_millis(150), Duration::from_millis(300)),
            rest_after: None,
            // Low, so that a few hundred records cause a snapshot.
            snapshot_log_bytes: 32 * 1024,
            log_bytes_kept: 8 * 1024,
            ..Partition::group_config()
        };
        let server = FetchServer::default();
        let mut partitions = Vec::new();
        for (number, partition) in self.topic.partitions.iter().enumerate() {
            let state = store.open(&self.name(number), partition.group, self.settings.clone())?;
            let opened = groups.open(partition.group, &partition.replicas, config.clone(), move || state.clone());
            let group = opened.await?;
            server.insert(group.clone());
            partitions.push(group);
        }
        self.mesh.serve_fetch(id, server.clone());
        self.nodes
            .insert(id, Node { groups, partitions, system: System::new(id, Incarnation(1)), server, store, copier });
        Ok(())
    }

    /// Stops a node without notifying the others.
    pub(crate) async fn stop_node(&mut self, id: NodeId) {
        self.mesh.cut_off(id);
        self.mesh.forget_fetch(id);
        let node = self.nodes.remove(&id).unwrap();
        if let Some(host) = node.system.whereis(HOST) {
            node.system.exit(host, ExitReason::Kill);
            node.system.wait(host).await;
        }
        node.groups.stop().await;
        node.store.close(|_| true);
    }

    pub(crate) async fn leader(&self, partition: usize) -> NodeId {
        let leaders = self.nodes.iter().map(|(id, node)| {
            Box::pin(async move {
                node.partitions[partition].wait_until_leader().await;
                *id
            })
        });
        futures::future::select_all(leaders).await.0
    }

    pub(crate) async fn producer(&self, name: &str, config: ProducerConfig) -> Producer {
        let client = Client::new(self.mesh.of(NodeId(99), Role::Edge));
        Producer::open(client, &StaticCatalog(self.topic.clone()), TOPIC, name, config).await.unwrap()
    }

    pub(crate) fn topics(&self) -> Topics {
        let client = Client::new(self.mesh.of(NodeId(99), Role::Edge));
        let catalog = Arc::new(StaticCatalog(self.topic.clone()));
        Topics::new(client, Arc::new(self.mesh.clone()), catalog.clone(), catalog, "test".to_owned())
    }

    pub(crate) fn reader(&self, partition: usize, bytes_max: u32) -> FetchClient {
        let client = Client::new(self.mesh.of(NodeId(99), Role::Edge));
        FetchClient::new(Arc::new(self.mesh.clone()), client, &self.topic.partitions[partition], bytes_max)
    }

    /// Reads the first `count` records of a partition like a client without a replica.
    pub(crate) async fn read(&self, partition: usize, count: usize) -> Vec<Record> {
        let mut reader = self.reader(partition, 100_000);
        let mut records = Vec::new();
        let mut offset = Offset::ZERO;
        let all = async {
            while records.len() < count {
                let batches = reader.fetch(offset, TIMEOUT).await.unwrap();
                offset = batches.last().map_or(offset, |batch| batch.end_offset());
                records.extend(batches.iter().flat_map(|batch| batch.records()));
            }
            records
        };
        with_timeout(all).await
    }

    pub(crate) fn name(&self, partition: usize) -> TopicPartition {
        TopicPartition { topic: TOPIC.into(), partition: partition as u32 }
    }
}

/// Waits until the state of `group` on its node is as `wanted`. Checks again after each applied entry.
pub(crate) async fn wait_until(group: &Group<Partition>, wanted: impl Fn(&Partition) -> bool) {
    let reached = async {
        loop {
            let applied = group.applied();
            if group.read(&wanted) {
                return;
            }
            group.applied_past(applied).await;
        }
    };
    with_timeout(reached).await;
}

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(TIMEOUT, future).await.expect("the awaited event happens before the timeout")
}

pub(crate) fn record(number: u64) -> Record {
    let value = Some(Bytes::copy_from_slice(&number.to_le_bytes()));
    Record { timestamp_ms: number as i64, value, ..Record::default() }
}

pub(crate) fn number(record: &Record) -> u64 {
    u64::from_le_bytes(record.value.as_deref().unwrap().try_into().unwrap())
}

/// Returns a configuration with small batches, so that a few hundred records make many batches.
pub(crate) fn small_batches() -> ProducerConfig {
    ProducerConfig { batch_records_max: 7, attempt_timeout: Duration::from_secs(2), ..ProducerConfig::default() }
}
