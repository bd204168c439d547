//! A node's configuration: one TOML file, whose keys `TIEBEAM_SECTION_KEY` variables override. All keys are checked
//! before anything starts.
//!
//! The [`Default`] of each section has the values that apply when the file doesn't have these keys. An empty text, path
//! or list means that there is no value.
//!
//! `make reference` generates `docs/reference/configuration.md` from the sections. So write their doc comments for
//! users, and leave out the defaults, which it takes from the code.

mod check;
mod environment;
mod error;
mod features;
mod known_keys;
#[cfg(feature = "node")]
pub(crate) mod listener;
mod loader;
mod node_section;
mod otlp;
mod read;
mod storage_section;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tiebeam_admin::{AccessRuleError, AccessRules};
#[cfg(feature = "node")]
pub use tiebeam_agent::ServicesSection;
#[cfg(feature = "node")]
pub use tiebeam_backup::BackupSection;
use tiebeam_cluster::quorum::SplitStrategy;
use tiebeam_cluster::services::WhenCutOff;
use tiebeam_cluster::{EdgeTopology, Seed};
#[cfg(feature = "node")]
pub use tiebeam_model_host::ModelsSection;
use tiebeam_net::{Cookie, CookieTooShort, DenyList, DenyListEntry, Identity, PartitionCount};
use tiebeam_resources::Thresholds;
use tiebeam_subsystem::Section;
pub use tiebeam_telemetry::MetricsSection;
#[cfg(feature = "durable")]
pub use tiebeam_topic_host::TopicsSection;
use tiebeam_wire::{NodeId, Role};
#[cfg(feature = "durable")]
pub use tiebeam_workflow_host::TasksSection;

pub use self::check::NAME_BYTES_MAX;
#[cfg(feature = "node")]
pub(crate) use self::environment::HOSTED_VARIABLE;
pub use self::error::ConfigError;
pub(crate) use self::loader::{ConfigLoader, ProgramKeys};
pub use self::node_section::NodeSection;
pub use self::otlp::{OtlpHeadersSection, TracesSection};
pub(crate) use self::read::ConfigSource;
pub use self::storage_section::StorageSection;
use crate::error::ReloadError;
#[cfg(feature = "node")]
pub use crate::subsystems::KafkaSection;
use crate::tasks::BackgroundSection;
use crate::telemetry::section::LogSection;

/// All sections of the file. Users can't name this type, so it can get new ones.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// `[node]`
    pub node: NodeSection,
    /// `[listen]`
    pub listen: ListenSection,
    /// `[tls]`
    pub tls: TlsSection,
    /// `[https]`
    pub https: HttpsSection,
    /// `[cluster]`
    pub cluster: ClusterSection,
    /// `[join]`
    pub join: JoinSection,
    /// `[topics]`
    #[cfg(feature = "durable")]
    pub topics: TopicsSection,
    /// `[kafka]`
    #[cfg(feature = "node")]
    pub kafka: KafkaSection,
    /// `[backup]`
    #[cfg(feature = "node")]
    pub backup: BackupSection,
    /// `[access]`
    pub access: AccessSection,
    /// `[tasks]`
    #[cfg(feature = "durable")]
    pub tasks: TasksSection,
    /// `[services]`
    #[cfg(feature = "node")]
    pub services: ServicesSection,
    /// `[models]`
    #[cfg(feature = "node")]
    pub models: ModelsSection,
    /// `[resources]`
    pub resources: Thresholds,
    /// `[chaos]`
    pub chaos: ChaosSection,
    /// `[metrics]`
    pub metrics: MetricsSection,
    /// `[traces]`
    pub traces: TracesSection,
    /// `[otlp_headers]`
    pub otlp_headers: OtlpHeadersSection,
    /// `[log]`
    pub log: LogSection,
    /// `[background]`
    pub background: BackgroundSection,
    /// `[storage]`
    pub storage: StorageSection,
    /// The settings of the application `NAME` in a program of your own. Each application defines its own keys. An
    /// application without a section runs only if the program adds it with `NodeBuilder::app`.
    pub apps: BTreeMap<String, toml::Table>,
}

