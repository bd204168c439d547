use std::net::SocketAddr;
use std::sync::Arc;

use tiebeam_durable::{Actors, Durable, DurableActors};
use tiebeam_kv::Kv;
use tiebeam_kv::settings::Settings;
use tiebeam_log::{ExternalTransport, Route};
use tiebeam_net::{AdminConnector, AdminConnectorError, Cookie, Credentials, PartitionCount};
use tiebeam_topics::Topics;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_workflow::Workflows;

use crate::error::ConnectError;
use crate::handle::durable::{partition_routes, workflows};

/// A client for programs that aren't nodes. It has the same interface to keys, settings, topics and workflows as a
/// node. Cheap to clone.
///
/// The client is connected to one node at a time, which forwards its requests. If that node is lost or cut off, the
/// client connects to the next one and repeats pending requests. They still take effect only once, as described at
/// [`Kv`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// # mod tiebeam { pub use {tiebeam_node as config, tiebeam_node::Client}; }
/// use tiebeam::Client;
/// use tiebeam::config::{Cookie, Credentials};
///
/// // Written by `tiebeam ca issue --role admin --name shop`.
/// let credentials = Credentials::load("ca/ca.pem".as_ref(), "ca/shop.pem".as_ref(), "ca/shop.key".as_ref())?;
/// let nodes = vec!["10.0.0.1:4400".parse()?, "10.0.0.2:4400".parse()?];
/// let cluster = Client::new(credentials, Cookie::new("the cluster's cookie")?, nodes)?;
/// cluster.kv().put("greeting", "hello").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    name: Arc<str>,
    kv: Kv,
    workflows: Workflows,
    topics: Topics,
    durable_actors: DurableActors,
}

impl Client {
    /// Makes a client. `nodes` are addresses on which nodes listen for each other. The client connects with its first
    /// request. `credentials` must be an administrator's, so the client has all rights of an administrator.
    ///
    /// Must be called on a tokio runtime. If the cluster has more than 16 partitions of workflows, use
    /// [`Client::connect`]; this client's requests to workflows and durable actors would be refused.
    ///
    /// # Errors
    /// Returns [`AdminConnectorError`].
    pub fn new(credentials: Credentials, cookie: Cookie, nodes: Vec<SocketAddr>) -> Result<Self, AdminConnectorError> {
        let name = Arc::from(&*credentials.identity().name);
        let connector = AdminConnector::new(credentials, cookie, nodes)?;
        Ok(Self::with(name, connector, PartitionCount::DEFAULT))
    }

    /// As [`Client::new`], but connects at once, and learns how many partitions of workflows the cluster has.
    ///
    /// # Errors
    /// Returns [`ConnectError`].
    pub async fn connect(
        credentials: Credentials,
        cookie: Cookie,
        nodes: Vec<SocketAddr>,
    ) -> Result<Self, ConnectError> {
        let name = Arc::from(&*credentials.identity().name);
        let connector = AdminConnector::new(credentials, cookie, nodes)?;

        let peer = connector.peer().await.map_err(|refusal| ConnectError::Refused { reason: refusal.to_string() })?;
        Ok(Self::with(name, connector, PartitionCount::of_peer(peer.agreed().features)))
    }

    fn with(name: Arc<str>, connector: AdminConnector, partitions: PartitionCount) -> Self {
        let connector = Arc::new(connector);
        let transport = ExternalTransport::sharing(Arc::clone(&connector));
        let client = tiebeam_log::Client::new(Arc::new(transport.clone().requiring_durable()));
        let partitioned = transport.clone().requiring_durable().expecting_partitions(partitions);
        let partitioned = tiebeam_log::Client::new(Arc::new(partitioned));

        // The node that forwards a request chooses the replica, since a client doesn't know the layout. 0 is no node's
        // id.
        let replicas = vec![NodeId(0)];
        let meta = Route { group: GroupId::META, replicas: replicas.clone() };
        let program_kv = Kv::new(tiebeam_log::Client::new(Arc::new(transport)), meta.clone());
        // Topics are declared in keys, which cores without topics would store too.
        let kv = Kv::new(client.clone(), meta);

        let routes = partition_routes(partitions.get(), &replicas);
        let workflows = workflows(partitioned.clone(), routes.clone(), kv.clone());
        let durable_actors = DurableActors::new(partitioned, routes);
        let topics = tiebeam_topic_host::topics_of_client(&name, kv, client, connector, partitions.get());
        #[cfg(feature = "schemas")]
        topics.schemas().install(tiebeam_schema_registry::SchemaCache::new(program_kv.clone()));
        Self { name, kv: crate::own_keys::protect(&program_kv), workflows, topics, durable_actors }
    }

    /// Returns the cluster's keys.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Returns the cluster's settings, as they apply to a node with the name in the certificate.
    #[must_use]
    pub fn settings(&self) -> Settings {
        Settings::new(self.kv.clone(), &*self.name)
    }

    /// Returns the cluster's topics.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Returns the durable actors of the type `A`.
    #[must_use]
    pub fn durable<A: Durable>(&self) -> Actors<A> {
        self.durable_actors.of()
    }

    /// Returns the durable actors of all kinds, to inspect them or to call them with JSON.
    #[must_use]
    pub const fn durable_actors(&self) -> &DurableActors {
        &self.durable_actors
    }

    /// Returns the cluster's workflows.
    #[must_use]
    pub const fn workflows(&self) -> &Workflows {
        &self.workflows
    }
}
