//! Accepts the connections of Kafka's clients.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::Kv;
use tiebeam_listener::{ConnectionLimit, Slot};
use tiebeam_metrics::Scrape;
use tiebeam_rights::{RecentAudit, Rights};
use tiebeam_topics::Topics;
use tiebeam_topics::kafka::ReplicaAdmin;
use tiebeam_world::TaskGuard;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::broker::Broker;
use crate::brokers::Advertised;
use crate::config::{Access, KafkaConfig};
use crate::connection;
use crate::groups::{announce, expire_groups, maintain_groups};
use crate::staging::end_abandoned;
use crate::withdrawal::Withdrawal;

/// The most connections of Kafka's clients at once. One more is closed at once.
pub const CONNECTIONS_MAX: usize = 1_000;

/// How long a listener that stops waits for the answers that it has begun.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The address can't be used.
#[derive(Debug, thiserror::Error)]
#[error("address {address} for Kafka's clients can't be used")]
pub struct ListenError {
    /// The address that the listener tried to bind.
    pub address: SocketAddr,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

/// A bound address that isn't served yet. Clients that connect have to wait.
#[derive(Debug)]
pub struct Bound {
    listener: TcpListener,
    address: SocketAddr,
}

/// The listener of a node. Dropping it stops it; connections end.
pub struct Server {
    address: SocketAddr,
    broker: Arc<Broker>,
    connections: Arc<ConnectionLimit>,
    tasks: Vec<TaskGuard>,
}

/// A part of a [`Server`] that runs in the background: its name, and a function that runs it. The future never ends; it
/// may be dropped, and the function called again.
pub type Part = (&'static str, Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>);

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Bound {
    /// Binds `address`; port 0 selects a free port.
    ///
    /// # Errors
    /// [`ListenError`] if the address is in use or doesn't belong to this machine.
    pub async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        let error = |source| ListenError { address, source };
        let listener = TcpListener::bind(address).await.map_err(error)?;
        let address = listener.local_addr().map_err(error)?;
        Ok(Self { listener, address })
    }

    /// Starts to serve `topics`. Stores transactions and the metadata of offsets in `kv`, and registers this node as a
    /// broker in `cluster`.
    #[must_use]
    pub fn serve(self, topics: Topics, kv: Kv, cluster: Cluster, config: KafkaConfig) -> Server {
        let rights = Rights::new(kv.clone(), cluster.clone());
        let access =
            Access { rights: rights.clone(), audit: Arc::new(RecentAudit::default()), requires_sign_in: false };
        let (server, mut parts) = self.into_parts(topics, kv, cluster, config, access);
        rights.set_trusts_local(true);
        parts.push(("rights", Box::new(move || rights.clone().follow())));
        let tasks = parts.into_iter().map(|(_, run)| tiebeam_world::spawn("kafka.server", run()).into_guard());
        Server { tasks: tasks.collect(), ..server }
    }

    /// As [`Bound::serve`], but leaves it to the caller to run the parts. The port is free when they are dropped.
    #[must_use]
    pub fn into_parts(
        self,
        topics: Topics,
        kv: Kv,
        cluster: Cluster,
        config: KafkaConfig,
        access: Access,
    ) -> (Server, Vec<Part>) {
        let Self { listener, address } = self;
        let advertised = config.advertised.clone().unwrap_or_else(|| reachable(address, &cluster));
        tracing::info!(%address, %advertised, "Kafka's clients can connect");

        let broker = Arc::new(Broker::new(topics, kv, cluster, advertised, config, access));
        let listener = Arc::new(listener);
        let connections = Arc::new(ConnectionLimit::without_eviction(CONNECTIONS_MAX));
        let limit = Arc::clone(&connections);

        let mut parts = vec![
            part("sessions", &broker, |broker| broker.coordinator.clone().expire_members()),
            part("groups", &broker, maintain_groups),
            part("expiry", &broker, expire_groups),
            part("members", &broker, |broker| announce(broker.topics.clone(), broker.coordinator.clone())),
            part("transactions", &broker, end_abandoned),
            part("brokers", &broker, |broker| async move { broker.brokers.remember_others().await }),
            part("listener", &broker, move |broker| accept(Arc::clone(&listener), broker, Arc::clone(&limit))),
        ];
        if let Some(tls) = broker.config.tls.clone() {
            parts.push(("certificates", Box::new(move || tls.clone().reload().boxed())));
        }

        (Server { address, broker, connections, tasks: Vec::new() }, parts)
    }
}

fn part<F>(name: &'static str, broker: &Arc<Broker>, run: impl Fn(Arc<Broker>) -> F + Send + Sync + 'static) -> Part
where
    F: Future<Output = ()> + Send + 'static,
{
    let broker = Arc::clone(broker);
    (name, Box::new(move || run(Arc::clone(&broker)).boxed()))
}

/// Returns the address for clients. A listener on all addresses uses the one at which other nodes reach this node.
fn reachable(address: SocketAddr, cluster: &Cluster) -> Advertised {
    let host = if address.ip().is_unspecified() {
        cluster.address_of(cluster.node()).map_or_else(|| address.ip(), |node| node.ip())
    } else {
        address.ip()
    };
    Advertised { host: host.to_string(), port: address.port() }
}

impl Server {
    /// Returns the address on which the server listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets clients add partitions, and see and change where replicas are. Only the first call has an effect.
    pub fn set_replica_admin(&self, admin: Arc<dyn ReplicaAdmin>) {
        self.broker.replica_admin.get_or_init(|| admin);
    }