/// Hides the settings of applications, which may be secret.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Config");
        debug.field("node", &self.node).field("listen", &self.listen).field("tls", &self.tls);
        debug.field("https", &self.https).field("cluster", &self.cluster).field("join", &self.join);
        debug.field("access", &self.access).field("chaos", &self.chaos).field("resources", &self.resources);
        debug.field("metrics", &self.metrics).field("traces", &self.traces).field("otlp_headers", &self.otlp_headers);
        debug.field("log", &self.log).field("background", &self.background).field("storage", &self.storage);
        #[cfg(feature = "durable")]
        debug.field("topics", &self.topics).field("tasks", &self.tasks);
        #[cfg(feature = "node")]
        {
            debug.field("kafka", &self.kafka).field("backup", &self.backup);
            debug.field("services", &self.services).field("models", &self.models);
        }
        debug.field("apps", &self.apps.keys()).finish()
    }
}

/// The addresses on which the node listens. An address is `HOST:PORT`, where `HOST` is a name, an IPv4 address, or an
/// IPv6 address in brackets. An address without a port gets the default port.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenSection {
    /// UDP address for other nodes and for administrators.
    pub quic: SocketAddr,
    /// The `HOST:PORT` at which other nodes reach this node, for example behind a port mapping. A name is resolved when
    /// the node starts. Without this key, the address is detected.
    pub advertise: String,
    /// Size of the socket's receive buffer and of its send buffer, from 65,536 to 1 GiB. Linux limits them to
    /// `net.core.rmem_max` and `net.core.wmem_max`. With smaller buffers, the node logs a warning and may lose packets
    /// under load.
    pub buffer_bytes: usize,
    /// TCP address for the dashboard, the HTTP API and `/metrics`.
    pub http: SocketAddr,
    /// Further DNS names by which browsers on this machine may open `listen.http`. Names without a dot, the machine's
    /// name and the node's name always work. Other names are refused, because the request may come from another site's
    /// page.
    pub http_names: Vec<String>,
}

impl Default for ListenSection {
    fn default() -> Self {
        let quic = (Ipv4Addr::UNSPECIFIED, 4400).into();
        let http = (Ipv4Addr::LOCALHOST, 4000).into();
        Self { quic, advertise: String::new(), buffer_bytes: 8 * 1024 * 1024, http, http_names: Vec::new() }
    }
}

/// The PEM files with which the node proves its identity to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsSection {
    /// File with the certificates of 1 to 8 trusted authorities. Required.
    pub ca: PathBuf,
    /// File with the node's certificate, followed by up to 4 intermediate certificates. Required.
    pub cert: PathBuf,
    /// File with the node's private key, without a passphrase. Required.
    pub key: PathBuf,
}

/// Encryption and trust at the HTTP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HttpsSection {
    /// Whether `listen.http` serves HTTPS.
    pub enabled: bool,
    /// PEM file with the certificate for HTTPS and its intermediates. Without it, the node uses `tls.cert`.
    pub cert: PathBuf,
    /// PEM file with the private key of `https.cert`, without a passphrase.
    pub key: PathBuf,
    /// Whether requests from this machine have all rights without a token. This also applies without `https.enabled`.
    pub trust_local: bool,
}

impl Default for HttpsSection {
    fn default() -> Self {
        Self { enabled: false, cert: PathBuf::new(), key: PathBuf::new(), trust_local: true }
    }
}

impl HttpsSection {
    pub(crate) fn uses_node_certificate(&self) -> bool {
        self.cert.as_os_str().is_empty()
    }
}

