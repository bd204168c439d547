//! A node's configuration: one TOML file, whose keys `TIEBEAM_SECTION_KEY` variables override. All keys are checked
//! before anything starts.
//!
//! The [`Default`] of each section has the values that apply when the file doesn't have these keys. An empty text, path
//! or list means that there is no value.

mod check;
mod environment;
mod features;
mod known_keys;
#[cfg(feature = "node")]
pub(crate) mod listener;
mod node_section;
mod otlp;
mod read;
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
use tiebeam_net::{Cookie, CookieTooShort, DenyList, DenyListEntry, Identity};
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
pub use self::node_section::NodeSection;
pub use self::otlp::{OtlpHeadersSection, TracesSection};
pub use self::read::ConfigError;
pub(crate) use self::read::ConfigSource;
use crate::error::ReloadError;
#[cfg(feature = "node")]
pub use crate::subsystems::KafkaSection;
use crate::tasks::BackgroundSection;
use crate::telemetry::section::LogSection;

/// All sections of the file.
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
    /// `[apps.NAME]`: the settings of applications, which define their own keys. An application without a section
    /// doesn't run.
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
        debug.field("log", &self.log).field("background", &self.background);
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

/// The addresses on which the node listens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenSection {
    /// UDP address for other nodes. Default 0.0.0.0:4400.
    pub quic: SocketAddr,
    /// Address at which other nodes reach this one, `ADDRESS:PORT` or `NAME:PORT`, if it differs from the one on which
    /// it listens, as behind a port mapping. A name is resolved when the node starts. Default none: the address is
    /// detected.
    pub advertise: String,
    /// Size of the socket's receive buffer and of its send buffer, in bytes. If the system grants less, packets may be
    /// lost under load, and the node logs a warning. Default 8,388,608, from 65,536 to 1 GiB.
    pub buffer_bytes: usize,
    /// TCP address for the dashboard, `/api` and `/metrics`. Default 127.0.0.1:4000.
    pub http: SocketAddr,
    /// Names by which browsers on this machine reach that address, beside names without a dot, the machine's own name
    /// and the node's. Requests for other names are refused, since they may come from another site's page. Default
    /// none.
    pub http_names: Vec<String>,
}

impl Default for ListenSection {
    fn default() -> Self {
        let quic = (Ipv4Addr::UNSPECIFIED, 4400).into();
        let http = (Ipv4Addr::LOCALHOST, 4000).into();
        Self { quic, advertise: String::new(), buffer_bytes: 8 * 1024 * 1024, http, http_names: Vec::new() }
    }
}

/// The files of the node's identity, in PEM format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsSection {
    /// Certificate of the cluster's authority.
    pub ca: PathBuf,
    /// The node's certificate.
    pub cert: PathBuf,
    /// The node's private key.
    pub key: PathBuf,
}

/// Protects the HTTP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HttpsSection {
    /// Whether `listen.http` serves HTTPS. Default false.
    pub enabled: bool,
    /// Certificate that clients see, in PEM format, with its intermediate authorities. Default none: the node's own.
    pub cert: PathBuf,
    /// Private key of this certificate, in PEM format.
    pub key: PathBuf,
    /// Whether a request from this machine without a token has all rights, with or without encryption. Default true.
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

/// The cluster to which the node belongs. These keys are the same on every node. A node that joins by token receives
/// the whole section.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSection {
    /// Name of the cluster, at most 16 bytes, as in the certificate.
    pub name: String,
    /// A secret that all nodes share, at least 16 bytes.
    pub cookie: String,
    /// The previous cookie, which is accepted while nodes change to the new one. Default none.
    pub cookie_previous: String,
    /// Ids of revoked nodes, which are refused with any certificate. At most 10,000 together with the serial numbers.
    /// Default none.
    pub revoked_nodes: Vec<u64>,
    /// Serial numbers of revoked certificates, in hexadecimal as `openssl x509 -serial` prints them. Default none.
    pub revoked_serials: Vec<String>,
    /// The core nodes that found the cluster, with their addresses: `ID = "ADDRESS:PORT"` or `ID = "NAME:PORT"`. A name
    /// is resolved again when its node can't be reached. 1 to 9 nodes; an odd number is best. Later these addresses
    /// only help to find the cluster, while `tiebeam cluster add`, `remove` and `replace` change the voters. A core
    /// node that isn't listed is a spare. Only founders need this key; other nodes may have `seeds` instead.
    pub cores: BTreeMap<String, String>,
    /// Addresses of any members, through which the node finds the others: `"ADDRESS:PORT"`, `"NAME:PORT"` or
    /// `"file:PATH"`. At most 64. Default none.
    pub seeds: Vec<String>,
    /// Which part of a split cluster continues: `majority`, the part that reaches a majority of `cores`, or `none`, if
    /// no part should stop. Default `majority`.
    pub split: String,
    /// What happens to the services of a node that is cut off, unless they specify it themselves: with `serve` they
    /// continue with the data that they have, with `stop` those that a supervisor can restart are stopped until the
    /// node is back. Default `serve`.
    pub cut_off: String,
    /// To which nodes an edge node connects: `cores` adds other edges only on demand, `all` is for small clusters whose
    /// edges all communicate. Default `cores`.
    pub edges: String,
    /// Whether two nodes that can't reach each other communicate through a core. Without it, this node neither uses a
    /// relay nor is one. Default true.
    pub relay: bool,
    /// Duration of the leases that ensure that an actor runs only once, in milliseconds, from 500 to 60,000. After a
    /// node fails, such an actor starts elsewhere after this time. Default 4,000.
    pub lease_ms: u64,
    /// How long a connection may be silent before it counts as lost, in milliseconds, from 500 to 60,000. A keep-alive
    /// is sent four times as often. Increase it for nodes or networks with pauses, decrease it to detect failed nodes
    /// sooner. Default 3,000.
    pub idle_timeout_ms: u64,
    /// How long a core node may be down before a spare one replaces it, in milliseconds, at most a week. The lost node
    /// can't come back with its old id. With 0, core nodes are only replaced manually. Default 600,000, ten minutes.
    pub replace_after_ms: u64,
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
        }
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
            .finish()
    }
}

/// Lets new nodes join by token. Only for core nodes that have the authority's key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinSection {
    /// Directory of the authority, as made by `tiebeam ca init`: `ca.pem`, `ca.key` and `tokens/`. Default none: nodes
    /// then need a certificate to join.
    pub authority: PathBuf,
    /// UDP address for joining nodes. Default 0.0.0.0:4401.
    pub listen: SocketAddr,
    /// Lifetime of the certificates that this node issues, in hours, from 24 to 168. Nodes renew them after two thirds
    /// of it. Default 168.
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
    /// People and programs that may sign in, as `tiebeam access token` prints them: `NAME = "ROLE:HASH"`. The role is
    /// `viewer`, `operator` or `administrator`. At most 1,000. Default none.
    pub tokens: BTreeMap<String, String>,
    /// Networks whose machines may send requests, such as `10.0.0.0/8`. This machine always may. At most 1,000. Default
    /// none: all.
    pub networks: Vec<String>,
    /// How many requests each address of another machine may send in a minute. Default 0: any number. `/api/analytics`
    /// has a limit of its own.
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
    /// Whether `tiebeam chaos start` may kill actors and connections of this node. Default false.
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
