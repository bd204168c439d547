use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{ChildError, ChildSpec, Strategy, System};
use tiebeam_cache::{Cache, CacheOptions, Caches, OpenCacheError};
use tiebeam_cluster::Cluster;
use tiebeam_durable::{Actors, Durable, DurableActors};
use tiebeam_event_store::Events;
use tiebeam_gateway::Gateway;
use tiebeam_kv::Kv;
use tiebeam_kv::settings::{LiveSettings, Settings};
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Client, Route};
use tiebeam_models::{Model, Models};
use tiebeam_resources::ResourceMonitor;
use tiebeam_rights::Rights;
use tiebeam_scheduler::Schedules;
use tiebeam_shared_data::SharedData;
use tiebeam_subsystem::{Branch, Context, Subtree, Tree};
use tiebeam_telemetry::Telemetry;
use tiebeam_telemetry::alerts::Alerts;
use tiebeam_topic_host::{Catalog, NodeTopics, TopicAccess};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::consumer::ConsumerSpec;
use tiebeam_topics::fetch::FetchClient;
use tiebeam_topics::producer::{OpenError, Producer, ProducerConfig};
use tiebeam_wire::NodeId;
use tiebeam_workflow::Workflows;
use tiebeam_workflow::limits::PARTITIONS;
use tokio::sync::OnceCell;

use crate::tasks::{BackgroundSection, Tasks};

/// The name of the supervisor for the children that a program starts outside its applications.
pub(crate) const PROGRAM: &str = "program";

/// How long a request to a workflow is retried before it fails. A failover takes less time.
const WORKFLOW_TIMEOUT: Duration = Duration::from_secs(30);

/// Gives code on a node access to the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) context: Context,
    pub(crate) topics: NodeTopics,
    pub(crate) caches: Caches,
    pub(crate) rights: Rights,
    #[cfg(feature = "graph")]
    pub(crate) graphs: tiebeam_graph::Graphs,
    /// Unlike the context's client, it refuses to change the cluster's own keys.
    kv: Kv,
    workflows: Workflows,
    durable_actors: DurableActors,
    schedules: Schedules,
    gateway: Gateway,
    models: Models,
    events: Events,
    tasks: Tasks,
    telemetry: Telemetry,
    alerts: Alerts,
    /// Supervises the children of the application that got this handle, or those of the program.
    pub(crate) supervisor: Subtree,
    /// Supervises the node's copy of the shared data.
    foundation: Subtree,
    shared_data: Arc<OnceCell<SharedData>>,
}

/// Makes a client of the cluster's workflows. It asks `replicas` unless it knows the current ones.
pub(crate) fn workflows(client: Client, replicas: &[NodeId], kv: Kv) -> Workflows {
    Workflows::new(client, partition_routes(replicas), WORKFLOW_TIMEOUT)
        .with_bindings(Arc::new(tiebeam_bindings::BindingStore::new(kv)))
}

/// Returns the routes of the partitions that workflows and durable actors share.
pub(crate) fn partition_routes(replicas: &[NodeId]) -> Vec<Route> {
    let route = |partition| Route { group: tiebeam_layout::workflow_group(partition), replicas: replicas.to_vec() };
    (0..PARTITIONS).map(route).collect()
}

impl Handle {
    pub(crate) fn new(context: Context, tree: &Tree, background: &BackgroundSection) -> Self {
        let telemetry = Telemetry::new(&context);
        let topics = NodeTopics::new(&context);
        #[cfg(feature = "schemas")]
        topics.topics().schemas().install(tiebeam_schema_registry::SchemaCache::new(context.kv.clone()));
        // The client finds the replicas through the layout.
        let workflows =
            workflows(context.client.clone(), &[], context.kv.clone()).with_cluster(context.cluster.clone());
        Self {
            models: Models::new(context.cluster.clone(), context.kv.clone(), topics.topics().clone()),
            events: Events::new(&context, topics.topics().clone()),
            topics,
            kv: crate::own_keys::protect(&context.kv),
            caches: Caches::new(context.kv.clone(), context.cluster.clone()),
            rights: Rights::new(context.kv.clone(), context.cluster.clone()),
            #[cfg(feature = "graph")]
            graphs: tiebeam_graph::Graphs::new(Settings::new(context.kv.clone(), &*context.name)),
            workflows: workflows.clone(),
            durable_actors: DurableActors::new(context.client.clone(), partition_routes(&[])),
            schedules: Schedules::new(&context, workflows),
            gateway: Gateway::new(
                context.cluster.clone(),
                context.system.clone(),
                tiebeam_orchestrator::wake(&context),
            ),
            alerts: Alerts::new(&context, telemetry.samples().clone()),
            telemetry,
            supervisor: Subtree::new(PROGRAM, Strategy::OneForOne),
            foundation: tree.branch(Branch::Foundation).clone(),
            shared_data: Arc::default(),
            tasks: Tasks::new(Arc::clone(&context.name), context.system.clone(), background),
            context,
        }
    }

    /// Returns a handle whose children run under a new supervisor with the application's name.
    pub(crate) fn for_application(&self, name: &str) -> Self {
        Self { supervisor: Subtree::new(name, Strategy::OneForOne), ..self.clone() }
    }

    /// Returns the node's resource monitor, which tells whether the node [takes new work](ResourceMonitor::admit).
    #[must_use]
    pub const fn resources(&self) -> &ResourceMonitor {
        &self.context.resources
    }

    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// Returns the node's actor system.
    #[must_use]
    pub const fn system(&self) -> &System {
        &self.context.system
    }

