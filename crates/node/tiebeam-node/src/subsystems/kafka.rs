//! The listener for Kafka's clients, if the node has one.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::Strategy;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_kafka::{
    Access, Advertised, Bound, GroupsConfig, KafkaConfig, Part, ReplicaAdmin, Server, Tls, Withdrawal,
};
use tiebeam_metrics::Scrape;
use tiebeam_rights::Rights;
use tiebeam_subsystem::{
    Availability, Branch, Check, ClientGate, InvalidValue, Section, Subsystem, Subtree, Tree, task,
};
use tiebeam_topic_host::PARTITIONS_MAX;

use super::cluster_events::AuditEvents;
use crate::error::StartError;
use crate::handle::Handle;

/// How long the node may be unable to serve before its clients are sent away, which moves their groups too.
const OUTAGE_GRACE: Duration = Duration::from_secs(1);

/// A Kafka listener requires no sign-in, although it listens beyond loopback or its node distrusts loopback.
const OPEN: ProblemType = ProblemType::warning("kafka_listener_open", "node", Area::Topics);

/// Lets Kafka clients use the cluster's topics.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KafkaSection {
    /// TCP address for Kafka clients, such as `0.0.0.0:9092`. Without it, they can't connect.
    pub listen: String,
    /// The `HOST:PORT` at which Kafka clients reach this node, if it isn't `kafka.listen`.
    pub advertise: String,
    /// Whether a topic is created when a client first asks for it.
    pub create_topics: bool,
    /// Partitions of a new topic if the client names no number, from 1 to 1,000.
    pub partitions: u32,
    /// How long a consumer group of Kafka clients keeps its offsets without members and commits, at least 1,000.
    pub offsets_retention_ms: u64,
    /// How long a consumer with `group.protocol=consumer` may be silent before it loses its partitions, from 1,000 to
    /// 1,800,000.
    pub consumer_session_timeout_ms: u64,
    /// Time between the heartbeats of such a consumer, from 100 to half of the session timeout.
    pub consumer_heartbeat_interval_ms: u64,
    /// Whether the node refuses to start if `kafka.listen` is taken. With `false`, it starts without that address and
    /// logs a warning.
    pub required: bool,
    /// Whether clients need a password or a certificate. `kafka.users` and `kafka.client_ca` imply it. Otherwise
    /// everybody who reaches the address may use all topics that no ACL denies.
    pub require_sign_in: bool,
    /// Users in addition to those stored in the cluster, each as `NAME = "PASSWORD"`. They may do everything that no
    /// ACL denies.
    pub users: BTreeMap<String, String>,
    /// PEM file with the certificate for Kafka clients and its intermediates. It must have the name at which clients
    /// connect. Without it, connections aren't encrypted.
    pub cert: PathBuf,
    /// PEM file with the private key of `kafka.cert`.
    pub key: PathBuf,
    /// PEM file with the authorities whose certificates sign clients in. The common name of a certificate is the user.
    /// This key needs `kafka.cert`.
    pub client_ca: PathBuf,
}

/// Hides the passwords.
impl fmt::Debug for KafkaSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listen, advertise, create_topics, partitions, required, users, cert, key, .. } = self;
        let mut debug = f.debug_struct("KafkaSection");
        debug.field("listen", listen).field("advertise", advertise).field("create_topics", create_topics);
        debug.field("partitions", partitions).field("required", required).field("users", &users.keys());
        debug.field("groups", &self.groups()).field("require_sign_in", &self.require_sign_in);
        debug.field("cert", cert).field("key", key).field("client_ca", &self.client_ca).finish()
    }
}

impl Default for KafkaSection {
    fn default() -> Self {
        Self {
            listen: String::new(),
            advertise: String::new(),
            create_topics: true,
            partitions: 1,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            consumer_session_timeout_ms: 45_000,
            consumer_heartbeat_interval_ms: 5_000,
            required: true,
            require_sign_in: false,
            users: BTreeMap::new(),
            cert: PathBuf::new(),
            key: PathBuf::new(),
            client_ca: PathBuf::new(),
        }
    }
}

impl KafkaSection {
    const fn groups(&self) -> GroupsConfig {
        GroupsConfig {
            offsets_retention: Duration::from_millis(self.offsets_retention_ms),
            session_timeout: Duration::from_millis(self.consumer_session_timeout_ms),
            heartbeat_interval: Duration::from_millis(self.consumer_heartbeat_interval_ms),
        }
    }

    fn check_groups(&self) -> Result<(), InvalidValue> {
        let session_ms = self.consumer_session_timeout_ms;
        for (key, value, min, max) in [
            ("kafka.offsets_retention_ms", self.offsets_retention_ms, 1_000, i64::MAX.cast_unsigned()),
            ("kafka.consumer_session_timeout_ms", session_ms, 1_000, 1_800_000),
            ("kafka.consumer_heartbeat_interval_ms", self.consumer_heartbeat_interval_ms, 100, session_ms / 2),
        ] {
            if !(min..=max).contains(&value) {
                return Err(InvalidValue::new(key, value.to_string(), format!("expected {min} to {max}")));
            }
        }
        Ok(())
    }
}

impl Section for KafkaSection {
    fn check(&self) -> Result<(), InvalidValue> {
        if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            let expected = format!("expected 1 to {PARTITIONS_MAX}");
            return Err(InvalidValue::new("kafka.partitions", self.partitions.to_string(), expected));
        }
        self.check_groups()?;

        if let Err(error) = self.advertise.parse::<Advertised>()
            && !self.advertise.is_empty()
        {
            return Err(InvalidValue::new("kafka.advertise", &self.advertise, error.to_string()));
        }