    /// Returns the handle by which the node sends the clients elsewhere while it can't serve.
    #[must_use]
    pub fn withdrawal(&self) -> Withdrawal {
        Withdrawal(Arc::clone(&self.broker))
    }

    /// Reads no further request, and waits up to 5 s until those that were read are answered. A connection whose client
    /// only waits for records or for its group is closed at once.
    pub async fn finish_answers(&self) {
        tracing::debug!("Kafka's listener stops, and finishes the answers that it has begun");
        let is_stopping = &self.broker.is_stopping;
        is_stopping.send_replace(true);
        self.broker.brokers.withdraw();
        if tiebeam_world::timeout(DRAIN_TIME_MAX, is_stopping.closed()).await.is_err() {
            tracing::warn!(waited = ?DRAIN_TIME_MAX, "Kafka requests are still unanswered; stopping without them");
        }
    }

    /// Finishes the begun answers, stops, and waits until its port is free.
    pub async fn stop(self) {
        self.finish_answers().await;
        for task in self.tasks {
            task.stop().await;
        }
    }

    /// Writes the metrics of the listener.
    pub fn measure(&self, scrape: &mut Scrape) {
        let connections = self.connections.count();
        scrape.gauge("tiebeam_kafka_connections", "Open connections of Kafka clients.", connections);
        let groups = self.broker.coordinator.list(|_| ()).len();
        let help = "Consumer groups with members that this node coordinates.";
        scrape.gauge("tiebeam_kafka_groups", help, groups);
        let memory = self.broker.request_memory.used() + self.broker.fetch_memory.used();
        scrape.gauge("tiebeam_kafka_memory_bytes", "Memory that requests of Kafka clients take.", memory);
        self.broker.counters.measure(scrape);
    }
}

/// Accepts connections and never returns. Dropping the future closes open connections.
async fn accept(listener: Arc<TcpListener>, broker: Arc<Broker>, connections: Arc<ConnectionLimit>) {
    let (_open, closed) = watch::channel(());
    loop {
        let (stream, from) = tiebeam_listener::accept(&listener, "Kafka's clients", || ()).await;
        match connections.admit(()) {
            Some(slot) => serve(stream, from, Arc::clone(&broker), slot, closed.clone()),
            None => {
                broker.counters.count_refused_connection();
                tracing::warn!(%from, max = CONNECTIONS_MAX, "connection of a Kafka client closed: there are too many");
            }
        }
    }
}

fn serve(stream: TcpStream, from: SocketAddr, broker: Arc<Broker>, slot: Slot, mut closed: watch::Receiver<()>) {
    // Answers are written whole, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    let mut disconnects = broker.disconnects.subscribe();
    let serving = async move {
        let _slot = slot;
        tokio::select! {
            () = connection::serve(stream, from, broker) => {}
            _ = closed.changed() => tracing::debug!(%from, "closing a Kafka connection: the listener has ended"),
            _ = disconnects.changed() => tracing::debug!(%from, "closing a Kafka connection: the broker has withdrawn"),
        }
    };

    let span = tracing::debug_span!("connection", address = %from);
    drop(tiebeam_world::spawn("kafka.connection", serving.instrument(span)));
}