/// The cluster to which the node belongs. The name, the cookie and the revocations must be the same on every node. A
/// node that joins by token receives the whole section.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(unnameable_types, reason = "programs know the frozen copy, so this one can get new keys")]
pub struct ClusterSection {
    /// Name of the cluster, as in the certificates: up to 16 lower-case letters, digits or hyphens. Required.
    pub name: String,
    /// A secret that all nodes share, of at least 16 bytes. Required.
    pub cookie: String,
    /// The previous cookie, which stays accepted while the nodes change to a new one.
    pub cookie_previous: String,
    /// Ids of nodes that are refused, whatever certificate they have. At most 10,000 together with
    /// `cluster.revoked_serials`.
    pub revoked_nodes: Vec<u64>,
    /// Serial numbers of refused certificates, in hexadecimal as `openssl x509 -serial` prints them.
    pub revoked_serials: Vec<String>,
    /// The 1 to 9 cores that found the cluster, each as `ID = "HOST:PORT"`. The founders need this key. Other nodes
    /// need it or `cluster.seeds`.
    ///
    /// An odd number of cores is best. A name is resolved again when its node can't be reached.
    ///
    /// After the founding, these addresses only help nodes to find the cluster. Change the cores with
    /// `tiebeam cluster add`, `remove` and `replace`. A core that isn't listed starts as a spare.
    pub cores: BTreeMap<String, String>,
    /// Up to 64 members through which the node finds the others, each as `"HOST:PORT"` or `"file:PATH"`.
    pub seeds: Vec<String>,
    /// Which side of a network split continues. With `majority`, it is the side that reaches a majority of the cores.
    /// With `none`, no side stops.
    pub split: String,
    /// The default behaviour of services while their node is cut off. With `serve`, they continue with the data that
    /// they have. With `stop`, services that a supervisor can restart are stopped until the node is back.
    pub cut_off: String,
    /// The nodes to which an edge connects. With `cores`, it connects to other edges only on demand. `all` suits small
    /// clusters whose edges all communicate.
    pub edges: String,
    /// Whether two nodes that can't reach each other communicate through a core. With `false`, this node neither uses a
    /// relay nor is one.
    pub relay: bool,
    /// How long the singletons and virtual actors of a failed node take to start elsewhere, from 500 to 60,000. It is
    /// the duration of the leases that keep them from running twice.
    pub lease_ms: u64,
    /// How long a connection may be silent before it counts as lost, from 500 to 60,000. Increase it for nodes or
    /// networks with pauses. Decrease it to detect failed nodes sooner.
    pub idle_timeout_ms: u64,
    /// How long a core may be down before a spare replaces it permanently, or the other cores take over its replicas.
    /// At most a week. With 0, cores are only replaced manually.
    pub replace_after_ms: u64,
    /// The number of partitions of workflows and durable actors: 16, 32, 64, 128 or 256. Each can keep about one
    /// processor busy. It must be the same on every node, and can't change after the cluster's first start.
    pub workflow_partitions: u32,
}

impl Default for ClusterSection {
    fn default() -> Self {
        Self {
            name: String::new(),
            cookie: String::new(),
            cookie_previous: String::new(),
            revoked_nodes: Vec::new(),
            revoked_serials: Vec::new(),
            cores: BTreeMap::new(),
            seeds: Vec::new(),
            split: "majority".to_owned(),
            cut_off: "serve".to_owned(),
            edges: "cores".to_owned(),
            relay: true,
            lease_ms: 4_000,
            idle_timeout_ms: 3_000,
            replace_after_ms: 600_000,
            workflow_partitions: 16,
        }
    }
}

impl ClusterSection {
    /// Returns the section for another node, which finds the cluster through `seeds`.
    pub(crate) fn for_other_node(&self, seeds: Vec<String>) -> toml::Table {
        let mut section = toml::Table::try_from(Self { seeds, ..self.clone() }).expect("it was read from TOML");
        // That node may have an older program, which refuses the key.
        if self.workflow_partitions == PartitionCount::DEFAULT.get() {
            section.remove("workflow_partitions");
        }
        section
    }
}

/// Hides the cookies.
impl fmt::Debug for ClusterSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden = |cookie: &str| if cookie.is_empty() { "" } else { "(secret)" };
        f.debug_struct("ClusterSection")
            .field("name", &self.name)
            .field("cookie", &hidden(&self.cookie))
            .field("cookie_previous", &hidden(&self.cookie_previous))
            .field("revoked_nodes", &self.revoked_nodes)
            .field("revoked_serials", &self.revoked_serials)
            .field("cores", &self.cores)
            .field("seeds", &self.seeds)
            .field("split", &self.split)
            .field("cut_off", &self.cut_off)
            .field("edges", &self.edges)
            .field("relay", &self.relay)
            .field("lease_ms", &self.lease_ms)
            .field("idle_timeout_ms", &self.idle_timeout_ms)
            .field("replace_after_ms", &self.replace_after_ms)
            .field("workflow_partitions", &self.workflow_partitions)
            .finish()
    }
}

