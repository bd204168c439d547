//! What the feature `durable` adds to a handle.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::ChildError;
use tiebeam_durable::{Actors, Durable, DurableActors, Follow};
use tiebeam_durable_host::token::{self, ActorToken};
use tiebeam_event_store::Events;
use tiebeam_kv::Kv;
use tiebeam_log::{Client, Route};
use tiebeam_subsystem::Context;
use tiebeam_topic_host::{Catalog, NodeTopics, TopicAccess};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::consumer::ConsumerSpec;
use tiebeam_topics::fetch::FetchClient;
use tiebeam_topics::producer::{OpenError, Producer, ProducerConfig};
use tiebeam_wire::NodeId;
use tiebeam_workflow::Workflows;
use tiebeam_workflow::binding::BindingSource;

use super::Handle;

/// How long a request to a workflow is retried before it fails. A failover takes less time.
const WORKFLOW_TIMEOUT: Duration = Duration::from_secs(30);

/// The clients of topics, events, workflows and durable actors.
#[derive(Clone, Debug)]
pub(crate) struct DurableClients {
    pub(crate) topics: NodeTopics,
    pub(super) workflows: Workflows,
    durable_actors: DurableActors,
    events: Events,
}

impl DurableClients {
    pub(super) fn new(context: &Context) -> Self {
        let topics = NodeTopics::new(context);
        #[cfg(feature = "schemas")]
        topics.topics().schemas().install(tiebeam_schema_registry::SchemaCache::new(context.kv.clone()));
        // The client finds the replicas through the layout.
        let routes = partition_routes(tiebeam_cluster::workflow_partitions(&context.cluster), &[]);
        let workflows = workflows(context.client.clone(), routes.clone(), context.kv.clone());
        Self {
            workflows: workflows.with_cluster(context.cluster.clone()),
            durable_actors: DurableActors::new(context.client.clone(), routes),
            events: Events::new(context, topics.topics().clone()),
            topics,
        }
    }
}

// The module has the same condition, but the pages of `tiebeam` show only one that is written here.
#[cfg(feature = "durable")]
impl Handle {
    /// Returns the durable actors of the type `A`. This node needn't run their code.
    #[must_use]
    pub fn durable<A: Durable>(&self) -> Actors<A> {
        self.durable.durable_actors.of()
    }

    /// Begins a token with which a browser reaches the actor of the type `A` with `key` at the ingress. The actor's methods
    /// learn `caller`, so pass the name of a user that the application has signed in.
    pub fn actor_token<A: Durable>(&self, key: impl Into<String>, caller: impl Into<String>) -> ActorToken {
        token::of_type::<A>(self.rights.clone(), key.into(), caller.into())
    }

    /// Follows the events of the type `E` and the notices that the workflow instance `id` emits.
    pub fn follow_workflow<E>(&self, id: impl Into<String>) -> Follow<E> {
        tiebeam_durable::follow_workflow(&self.durable.durable_actors, &self.durable.workflows, id.into())
    }

    /// Returns the durable actors of all kinds, to inspect them or to call them with JSON.
    #[must_use]
    pub const fn durable_actors(&self) -> &DurableActors {
        &self.durable.durable_actors
    }

    /// Returns the events of the cluster and of its programs.
    #[must_use]
    pub const fn events(&self) -> &Events {
        &self.durable.events
    }

    /// Returns the cluster's topics, which are created, published, read and consumed by name.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        self.durable.topics.topics()
    }

    /// Returns the catalog of topics, which has the partitions of each topic and the nodes that hold them.
    #[must_use]
    #[doc(hidden)]
    pub const fn catalog(&self) -> &Catalog {
        self.durable.topics.catalog()
    }

    /// Returns the cluster's workflows.
    #[must_use]
    pub const fn workflows(&self) -> &Workflows {
        &self.durable.workflows
    }

    /// Opens the producer `name` of `topic`. Any earlier producer with that name is fenced.
    ///
    /// # Errors
    /// Returns [`OpenError`]. Nothing was changed then.
    pub async fn producer(&self, topic: &str, name: &str, config: ProducerConfig) -> Result<Producer, OpenError> {
        self.durable.topics.producer(topic, name, config).await
    }

    /// Returns a client that reads `partition` from any replica.
    #[must_use]
    #[doc(hidden)]
    pub fn reader(&self, partition: &PartitionMeta) -> FetchClient {
        self.durable.topics.reader(partition)
    }

    /// Runs a consumer beside the leader of each partition of its topic, as far as this node holds the partitions. Call
    /// it on all core nodes, since leaders change, and again after each start of a node. An
    /// [application](crate::Application::consumers) does both by itself.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if the consumer runs already.
    pub async fn run_consumer(&self, consumer: ConsumerSpec) -> Result<(), ChildError> {
        self.durable.topics.run_consumer(consumer).await
    }
}

impl TopicAccess for Handle {
    fn node_topics(&self) -> &NodeTopics {
        &self.durable.topics
    }
}

/// Makes a client of the cluster's workflows.
pub(crate) fn workflows(client: Client, routes: Vec<Route>, kv: Kv) -> Workflows {
    Workflows::new(client, routes, WORKFLOW_TIMEOUT).with_bindings(bindings(kv))
}

/// Returns the routes of the `count` partitions that workflows and durable actors share. A client asks `replicas`
/// unless it knows the current ones.
pub(crate) fn partition_routes(count: u32, replicas: &[NodeId]) -> Vec<Route> {
    let route = |partition| Route { group: tiebeam_layout::workflow_group(partition), replicas: replicas.to_vec() };
    (0..count).map(route).collect()
}

#[cfg(feature = "node")]
fn bindings(kv: Kv) -> Arc<dyn BindingSource> {
    Arc::new(tiebeam_bindings::BindingStore::new(kv))
}

#[cfg(not(feature = "node"))]
fn bindings(_: Kv) -> Arc<dyn BindingSource> {
    Arc::new(crate::missing_bindings::MissingBindings)
}