        for (key, path, other) in [("kafka.cert", &self.cert, &self.key), ("kafka.key", &self.key, &self.cert)] {
            if path.as_os_str().is_empty() && !other.as_os_str().is_empty() {
                return Err(InvalidValue::new(key, "", "a certificate and its key are set together"));
            }
        }
        if !self.client_ca.as_os_str().is_empty() && self.cert.as_os_str().is_empty() {
            let path = self.client_ca.display().to_string();
            return Err(InvalidValue::new("kafka.client_ca", path, "certificates of clients need kafka.cert"));
        }
        Ok(())
    }
}

/// An address for Kafka's clients that is bound, and not served yet.
pub(crate) struct KafkaListener {
    bound: Bound,
    config: KafkaConfig,
    requires_sign_in: bool,
}

impl KafkaListener {
    /// Binds the configured address. Returns `None` if there is no address, or if it can't be bound and isn't required.
    pub(crate) async fn bind(section: &KafkaSection, cluster: &str) -> Result<Option<Self>, StartError> {
        let Ok(listen) = section.listen.parse::<SocketAddr>() else { return Ok(None) };

        let has_certificate = !section.cert.as_os_str().is_empty();
        let client_ca = Some(section.client_ca.as_path()).filter(|path| !path.as_os_str().is_empty());
        let load_tls = || Tls::load_with_client_authorities(&section.cert, &section.key, client_ca);
        let requires_sign_in = section.require_sign_in || client_ca.is_some() || !section.users.is_empty();
        let config = KafkaConfig {
            cluster: cluster.to_owned(),
            advertised: section.advertise.parse().ok(),
            create_topics: section.create_topics,
            partitions: section.partitions,
            groups: section.groups(),
            users: section.users.clone(),
            tls: has_certificate.then(load_tls).transpose()?,
        };

        match Bound::bind(listen).await {
            Ok(bound) => Ok(Some(Self { bound, config, requires_sign_in })),
            Err(error) if section.required => Err(error.into()),
            Err(error) => {
                let why = error.source.to_string();
                tracing::warn!(
                    address = %listen, why,
                    "Kafka's clients can't connect to this node; hint: set kafka.listen"
                );
                Ok(None)
            }
        }
    }
}

/// The subsystem that serves the cluster's topics to Kafka's clients.
pub(crate) struct Kafka {
    server: Server,
    /// Empty once the tree has them. They own the socket.
    parts: Vec<Part>,
    availability: Availability,
    client_gate: ClientGate,
    /// None if clients must sign in.
    open: Option<OpenListener>,
}

/// A listener that serves clients that don't sign in.
#[derive(Clone)]
struct OpenListener {
    node: String,
    address: SocketAddr,
    rights: Rights,
}

impl OpenListener {
    fn problems(&self) -> Vec<ClusterProblem> {
        let Self { node, address, rights } = self;
        if address.ip().to_canonical().is_loopback() && rights.trusts_local() {
            return Vec::new();
        }
        let what = format!("{node} serves Kafka's clients at {address} without a sign-in");
        vec![OPEN.of(node.as_str(), what, "give the clients users, and set kafka.require_sign_in = true")]
    }
}

impl Kafka {
    pub(crate) fn new(listener: KafkaListener, handle: &Handle, audit: Arc<AuditEvents>) -> Self {
        let KafkaListener { bound, config, requires_sign_in } = listener;
        let topics = handle.topics().clone();
        let kv = handle.context.kv.clone();
        let cluster = handle.cluster().clone();
        let access = Access { rights: handle.rights.clone(), audit, requires_sign_in };
        let (server, parts) = bound.into_parts(topics, kv, cluster, config, access);
        let open = (!requires_sign_in).then(|| OpenListener {
            node: handle.context.name.to_string(),
            address: server.address(),
            rights: handle.rights.clone(),
        });
        let availability = handle.context.availability.clone();
        Self { server, parts, availability, client_gate: handle.context.client_gate.clone(), open }
    }

    pub(crate) fn set_replica_admin(&self, admin: Arc<dyn ReplicaAdmin>) {
        self.server.set_replica_admin(admin);
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.server.address()
    }
}

impl Subsystem for Kafka {
    fn supervise(&mut self, tree: &Tree) {
        // The groups and the socket outlive these processes. Only a restart of the listener closes connections.
        let kafka = Subtree::new("kafka", Strategy::OneForOne);
        for (name, run) in self.parts.drain(..) {
            // Clients that connect to a closed node wait for their first answer, and try again after their timeout.
            let gate = self.client_gate.clone();
            kafka.child(task(name, move || {
                let gate = gate.clone();
                let part = run();
                async move {
                    gate.opened().await;
                    part.await;
                }
            }));
        }
        let availability = self.availability.clone();
        let withdrawal = self.server.withdrawal();
        kafka.child(task("outages", move || withdraw_during_outages(availability.clone(), withdrawal.clone())));
        tree.branch(Branch::Messaging).subtree(&kafka);
    }

    fn finish_answers(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.server.finish_answers())
    }

    fn checks(&self) -> Vec<Check> {
        let Some(open) = self.open.clone() else { return Vec::new() };
        vec![Check::of_node("Kafka's listener", &[OPEN], move || ready(Ok(open.problems())))]
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.server.measure(scrape);
    }
}

/// Never returns.
async fn withdraw_during_outages(availability: Availability, withdrawal: Withdrawal) {
    loop {
        availability.until_able().await;
        withdrawal.end();
        availability.until_unable_for(OUTAGE_GRACE).await;
        withdrawal.begin().await;
    }
}
