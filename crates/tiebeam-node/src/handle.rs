use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Addr, ChildError, ChildSpec, Supervisor, System};
use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_kv::settings::Settings;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Client, Route};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::fetch::{FetchClient, FetchServer};
use tiebeam_topics::producer::{OpenError, Producer, ProducerConfig};
use tiebeam_wire::NodeId;
use tiebeam_workflow::Workflows;
use tiebeam_workflow::limits::PARTITIONS;
use tokio::sync::OnceCell;

use crate::catalog::Catalog;
use crate::consumers::{ConsumerSpec, Consumers};
use crate::shared_data::SharedData;

/// How long a request to a workflow is retried before it fails. A failover takes less time.
const WORKFLOW_TIMEOUT: Duration = Duration::from_secs(30);

/// The approximate number of bytes that a remote reader requests at a time.
const FETCH_BYTES: u32 = 1024 * 1024;

/// Gives code on a node access to the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) name: Arc<str>,
    pub(crate) system: System,
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) kv: Kv,
    pub(crate) catalog: Catalog,
    pub(crate) topics: Topics,
    pub(crate) workflows: Workflows,
    pub(crate) layout: LayoutManager,
    pub(crate) root: Addr<Supervisor>,
    pub(crate) consumers: Consumers,
    shared_data: Arc<OnceCell<SharedData>>,
}

/// Makes a client of the cluster's workflows. It asks `replicas` unless it knows the current ones.
pub(crate) fn workflows(client: Client, replicas: &[NodeId]) -> Workflows {
    let route = |partition| Route { group: tiebeam_layout::workflow_group(partition), replicas: replicas.to_vec() };
    Workflows::new(client, (0..PARTITIONS).map(route).collect(), WORKFLOW_TIMEOUT)
}

impl Handle {
    pub(crate) fn new(
        name: &str,
        cores: Arc<[NodeId]>,
        cluster: Cluster,
        system: System,
        root: Addr<Supervisor>,
    ) -> Self {
        let client = Client::new(Arc::new(cluster.clone()));
        let kv = Kv::new(client.clone(), Route { group: tiebeam_wire::GroupId::META, replicas: cores.to_vec() });
        let founders = cores.iter().copied().collect();
        let layout = LayoutManager::new(cluster.clone(), &client, kv.clone(), founders);
        tiebeam_log::forward_requests(&cluster, client.clone());
        // The client finds the replicas through the layout.
        let workflows = workflows(client.clone(), &[]);
        let catalog = Catalog::new(kv.clone(), layout.clone(), Arc::new(cluster.clone()));
        let topics = crate::topics::of_node(name, &client, &cluster, &catalog);
        crate::topics::serve(&cluster, FetchServer::default());
        let (name, consumers) = (Arc::from(name), Consumers::new(root.clone()));
        let shared_data = Arc::default();
        Self { name, system, cluster, client, topics, catalog, kv, workflows, layout, root, consumers, shared_data }
    }

    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's actor system.
    #[must_use]
    pub const fn system(&self) -> &System {
        &self.system
    }

    /// Returns the cluster as the node sees it: members, groups, names, services.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the cluster's keys.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Returns the cluster's settings, as they apply to this node.
    #[must_use]
    pub fn settings(&self) -> Settings {
        Settings::new(self.kv.clone(), &*self.name)
    }

    /// Returns the counters, sets and maps that all nodes change at once. The first call starts this node's copy, which
    /// gets the data of other nodes within about a second.
    ///
    /// # Errors
    /// Returns [`ChildError`] if the node is stopping.
    pub async fn shared_data(&self) -> Result<SharedData, ChildError> {
        self.shared_data.get_or_try_init(|| SharedData::start(&self.cluster, &self.system, &self.root)).await.cloned()
    }

    /// Returns the manager of the cluster's layout, which shows and changes the core nodes.
    #[must_use]
    #[doc(hidden)]
    pub const fn layout(&self) -> &LayoutManager {
        &self.layout
    }

    /// Returns the cluster's topics, which are created, published, read and consumed by name.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Returns the catalog of topics, which has the partitions of each topic and the nodes that hold them.
    #[must_use]
    #[doc(hidden)]
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Returns the cluster's workflows.
    #[must_use]
    pub const fn workflows(&self) -> &Workflows {
        &self.workflows
    }

    /// Returns the client that sends proposals and queries to replicated groups.
    #[must_use]
    #[doc(hidden)]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Opens the producer `name` of `topic`. Any earlier producer with that name is fenced.
    ///
    /// # Errors
    /// Returns [`OpenError`]. Nothing was changed then.
    pub async fn producer(&self, topic: &str, name: &str, config: ProducerConfig) -> Result<Producer, OpenError> {
        Producer::open(self.client.clone(), &self.catalog, topic, name, config).await
    }

    /// Returns a client that reads `partition` from any replica.
    #[must_use]
    #[doc(hidden)]
    pub fn reader(&self, partition: &PartitionMeta) -> FetchClient {
        FetchClient::new(Arc::new(self.cluster.clone()), self.client.clone(), partition, FETCH_BYTES)
    }

    /// Starts a child under the node's root supervisor.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if another child has the same id.
    pub async fn supervise(&self, child: ChildSpec) -> Result<(), ChildError> {
        self.root.start_child(child).await.map(drop)
    }

    /// Runs a consumer beside the leader of each partition of its topic, as far as this node holds the partitions. Call
    /// it on all core nodes, since leaders change, and again after each start of a node. An
    /// [application](crate::Application::consumers) does both by itself.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if the consumer runs already.
    pub async fn run_consumer(&self, consumer: ConsumerSpec) -> Result<(), ChildError> {
        self.consumers.add(consumer).await
    }
}
