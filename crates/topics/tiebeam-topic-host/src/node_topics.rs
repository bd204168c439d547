//! Makes the clients of topics, for a node and for a program outside the cluster.

use std::ops::Deref;
use std::sync::Arc;

use tiebeam_actor::ChildError;
use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_log::{Client, Group};
use tiebeam_net::AdminConnector;
use tiebeam_subsystem::Context;
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::consumer::ConsumerSpec;
use tiebeam_topics::fetch::FetchClient;
use tiebeam_topics::partition::{Partition, TEMPORARY_PREFIX};
use tiebeam_topics::producer::{OpenError, Producer, ProducerConfig};

use crate::catalog::Catalog;
use crate::client_transport::ClientTransport;
use crate::consumers::Consumers;
use crate::coordinator::KvCoordinator;
use crate::flow_metrics::FlowMetrics;
use crate::offline_partitions::OfflineClient;
use crate::transactions::KvTransactions;

/// The approximate number of bytes that a remote reader requests at a time.
const FETCH_BYTES: u32 = 1024 * 1024;

/// The cluster's topics, as code on a node uses them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeTopics {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) kv: Kv,
    pub(crate) consumers: Consumers,
    pub(crate) flows: FlowMetrics,
    catalog: Catalog,
    topics: Topics,
}

/// A node's `Handle`, or a pointer to one. Flows and spills reach their topics through it.
pub trait TopicAccess {
    /// Returns the node's topics.
    #[doc(hidden)]
    fn node_topics(&self) -> &NodeTopics;
}

impl<T: Deref<Target: TopicAccess>> TopicAccess for T {
    fn node_topics(&self) -> &NodeTopics {
        self.deref().node_topics()
    }
}

impl NodeTopics {
    /// Makes the topics of a node.
    #[must_use]
    pub fn new(context: &Context) -> Self {
        let Context { name, cluster, client, kv, layout, .. } = context.clone();
        let transport = Arc::new(cluster.clone());
        let catalog = Catalog::new(kv.clone(), client.clone(), layout, transport.clone());
        let coordinator = Arc::new(KvCoordinator::new(kv.clone(), Arc::new(catalog.clone()), &name));
        let producer = format!("node/{name}");
        let topics = Topics::new(client.clone(), transport, Arc::new(catalog.clone()), coordinator, producer);
        topics.set_transaction_store(Arc::new(KvTransactions(kv.clone())));
        Self { cluster, client, kv, consumers: Consumers::new(), flows: FlowMetrics::default(), catalog, topics }
    }

    /// Returns the topics, which are created, published, read and consumed by name.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Returns the catalog.
    #[must_use]
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Opens the producer `name` of `topic`. Any earlier producer with that name is fenced.
    ///
    /// # Errors
    /// Returns [`OpenError`]. Nothing was changed then.
    pub async fn producer(&self, topic: &str, name: &str, config: ProducerConfig) -> Result<Producer, OpenError> {
        Producer::open_on_node(self.client.clone(), Arc::new(self.catalog.clone()), topic, name, config).await
    }

    /// Returns a client that reads `partition` from any replica.
    #[must_use]
    pub fn reader(&self, partition: &PartitionMeta) -> FetchClient {
        FetchClient::new(Arc::new(self.cluster.clone()), self.client.clone(), partition, FETCH_BYTES)
    }

    /// Returns this node's replica of the first partition of `topic`, if it holds one.
    #[must_use]
    pub fn local_replica(&self, topic: &str) -> Option<Group<Partition>> {
        let held = self.consumers.partitions_where(|name| name == topic);
        held.into_iter().find(|partition| partition.name.partition == 0).map(|partition| partition.group)
    }

    /// Runs a consumer beside the partitions of its topic that this node holds, now or later.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if the consumer runs already.
    pub async fn run_consumer(&self, consumer: ConsumerSpec) -> Result<(), ChildError> {
        self.consumers.add(consumer).await
    }
}

/// Makes the topics of a client called `name`, which isn't a node.
pub fn topics_of_client(
    name: &str,
    kv: Kv,
    client: Client,
    connector: Arc<AdminConnector>,
    workflow_partitions: u32,
) -> Topics {
    // Several programs may use the same certificate at once, so a producer named after it would fence the others.
    let producer = format!("{TEMPORARY_PREFIX}{:016x}", tiebeam_world::random());
    let health = Arc::new(OfflineClient::new(Arc::clone(&connector)));
    let transport = Arc::new(ClientTransport { connector });
    let catalog = Arc::new(Catalog::of_client(kv.clone(), client.clone(), transport.clone(), workflow_partitions));
    let coordinator = Arc::new(KvCoordinator::new(kv.clone(), catalog.clone(), name));
    let topics = Topics::new(client, transport, catalog, coordinator, producer);
    topics.set_health_source(health);
    topics.set_transaction_store(Arc::new(KvTransactions(kv)));
    topics
}