/// Lets new nodes join by token. Only a core that has the key of the certificate authority takes this section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinSection {
    /// Directory of the certificate authority, as `tiebeam ca init` writes it. With it, this core admits nodes by token
    /// and renews certificates.
    pub authority: PathBuf,
    /// UDP address for joining nodes.
    pub listen: SocketAddr,
    /// Lifetime of the certificates that this node issues, from 24 to 168. Nodes renew a certificate after two thirds
    /// of its lifetime.
    pub certificate_hours: u32,
}

impl Default for JoinSection {
    fn default() -> Self {
        Self { authority: PathBuf::new(), listen: (Ipv4Addr::UNSPECIFIED, 4401).into(), certificate_hours: 168 }
    }
}

/// Who may use the HTTP address from other machines.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessSection {
    /// Up to 1,000 tokens, as `tiebeam access token` prints them: `NAME = "ROLE:HASH"` or
    /// `NAME = "ROLE:HASH:SIGNING_KEY"`. Unlike the tokens of stored users, these work while the cluster has no
    /// majority.
    pub tokens: BTreeMap<String, String>,
    /// Up to 1,000 networks that may send requests, such as `10.0.0.0/8`. An empty list allows all. This machine is
    /// always allowed.
    pub networks: Vec<String>,
    /// How many requests each remote address may send in a minute. 0 means no limit. Further requests get status 429
    /// and `Retry-After`. Under a limit, responses have the headers `X-RateLimit-Limit`, `X-RateLimit-Remaining` and
    /// `X-RateLimit-Reset`.
    pub requests_per_minute: u32,
}

/// Hides the hashes of tokens.
impl fmt::Debug for AccessSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tokens, networks, requests_per_minute } = self;
        let mut debug = f.debug_struct("AccessSection");
        debug.field("tokens", &tokens.keys()).field("networks", networks);
        debug.field("requests_per_minute", requests_per_minute).finish()
    }
}

/// Chaos mode, which injects faults into the running cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChaosSection {
    /// Whether `tiebeam chaos start` may kill actors and connections of this node.
    pub allowed: bool,
}

impl Config {
    /// Returns the sections that belong to subsystems.
    fn sections(&self) -> Vec<&dyn Section> {
        let sections: &[&dyn Section] = &[
            #[cfg(feature = "durable")]
            &self.topics,
            #[cfg(feature = "node")]
            &self.kafka,
            #[cfg(feature = "durable")]
            &self.tasks,
            #[cfg(feature = "node")]
            &self.backup,
            #[cfg(feature = "node")]
            &self.services,
            #[cfg(feature = "node")]
            &self.models,
            &self.metrics,
        ];
        sections.to_vec()
    }

    /// Returns whether the node runs the instances of deployments, and loads models.
    #[cfg(feature = "node")]
    pub(crate) fn runs_instances(&self) -> bool {
        (self.role() == Role::Edge || self.services.on_core) && !self.is_hosted()
    }

    /// Returns whether another node runs this one as the instance of a deployment.
    pub(crate) fn is_hosted(&self) -> bool {
        tiebeam_net::hosted::host_of(self.id(), &self.node.name).is_some()
    }

    /// Returns who may use the HTTP address from other machines.
    pub(crate) fn access_rules(&self) -> Result<AccessRules, AccessRuleError> {
        let AccessSection { tokens, networks, requests_per_minute } = &self.access;
        AccessRules::new(tokens, networks, *requests_per_minute)
    }

    /// Returns the address for Kafka's clients; none if they can't connect.
    #[must_use]
    #[cfg(feature = "node")]
    pub fn kafka_listen(&self) -> Option<SocketAddr> {
        self.kafka.listen.parse().ok()
    }

    /// Returns whether a running node can change to `other` without a restart.
    pub(crate) fn can_reload_as(&self, other: &Self) -> bool {
        let mut changed = self.clone();
        changed.adopt_reloadable(other);
        changed == *other
    }