    /// Returns the cluster as the node sees it: members, groups, names, services.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.context.cluster
    }

    /// Returns the durable actors of the type `A`. This node needn't run their code.
    #[must_use]
    pub fn durable<A: Durable>(&self) -> Actors<A> {
        self.durable_actors.of()
    }

    /// Returns the durable actors of all kinds, to inspect them or to call them with JSON.
    #[must_use]
    pub const fn durable_actors(&self) -> &DurableActors {
        &self.durable_actors
    }

    /// Returns the graph database that the setting `tiebeam/secrets/graphs/NAME` defines. Its calls fail while there is
    /// no such setting.
    #[cfg(feature = "graph")]
    #[must_use]
    pub fn graph(&self, name: &str) -> tiebeam_graph::Graph {
        self.graphs.get(name)
    }

    /// Returns the model `name`. Its calls fail while there is no such model.
    #[must_use]
    pub fn model(&self, name: &str) -> Model {
        self.models.get(name)
    }

    /// Returns the cluster's models, and their jobs.
    #[must_use]
    pub const fn models(&self) -> &Models {
        &self.models
    }

    /// Returns the cluster's schedules, which start workflows by cron expressions and at intervals.
    #[must_use]
    pub const fn schedules(&self) -> &Schedules {
        &self.schedules
    }

    /// Returns the gateway, through which deployed services are called.
    #[must_use]
    pub const fn deployments(&self) -> &Gateway {
        &self.gateway
    }

    /// Returns the recent metrics of the cluster, those of its programs included.
    #[must_use]
    pub const fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Returns the alerts of the cluster, and their rules.
    #[must_use]
    pub const fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// Returns the node's background tasks.
    #[must_use]
    pub const fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Returns the events of the cluster and of its programs.
    #[must_use]
    pub const fn events(&self) -> &Events {
        &self.events
    }

    /// Returns the cluster's keys.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Returns the cluster's settings, as they apply to this node.
    #[must_use]
    pub fn settings(&self) -> Settings {
        Settings::new(self.kv().clone(), self.name())
    }

    /// Returns the settings in this node's memory, which are read without waiting and to which actors subscribe.
    #[must_use]
    pub const fn live_settings(&self) -> &LiveSettings {
        &self.context.settings
    }

    /// Returns this node's cache `name`, and creates it at the first call. It lasts until the node stops. Caches with
    /// the same name on other nodes get its invalidations.
    ///
    /// # Errors
    /// Returns [`OpenCacheError`], for instance if an earlier call had other types or options.
    pub fn cache<K: 'static, V: Clone + Send + Sync + 'static>(
        &self,
        name: &str,
        options: CacheOptions<V>,
    ) -> Result<Cache<K, V>, OpenCacheError> {
        self.caches.open(name, options)
    }

    /// Returns the counters, sets and maps that all nodes change at once. The first call starts this node's copy, which
    /// gets the data of other nodes within about a second.
    ///
    /// # Errors
    /// Returns [`ChildError`] if the node is stopping.
    pub async fn shared_data(&self) -> Result<SharedData, ChildError> {
        let handle = self.clone();
        let start = async move {
            let start = || async {
                let (data, child) = SharedData::with_child_spec(handle.cluster(), handle.system());
                handle.foundation.add(child).await.map(|()| data)
            };
            handle.shared_data.get_or_try_init(start).await.cloned()
        };
        match self.shared_data.get() {
            Some(data) => Ok(data.clone()),
            // A caller that stops waiting must not leave a child whose data nobody has.
            None => tiebeam_subsystem::uninterrupted(start).await,
        }
    }

    /// Returns the manager of the cluster's layout, which shows and changes the core nodes.
    #[must_use]
    #[doc(hidden)]
    pub const fn layout(&self) -> &LayoutManager {
        &self.context.layout
    }

    /// Returns the cluster's topics, which are created, published, read and consumed by name.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        self.topics.topics()
    }

    /// Returns the catalog of topics, which has the partitions of each topic and the nodes that hold them.
    #[must_use]
    #[doc(hidden)]
    pub const fn catalog(&self) -> &Catalog {
        self.topics.catalog()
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
        &self.context.client
    }

    /// Opens the producer `name` of `topic`. Any earlier producer with that name is fenced.
    ///
    /// # Errors
    /// Returns [`OpenError`]. Nothing was changed then.
    pub async fn producer(&self, topic: &str, name: &str, config: ProducerConfig) -> Result<Producer, OpenError> {
        self.topics.producer(topic, name, config).await
    }

    /// Returns a client that reads `partition` from any replica.
    #[must_use]
    #[doc(hidden)]
    pub fn reader(&self, partition: &PartitionMeta) -> FetchClient {
        self.topics.reader(partition)
    }

    /// Starts a child in the node's supervision tree: under `apps/NAME` if an application got this handle, else under
    /// `apps/program`.
    ///
    /// That supervisor never gives up. If the child fails again and again, it is restarted after growing pauses, and
    /// the node reports that it isn't ready. Everything else keeps running.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if another child has the same id.
    pub async fn supervise(&self, child: ChildSpec) -> Result<(), ChildError> {
        self.supervisor.add(child).await
    }

    /// Runs a consumer beside the leader of each partition of its topic, as far as this node holds the partitions. Call
    /// it on all core nodes, since leaders change, and again after each start of a node. An
    /// [application](crate::Application::consumers) does both by itself.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if the consumer runs already.
    pub async fn run_consumer(&self, consumer: ConsumerSpec) -> Result<(), ChildError> {
        self.topics.run_consumer(consumer).await
    }
}

impl TopicAccess for Handle {
    fn node_topics(&self) -> &NodeTopics {
        &self.topics
    }
}