    /// Takes over the values that a running node can change.
    pub(crate) fn adopt_reloadable(&mut self, other: &Self) {
        self.tls = other.tls.clone();
        if self.https.enabled == other.https.enabled {
            self.https = other.https.clone();
        }
        #[cfg(feature = "node")]
        if self.services.listen_https == other.services.listen_https {
            self.services.https_certs.clone_from(&other.services.https_certs);
            self.services.https_keys.clone_from(&other.services.https_keys);
        }
        self.https.trust_local = other.https.trust_local;
        self.access = other.access.clone();
        let cluster = &mut self.cluster;
        let new = &other.cluster;
        cluster.cookie.clone_from(&new.cookie);
        cluster.cookie_previous.clone_from(&new.cookie_previous);
        cluster.revoked_nodes.clone_from(&new.revoked_nodes);
        cluster.revoked_serials.clone_from(&new.revoked_serials);
    }

    /// Returns the node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        NodeId(self.node.id)
    }

    /// Returns the node's role.
    #[must_use]
    pub fn role(&self) -> Role {
        if self.node.role == "core" { Role::Core } else { Role::Edge }
    }

    /// Returns the identity that the node's certificate must have.
    pub(crate) fn identity(&self) -> Identity {
        let name = self.node.name.clone();
        let cluster = self.cluster.name.clone();
        Identity { node: self.id(), name, role: self.role(), cluster }
    }

    /// Returns the cluster's cookie, and the previous one if nodes may still use it.
    pub(crate) fn cookies(&self) -> Result<(Cookie, Option<Cookie>), CookieTooShort> {
        let previous = Some(&self.cluster.cookie_previous).filter(|cookie| !cookie.is_empty());
        let previous = previous.map(|cookie| Cookie::new(cookie.as_bytes())).transpose()?;
        Ok((Cookie::new(self.cluster.cookie.as_bytes())?, previous))
    }

    /// Returns the revoked nodes and certificates.
    pub(crate) fn deny_list(&self) -> Result<DenyList, ReloadError> {
        let mut list = DenyList::default();
        for node in &self.cluster.revoked_nodes {
            list.insert(DenyListEntry::Node(NodeId(*node)))?;
        }
        for serial in &self.cluster.revoked_serials {
            list.insert(DenyListEntry::Serial(serial.parse()?))?;
        }
        Ok(list)
    }

    /// Returns the address at which other nodes reach this one, if it is configured.
    #[must_use]
    #[doc(hidden)]
    pub fn advertise(&self) -> Option<Seed> {
        let advertise = Some(&self.listen.advertise).filter(|at| !at.is_empty());
        Seed::parse(advertise?, self.listen.quic.port()).ok()
    }

    /// Returns the addresses at which to find other nodes, beside the core nodes.
    #[must_use]
    #[doc(hidden)]
    pub fn seeds(&self) -> Vec<Seed> {
        self.cluster.seeds.iter().filter_map(|seed| seed.parse().ok()).collect()
    }

    /// Returns which part of a split cluster continues.
    #[must_use]
    pub fn split(&self) -> SplitStrategy {
        if self.cluster.split == "none" { SplitStrategy::None } else { SplitStrategy::Majority }
    }

    /// Returns what happens to services when the node is cut off.
    #[must_use]
    pub fn cut_off(&self) -> WhenCutOff {
        if self.cluster.cut_off == "stop" { WhenCutOff::Stop } else { WhenCutOff::ServeStale }
    }

    /// Returns to which nodes an edge node connects.
    #[must_use]
    #[doc(hidden)]
    pub fn edges(&self) -> EdgeTopology {
        if self.cluster.edges == "all" { EdgeTopology::FullMesh } else { EdgeTopology::CoresOnly }
    }

    /// Returns the core nodes with their addresses, in order of id.
    #[must_use]
    #[doc(hidden)]
    pub fn cores(&self) -> BTreeMap<NodeId, Seed> {
        let parsed =
            self.cluster.cores.iter().filter_map(|(id, at)| Some((NodeId(id.parse().ok()?), at.parse().ok()?)));
        parsed.filter(|(id, _)| id.0 > 0).collect()
    }
}
